//! Tests that a busy shard wakes its consumers and the other cores in batches.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use boxed_async::boxed_async;
use consumer::{Consumer, ConsumerContext, ConsumerError, Consumers, Done};
use conversation::log::LogFrame;
use hearth_core_region::Limits;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use wire::command::UserCommand;
use wire::stream::{Announcement, Purpose, ToReplica};
use wire::{ConversationId, Durability, RegionId};

use super::edge::{Stream, actor, send};
use super::harness::{Harness, ONE, THREE, node};
use super::local_reads::head_in;
use super::store_shim::StoreShim;

/// Records the time at which it receives each frame.
struct Times(Arc<Mutex<Vec<Instant>>>);

#[boxed_async]
impl Consumer for Times {
    fn name(&self) -> &'static str {
        "times"
    }

    async fn on_frame(
        &mut self,
        _: Arc<LogFrame>,
        _: &ConsumerContext,
    ) -> Result<Done, ConsumerError> {
        self.0.lock().unwrap().push(Instant::now());
        Ok(Done::Now)
    }
}

/// Commits one frame for each message, and returns the last `seq`.
async fn send_many(stream: &mut Stream, id: ConversationId, after: u64, count: u64) -> u64 {
    for n in after..after + count {
        let command = send(&format!("m-{n}"), "x");
        stream.command(&actor("demo", "ann"), id, command).await.unwrap().unwrap();
    }
    after + count
}

#[tokio::test(start_paused = true)]
async fn a_consumer_takes_frequent_messages_in_batches_and_other_changes_at_once() {
    let (mut harness, times) = (Harness::empty(ONE), Arc::<Mutex<Vec<_>>>::default());
    let shared = times.clone();
    harness.consumers = Consumers::new().with(move || Times(shared.clone()));
    harness.add(&node("r1/core/1"));
    let (shard, edge) = (harness.shard(1, 0), harness.edge(&node("r1/edge/1")));
    let (ann, id) = (actor("demo", "ann"), edge.group_in(shard));
    edge.create(&ann, id, &[]).await;
    let mut stream = edge.open(shard).await;
    let mut sent = send_many(&mut stream, id, 0, 200).await;
    let wake_ups = times.lock().unwrap()[90..190].iter().collect::<BTreeSet<_>>().len();
    assert!(wake_ups < 25, "{wake_ups} wake-ups for 100 frames");
    for groups in 2..6 {
        sent = send_many(&mut stream, id, sent, 3).await;
        let create = UserCommand::create_group("tea", Vec::new());
        stream.command(&ann, edge.group_in(shard), create).await.unwrap().unwrap();
        assert_eq!(times.lock().unwrap().len() as u64, sent + groups);
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_read_never_misses_a_message_whose_announcement_is_held() {
    let mut harness = Harness::empty(THREE);
    harness.set_distance(Duration::ZERO);
    for core in ["r1/core/1", "r2/core/1", "r3/core/1"].map(node) {
        let limits = Limits { voter_rtt_min: Duration::from_secs(1), ..Limits::default() };
        harness.add_with(&core, harness.store(core.region), limits);
    }
    let edge = harness.edge(&node("r1/edge/1"));
    let subscriber = harness.join(&node("r2/core/2"), true);
    subscriber.set_draining(true);
    sleep(Duration::from_secs(5)).await;
    let shards = harness.world.shards_homed_in(RegionId(1));
    let shard = shards.into_iter().find(|it| it.durability == Durability::MultiRegion).unwrap();
    let (ann, busy) = (actor("demo", "ann"), edge.group_in(shard));
    let quiet = [(); 5].map(|()| edge.group_in(shard));
    for id in quiet.into_iter().chain([busy]) {
        edge.create(&ann, id, &[]).await;
    }
    let mut announcements = subscriber.open(&node("r1/core/1"), Purpose::Replica).await.unwrap();
    let origins = Some(harness.world.all_shards());
    announcements.send(ToReplica::Subscribe { origins }.to_bytes()).await.unwrap();
    let (mut stream, mut sent) = (edge.open(shard).await, 0);
    for (count, id) in (150..).zip(quiet) {
        sent = send_many(&mut stream, busy, sent, count).await;
        assert_eq!(head_in(&edge, 3, &ann, id).await, Some(0));
        // After the longer run, the batches are paused again.
        let run = if count == 150 { 600 } else { count - 140 };
        sent = send_many(&mut stream, busy, sent, run).await;
        send_many(&mut stream, id, 0, 1).await;
        // The replica may also refer the reader to the owner.
        assert_ne!(head_in(&edge, 3, &ann, id).await, Some(0));
    }
    let released = async {
        let mut markers = Vec::new();
        while markers.last() != Some(&Announcement::Batch { is_holding: false }) {
            let next =
                Announcement::from_bytes(&announcements.recv().await.unwrap().unwrap()).unwrap();
            if matches!(next, Announcement::Batch { .. } | Announcement::Paused) {
                markers.push(next);
            }
        }
        assert_eq!(markers[..markers.len() - 1], [Announcement::Paused], "it asked for no batch");
    };
    tokio::time::timeout(Duration::from_secs(1), released).await.expect("batching began and ended");

    assert_eq!(head_in(&edge, 3, &ann, quiet[0]).await, Some(1));
    send_many(&mut stream, busy, sent, 600).await;
    send_many(&mut stream, quiet[0], 1, 1).await;
    harness.kill(&node("r1/core/1"));
    assert_ne!(head_in(&edge, 3, &ann, quiet[0]).await, Some(1), "a paused source has crashed");
}

#[tokio::test(start_paused = true)]
async fn without_distance_the_messages_behind_a_commit_share_frames() {
    let (mut harness, times) = (Harness::empty(ONE), Arc::<Mutex<Vec<_>>>::default());
    let shared = times.clone();
    harness.consumers = Consumers::new().with(move || Times(shared.clone()));
    let (core, (gate, open)) = (node("r1/core/1"), watch::channel(true));
    let store = StoreShim::gated(harness.store(core.region), open, Arc::default());
    harness.add_with(&core, store, Limits::default().without_distance());
    let (shard, edge) = (harness.shard(1, 0), harness.edge(&node("r1/edge/1")));
    let (ann, id) = (actor("demo", "ann"), edge.group_in(shard));
    edge.create(&ann, id, &[]).await;
    let mut stream = edge.open(shard).await;
    gate.send_replace(false);
    for n in 0..12 {
        stream.start(&ann, id, send(&format!("m-{n}"), "x")).await;
        stream.flush().await;
        sleep(Duration::from_millis(1)).await;
    }
    gate.send_replace(true);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(edge.history(&ann, id).await.len(), 12);
    let frames = times.lock().unwrap().len() - 1;
    assert!((2..=5).contains(&frames), "{frames} frames for 12 messages");
}
