//! Tests of multi-region shards that commit by votes. They run on virtual time with the same
//! distance between all regions, so a duration is a count of round trips.

mod cold;
mod early_reads;
mod first_contact;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use boxed_async::boxed_async;
use conversation::shard::votes::confirms;
use conversation::shard::{Cas, Lease};
use hearth_core_region::{Limits, Stage};
use store::simulated::ReplicaFaults;
use store::{Layer, Layered, Mark, Store, StoreError};
use tokio::time::{Instant, sleep};
use topology::Fence;
use wire::command::{Actor, Answer, Query};
use wire::stream::{CommitFrame, Purpose, ToVoter, VoteRequest};
use wire::{ConversationId, Epoch, ErrorCode, RegionId, ShardId};

use super::edge::{Edge, Stream, ack, actor, send};
use super::harness::{Harness, THREE, TWO_AT_HOME, eventually, node};

const ONE_WAY: Duration = Duration::from_millis(80);
/// Long enough for claims and checkpoints to finish.
const SETTLE: Duration = Duration::from_secs(10);

fn ann() -> Actor {
    actor("demo", "ann")
}

/// Returns the round trips since `start`, to the nearest half.
fn round_trips(start: Instant) -> f64 {
    start.elapsed().div_duration_f64(ONE_WAY).round() / 2.0
}

/// A group with one message, homed in region 1, and an edge there.
struct Scene {
    harness: Harness,
    edge: Edge,
    id: ConversationId,
}

impl Scene {
    async fn start(world: &str) -> Self {
        Self::with_cores(world, Harness::add_all).await
    }

    async fn with_cores(world: &str, add_cores: impl FnOnce(&mut Harness)) -> Self {
        let mut harness = Harness::empty(world);
        harness.set_distance(ONE_WAY);
        add_cores(&mut harness);
        let edge = harness.edge(&node("r1/edge/1"));
        sleep(SETTLE).await;
        let id = edge.group_in(harness.shard(1, 0));
        edge.create(&ann(), id, &[]).await;
        edge.send(&ann(), id, "first", "x").await;
        sleep(SETTLE).await;
        Self { harness, edge, id }
    }

    async fn edge_in_region_two(&mut self) -> Edge {
        let edge = self.harness.edge(&node("r2/edge/1"));
        sleep(SETTLE).await;
        edge
    }

    async fn commit_round_trips(&self, name: &str) -> f64 {
        let mut stream = self.edge.open(self.id.shard).await;
        let start = Instant::now();
        ack(stream.command(&ann(), self.id, send(name, "x")).await.unwrap());
        round_trips(start)
    }

    async fn lease(&self) -> Lease {
        self.harness.store(RegionId(3)).lease(self.id.shard).await.unwrap()
    }

    /// Returns the time at which a core leaves a stage.
    async fn leaves(&self, core: &wire::NodeId, stage: Stage) -> Instant {
        let has_left = || self.harness.status(core, &self.id.shard).stage != stage;
        eventually("the next stage", || has_left().then(Instant::now)).await
    }
}

async fn open(edge: &Edge, core: &wire::NodeId, purpose: Purpose) -> Stream {
    Stream::new(edge.mesh.open(core, purpose).await.unwrap())
}

#[tokio::test(start_paused = true)]
async fn a_commit_takes_one_round_trip_with_a_voter_and_two_without() {
    let mut scene = Scene::start(THREE).await;
    assert_eq!(scene.commit_round_trips("a").await, 1.0);
    scene.harness.kill(&node("r2/core/1"));
    assert_eq!(scene.commit_round_trips("b").await, 1.0);
    scene.harness.kill(&node("r3/core/1"));
    sleep(SETTLE).await;
    assert_eq!(scene.commit_round_trips("c").await, 2.0);
}

#[tokio::test(start_paused = true)]
async fn an_isolated_owner_reports_that_votes_are_missing() {
    let mut scene = Scene::start(THREE).await;
    for region in [2, 3] {
        scene.harness.kill(&node(&format!("r{region}/core/1")));
    }
    sleep(SETTLE).await;
    let mut stream = scene.edge.open(scene.id.shard).await;
    for region in [2, 3] {
        scene.harness.simulated().cut(RegionId(1), RegionId(region));
    }
    stream.start(&ann(), scene.id, send("a", "x")).await;
    sleep(SETTLE).await;
    let stall = scene.harness.status(&node("r1/core/1"), &scene.id.shard).stall.unwrap();
    assert!(stall.to_string().ends_with("a majority of regions to confirm a commit"), "{stall}");
}

