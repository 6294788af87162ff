//! Tests for consumers that were stopped or blocked for longer than the log's retention.

use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use consumer::{Consumer, ConsumerContext, ConsumerError, Consumers, Done};
use conversation::log::LogFrame;
use hearth_core_region::Limits;
use store::Mark;
use store::simulated::Crash;
use tokio::sync::mpsc;
use wire::command::Query;
use wire::{ConversationId, Durability, Position, RegionId, ShardId};

use super::edge::{Edge, ack, actor, send, user};
use super::harness::{DEADLINE, Harness, THREE, eventually, node};
use super::moves::redirect;
use super::notes::wait_for_inbox;
use super::receipts::send_receipt;
use super::store_shim::StoreShim;

const HOME: RegionId = RegionId(1);

fn limits() -> Limits {
    Limits { checkpoint_every: Duration::from_millis(50), ..Limits::default() }
}

fn single_region_shard(harness: &Harness) -> ShardId {
    let shards = harness.world.shards_homed_in(HOME);
    *shards.iter().find(|shard| shard.durability == Durability::Region).unwrap()
}

/// Waits until everything that the owner has acknowledged is projected, then trims the log up to
/// that point regardless of its readers.
pub(crate) async fn force_trim(harness: &Harness, shard: ShardId) -> Position {
    let committed = harness.status(&node("r1/core/1"), &shard).committed;
    let store = harness.store(HOME);
    let checkpoint = async {
        loop {
            match store.mark(shard, &Mark::Checkpoint).await.unwrap() {
                Some(checkpoint) if checkpoint.slot.0 >= committed => return checkpoint,
                _ => tokio::time::sleep(Duration::from_millis(10)).await,
            }
        }
    };
    let checkpoint = tokio::time::timeout(DEADLINE, checkpoint).await.unwrap();
    store.trim_log(shard, checkpoint.slot).await.unwrap();
    checkpoint
}

async fn cursor(harness: &Harness, shard: ShardId, name: &str) -> Position {
    harness.store(HOME).mark(shard, &Mark::Consumer(name.into())).await.unwrap().unwrap_or_default()
}

