//! Carries reads and writes from one region to the replica of another, with simulated latency.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use boxed_async::boxed_async;
use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt, ready};
use tokio::sync::{oneshot, watch};
use wire::{Position, RegionId, ShardId, ZoneId};

use super::{Completion, RegionReplica, RegionState, Shared};
use crate::cell::{Stored, Table};
use crate::contract::PurgeOutcome;
use crate::purge::{Filter, Purges};
use crate::quorum::{ReadStrategy, ReplicaError, Replicas, Scan, Sync, Write};

/// Maximum number of asynchronously replicated writes queued for one region. Further writes are
/// skipped and left to repair.
const ASYNC_WRITES_MAX: usize = 8192;
/// Scans of more rows than this run on a blocking thread.
const SHORT_SCAN_ROWS: usize = 64;

impl Shared {
    /// Returns the simulated latency between two regions, if there is any.
    fn delay(&self, from: RegionId, to: RegionId) -> Option<Duration> {
        let delay = self.options.delay.as_ref()?;
        (from != to).then(|| delay(from, to)).filter(|delay| !delay.is_zero())
    }

    /// Runs a read with the simulated latency before and after it.
    async fn with_round_trip_delay<T>(
        &self,
        from: RegionId,
        to: RegionId,
        work: impl Future<Output = T>,
    ) -> T {
        match self.delay(from, to) {
            None => work.await,
            Some(delay) => {
                tokio::time::sleep(delay).await;
                let result = work.await;
                tokio::time::sleep(self.delay(to, from).unwrap_or_default()).await;
                result
            }
        }
    }

    fn find(&self, region: RegionId) -> Result<&RegionReplica, ReplicaError> {
        self.replica(region).ok_or(ReplicaError::Unreachable)
    }
}

/// Guard that counts one asynchronously replicated write. It is dropped when the write completes or
/// is lost.
struct PendingCopy {
    count: Arc<AtomicUsize>,
}

impl Drop for PendingCopy {
    fn drop(&mut self) {
        self.count.fetch_sub(1, Ordering::AcqRel);
    }
}

#[boxed_async]
impl Replicas for Arc<Shared> {
    fn zone(&self, zone: ZoneId) -> Option<Arc<[RegionId]>> {
        self.zones.get(&zone).cloned()
    }

    fn is_open(&self, region: RegionId) -> bool {
        self.replica(region).is_some_and(|replica| replica.with(|_| Ok(())).is_ok())
    }

    fn is_reachable(&self, _from: RegionId, to: RegionId) -> bool {
        self.replica(to).is_some_and(|replica| replica.state() == RegionState::Open)
    }

    fn refusal_reason(&self, region: RegionId) -> Option<String> {
        let replica = self.replica(region)?;
        if replica.disk.is_measurement_due() {
            self.measure_disks();
        }
        replica.rejects_writes()
    }

    fn committed(&self, shard: ShardId) -> Option<watch::Sender<Position>> {
        Some(self.committed.lock().entry(shard).or_default().clone())
    }

    fn distance(&self, from: RegionId, to: RegionId) -> Duration {
        if from == to {
            Duration::ZERO
        } else if !self.is_open(to) {
            // Try a stopped replica last, as a driver does with a host that is down, because the
            // failure costs a round trip.
            Duration::MAX
        } else {
            self.delay(from, to).unwrap_or(Duration::from_nanos(1))
        }
    }

    fn read_strategy(&self) -> ReadStrategy {
        if self.has_latency() { ReadStrategy::Needed } else { ReadStrategy::OneByOne }
    }

