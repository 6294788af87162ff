//! Provides [`Store::watch_committed`] for a store that other processes write to. One task polls
//! each [`ShardGroup`] for all readers, so further idle shards and readers add no polls.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use store::{Layer, Layered, ShardGroup, Store};
use tasks::Tasks;
use tokio::sync::watch;
use wire::{Durability, Position, RegionId, ShardId, ZoneId};

use crate::stored_log::{POLL_INTERVAL, QUORUM_POLL_INTERVAL};

/// The highest committed mark that has been seen for each shard of a group.
type GroupMarks = BTreeMap<ShardId, watch::Sender<Position>>;

/// Wraps the store of log readers, so that they share their polls. `zones` has the regions that can
/// serve each zone. A group is polled from its first use until the store is dropped or `tasks` stop.
#[must_use]
pub fn with_shared_polls(
    store: Arc<dyn Store>,
    zones: HashMap<ZoneId, Vec<RegionId>>,
    tasks: &Tasks,
) -> Arc<dyn Store> {
    let polls =
        Polls { store: store.clone(), zones, tasks: tasks.clone(), marks: Mutex::default() };
    Arc::new(Layered(SharedPolls { store, polls: Arc::new(polls) }))
}

struct SharedPolls {
    store: Arc<dyn Store>,
    polls: Arc<Polls>,
}

impl Layer for SharedPolls {
    fn below(&self) -> &Arc<dyn Store> {
        &self.store
    }

    fn over(&self, store: Arc<dyn Store>) -> Self {
        Self { store, polls: self.polls.clone() }
    }

    fn watch_committed(&self, shard: ShardId) -> Option<watch::Receiver<Position>> {
        self.store.watch_committed(shard).or_else(|| self.polls.subscribe(shard))
    }
}

struct Polls {
    store: Arc<dyn Store>,
    zones: HashMap<ZoneId, Vec<RegionId>>,
    tasks: Tasks,
    marks: Mutex<HashMap<ShardId, watch::Receiver<Position>>>,
}

impl Polls {
    fn subscribe(&self, shard: ShardId) -> Option<watch::Receiver<Position>> {
        let regions = self.zones.get(&shard.zone)?;
        let mut receivers = self.marks.lock();
        if !receivers.contains_key(&shard) {
            let group = ShardGroup::of(shard);
            let marks: GroupMarks =
                group.shards().map(|it| (it, watch::Sender::default())).collect();
            receivers.extend(marks.iter().map(|(shard, mark)| (*shard, mark.subscribe())));
            self.start(group, regions, marks);
        }
        receivers.get(&shard).cloned()
    }

    fn start(&self, group: ShardGroup, regions: &[RegionId], marks: GroupMarks) {
        let local = self.store.local();
        let quorums = match group.first().durability {
            Durability::MultiRegion => vec![self.store.clone()],
            // After a failover, any region may serve the shard.
            Durability::Region => regions.iter().map(|region| self.store.at(*region)).collect(),
        };
        self.tasks.spawn_until_stop("mark polls", async move {
            let mut polls = vec![poll(local, group, POLL_INTERVAL, &marks)];
            for store in quorums {
                polls.push(poll(store, group, QUORUM_POLL_INTERVAL, &marks));
            }
            join_all(polls).await;
        });
    }
}

async fn poll(store: Arc<dyn Store>, group: ShardGroup, interval: Duration, marks: &GroupMarks) {
    while !marks.values().all(watch::Sender::is_closed) {
        // A failed read is retried by the next poll.
        for (shard, at) in store.committed_marks(group).await.unwrap_or_default() {
            if let Some(mark) = marks.get(&shard).filter(|mark| *mark.borrow() < at) {
                mark.send_replace(at);
            }
        }
        tokio::time::sleep(interval).await;
    }
}
