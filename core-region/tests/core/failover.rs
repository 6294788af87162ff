//! Tests for single-region shards whose region is lost, is failed over and returns.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use conversation::log::LogFrame;
use conversation::projection;
use conversation::shard::{ClockError, Timing};
use hearth_core_region::{FailoverError, Limits};
use store::Mark;
use wire::change::{Change, Event, Home, MembersChanged, Message, MovedOut, Role, Tenure};
use wire::command::{Actor, Answer, Draft};
use wire::{
    ClientMsgId, ConversationId, Epoch, ErrorCode, NodeId, Position, RegionId, ShardId, Slot,
};

use super::edge::{Edge, ack, actor, newest, send, user, vers};
use super::harness::{DEADLINE, Harness, THREE, TWO_AT_HOME, eventually, node};
use super::moves::{recv_redirect, redirect_for};
use super::store_shim::StoreShim;

const HOME: RegionId = RegionId(1);
const AWAY: RegionId = RegionId(2);
const FAR: RegionId = RegionId(3);

/// Returns limits with a lease duration of two seconds.
pub(crate) fn limits() -> Limits {
    let clocks = ClockError { rate_ppm_max: 10_000, granularity: Duration::from_millis(1) };
    let lease = Timing::new(Duration::from_secs(2), Duration::from_millis(100), clocks).unwrap();
    Limits { lease, committed_every: Duration::from_millis(20), ..Limits::default() }
}

fn add(harness: &mut Harness, core: &NodeId) {
    let store = harness.store(core.region);
    harness.add_with(core, store, limits());
}

/// Starts three regions with one core each, and returns a single-region shard homed in the first.
pub(crate) async fn start_three_regions() -> (Harness, ShardId) {
    start_world(THREE).await
}

async fn start_world(world: &str) -> (Harness, ShardId) {
    let mut harness = Harness::empty(world);
    for core in ["r1/core/1", "r2/core/1", "r3/core/1"] {
        add(&mut harness, &node(core));
    }
    harness.wait_for_owners().await;
    let shards = harness.world.shards_homed_in(HOME);
    let shard = *shards.iter().find(|shard| shard.durability == wire::Durability::Region).unwrap();
    (harness, shard)
}

/// Waits until the core `observer` considers the core `other` alive or dead, as given by
/// `is_alive`.
pub(crate) async fn wait_for_liveness(
    harness: &Harness,
    observer: &str,
    other: &str,
    is_alive: bool,
) {
    let (mesh, other) = (&harness.cores[&node(observer)].mesh, node(other));
    let is_detected = || mesh.membership().borrow().is_alive(&other) == is_alive;
    eventually("the membership change to be detected", || is_detected().then_some(())).await;
}

async fn messages(edge: &Edge, id: ConversationId) -> Vec<Change> {
    match edge.query(&actor("local", "ann"), id, newest(200)).await.unwrap() {
        Answer::History { messages, .. } => {
            messages.into_iter().map(wire::change::Recorded::into_change).collect()
        }
        other => panic!("{other:?}"),
    }
}

/// Returns the seq, the `client_msg_id` and the `recovered` flag of each message.
fn summaries(messages: &[Change]) -> Vec<(u64, String, bool)> {
    let message = |change: &Change| match &change.event {
        Event::Message(message) => {
            (message.seq, message.draft.client_msg_id.to_string(), message.recovered)
        }
        other => panic!("{other:?}"),
    };
    messages.iter().map(message).collect()
}