    fn write(
        &self,
        from: RegionId,
        to: RegionId,
        write: &Arc<Write>,
    ) -> BoxFuture<'static, Result<(), ReplicaError>> {
        let write = Arc::clone(write);
        let Some(delay) = self.delay(from, to) else {
            let (done, written) = oneshot::channel();
            let done = Completion::Notify(done);
            return match self.find(to).and_then(|replica| replica.submit(write, done)) {
                Ok(()) => {
                    written.map(|result| result.unwrap_or(Err(ReplicaError::Unreachable))).boxed()
                }
                Err(error) => ready(Err(error)).boxed(),
            };
        };
        let (shared, in_flight) = (Arc::clone(self), self.purges.track_write());
        let task = tokio::spawn(async move {
            tokio::time::sleep(delay).await;
            let (done, written) = oneshot::channel();
            shared.find(to)?.submit(write, Completion::Notify(done))?;
            drop(in_flight);
            let result = written.await.unwrap_or(Err(ReplicaError::Unreachable));
            tokio::time::sleep(shared.delay(to, from).unwrap_or_default()).await;
            result
        });
        task.map(|result| result.unwrap_or(Err(ReplicaError::Unreachable))).boxed()
    }

    fn replicate_async(&self, from: RegionId, to: RegionId, write: &Arc<Write>) {
        let Some(replica) = self.replica(to) else { return };
        let copy =
            Arc::new(Write { zone: write.zone, cells: write.cells.clone(), sync: Sync::Memory });
        let before = replica.async_writes.fetch_add(1, Ordering::AcqRel);
        let guard = PendingCopy { count: Arc::clone(&replica.async_writes) };
        if before >= ASYNC_WRITES_MAX {
            // The queue is full. Skip the write and leave it to the next repair.
            replica.behind.store(true, Ordering::Release);
            return;
        }
        let done = Completion::Drop(Box::new(guard));
        match self.delay(from, to) {
            None => _ = replica.submit(copy, done),
            Some(delay) => {
                let (shared, in_flight) = (Arc::clone(self), self.purges.track_write());
                tokio::spawn(async move {
                    tokio::time::sleep(delay).await;
                    if let Some(replica) = shared.replica(to) {
                        let _ = replica.submit(copy, done);
                    }
                    drop(in_flight);
                });
            }
        }
    }

    fn purges(&self) -> &Arc<Purges> {
        &self.purges
    }

    async fn purge(&self, regions: Arc<[RegionId]>, filter: Filter) -> PurgeOutcome {
        let failed = regions.iter().map(|&it| (it, "the purge thread failed".to_owned())).collect();
        let (shared, (done, outcome)) = (Arc::clone(self), oneshot::channel());
        // A blocking task would delay the shutdown of the caller's runtime. If the thread cannot
        // be spawned, `done` is dropped.
        let thread = std::thread::Builder::new().name("store-purge".to_owned());
        let _ = thread.spawn(move || _ = done.send(shared.purge_replicas(&regions, filter)));
        outcome.await.unwrap_or(PurgeOutcome { failed, ..PurgeOutcome::default() })
    }

    async fn get(
        &self,
        from: RegionId,
        to: RegionId,
        table: Table,
        key: &[u8],
    ) -> Result<Option<Stored>, ReplicaError> {
        self.with_round_trip_delay(from, to, async { self.find(to)?.engine()?.get(table, key) })
            .await
    }

    async fn scan(
        &self,
        from: RegionId,
        to: RegionId,
        scan: &Scan,
    ) -> Result<Vec<(Bytes, Stored)>, ReplicaError> {
        let work = async {
            let engine = self.find(to)?.engine()?;
            if scan.limit <= SHORT_SCAN_ROWS {
                return engine.scan(scan);
            }
            // An empty range, which is common for a new conversation, needs no blocking thread.
            let first = engine.scan(&Scan { limit: 1, ..scan.clone() })?;
            if first.is_empty() {
                return Ok(first);
            }
            let scan = scan.clone();
            let rows = tokio::task::spawn_blocking(move || engine.scan(&scan)).await;
            rows.unwrap_or(Err(ReplicaError::Unreachable))
        };
        self.with_round_trip_delay(from, to, work).await
    }
}
