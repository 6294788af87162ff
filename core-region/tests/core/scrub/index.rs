//! Tests of the index by user: its cost, and its completeness after moves and failovers.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use boxed_async::boxed_async;
use conversation::projection::{ChangeEntry, MentionRow};
use hearth_core_region::Limits;
use store::{Layer, Layered, Store, StoreError};
use wire::Position;
use wire::change::Recorded;
use wire::command::Actor;

use super::*;
use crate::harness::THREE;

#[derive(Default)]
struct Counts {
    requests: AtomicUsize,
    rows: AtomicUsize,
    index_writes: AtomicUsize,
}

impl Counts {
    fn read<T>(&self, rows: Vec<T>) -> Vec<T> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        self.rows.fetch_add(rows.len(), Ordering::Relaxed);
        rows
    }

    fn take_reads(&self) -> [usize; 2] {
        [&self.requests, &self.rows].map(|it| it.swap(0, Ordering::Relaxed))
    }
}

struct Counting(Arc<dyn Store>, Arc<Counts>);

#[boxed_async]
impl Layer for Counting {
    fn below(&self) -> &Arc<dyn Store> {
        &self.0
    }

    fn over(&self, store: Arc<dyn Store>) -> Self {
        Self(store, self.1.clone())
    }

    async fn project(&self, shard: ShardId, rows: Vec<StampedRow>) -> Result<(), StoreError> {
        let index = rows.iter().filter(|row| row.id.kind == Kind::UserIndex);
        self.1.index_writes.fetch_add(index.count(), Ordering::Relaxed);
        self.0.project(shard, rows).await
    }

    async fn raw_rows(&self, query: &RowQuery) -> Result<Vec<StampedRow>, StoreError> {
        Ok(self.1.read(self.0.raw_rows(query).await?))
    }

    async fn messages_at(
        &self,
        id: ConversationId,
        seqs: &[u64],
    ) -> Result<Vec<Recorded>, StoreError> {
        Ok(self.1.read(self.0.messages_at(id, seqs).await?))
    }

    async fn change_entries(
        &self,
        id: ConversationId,
        after_ver: u64,
        limit: usize,
    ) -> Result<Vec<ChangeEntry>, StoreError> {
        Ok(self.1.read(self.0.change_entries(id, after_ver, limit).await?))
    }

    async fn placed_changes(
        &self,
        id: ConversationId,
        after_ver: u64,
        limit: usize,
    ) -> Result<Vec<(Position, Recorded)>, StoreError> {
        Ok(self.1.read(self.0.placed_changes(id, after_ver, limit).await?))
    }
}

impl Job {
    /// Sends a multiple of 50 messages.
    async fn fill(&self, edge: &Edge, sender: &Actor, numbers: std::ops::Range<usize>) {
        let mut stream = edge.open(self.shard).await;
        for first in numbers.step_by(50) {
            for n in first..first + 50 {
                stream.start(sender, self.id, send(&format!("fill-{n}"), "x")).await;
            }
            stream.flush().await;
            assert!(stream.recv_replies(50).await.values().all(Result::is_ok));
        }
    }

    /// Reads like a takeout, or without the index, and counts the messages of bob.
    async fn count(&self, uses_index: bool) -> usize {
        let (mut stream, mut after_ver, mut count) = (self.worker.open(self.shard).await, 0, 0);
        loop {
            let query = match uses_index {
                true => Query::ChangesOf { user: user("bob"), after_ver },
                false => Query::Changes { after_ver, limit: u16::MAX },
            };
            let answer = stream.query(None, self.id, query).await.unwrap().unwrap();
            let Answer::Changes { changes, head_ver } = answer else { panic!("{answer:?}") };
            let messages = changes.iter().filter_map(|it| it.change.event.message());
            count += messages.filter(|message| message.sender == user("bob")).count();
            after_ver = changes.last().unwrap().change.ver;
            if after_ver == head_ver {
                return count;
            }
        }
    }

    /// Makes the three passes of an erasure over a conversation with one message of bob.
    async fn erase(&mut self) {
        self.target = ScrubTarget::Contributions(user("bob"));
        assert!(self.run(999).await);
        assert_eq!((self.deleted, self.count(true).await), (1, 1));
        (self.target, self.cursor) = (ScrubTarget::User(user("bob")), Bytes::new());
        assert!(self.run(999).await);
    }
}