/// Waits until the stored cursor of a consumer has reached `end`.
async fn wait_for_cursor(harness: &Harness, shard: ShardId, name: &str, end: Position) {
    let reached = async {
        while cursor(harness, shard, name).await.slot < end.slot {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(DEADLINE, reached).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn notes_for_an_unavailable_region_survive_a_log_trim() {
    let mut harness = Harness::empty(THREE);
    let (one, two, three) = (node("r1/core/1"), node("r2/core/1"), node("r3/core/1"));
    let store = harness.store(HOME);
    harness.add_with(&one, store.clone(), limits());
    let edge = harness.edge(&node("r1/edge/1"));
    let stream = |name: &str| {
        harness.world.user_stream_id(&actor("local", name).tenant, &user(name)).unwrap()
    };
    // This user's stream is homed in region 2, which is down.
    let far = (0..)
        .map(|n| format!("user-{n}"))
        .find(|name| stream(name).shard.home == RegionId(2))
        .unwrap();
    let shard = single_region_shard(&harness);
    let ann = actor("local", "ann");
    // The first group is followed by more than a page of log rows, and by more than a page of
    // changes in one conversation.
    let first = edge.group_in(shard);
    edge.create(&ann, first, &[&far]).await;
    let long = edge.group_in(shard);
    edge.create(&ann, long, &["bob"]).await;
    for n in 0..600 {
        edge.send(&ann, long, &format!("m-{n}"), "x").await;
    }
    let last = edge.group_in(shard);
    edge.create(&ann, last, &[&far]).await;
    let end = force_trim(&harness, shard).await;
    let cursor = cursor(&harness, shard, "notes").await;
    assert!(
        cursor.slot < end.slot,
        "an unfinished note holds back the cursor: {cursor:?} of {end:?}"
    );

    harness.kill(&one);
    let log = store.read_log(shard, cursor.slot, 1_000).await.unwrap();
    assert!(log.iter().all(|row| row.at.slot >= end.slot), "the rows were not trimmed: {log:?}");
    harness.add_with(&one, store, limits());
    harness.add(&two);
    harness.add(&three);
    let edge = harness.edge(&node("r2/edge/1"));
    for id in [first, last] {
        wait_for_inbox(&edge, "local", &far, id, true).await;
    }
    wait_for_cursor(&harness, shard, "notes", end).await;
    // After the gap, the consumer reads the log again.
    let new = edge.group_in(shard);
    edge.create(&ann, new, &[&far]).await;
    wait_for_inbox(&edge, "local", &far, new, true).await;
}

#[tokio::test(start_paused = true)]
async fn moves_are_still_known_after_a_log_trim() {
    let mut harness = Harness::empty(THREE);
    for core in ["r1/core/1", "r2/core/1", "r3/core/1"] {
        let core = node(core);
        let store = harness.store(core.region);
        harness.add_with(&core, store, limits());
    }
    harness.wait_for_owners().await;
    let edge = harness.edge(&node("r2/edge/1"));
    let ann = actor("demo", "ann");
    let shard = harness.shard(1, 0);
    let mover = harness.cores[&node("r2/core/1")].core.clone();
    let send_to = async |edge: &Edge, id, to, name: &str| {
        let mut stream = edge.open(to).await;
        ack(stream.command(&ann, id, send(name, "x")).await.unwrap()).seq
    };
    // One conversation moves away, one moves away and back, and one never moves.
    let [left, back, stayed] = [(); 3].map(|()| edge.group_in(shard));
    for id in [left, back, stayed] {
        edge.create(&ann, id, &[]).await;
        edge.send(&ann, id, "m-1", "x").await;
    }
    let to = mover.move_conversation(left, RegionId(3)).await.unwrap();
    let interim = mover.move_conversation(back, RegionId(2)).await.unwrap();
    assert_eq!(send_to(&edge, back, interim.shard, "m-2").await, 2);
    let home = mover.move_conversation(back, HOME).await.unwrap();
    assert_eq!((home.generation, home.shard), (2, shard));
    assert_eq!(send_to(&edge, back, shard, "m-3").await, 3);
    let end = force_trim(&harness, shard).await;

    // The next owner finds no cursor, so it starts in the trimmed part of the log.
    harness.kill(&node("r1/core/1"));
    let store = StoreShim::without_cursors(harness.store(HOME));
    harness.add_with(&node("r1/core/1"), store, limits());
    eventually("the restarted core to own the shard", || {
        (harness.owners(&shard) == [node("r1/core/1")]).then_some(())
    })
    .await;
    assert_eq!(
        redirect(&edge, shard, left).await,
        to,
        "redirected once every move is known to be finished"
    );
    assert_eq!(send_to(&edge, left, to.shard, "m-2").await, 2);
    assert_eq!(send_to(&edge, back, shard, "m-4").await, 4);
    assert_eq!(send_to(&edge, stayed, shard, "m-2").await, 2);
    wait_for_cursor(&harness, shard, "moves", end).await;
    let next = mover.move_conversation(stayed, RegionId(2)).await.unwrap();
    assert_eq!(send_to(&edge, stayed, next.shard, "m-3").await, 3, "new moves still work");
}

#[tokio::test(start_paused = true)]
async fn a_region_that_was_down_beyond_the_log_retention_catches_up_completely() {
    let mut harness = Harness::empty(THREE);
    let (one, two, three) = (node("r1/core/1"), node("r2/core/1"), node("r3/core/1"));
    for core in [&one, &two] {
        let store = harness.store(core.region);
        harness.add_with(core, store, limits());
    }
    let edge = harness.edge(&node("r1/edge/1"));
    let shard = single_region_shard(&harness);
    let ann = actor("local", "ann");
    let id = edge.group_in(shard);
    harness.simulated().crash(three.region, Crash::Process);
    edge.create(&ann, id, &["bob"]).await;
    for n in 1..=300 {
        edge.send(&ann, id, &format!("m-{n}"), "x").await;
    }
    let bob = actor("local", "bob");
    let mut stream = edge.open(shard).await;
    send_receipt(&mut stream, &bob, id, true, 200).await;
    stream
        .query(Some(&bob), id, Query::Receipts { seq: None, since_ms: None })
        .await
        .unwrap()
        .unwrap();
    let end = force_trim(&harness, shard).await;
    harness.simulated().restart(three.region);
    assert_eq!(
        harness.store(three.region).conversation(id).await.unwrap(),
        None,
        "nothing has been replicated"
    );
    edge.send(&ann, id, "m-301", "x").await;

    let replica = harness.store(three.region);
    harness.add_with(&three, replica.clone(), limits());
    let find_follower = || {
        let followers = harness.cores[&three].core.status().followers;
        followers.into_iter().find(|follower| follower.shard == shard && follower.next > end.slot.0)
    };
    eventually("the follower to catch up", find_follower).await;
    assert_eq!(replica.messages(id, 1, 1_000).await.unwrap().len(), 301);
    assert_eq!(replica.changes(id, 0, 1_000).await.unwrap().len(), 302);
    assert_eq!(replica.conversation(id).await, harness.store(HOME).conversation(id).await);
    assert_eq!(replica.inbox_lines(&bob.user, &[id]).await.unwrap()[0].read_seq, 200);
}

#[tokio::test(start_paused = true)]
async fn a_shard_whose_log_lacks_committed_frames_is_reported_and_stops_no_other() {
    let mut harness = Harness::empty(THREE);
    let (core, shard) = (node("r1/core/1"), single_region_shard(&harness));
    harness.add(&core);
    harness.owner(&shard).await;
    harness.kill(&core);
    let store = harness.store(HOME);
    let beyond = Position { epoch: store.lease(shard).await.unwrap().epoch, slot: wire::Slot(9) };
    store.write_mark(shard, &Mark::Committed, beyond).await.unwrap();
    harness.add(&core);
    let damage = eventually("a report", || harness.status(&core, &shard).damage).await;
    assert!(damage.contains("committed up to slot 9"), "{damage}");
    harness.owner(&ShardId { durability: Durability::MultiRegion, ..shard }).await;
    tokio::time::sleep(Duration::from_secs(120)).await;
    assert!(store.lease(shard).await.unwrap().epoch.0 < 20, "the claims use up the epochs");
}

/// Reports the conversation and version of every change.
struct WithoutHistory(mpsc::Sender<(ConversationId, u64)>);

#[boxed_async]
impl Consumer for WithoutHistory {
    fn name(&self) -> &'static str {
        "new"
    }

    fn needs_history(&self) -> bool {
        false
    }

    async fn on_frame(
        &mut self,
        frame: Arc<LogFrame>,
        _: &ConsumerContext,
    ) -> Result<Done, ConsumerError> {
        for change in &frame.changes {
            let _ = self.0.send((change.conversation, change.ver)).await;
        }
        Ok(Done::Now)
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_consumer_that_needs_no_history_starts_at_the_oldest_row() {
    let mut harness = Harness::empty(THREE);
    let (core, shard) = (node("r1/core/1"), single_region_shard(&harness));
    let store = harness.store(HOME);
    harness.add_with(&core, store, limits());
    let edge = harness.edge(&node("r1/edge/1"));
    let (ann, id) = (actor("local", "ann"), edge.group_in(shard));
    edge.create(&ann, id, &[]).await;
    force_trim(&harness, shard).await;
    edge.send(&ann, id, "m-1", "x").await;

    harness.kill(&core);
    let (sender, mut seen) = mpsc::channel(16);
    harness.consumers = Consumers::new().with(move || WithoutHistory(sender.clone()));
    harness.add(&core);
    loop {
        let (conversation, ver) =
            tokio::time::timeout(DEADLINE, seen.recv()).await.unwrap().unwrap();
        if conversation == id {
            assert_eq!(ver, 2);
            break;
        }
    }
}