#[tokio::test(start_paused = true)]
async fn a_burst_on_a_quiet_link_commits_in_one_round_trip() {
    const MESSAGES: usize = 50;
    let scene = Scene::start(THREE).await;
    let mut stream = scene.edge.open(scene.id.shard).await;
    let (body, start) = ("x".repeat(1_000), Instant::now());
    for n in 0..MESSAGES {
        stream.start(&ann(), scene.id, send(&format!("m-{n}"), &body)).await;
    }
    stream.flush().await;
    let acks = stream.recv_replies(MESSAGES).await.into_values().flatten();
    assert_eq!((acks.count(), round_trips(start)), (MESSAGES, 1.0));
}

#[tokio::test(start_paused = true)]
async fn another_region_delivers_after_half_a_round_trip_and_the_owner_never_denies_it() {
    let mut scene = Scene::start(THREE).await;
    let (far, id) = (scene.edge_in_region_two().await, scene.id);
    let feed = Purpose::Feed { shard: id.shard, owner: node("r1/core/1") };
    let mut feed = open(&far, &node("r2/core/1"), feed).await;
    feed.watch(id, None, &[]).await.unwrap().unwrap();
    let (mut sender, mut reader) =
        (scene.edge.open(id.shard).await, scene.edge.open(id.shard).await);
    let start = Instant::now();
    sender.start(&ann(), id, send("a", "x")).await;
    sender.flush().await;
    feed.deliveries(1).await;
    assert_eq!(round_trips(start), 0.5);
    let head = reader.query(Some(&ann()), id, Query::Membership).await.unwrap();
    assert!(matches!(head, Ok(Answer::Membership { head_seq: 2, .. })), "{head:?}");
}

#[tokio::test(start_paused = true)]
async fn a_distant_sender_has_a_confirmed_ack_one_round_trip_before_the_reply() {
    let mut scene = Scene::start(THREE).await;
    let (far, id) = (scene.edge_in_region_two().await, scene.id);
    let mut voter = far.mesh.open(&node("r2/core/1"), Purpose::Commits(id.shard)).await.unwrap();
    let mut stream = far.open(id.shard).await;
    let start = Instant::now();
    let rid = stream.start(&ann(), id, send("a", "x")).await;
    stream.flush().await;
    assert!(tokio::time::timeout(ONE_WAY * 9 / 4, stream.next()).await.is_err());
    let (at, provisional) = stream.provisional.pop().unwrap();
    voter.send(CommitFrame::Await(at).to_bytes()).await.unwrap();
    let frame = CommitFrame::from_bytes(&voter.recv().await.unwrap().unwrap());
    assert!(matches!(frame, Ok(CommitFrame::Committed(mark)) if confirms(mark, at)), "{frame:?}");
    assert_eq!(round_trips(start), 1.0);
    let reply = ack(stream.recv_reply(rid).await.unwrap());
    assert_eq!((reply, round_trips(start)), (provisional, 2.0));

    assert!(ack(stream.command(&ann(), id, send("a", "x")).await.unwrap()).duplicate);
    assert!(stream.provisional.is_empty(), "only the owner confirms a duplicate");
    scene.commit_round_trips("b").await;
    assert!(tokio::time::timeout(SETTLE, voter.recv()).await.is_err(), "nothing is awaited");
}

#[tokio::test(start_paused = true)]
async fn the_first_ack_takes_two_round_trips_after_a_failure_is_detected() {
    let mut scene = Scene::start(THREE).await;
    let (far, id, successor) = (scene.edge_in_region_two().await, scene.id, node("r2/core/1"));
    // The owner dies after it has sent a frame, but before its own region has voted.
    let slow_disk = ReplicaFaults { sync: Some(SETTLE), ..ReplicaFaults::default() };
    scene.harness.simulated().set_replica_faults(RegionId(1), slow_disk);
    let mut sender = scene.edge.open(id.shard).await;
    sender.start(&ann(), id, send("a", "x")).await;
    sender.flush().await;
    sleep(ONE_WAY * 3 / 2).await;
    scene.harness.kill(&node("r1/core/1"));
    let membership = scene.harness.cores[&successor].mesh.membership();
    let is_dead = || !membership.borrow().is_alive(&node("r1/core/1"));
    let detected = eventually("the failure to be detected", || is_dead().then(Instant::now)).await;
    scene.leaves(&successor, Stage::Elsewhere).await;
    let mut stream = open(&far, &successor, Purpose::Shard(id.shard)).await;
    let next = ack(stream.command(&ann(), id, send("b", "x")).await.unwrap());
    assert_eq!((next.seq, round_trips(detected)), (3, 2.0));
    let retried = far.send(&ann(), id, "a", "x").await;
    assert_eq!((retried.seq, retried.duplicate), (2, true));
    sleep(SETTLE).await;
    let lease = scene.lease().await;
    assert_eq!((lease.epoch, lease.owner), (next.epoch, Some(successor)));
}