/// Returns the requests and rows of a takeout, an erasure and a full read, for a user with one
/// message in the middle of a group.
async fn costs(messages: usize, durability: Durability) -> [[usize; 2]; 3] {
    let (mut harness, counts) = (Harness::empty(THREE), Arc::<Counts>::default());
    let store = Layered(Counting(harness.store(HOME), counts.clone()));
    harness.add_with(&node("r1/core/1"), Arc::new(store), Limits::default());
    for name in ["r2/core/1", "r3/core/1"] {
        harness.add(&node(name));
    }
    harness.wait_for_owners().await;
    let [edge, worker] = ["r1/edge/1", "r1/worker/1"].map(|name| harness.edge(&node(name)));
    let (ann, id) =
        (actor("demo", "ann"), edge.group_in(ShardId { durability, ..harness.shard(1, 0) }));
    let (target, cursor) = (ScrubTarget::Everything, Bytes::new());
    let mut job = Job { worker, tenant: "demo", id, shard: id.shard, target, cursor, deleted: 0 };
    edge.create(&ann, id, &["bob"]).await;
    job.fill(&edge, &ann, 0..messages / 2).await;
    edge.send(&actor("demo", "bob"), id, "only", "x").await;
    job.fill(&edge, &ann, messages / 2..messages).await;
    settle().await;
    let writes = counts.index_writes.load(Ordering::Relaxed);
    assert_eq!(writes, messages / 2_048 + 1, "one row for each sender and later bucket");

    counts.take_reads();
    assert_eq!(job.count(true).await, 1);
    let takeout = counts.take_reads();
    job.erase().await;
    let erasure = counts.take_reads();
    assert_eq!(job.count(false).await, 0);
    let costs = [takeout, erasure, counts.take_reads()];
    println!("{messages} messages, {writes} index rows; takeout, erasure, full read: {costs:?}");
    costs
}

#[tokio::test(start_paused = true)]
async fn takeout_and_erasure_read_no_more_in_a_longer_group() {
    for durability in [Durability::Region, Durability::MultiRegion] {
        let (short, long) = (costs(4_200, durability).await, costs(8_200, durability).await);
        for (short, long) in std::iter::zip(short[..2].concat(), long[..2].concat()) {
            assert!(long <= short + 2, "{long} against {short}");
        }
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "soak: compliance"]
async fn takeout_and_erasure_read_at_most_twice_as_much_in_a_group_of_200_000_messages() {
    for durability in [Durability::Region, Durability::MultiRegion] {
        let (short, long) = (costs(10_000, durability).await, costs(200_000, durability).await);
        for (short, long) in std::iter::zip(short[..2].concat(), long[..2].concat()) {
            assert!(long <= 2 * short, "{long} against {short}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_index_follows_a_move_and_is_not_for_edges() {
    let (mut harness, edge, ann, id) = setup_group("demo", Durability::MultiRegion).await;
    let mut job = Job::new(&mut harness, "demo", id);
    job.fill(&edge, &ann, 0..2_050).await;
    for command in [send("bob-1", "x"), react("bob-2", 2_050)] {
        edge.request(&actor("demo", "bob"), id, command).await.unwrap();
    }
    let query = Query::ChangesOf { user: user("bob"), after_ver: 0 };
    assert_eq!(edge.query(&ann, id, query).await.unwrap_err().code, ErrorCode::Forbidden);
    let core = harness.cores[&node("r3/core/1")].core.clone();
    job.shard = core.move_conversation(id, AWAY).await.unwrap().shard;
    job.erase().await;
    assert_eq!(traces(&harness, id).await, []);
}

#[tokio::test(start_paused = true)]
async fn the_index_lists_the_bucket_into_which_a_message_is_salvaged() {
    let (mut harness, edge, ann, id) = setup_group("local", Durability::Region).await;
    let mut job = Job::new(&mut harness, "local", id);
    settle().await;
    harness.simulated().cut(HOME, AWAY);
    edge.send(&actor("local", "bob"), id, "bob-stranded", "x").await;
    lose_home(&mut harness).await;
    job.fill(&edge, &ann, 0..2_050).await;
    assert_eq!(job.count(true).await, 0);
    harness.simulated().heal(HOME, AWAY);
    harness.add(&node("r1/core/1"));
    harness.simulated().repair(HOME);
    harness.simulated().repair(AWAY);
    tokio::time::sleep(Duration::from_secs(15)).await;
    edge.send(&ann, id, "last", "x").await;
    assert_eq!(job.count(true).await, 1);
    job.erase().await;
    assert_eq!(traces(&harness, id).await, []);
}

#[tokio::test(start_paused = true)]
async fn an_erasure_finds_an_unindexed_row_after_its_fork_is_closed_and_after_a_move() {
    for is_moved in [false, true] {
        let (mut harness, edge, _, id) = setup_group("local", Durability::Region).await;
        let mut job = Job::new(&mut harness, "local", id);
        settle().await;
        // Only this row of a lost message has left the home region, and salvage finds no frame.
        let lost = MentionRow { conversation: id, user: user("bob"), seq: 2_049 };
        let rows = vec![StampedRow::new(&lost, Position::default())];
        harness.store(AWAY).project(id.shard, rows).await.unwrap();
        harness.simulated().cut(HOME, AWAY);
        lose_home(&mut harness).await;
        harness.simulated().heal(HOME, AWAY);
        let core = node("r1/core/1");
        harness.add(&core);
        edge.send(&actor("local", "bob"), id, "only", "x").await;
        for region in [HOME, AWAY] {
            harness.simulated().repair(region);
        }
        tokio::time::sleep(Duration::from_secs(15)).await;
        if is_moved {
            let core = harness.cores[&core].core.clone();
            job.shard = core.move_conversation(id, AWAY).await.unwrap().shard;
        }
        job.erase().await;
        let query = RowQuery::One(StampedRow::new(&lost, Position::default()).id);
        assert_eq!(harness.store(AWAY).raw_rows(&query).await.unwrap(), []);
    }
}
