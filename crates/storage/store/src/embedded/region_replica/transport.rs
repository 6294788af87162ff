//! Carries reads and writes from one region to the replica of another, with simulated latency.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use boxed_async::boxed_async;
use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt, ready};
use tokio::sync::{oneshot, watch};
use wire::{Position, RegionId, ShardId, ZoneId};

use super::{Completion, Heartbeats, RegionReplica, RegionState, Shared};
use crate::cell::{self, Stored, Table};
use crate::contract::{PurgeOutcome, WriteKind};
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

impl RegionReplica {
    pub(super) fn write_heartbeats(
        &self,
        write: &Write,
        done: Completion,
    ) -> Result<(), ReplicaError> {
        if self.state() != RegionState::Open {
            return Err(ReplicaError::Unreachable);
        }
        self.heartbeats.write(write)?;
        match done {
            Completion::Notify(waiter) => _ = waiter.send(Ok(())),
            Completion::Drop(guard) => drop(guard),
        }
        Ok(())
    }

    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Stored>, ReplicaError> {
        // A stopped replica does not serve its heartbeats either.
        let engine = self.engine()?;
        if cell::is_heartbeat(table, key) {
            Ok(self.heartbeats.get(table, key))
        } else {
            engine.get(table, key)
        }
    }
}

/// Guard that counts one asynchronously replicated write. It is dropped when the write completes or
/// is lost.
struct PendingCopy {
    count: Arc<AtomicUsize>,
    /// Keeps the write [in flight](super::super::replicated).
    _original: Arc<Write>,
}

impl Drop for PendingCopy {
    fn drop(&mut self) {
        self.count.fetch_sub(1, Ordering::AcqRel);
    }
}

/// A write that waits for the simulated latency. It is lost if its runtime stops meanwhile.
struct Delayed {
    shared: Arc<Shared>,
    to: RegionId,
    _original: Arc<Write>,
    has_arrived: bool,
    _delays_purge: Arc<()>,
}

impl Delayed {
    fn new(shared: &Arc<Shared>, to: RegionId, write: &Arc<Write>) -> Self {
        Self {
            shared: Arc::clone(shared),
            to,
            _original: Arc::clone(write),
            has_arrived: false,
            _delays_purge: shared.purges.track_write(),
        }
    }

    fn submit(mut self, write: Arc<Write>, done: Completion) -> Result<(), ReplicaError> {
        self.has_arrived = true;
        self.shared.find(self.to)?.submit(write, done)
    }
}

impl Drop for Delayed {
    fn drop(&mut self) {
        if let Some(replica) = self.shared.replica(self.to).filter(|_| !self.has_arrived) {
            replica.behind.store(true, Ordering::Release);
        }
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

    fn refusal_reason(&self, region: RegionId, kind: WriteKind) -> Option<String> {
        let replica = self.replica(region)?;
        if replica.disk.is_measurement_due() {
            self.measure_disks();
        }
        replica.rejects_writes(kind)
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

    fn track(&self, write: &Arc<Write>) {
        if !Heartbeats::accepts(write) {
            self.replicated.track(write);
        }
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
        let (shared, delayed) = (Arc::clone(self), Delayed::new(self, to, &write));
        let task = tokio::spawn(async move {
            tokio::time::sleep(delay).await;
            let (done, written) = oneshot::channel();
            delayed.submit(write, Completion::Notify(done))?;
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
        let guard =
            PendingCopy { count: Arc::clone(&replica.async_writes), _original: Arc::clone(write) };
        if before >= ASYNC_WRITES_MAX {
            // The queue is full. Skip the write and leave it to the next repair.
            replica.behind.store(true, Ordering::Release);
            return;
        }
        let done = Completion::Drop(Box::new(guard));
        match self.delay(from, to) {
            None => _ = replica.submit(copy, done),
            Some(delay) => {
                let delayed = Delayed::new(self, to, write);
                tokio::spawn(async move {
                    tokio::time::sleep(delay).await;
                    _ = delayed.submit(copy, done);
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
        self.with_round_trip_delay(from, to, async { self.find(to)?.get(table, key) }).await
    }

    async fn get_all(
        &self,
        from: RegionId,
        to: RegionId,
        table: Table,
        keys: &[Vec<u8>],
    ) -> Result<Vec<Option<Stored>>, ReplicaError> {
        let replica = self.find(to)?;
        let work = async { keys.iter().map(|key| replica.get(table, key)).collect() };
        self.with_round_trip_delay(from, to, work).await
    }

    async fn scan(
        &self,
        from: RegionId,
        to: RegionId,
        scan: &Scan,
    ) -> Result<Vec<(Bytes, Stored)>, ReplicaError> {
        let work = async {
            let engine = self.find(to)?.engine()?;
            if cell::is_heartbeat(scan.table, &scan.from) {
                return Ok(self.find(to)?.heartbeats.scan(scan));
            }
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