#[tokio::test(start_paused = true)]
async fn the_first_ack_after_a_handover_takes_one_round_trip_more_than_usual() {
    let scene = Scene::start(TWO_AT_HOME).await;
    let (id, owner) = (scene.id, scene.harness.owner(&scene.id.shard).await);
    let successor = ["r1/core/1", "r1/core/2"].map(node).into_iter().find(|it| *it != owner);
    let mut stream = scene.edge.open(id.shard).await;
    let core = scene.harness.cores[&owner].core.clone();
    let _drain = tokio::spawn(async move { core.drain().await });
    let (mut seq, mut sent) = (2, Instant::now());
    while stream.command(&ann(), id, send(&format!("m-{seq}"), "x")).await.is_some() {
        (seq, sent) = (seq + 1, Instant::now());
    }
    let mut stream = open(&scene.edge, &successor.unwrap(), Purpose::Shard(id.shard)).await;
    let next = ack(stream.command(&ann(), id, send(&format!("m-{seq}"), "x")).await.unwrap());
    assert_eq!((next.seq, round_trips(sent)), (seq, 2.0));
}

/// A store on which a fast takeover is never recorded.
struct NeverRecords(Arc<dyn Store>);

#[boxed_async]
impl Layer for NeverRecords {
    fn below(&self) -> &Arc<dyn Store> {
        &self.0
    }

    fn over(&self, below: Arc<dyn Store>) -> Self {
        Self(below)
    }

    async fn swap_lease(
        &self,
        shard: ShardId,
        old: &Lease,
        new: &Lease,
    ) -> Result<Cas, StoreError> {
        if old.sealed { Err(StoreError::Unknown) } else { self.0.swap_lease(shard, old, new).await }
    }
}

#[tokio::test(start_paused = true)]
async fn a_term_that_ends_before_it_is_recorded_keeps_its_messages() {
    let (home, successor) = (node("r1/core/1"), node("r2/core/1"));
    let mut scene = Scene::with_cores(THREE, |harness| {
        harness.add(&home);
        let store = Arc::new(Layered(NeverRecords(harness.store(successor.region))));
        harness.add_with(&successor, store, Limits::default());
        harness.add(&node("r3/core/1"));
    })
    .await;
    let (id, before) = (scene.id, scene.lease().await);
    scene.harness.kill(&home);
    sleep(SETTLE).await;
    let mut stream = scene.edge.open(id.shard).await;
    let sent = ack(stream.command(&ann(), id, send("a", "x")).await.unwrap());
    assert_eq!((sent.epoch, stream.provisional), (before.epoch.next(), Vec::new()));
    sleep(SETTLE).await;
    let mark = scene.harness.store(home.region).mark(id.shard, &Mark::Committed).await;
    assert_eq!((mark.unwrap().unwrap().epoch, scene.lease().await), (before.epoch, before.clone()));
    scene.harness.kill(&successor);
    scene.harness.add(&home);
    sleep(SETTLE).await;
    assert_eq!(scene.edge.send(&ann(), id, "b", "x").await.seq, 3);
    assert!(scene.lease().await.starts.get(before.epoch.next()).is_some());
}