/// Waits until the region `to` has every log row that the serving core has acknowledged.
pub(crate) async fn wait_replicated(harness: &Harness, from: &str, shard: ShardId, to: RegionId) {
    let end = harness.status(&node(from), &shard).committed;
    let store = harness.store(to);
    let replicated = async {
        while store.read_log(shard, Slot(0), 1_000).await.unwrap().len()
            < usize::try_from(end).unwrap()
        {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(DEADLINE, replicated).await.unwrap();
}

/// Simulates that the projections of these events, starting at version `ver`, are replicated, but
/// their log frame is not. The frame would follow the last replicated one.
async fn replicate_projections_only(
    harness: &Harness,
    id: ConversationId,
    ver: u64,
    events: impl IntoIterator<Item = Event>,
) {
    let (store, shard) = (harness.store(AWAY), id.shard);
    // Find the end of the log as the other regions have it. An inbox note may follow the last
    // acknowledged message.
    let log = store.read_log(shard, Slot(0), 1_000).await.unwrap();
    let slot = log.last().unwrap().at.slot.next();
    let (epoch, ts_ms) = (Epoch(1), 9);
    let change = |(ver, event)| Change { conversation: id, ver, epoch, ts_ms, event };
    let frame = LogFrame {
        epoch,
        slot,
        ts_ms,
        changes: (ver..).zip(events).map(change).map(Into::into).collect(),
        receipts: vec![],
    };
    store.project(shard, projection::project(&frame)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failover_loses_exactly_the_unreplicated_messages_and_salvage_recovers_them_flagged() {
    let (mut harness, shard) = start_three_regions().await;
    let edge = harness.edge(&node("r2/edge/1"));
    let ann = actor("local", "ann");
    let id = edge.group_in(shard);
    edge.create(&ann, id, &[]).await;
    let mut epoch = 0;
    for n in 1..=3 {
        epoch = edge.send(&ann, id, &format!("m-{n}"), "x").await.epoch.0;
    }
    wait_replicated(&harness, "r1/core/1", shard, AWAY).await;
    // From here on, acknowledged messages exist only in the home region.
    for other in [AWAY, FAR] {
        harness.simulated().cut(HOME, other);
    }
    for n in 4..=6 {
        assert_eq!(edge.send(&ann, id, &format!("m-{n}"), "x").await.seq, n);
    }
    harness.kill(&node("r1/core/1"));
    let away = harness.cores[&node("r2/core/1")].core.clone();
    wait_for_liveness(&harness, "r2/core/1", "r1/core/1", false).await;
    match away.fail_over(HOME, false).await {
        Err(FailoverError::WouldLose { region: HOME, shards }) => {
            assert!(
                shards
                    .iter()
                    .any(|estimate| estimate.shard == shard && estimate.window_ms.is_some()),
                "{shards:?}"
            );
        }
        other => panic!("{other:?}"),
    }
    assert_eq!(
        harness.store(AWAY).failed_over(shard.zone).await.unwrap().len(),
        0,
        "nothing is decided"
    );
    let report = away.fail_over(HOME, true).await.unwrap();
    assert!(!report.planned);
    let estimate = report.shards.iter().find(|estimate| estimate.shard == shard).unwrap();
    assert_eq!(estimate.owner.as_ref().map(|owner| owner.region), Some(AWAY));
    assert_eq!(
        summaries(&messages(&edge, id).await).len(),
        3,
        "only the replicated messages are present"
    );
    // Retry a message that was acknowledged but lost, then send a new one.
    let retried = edge.send(&ann, id, "m-5", "x").await;
    assert_eq!((retried.seq, retried.duplicate, retried.epoch.0 > epoch), (4, false, true));
    assert_eq!(edge.send(&ann, id, "n-1", "x").await.seq, 5);
    // A watcher that has changes from the lost region receives the changes that replaced them.
    let mut watching = edge.open(shard).await;
    watching.watch_after(id, 7, epoch).await;
    assert_eq!(vers(&watching.deliveries(2).await)[&id], [5, 6]);
    for other in [AWAY, FAR] {
        harness.simulated().heal(HOME, other);
    }
    assert_eq!(vers(&watching.deliveries(2).await)[&id], [7, 8], "the salvaged messages");
    let expected =
        [(1, "m-1"), (2, "m-2"), (3, "m-3"), (4, "m-5"), (5, "n-1"), (6, "m-4"), (7, "m-6")];
    let expected = expected.map(|(seq, name)| (seq, name.to_owned(), seq > 5));
    assert_eq!(summaries(&messages(&edge, id).await), expected);
    let forks = async {
        while !harness.store(AWAY).lease(shard).await.unwrap().forks.is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(DEADLINE, forks).await.expect("the fork is closed");
    // Fail back. Nothing is lost and no invalidated change is visible. The home region fetches the
    // changes that it missed by itself.
    add(&mut harness, &node("r1/core/1"));
    wait_for_liveness(&harness, "r2/core/1", "r1/core/1", true).await;
    let back = away.fail_back(HOME).await.unwrap();
    assert!(back.planned && harness.owner(&shard).await.region == HOME);
    assert_eq!(summaries(&messages(&edge, id).await), expected);
    assert_eq!(edge.send(&ann, id, "m-7", "x").await.seq, 8);
    assert!(edge.send(&ann, id, "m-6", "x").await.duplicate);
}

/// Kills the home region of a shard whose zone tolerates `max_rpo_s` seconds of data loss.
/// Replication is cut for `cut_for` before that.
async fn lose_home_region(max_rpo_s: u16, cut_for: Duration) -> (Harness, ShardId) {
    let (mut harness, shard) = start_world(&THREE.replacen(
        "shards = 1",
        &format!("max_rpo_s = {max_rpo_s}\nshards = 1"),
        1,
    ))
    .await;
    let edge = harness.edge(&node("r2/edge/1"));
    let (ann, id) = (actor("local", "ann"), edge.group_in(shard));
    edge.create(&ann, id, &[]).await;
    edge.send(&ann, id, "m-1", "x").await;
    let sent_ms = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_millis();
    let caught_up = async {
        while harness
            .store(AWAY)
            .fresh_as_of(shard, AWAY)
            .await
            .unwrap()
            .is_none_or(|as_of_ms| u128::from(as_of_ms) <= sent_ms)
        {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(DEADLINE, caught_up)
        .await
        .expect("the follower confirms that it is caught up");
    if !cut_for.is_zero() {
        for other in [AWAY, FAR] {
            harness.simulated().cut(HOME, other);
        }
        tokio::time::sleep(cut_for).await;
    }
    harness.kill(&node("r1/core/1"));
    (harness, shard)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_region_fails_over_automatically_within_the_rpo() {
    let (harness, shard) = lose_home_region(60, Duration::ZERO).await;
    let owner = async {
        while harness.store(AWAY).lease(shard).await.unwrap().acting.map(|acting| acting.region)
            != Some(AWAY)
        {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(DEADLINE, owner).await.expect("the successor region serves the shard");
    assert!(harness.store(AWAY).failed_over(shard.zone).await.unwrap().contains(&HOME));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_region_is_left_to_operators_beyond_the_rpo() {
    let (harness, shard) = lose_home_region(10, Duration::from_secs(14)).await;
    wait_for_liveness(&harness, "r2/core/1", "r1/core/1", false).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(harness.store(AWAY).failed_over(shard.zone).await.unwrap().len(), 0);
}

#[tokio::test(start_paused = true)]
async fn losing_a_region_during_a_planned_failover_requires_accepting_the_loss() {
    let (mut harness, shard) = start_three_regions().await;
    let away = harness.cores[&node("r2/core/1")].core.clone();
    harness.kill(&node("r1/core/1"));
    // No other core has detected the failure yet.
    match away.fail_over(HOME, false).await {
        Err(FailoverError::WouldLose { region: HOME, .. }) => {}
        other => panic!("{other:?}"),
    }
    assert_eq!(
        harness.store(AWAY).failed_over(shard.zone).await.unwrap().len(),
        0,
        "the failover decision is reverted"
    );
    assert_eq!(
        harness.store(AWAY).lease(shard).await.unwrap().acting.map(|acting| acting.region),
        Some(HOME)
    );
}

#[tokio::test(start_paused = true)]
async fn a_live_region_fails_over_and_back_without_data_loss() {
    let (mut harness, shard) = start_three_regions().await;
    let edge = harness.edge(&node("r3/edge/1"));
    let ann = actor("local", "ann");
    let id = edge.group_in(shard);
    edge.create(&ann, id, &[]).await;
    let far = harness.cores[&node("r3/core/1")].core.clone();
    let mut seq = 0;
    let mut epoch = 0;
    for round in 0..4 {
        for _ in 0..20 {
            seq += 1;
            let ack = edge.send(&ann, id, &format!("m-{seq}"), "x").await;
            assert_eq!((ack.seq, ack.duplicate), (seq, false));
            assert!(ack.epoch.0 >= epoch);
            epoch = ack.epoch.0;
        }
        let report = if round % 2 == 0 {
            far.fail_over(HOME, false).await
        } else {
            far.fail_back(HOME).await
        };
        assert!(report.unwrap().planned);
        let serving_region = if round % 2 == 0 { AWAY } else { HOME };
        assert_eq!(harness.owner(&shard).await.region, serving_region);
        assert!(harness.store(serving_region).lease(shard).await.unwrap().forks.is_empty());
    }
    let all: Vec<_> = (1..=seq).map(|seq| (seq, format!("m-{seq}"), false)).collect();
    assert_eq!(summaries(&messages(&edge, id).await), all);
    assert_eq!(
        harness
            .store(HOME)
            .mark(shard, &Mark::Committed)
            .await
            .unwrap()
            .map(|mark| mark.slot.0 >= seq),
        Some(true)
    );
}

/// Waits until a region's follower has processed all slots before `end`. Returns its progress mark.
async fn wait_for_follower(harness: &Harness, core: &str, shard: ShardId, end: u64) -> Position {
    let core = node(core);
    let find_follower = || {
        let followers = harness.cores[&core].core.status().followers;
        followers.into_iter().find(|follower| follower.shard == shard && follower.next == end)
    };
    let follower = eventually("the follower", find_follower).await;
    assert!(
        follower.committed == end && !follower.serves && follower.last_ts_ms.is_some(),
        "{follower:?}"
    );
    harness.store(core.region).mark(shard, &Mark::Follower(core.region)).await.unwrap().unwrap()
}

#[tokio::test(start_paused = true)]
async fn followers_project_exactly_the_acknowledged_rows_that_were_replicated() {
    let (mut harness, shard) = start_three_regions().await;
    let edge = harness.edge(&node("r1/edge/1"));
    // Pick a user whose stream is in another shard, so that activity notes do not extend this log.
    let names = (0..).map(|n| actor("local", &format!("ann-{n}")));
    let has_stream_elsewhere = |who: &Actor| {
        edge.world.user_stream_id(&who.tenant, &who.user).is_some_and(|own| own.shard != shard)
    };
    let (ann, id) = (names.into_iter().find(has_stream_elsewhere).unwrap(), edge.group_in(shard));
    edge.create(&ann, id, &[]).await;
    for n in 1..=5 {
        edge.send(&ann, id, &format!("m-{n}"), "x").await;
    }
    let end = harness.status(&node("r1/core/1"), &shard).committed;
    for core in ["r2/core/1", "r3/core/1"] {
        let mark = wait_for_follower(&harness, core, shard, end).await;
        assert_eq!((mark.epoch.0, mark.slot.0), (1, end));
        let replica_store = harness.store(node(core).region);
        assert_eq!(replica_store.messages(id, 1, 9).await.unwrap().len(), 5);
    }
    // An unacknowledged row is not processed, even though it is present.
    let unacknowledged = Position { epoch: Epoch(1), slot: Slot(end) };
    let frame =
        LogFrame { epoch: Epoch(1), slot: Slot(end), ts_ms: 1, changes: vec![], receipts: vec![] };
    harness.store(HOME).append(shard, unacknowledged, frame.to_bytes()).await.unwrap();
    // A restarted follower resumes from the progress mark.
    harness.kill(&node("r2/core/1"));
    add(&mut harness, &node("r2/core/1"));
    let follower = || {
        let followers = harness.cores[&node("r2/core/1")].core.status().followers;
        followers.into_iter().find(|follower| follower.shard == shard)
    };
    let restarted = eventually("the restarted follower", follower).await;
    assert_eq!(
        (restarted.next, restarted.committed, restarted.last_ts_ms),
        (end, end, None),
        "no row is processed twice"
    );
}

#[tokio::test(start_paused = true)]
async fn a_returning_follower_does_not_wait_for_a_lease_read_after_every_page() {
    let (mut harness, shard) = start_three_regions().await;
    let edge = harness.edge(&node("r1/edge/1"));
    let (ann, id) = (actor("local", "ann"), edge.group_in(shard));
    edge.create(&ann, id, &[]).await;
    harness.kill(&node("r3/core/1"));
    for n in 0..1_100 {
        edge.send(&ann, id, &format!("m-{n}"), "x").await;
    }
    let end = harness.status(&node("r1/core/1"), &shard).committed;
    let reads = Arc::<AtomicUsize>::default();
    let store = StoreShim::slow_lease(harness.store(FAR), shard, reads.clone());
    harness.add_with(&node("r3/core/1"), store, limits());
    assert_eq!(wait_for_follower(&harness, "r3/core/1", shard, end).await.slot, Slot(end));
    assert_eq!(reads.load(Ordering::SeqCst), 2, "one read at startup, and one for five pages");
}

#[tokio::test(start_paused = true)]
async fn impossible_failovers_and_failbacks_are_rejected() {
    let (mut harness, _) = start_three_regions().await;
    let core = harness.cores[&node("r2/core/1")].core.clone();
    let nowhere = RegionId(9);
    assert_eq!(
        core.fail_over(nowhere, true).await,
        Err(FailoverError::NothingToDo { region: nowhere })
    );
    harness.kill(&node("r1/core/1"));
    wait_for_liveness(&harness, "r2/core/1", "r1/core/1", false).await;
    assert_eq!(core.fail_back(HOME).await, Err(FailoverError::NoLiveCore { region: HOME }));
}

fn homed_in(region: RegionId, shard: ShardId) -> ShardId {
    ShardId { home: region, ..shard }
}

async fn kill_and_fail_over(harness: &mut Harness, lost: &str, by: &str) {
    harness.kill(&node(lost));
    wait_for_liveness(harness, by, lost, false).await;
    harness.cores[&node(by)].core.clone().fail_over(node(lost).region, true).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_moved_conversation_survives_the_loss_of_its_old_and_its_new_region() {
    let (mut harness, shard) = start_three_regions().await;
    let edge = harness.edge(&node("r3/edge/1"));
    let ann = actor("local", "ann");
    let id = edge.group_in(shard);
    edge.create(&ann, id, &["bob"]).await;
    let first = edge.send(&ann, id, "m-1", "x").await;
    let mut watching = edge.open(shard).await;
    watching.watch(id, Some(0), &[]).await.unwrap().unwrap();
    let far = harness.cores[&node("r3/core/1")].core.clone();
    let to = Home { generation: 1, shard: homed_in(AWAY, shard) };
    assert_eq!(far.move_conversation(id, AWAY).await, Ok(to));
    assert_eq!(vers(&watching.deliveries(3).await)[&id], [1, 2, 3]);
    assert_eq!(recv_redirect(&mut watching).await, (None, to), "the watch ends");
    let send_moved = async |name: &str| {
        let mut new_owner = edge.open(to.shard).await;
        ack(new_owner.command(&ann, id, send(name, "x")).await.unwrap())
    };
    let retried = send_moved("m-1").await;
    assert_eq!(
        (retried.seq, retried.duplicate, retried.epoch),
        (1, true, first.epoch),
        "a retry across the move"
    );
    let next = send_moved("m-2").await;
    assert!(next.seq == 2 && !next.duplicate && next.epoch > first.epoch, "{next:?}");
    // The move finishes once the arrival has been replicated to every region.
    let cursor = async || {
        harness
            .store(HOME)
            .mark(shard, &Mark::Consumer("moves".into()))
            .await
            .unwrap()
            .unwrap_or_default()
    };
    let moved_slot = harness.status(&node("r1/core/1"), &shard).committed;
    let finished = async {
        while cursor().await.slot.0 < moved_slot {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(DEADLINE, finished).await.expect("the move is finished");
    // Lose the old region. The new owner of the old shard still redirects, and the new shard is
    // unaffected.
    kill_and_fail_over(&mut harness, "r1/core/1", "r3/core/1").await;
    assert_eq!(redirect_for(&ann, &edge, shard, id).await, to);
    assert_eq!(send_moved("m-3").await.seq, 3);
    wait_replicated(&harness, "r2/core/1", to.shard, FAR).await;
    // Lose the new region. The conversation continues from its replicated state.
    add(&mut harness, &node("r1/core/1"));
    wait_for_liveness(&harness, "r3/core/1", "r1/core/1", true).await;
    kill_and_fail_over(&mut harness, "r2/core/1", "r3/core/1").await;
    assert_eq!(send_moved("m-2").await.seq, 2, "the new owner detects the duplicate");
    let last = send_moved("m-4").await;
    assert!(last.seq == 4 && last.epoch > next.epoch, "{last:?}");
    assert_eq!(redirect_for(&ann, &edge, shard, id).await, to);
}

#[tokio::test(start_paused = true)]
async fn a_conversation_does_not_move_while_a_region_is_not_replicating() {
    let (mut harness, shard) = start_three_regions().await;
    let edge = harness.edge(&node("r1/edge/1"));
    let ann = actor("local", "ann");
    let id = edge.group_in(shard);
    edge.create(&ann, id, &[]).await;
    harness.kill(&node("r3/core/1"));
    edge.send(&ann, id, "m-1", "x").await;
    let core = harness.cores[&node("r2/core/1")].core.clone();
    let refusal = core.move_conversation(id, AWAY).await.unwrap_err();
    assert_eq!(refusal.code, ErrorCode::HomeUnavailable, "{}", refusal.message);
    assert_eq!(
        edge.send(&ann, id, "m-2", "x").await.seq,
        2,
        "the rejected move does not block sends"
    );
    add(&mut harness, &node("r3/core/1"));
    assert_eq!(core.move_conversation(id, AWAY).await.map(|to| to.generation), Ok(1));
}

#[tokio::test(start_paused = true)]
async fn a_conversation_does_not_move_while_a_caught_up_region_is_down() {
    let (mut harness, shard) = start_three_regions().await;
    let edge = harness.edge(&node("r1/edge/1"));
    let (ann, id) = (actor("local", "ann"), edge.group_in(shard));
    edge.create(&ann, id, &[]).await;
    edge.send(&ann, id, "m-1", "x").await;
    let committed = harness.status(&node("r1/core/1"), &shard).committed;
    let far = harness.store(FAR);
    let followed = async {
        while far.mark(shard, &Mark::Follower(FAR)).await.unwrap().unwrap_or_default().slot.0
            < committed
        {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(DEADLINE, followed).await.unwrap();
    harness.kill(&node("r3/core/1"));
    let core = harness.cores[&node("r2/core/1")].core.clone();
    let result = tokio::time::timeout(DEADLINE, core.move_conversation(id, AWAY))
        .await
        .expect("nothing has begun");
    assert_eq!(result.unwrap_err().code, ErrorCode::HomeUnavailable);
    assert_eq!(
        edge.send(&ann, id, "m-2", "x").await.seq,
        2,
        "the rejected move does not block sends"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_move_lost_with_its_region_has_no_effect() {
    let (mut harness, shard) = start_three_regions().await;
    let edge = harness.edge(&node("r2/edge/1"));
    let (ann, id) = (actor("local", "ann"), edge.group_in(shard));
    edge.create(&ann, id, &[]).await;
    edge.send(&ann, id, "m-1", "x").await;
    wait_replicated(&harness, "r1/core/1", shard, AWAY).await;
    for other in [AWAY, FAR] {
        harness.simulated().cut(HOME, other);
    }
    let to = Home { generation: 1, shard: homed_in(AWAY, shard) };
    let starts = harness.store(AWAY).lease(shard).await.unwrap().starts.iter().collect();
    let tenure = Tenure { shard, after: Epoch(0), until: Epoch(1), ended_ts_ms: 9, starts };
    let moved_out =
        Event::MovedOut(MovedOut { to, head_seq: 1, tenures: vec![tenure], followed_ms: None });
    replicate_projections_only(&harness, id, 3, [moved_out]).await;
    kill_and_fail_over(&mut harness, "r1/core/1", "r2/core/1").await;
    let home = Home { generation: 0, shard };
    assert_eq!(
        redirect_for(&ann, &edge, to.shard, id).await,
        home,
        "the target shard redirects to the original one"
    );
    assert_eq!(edge.send(&ann, id, "m-2", "x").await.seq, 2);
    assert_eq!(summaries(&messages(&edge, id).await).len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn projected_rows_of_lost_changes_are_ignored() {
    let (mut harness, shard) = start_three_regions().await;
    let edge = harness.edge(&node("r2/edge/1"));
    let (ann, id) = (actor("local", "ann"), edge.group_in(shard));
    edge.create(&ann, id, &[]).await;
    edge.send(&ann, id, "m-1", "x").await;
    wait_replicated(&harness, "r1/core/1", shard, AWAY).await;
    for other in [AWAY, FAR] {
        harness.simulated().cut(HOME, other);
    }
    harness.kill(&node("r1/core/1"));
    let message = |seq: u64| {
        let client_msg_id = ClientMsgId::new(format!("lost-{seq}")).unwrap();
        let draft = Draft::text(client_msg_id, "x");
        Event::Message(Message {
            seq,
            sender: user("ann"),
            device: None,
            draft,
            recovered: false,
            reply_no: None,
            withheld_from: None,
            revision: None,
            unknown: Default::default(),
        })
    };
    let added = vec![(user("eve"), Role::Member)];
    let joined = MembersChanged {
        by: user("ann"),
        added,
        removed: vec![],
        roles: vec![],
        head_seq: 3,
        member_count: 3,
        invite: None,
        authority: wire::change::Authority::Member,
        restated: Vec::new(),
        recovered_from: None,
        restriction: None,
    };
    replicate_projections_only(
        &harness,
        id,
        3,
        [message(2), message(3), Event::MembersChanged(joined)],
    )
    .await;
    let away = harness.cores[&node("r2/core/1")].core.clone();
    wait_for_liveness(&harness, "r2/core/1", "r1/core/1", false).await;
    away.fail_over(HOME, true).await.unwrap();
    assert_eq!(summaries(&messages(&edge, id).await), [(1, "m-1".to_owned(), false)]);
    let eve = edge.request(&actor("local", "eve"), id, send("e-1", "x")).await;
    assert_eq!(
        eve.unwrap_err().code,
        ErrorCode::NotAMember,
        "the lost membership change has no effect"
    );
    assert_eq!(edge.send(&ann, id, "m-2", "x").await.seq, 2);
    assert_eq!(
        edge.send(&ann, id, "lost-3", "x").await.seq,
        3,
        "a lost message is not a duplicate"
    );
}

/// Drains both cores of the home region after one message. The second keeps the shard.
async fn drain_home() -> (Harness, Edge, ConversationId) {
    let (mut harness, shard) = start_world(&THREE.replacen("cores = 1", "cores = 2", 1)).await;
    let (first, second) = (node("r1/core/1"), node("r1/core/2"));
    add(&mut harness, &second);
    wait_for_liveness(&harness, "r1/core/1", "r1/core/2", true).await;
    let edge = harness.edge(&node("r2/edge/1"));
    let (ann, id) = (actor("local", "ann"), edge.group_in(shard));
    edge.create(&ann, id, &[]).await;
    edge.send(&ann, id, "m-1", "x").await;
    harness.cores[&first].core.drain().await;
    assert_eq!(harness.owner(&shard).await, second);
    harness.cores[&second].core.drain().await;
    (harness, edge, id)
}

#[tokio::test(start_paused = true)]
async fn a_drained_core_takes_over_only_if_no_other_core_can() {
    let (mut harness, edge, id) = drain_home().await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(harness.owner(&id.shard).await, node("r1/core/2"));
    harness.kill(&node("r1/core/2"));
    assert_eq!(harness.owner(&id.shard).await, node("r1/core/1"));
    assert_eq!(edge.send(&actor("local", "ann"), id, "m-2", "x").await.seq, 2);
    assert!(harness.cores[&node("r1/core/1")].core.is_drained());
}

/// Runs in real time, because timed leases do not follow tokio's clock.
#[tokio::test]
async fn a_drained_region_can_fail_over_after_the_owner_died() {
    let (mut harness, edge, id) = drain_home().await;
    harness.kill(&node("r1/core/2"));
    harness.cores[&node("r2/core/1")].core.fail_over(HOME, true).await.unwrap();
    assert_eq!(harness.owner(&id.shard).await.region, AWAY);
    assert_eq!(edge.send(&actor("local", "ann"), id, "m-2", "x").await.seq, 2);
}

#[tokio::test(start_paused = true)]
async fn a_failback_rejects_a_drained_region_and_waits_for_a_restarting_one() {
    let (mut harness, shard) = start_three_regions().await;
    let (home, core) = (node("r1/core/1"), harness.cores[&node("r2/core/1")].core.clone());
    core.fail_over(HOME, false).await.unwrap();
    harness.cores[&home].core.drain().await;
    assert_eq!(core.fail_back(HOME).await, Err(FailoverError::NoLiveCore { region: HOME }));
    harness.kill(&home);
    wait_for_liveness(&harness, "r2/core/1", "r1/core/1", false).await;
    add(&mut harness, &home);
    core.fail_back(HOME).await.unwrap();
    assert_eq!(harness.owner(&shard).await, home);
}

#[tokio::test(start_paused = true)]
async fn a_planned_failover_just_after_the_death_of_an_owner_waits_for_no_lease() {
    let mut harness = Harness::empty(TWO_AT_HOME);
    // The failover times out long before such a lease expires.
    let clocks = ClockError { rate_ppm_max: 1_000, granularity: Duration::from_millis(1) };
    let lease = Timing::new(Duration::from_secs(600), Duration::from_secs(1), clocks).unwrap();
    for core in ["r1/core/1", "r1/core/2", "r2/core/1", "r3/core/1"].map(node) {
        harness.add_with(&core, harness.store(core.region), Limits { lease, ..limits() });
    }
    let shard = ShardId { durability: wire::Durability::Region, ..harness.shard(1, 0) };
    tokio::time::sleep(Duration::from_secs(10)).await;
    let owner = harness.owner(&shard).await;
    harness.kill(&owner);
    let report = harness.cores[&node("r2/core/1")].core.fail_over(HOME, false).await.unwrap();
    assert!(report.planned, "{report:?}");
    assert_eq!(harness.owner(&shard).await.region, AWAY);
}
