//! A failover while no object of cold history can be read.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

use boxed_async::boxed_async;
use bytes::Bytes;
use cold_history::catalogue::Revision;
use cold_history::{Archiver, Chat, Source, Target};
use conversation::projection::ColdObjectRow;
use conversation::sequencer::{LoadedMessage, RequiredMessage};
use parking_lot::Mutex;
use store::{Layer, Layered, Store, StoreError};
use tokio::time::sleep;
use wire::command::Refusal;
use wire::{Durability, Epoch, ErrorCode, Position, ZoneId};

use super::*;
use crate::failover::limits;
use crate::harness::{THREE, eventually};

#[derive(Default)]
struct OneObject {
    bytes: Mutex<Option<Bytes>>,
    reads: AtomicUsize,
    /// Whether the object is lost between each read by the salvage and the owner's lookup.
    fails_lookups: AtomicBool,
    failed_lookups: AtomicUsize,
}

struct FailingLookups {
    below: Arc<dyn Store>,
    storage: Arc<OneObject>,
}

#[boxed_async]
impl Layer for FailingLookups {
    fn below(&self) -> &Arc<dyn Store> {
        &self.below
    }

    fn over(&self, below: Arc<dyn Store>) -> Self {
        Self { below, storage: self.storage.clone() }
    }

    fn without_cold(&self) -> Option<Arc<dyn Store>> {
        self.below.without_cold()
    }

    async fn message(
        &self,
        id: ConversationId,
        needed: &RequiredMessage,
    ) -> Result<LoadedMessage, StoreError> {
        if !self.storage.fails_lookups.load(SeqCst) {
            return self.below.message(id, needed).await;
        }
        self.storage.failed_lookups.fetch_add(1, SeqCst);
        let (live, empty) = (self.below.without_cold().unwrap(), Arc::new(OneObject::default()));
        cold_history::layer(live, empty, DEADLINE, usize::MAX).message(id, needed).await
    }
}

#[boxed_async]
impl Source for OneObject {
    fn copies(&self, _zone: ZoneId) -> usize {
        1
    }

    async fn get(&self, _copy: usize, _object: &ColdObjectRow) -> Result<Bytes, Refusal> {
        self.reads.fetch_add(1, SeqCst);
        self.bytes.lock().clone().ok_or_else(|| Refusal::new(ErrorCode::HomeUnavailable, "down"))
    }
}

#[boxed_async]
impl Target for OneObject {
    async fn put(
        &self,
        _region: RegionId,
        _object: &ColdObjectRow,
        bytes: Bytes,
    ) -> Result<(), Refusal> {
        *self.bytes.lock() = Some(bytes);
        Ok(())
    }

    async fn is_intact(&self, _region: RegionId, _object: &ColdObjectRow) -> Result<bool, Refusal> {
        Ok(true)
    }
}

/// Returns a group of four messages. Three are in `at_home`, and the third replies to the first.
async fn start(at_home: &Arc<OneObject>, elsewhere: &Arc<OneObject>) -> Outage {
    let mut harness = Harness::empty(THREE);
    let cores = ["r1/core/1", "r2/core/1", "r3/core/1"].map(node);
    for (core, storage) in cores.iter().zip([at_home, elsewhere, elsewhere]) {
        let below =
            cold_history::layer(harness.store(core.region), storage.clone(), DEADLINE, usize::MAX);
        let store = Arc::new(Layered(FailingLookups { below, storage: storage.clone() }));
        harness.add_with(core, store, limits());
    }
    harness.wait_for_owners().await;
    let shard = ShardId { durability: Durability::Region, ..harness.shard(1, 0) };
    let edge = harness.edge(&node("r2/edge/1"));
    let (ann, group) = (actor("local", "ann"), edge.group_in(shard));
    edge.create(&ann, group, &["bob"]).await;
    let outage = Outage { harness, shard, edge, group, ann };
    let old =
        [send("first", "x"), members(&["cat"], &[], &[]), send("second", "x"), reply("t-1", 1)];
    outage.run(&outage.ann, group, old).await;
    let projected = async {
        while outage.harness.store(HOME).messages(group, 1, 3).await.unwrap().len() < 3 {
            sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(DEADLINE, projected).await.unwrap();

    let status = ShardId { durability: Durability::MultiRegion, n: u16::MAX, ..shard };
    let revision = Revision { store: outage.harness.store(HOME), shard: status };
    let archiver = Archiver::new(revision, cores.map(|it| it.region).into(), at_home.clone());
    let settled_before = Position { epoch: Epoch(u64::MAX), slot: Slot(0) };
    archiver.archive(&Chat { id: group, first_seq: 1, settled_before }, 1).await.unwrap();
    assert_eq!(archiver.moved_rows(), 3);
    outage.run(&outage.ann, group, [send("live", "x")]).await;
    wait_replicated(&outage.harness, "r1/core/1", shard, AWAY).await;
    outage.harness.simulated().cut(HOME, AWAY);
    outage
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn neither_a_replay_nor_a_recount_nor_a_salvage_makes_sends_wait_for_an_object() {
    let (at_home, elsewhere) = (Arc::default(), Arc::default());
    let mut outage = start(&at_home, &elsewhere).await;
    let (ann, cat, group) = (outage.ann.clone(), actor("local", "cat"), outage.group);
    outage.run(&ann, group, [reply("t-2", 1), react("r", 1), members(&[], &["cat"], &[])]).await;
    outage.replicate_stranded_rows().await;
    outage.fail_over().await;

    assert_eq!(outage.edge.send(&cat, group, "replayed", "x").await.seq, 5);
    assert_eq!(outage.edge.send(&ann, group, "second", "x").await.seq, 2, "a duplicate");
    outage.run(&ann, group, [reply("recounted", 1)]).await;
    elsewhere.reads.store(0, SeqCst);
    outage.harness.simulated().heal(HOME, AWAY);
    eventually("the salvage to retry", || (elsewhere.reads.load(SeqCst) > 1).then_some(())).await;
    assert_eq!(outage.edge.send(&ann, group, "salvaging", "x").await.seq, 7);

    *elsewhere.bytes.lock() = at_home.bytes.lock().clone();
    outage.salvage().await;
    assert_eq!(outage.annotations().await, [(1, 3, Some((1, true)))]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_object_lost_during_a_salvage_neither_blocks_sends_nor_reorders_stranded_changes() {
    let storage = Arc::default();
    let mut outage = start(&storage, &storage).await;
    let (ann, group) = (outage.ann.clone(), outage.group);
    outage.run(&ann, group, [reply("before", 1), react("r", 1), send("after", "x")]).await;
    storage.fails_lookups.store(true, SeqCst);
    outage.fail_over().await;
    outage.harness.simulated().heal(HOME, AWAY);
    let has_retried = || (storage.failed_lookups.load(SeqCst) > 4).then_some(());
    eventually("the salvage to retry", has_retried).await;
    assert_eq!(outage.edge.send(&ann, group, "salvaging", "x").await.seq, 6);

    storage.fails_lookups.store(false, SeqCst);
    outage.salvage().await;
    let events = outage.events_since_fork().await;
    let requests = events.iter().filter_map(Event::request);
    let ids: Vec<_> = requests.map(|(_, id)| id.as_str()).collect();
    assert_eq!(ids, ["before", "salvaging", "r", "after"]);
    assert_eq!(outage.annotations().await, [(1, 2, Some((1, true)))]);
}