#[tokio::test(start_paused = true)]
async fn a_changed_fence_setting_applies_at_the_next_takeover() {
    let mut scene = Scene::start(THREE).await;
    let home = node("r1/core/1");
    for fence in [Fence::Read, Fence::Votes] {
        scene.harness.kill(&home);
        sleep(SETTLE).await;
        assert!(scene.lease().await.voters().is_some(), "the successor's setting is unchanged");
        Arc::make_mut(&mut scene.harness.world).zones[0].fence = fence;
        scene.harness.add(&home);
        sleep(SETTLE).await;
        assert_eq!(scene.lease().await.voters().is_some(), fence == Fence::Votes);
        scene.edge.send(&ann(), scene.id, fence.name(), "x").await;
    }
    assert_eq!(scene.edge.history(&ann(), scene.id).await.len(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_stalled_owner_serves_stale_views_but_lets_no_client_catch_up() {
    let scene = Scene::start(THREE).await;
    let (id, mut stream) = (scene.id, scene.edge.open(scene.id.shard).await);
    // The voters can still commit and deliver the frame, but the append to the zone fails.
    [2, 3]
        .into_iter()
        .for_each(|other| scene.harness.simulated().cut(RegionId(1), RegionId(other)));
    let mut sender = open(&scene.edge, &node("r1/core/1"), Purpose::Shard(id.shard)).await;
    sender.start(&ann(), id, send("a", "x")).await;
    sender.flush().await;
    sleep(ONE_WAY).await;
    let after = Query::History { before: None, after: Some(2), limit: 9, notes: false };
    let page = stream.query(Some(&ann()), id, after).await.unwrap();
    assert_eq!(page.unwrap_err().code, ErrorCode::HomeUnavailable);
    let head = stream.query(Some(&ann()), id, Query::Membership).await.unwrap();
    assert!(matches!(head, Ok(Answer::Membership { head_seq: 1, .. })), "{head:?}");
}

/// A store whose appends to the zone hang once the flag is set. Votes and reads still succeed.
struct StalledAppends(Arc<dyn Store>, Arc<AtomicBool>);

#[boxed_async]
impl Layer for StalledAppends {
    fn below(&self) -> &Arc<dyn Store> {
        &self.0
    }

    fn over(&self, below: Arc<dyn Store>) -> Self {
        Self(below, Arc::default())
    }

    async fn append(
        &self,
        shard: ShardId,
        at: wire::Position,
        frame: bytes::Bytes,
    ) -> Result<(), StoreError> {
        if self.1.load(Ordering::Relaxed) {
            std::future::pending::<()>().await;
        }
        self.0.append(shard, at, frame).await
    }
}

#[tokio::test(start_paused = true)]
async fn a_stalled_owner_serves_the_newest_page_unless_it_may_lack_an_acknowledged_message() {
    for is_early in [false, true] {
        let is_stalled = Arc::new(AtomicBool::new(false));
        let mut scene = Scene::with_cores(THREE, |harness| {
            for core in ["r1/core/1", "r2/core/1", "r3/core/1"].map(node) {
                let store = StalledAppends(harness.store(core.region), is_stalled.clone());
                harness.add_with(&core, Arc::new(Layered(store)), Limits::default());
            }
        })
        .await;
        let (far, id) = (scene.edge_in_region_two().await, scene.id);
        let mut sender = if is_early { &far } else { &scene.edge }.open(id.shard).await;
        let mut reader = scene.edge.open(id.shard).await;
        is_stalled.store(true, Ordering::Relaxed);
        sender.start(&ann(), id, send("a", "x")).await;
        sender.flush().await;
        sleep(2 * ONE_WAY).await;
        for (before, is_rejected) in [(None, is_early), (Some(3), is_early), (Some(2), false)] {
            let query = Query::History { before, after: None, limit: 9, notes: false };
            let code = reader.query(Some(&ann()), id, query).await.unwrap().err().map(|it| it.code);
            assert_eq!(
                code,
                is_rejected.then_some(ErrorCode::HomeUnavailable),
                "before {before:?}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_edge_cannot_read_the_log_or_raise_the_fence_through_a_voter() {
    let scene = Scene::start(THREE).await;
    let purpose = Purpose::Votes { shard: scene.id.shard, voters: [1, 2, 3].map(RegionId).into() };
    let mut channel = scene.edge.mesh.open(&node("r2/core/1"), purpose).await.unwrap();
    let request = VoteRequest::Prepare { epoch: Epoch(99), bids: None, from: None };
    channel.send(ToVoter::Request { rid: 1, request, traces: vec![] }.to_bytes()).await.unwrap();
    assert!(!matches!(channel.recv().await, Ok(Some(_))));
    assert_ne!(scene.harness.store(RegionId(2)).fence(scene.id.shard).await, Ok(Epoch(99)));
}
