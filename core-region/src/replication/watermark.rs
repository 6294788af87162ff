//! The replication watermark of a single-region shard: the slot up to which every region of the
//! zone has the log and its projections. No takeover can lose anything below it (M5). The serving
//! region contributes its projected slot, and every other region the progress mark of its
//! [`super::follower`].

use std::sync::Arc;
use std::time::Duration;

use conversation::shard::Starts;
use futures_util::future::{join_all, try_join_all};
use store::{Mark, Store, StoreError};
use tasks::Tasks;
use tokio::sync::watch;
use tokio::time::Instant;
use wire::{Durability, Position, RegionId, ShardId, Slot};

use crate::mutants;
use crate::replication::follower::{committed_slot, follower_slot};
use consumer::Projected;
use consumer::log_tail::CommittedLog;

/// Polling interval for the followers' progress marks while a caller is waiting.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A region that has not caught up within this time is considered not to be replicating.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(10);

/// Time within which an owner has written its committed mark
/// ([`Limits::committed_every`](crate::Limits::committed_every)).
const COMMITTED_MARK_DELAY: Duration = Duration::from_secs(1);

/// The watermark of a shard during one term. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ReplicationWatermark {
    /// The highest slot that a caller is waiting for. `None` for multi-region durability, where
    /// every projected change is already replicated.
    requested: Option<Arc<watch::Sender<Slot>>>,
    watermark: watch::Receiver<Slot>,
    projected: Projected,
}

impl ReplicationWatermark {
    /// Starts tracking the watermark. `zone` lists all regions of the shard's zone. The progress
    /// marks of other regions are polled only while a caller is [waiting](Self::wait_for).
    pub(crate) fn start(
        tasks: &Tasks,
        log: &CommittedLog,
        local_region: RegionId,
        zone: &[RegionId],
    ) -> Self {
        let others: Vec<RegionId> =
            zone.iter().copied().filter(|region| *region != local_region).collect();
        if log.shard.durability == Durability::MultiRegion
            || others.is_empty()
            || mutants::is_active("move-skips-replication")
        {
            let (watermark, projected) = (log.projected.watch(), log.projected.clone());
            return Self { requested: None, watermark, projected };
        }
        let (requested, requested_rx) = watch::channel(Slot(0));
        let (watermark_tx, watermark) = watch::channel(Slot(0));
        let poll = Poll { log: log.clone(), others };
        tasks.spawn("watermark", poll.run(requested_rx, watermark_tx));
        let projected = log.projected.clone();
        Self { requested: Some(Arc::new(requested)), watermark, projected }
    }

    pub(crate) fn watermark(&self) -> watch::Receiver<Slot> {
        self.watermark.clone()
    }

    /// Returns whether the watermark has reached `slot`. If it has not, polling continues in the
    /// background until it does.
    pub(crate) fn wait_for(&self, slot: Slot) -> bool {
        self.projected.request(slot);
        if let Some(requested) = &self.requested {
            requested.send_if_modified(|requested| {
                let more = slot > *requested;
                *requested = slot.max(*requested);
                more
            });
        }
        *self.watermark.borrow() >= slot
    }
}

struct Poll {
    log: CommittedLog,
    others: Vec<RegionId>,
}

impl Poll {
    async fn run(self, mut requested: watch::Receiver<Slot>, watermark: watch::Sender<Slot>) {
        loop {
            let current = *watermark.borrow();
            if requested.wait_for(|requested| *requested > current).await.is_err()
                || requested.has_changed().is_err()
            {
                // The term has ended.
                return;
            }
            let projected = self.log.projected.slot();
            let others =
                min_position(&self.log.store, self.log.shard, &self.log.starts, &self.others).await;
            let now = projected.min(others).max(current);
            watermark.send_replace(now);
            if now < *requested.borrow() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }
}

/// Returns the lowest position of the followers in `regions`. A region whose progress mark cannot
/// be read counts as 0.
pub(crate) async fn min_position(
    store: &Arc<dyn Store>,
    shard: ShardId,
    starts: &Starts,
    regions: &[RegionId],
) -> Slot {
    let slots =
        join_all(regions.iter().map(|&region| follower_slot(store, shard, starts, region))).await;
    let positions = slots.into_iter().map(|slot| {
        slot.unwrap_or_else(|error| {
            tracing::debug!(%error, %shard, "failed to read a region's follower mark");
            Slot(0)
        })
    });
    positions.min().unwrap_or(Slot(u64::MAX))
}

/// Returns whether, within a timeout, all regions of the zone have replicated everything that the
/// shard has acknowledged so far and are still following it. Otherwise a region is lost,
/// partitioned or far behind. A follower of an idle shard has no lag even when it is dead, so each
/// follower must also show that it is alive.
pub(crate) async fn all_replicas_caught_up(
    store: &Arc<dyn Store>,
    shard: ShardId,
    zone: &[RegionId],
) -> bool {
    if mutants::is_active("move-skips-replication") {
        return true;
    }
    let until = Instant::now() + REPLICATION_TIMEOUT;
    let Ok(lease) = store.lease(shard).await else { return false };
    // A shard that has never been served is empty.
    let Some(acting) = lease.acting.map(|acting| acting.region) else { return true };
    let others: Vec<RegionId> = zone.iter().copied().filter(|region| *region != acting).collect();
    let Ok(initial) = heartbeats(store, shard, &others).await else { return false };
    tokio::time::sleep(COMMITTED_MARK_DELAY).await;
    let Ok(committed) = committed_slot(store, shard, &lease.starts, acting).await else {
        return false;
    };
    if committed == Slot(0) {
        return true;
    }
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let all_advanced = heartbeats(store, shard, &others)
            .await
            .is_ok_and(|now| now.iter().zip(&initial).all(|(now, initial)| now != initial));
        if all_advanced && min_position(store, shard, &lease.starts, &others).await >= committed {
            return true;
        }
        if Instant::now() >= until {
            return false;
        }
    }
}

/// Returns the latest progress marks of each follower: its position, and when it was last fully
/// caught up. While a follower is alive, at least one of them advances.
async fn heartbeats(
    store: &Arc<dyn Store>,
    shard: ShardId,
    regions: &[RegionId],
) -> Result<Vec<(Option<Position>, Option<u64>)>, StoreError> {
    let heartbeats = regions.iter().map(|&region| {
        let store = store.at(region);
        async move {
            let follower = Mark::Follower(region);
            tokio::try_join!(store.mark(shard, &follower), store.fresh_as_of(shard, region))
        }
    });
    try_join_all(heartbeats).await
}
