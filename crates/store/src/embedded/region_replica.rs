//! The lifecycle of each region's replica, and access to the replicas from other regions.

use std::collections::{BTreeMap, HashMap};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;
use std::{fs, io};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt, ready};
use parking_lot::{Mutex, RwLock};
use tokio::sync::oneshot;
use wire::{RegionId, ZoneId};

use super::committer::{Committer, FinalMark};
use super::engine::{Closed, Engine};
use super::health::{ConfirmedState, Disk, Reserve, Retry};
use super::queue::Completion;
use super::recover::Opened;
use super::{EmbeddedOptions, RegionState, recovery_of, repair};
use crate::cell::{Stored, Table};
use crate::quorum::{ReadStrategy, ReplicaError, Replicas, Scan, Sync, Write};

/// Maximum number of asynchronously replicated writes queued for one region. Further writes are
/// skipped and left to repair.
const ASYNC_WRITES_MAX: usize = 8192;
/// Scans of more rows than this run on a blocking thread.
const SHORT_SCAN_ROWS: usize = 64;

/// Maximum time that closing waits for readers to finish.
const CLOSE_WAIT: Duration = Duration::from_secs(10);

/// One region's replica, which may be open or stopped.
pub(super) struct RegionReplica {
    pub(super) region: RegionId,
    pub(super) name: String,
    /// The replica's directory.
    pub(super) dir: PathBuf,
    /// Device number of the directory when the replica was last opened, or 0 if it never was.
    device: AtomicU64,
    state: RwLock<State>,
    pub(super) disk: Disk,
    /// Serializes attempts to open the replica.
    pub(super) opening: Mutex<()>,
    pub(super) retry: Mutex<Retry>,
    /// The final high-water mark and the identity of the high-water file, from when the replica
    /// last stopped.
    confirmed: Mutex<Option<(FinalMark, (u64, u64))>>,
    /// Number of asynchronously replicated writes in flight to this replica.
    async_writes: Arc<AtomicUsize>,
    /// True if the replica has missed a write and needs a repair.
    pub(super) behind: AtomicBool,
}

enum State {
    Open(Replica),
    Stopped(RegionState, Closed),
}

struct Replica {
    engine: Arc<Engine>,
    committer: Committer,
    /// Device and inode of the high-water file.
    file: (u64, u64),
    thread: Mutex<Option<JoinHandle<()>>>,
    closed: Closed,
}

impl RegionReplica {
    fn new(region: RegionId, name: String, dir: PathBuf) -> Self {
        Self {
            region,
            name,
            dir,
            device: AtomicU64::new(0),
            disk: Disk::new(),
            opening: Mutex::default(),
            retry: Mutex::default(),
            confirmed: Mutex::default(),
            state: RwLock::new(State::Stopped(RegionState::Closed, Closed::fired())),
            async_writes: Arc::default(),
            behind: AtomicBool::new(false),
        }
    }

    /// Starts serving, unless the replica's state no longer satisfies `expected`.
    pub(super) fn start(
        &self,
        opened: Opened,
        linger: Duration,
        expected: fn(&RegionState) -> bool,
    ) -> io::Result<()> {
        let Opened { engine, closed, highwater, last, .. } = opened;
        let file = highwater.identity()?;
        self.device.store(fs::metadata(&self.dir)?.dev(), Ordering::Release);
        let (committer, thread) =
            Committer::start(self.region, Arc::clone(&engine), highwater, last, linger)?;
        let thread = Mutex::new(Some(thread));
        let mut state = self.state.write();
        if matches!(&*state, State::Stopped(current, _) if expected(current)) {
            *state = State::Open(Replica { engine, committer, file, thread, closed });
        }
        Ok(())
    }

    fn with<T>(
        &self,
        f: impl FnOnce(&Replica) -> Result<T, ReplicaError>,
    ) -> Result<T, ReplicaError> {
        match &*self.state.read() {
            State::Open(replica) => f(replica),
            State::Stopped(..) => Err(ReplicaError::Unreachable),
        }
    }

    pub(super) fn engine(&self) -> Result<Arc<Engine>, ReplicaError> {
        self.with(|replica| Ok(Arc::clone(&replica.engine)))
    }

    pub(super) fn state(&self) -> RegionState {
        match &*self.state.read() {
            State::Open(replica) => {
                replica.committer.failure().map_or(RegionState::Open, RegionState::Failed)
            }
            State::Stopped(state, _) => state.clone(),
        }
    }

    /// Stops the replica immediately, even in the middle of a write.
    pub(super) fn kill(&self, new_state: RegionState) {
        if let Some(replica) = self.stop(new_state) {
            replica.committer.abort();
        }
    }

    /// Closes the replica after all submitted writes are written. `clean` indicates that no more
    /// writes can be in flight.
    pub(super) fn close(&self, clean: bool) {
        let Some(replica) = self.stop(RegionState::Closed) else { return };
        let Replica { engine, committer, thread, closed, .. } = replica;
        committer.close(clean && !self.behind.load(Ordering::Acquire));
        drop(engine);
        if let Some(thread) = thread.into_inner() {
            let _ = thread.join();
        }
        // Readers and a repair may still hold the files.
        closed.wait_blocking(CLOSE_WAIT);
    }

    fn stop(&self, new_state: RegionState) -> Option<Replica> {
        let mut state = self.state.write();
        let closed = match &*state {
            State::Open(replica) => replica.closed.clone(),
            State::Stopped(_, closed) => closed.clone(),
        };
        match std::mem::replace(&mut *state, State::Stopped(new_state, closed)) {
            State::Open(replica) => {
                let final_mark = replica.committer.final_mark();
                *self.confirmed.lock() = Some((final_mark, replica.file));
                Some(replica)
            }
            State::Stopped(..) => None,
        }
    }

    /// Returns what the replica had confirmed when it last stopped. Returns `None` if it never
    /// stopped or is still stopping.
    pub(super) fn confirmed(&self) -> Option<ConfirmedState> {
        let confirmed = self.confirmed.lock();
        let (final_mark, file) = confirmed.as_ref()?;
        Some(ConfirmedState { mark: final_mark.mark()?, file: *file })
    }

    /// Returns the device and inode of the high-water file, or `None` if the replica is stopped.
    pub(super) fn file(&self) -> Option<(u64, u64)> {
        self.with(|replica| Ok(replica.file)).ok()
    }

    /// Returns whether the replica's disk has been unmounted. Its path then refers to the
    /// underlying mount point directory, which must not be written to.
    pub(super) fn is_unmounted(&self) -> bool {
        let opened_on = self.device.load(Ordering::Acquire);
        let device = |dir: &Path| fs::metadata(dir).map(|dir| dir.dev()).ok();
        let found = self.dir.ancestors().find_map(|dir| Some((dir, device(dir)?)));
        let Some((path, now_on)) = found else { return false };
        // If the device differs from that of the parent directory, a new disk is mounted there.
        opened_on != 0 && now_on != opened_on && path.parent().and_then(device) == Some(now_on)
    }

    /// Returns whether the replica stopped because of a failure.
    pub(super) fn has_failed(&self) -> bool {
        match &*self.state.read() {
            State::Open(replica) => replica.committer.has_failed(),
            State::Stopped(state, _) => matches!(state, RegionState::Failed(_)),
        }
    }

    /// Blocking version of [`RegionReplica::wait_until_closed`], with a timeout. Returns whether
    /// the files have been released.
    pub(super) fn wait_until_closed_blocking(&self) -> bool {
        let closed = match &*self.state.read() {
            State::Stopped(_, closed) => closed.clone(),
            State::Open(_) => return false,
        };
        closed.wait_blocking(CLOSE_WAIT)
    }

    /// Waits until the replica's files have been released.
    pub(super) async fn wait_until_closed(&self) {
        if matches!(self.state(), RegionState::Failed(_)) {
            self.kill(RegionState::Killed);
        }
        let closed = match &*self.state.read() {
            State::Stopped(_, closed) => Some(closed.clone()),
            State::Open(_) => None,
        };
        if let Some(closed) = closed {
            closed.wait().await;
        }
    }

    pub(super) fn submit(&self, write: Arc<Write>, done: Completion) -> Result<(), ReplicaError> {
        let result = self.with(|replica| replica.committer.submit(write, done));
        if result.is_err() {
            self.behind.store(true, Ordering::Release);
        }
        result
    }
}

/// State shared by all handles.
pub(super) struct Shared {
    options: EmbeddedOptions,
    pub(super) linger: Duration,
    replicas: BTreeMap<RegionId, RegionReplica>,
    zones: HashMap<ZoneId, Arc<[RegionId]>>,
}

impl Shared {
    pub(super) fn new(options: EmbeddedOptions) -> Self {
        let replica = |(region, name): &(RegionId, String)| {
            (*region, RegionReplica::new(*region, name.clone(), options.dir.join(name)))
        };
        let replicas = options.regions.iter().map(replica).collect();
        let zones = options
            .zones
            .iter()
            .map(|(zone, regions)| (*zone, regions.as_slice().into()))
            .collect();
        Self { linger: options.linger, replicas, zones, options }
    }

    pub(super) fn replicas(&self) -> impl Iterator<Item = &RegionReplica> {
        self.replicas.values()
    }

    pub(super) fn replica(&self, region: RegionId) -> Option<&RegionReplica> {
        self.replicas.get(&region)
    }

    pub(super) fn recovery_of<'a>(
        &self,
        replica: &'a RegionReplica,
    ) -> super::recover::Recovery<'a> {
        recovery_of(&self.options, replica.region, &replica.name)
    }

    /// Repairs every open replica that is known to have missed writes.
    pub(super) fn repair_lagging(&self) {
        for replica in self.replicas().filter(|replica| replica.state() == RegionState::Open) {
            if replica.behind.load(Ordering::Acquire) {
                self.repair(replica.region);
            }
        }
    }

    /// Copies the rows that a replica is missing from all other replicas, while it keeps serving.
    /// Returns the number of rows copied.
    pub(super) fn repair(&self, region: RegionId) -> u64 {
        let Some(replica) = self.replica(region) else { return 0 };
        replica.behind.store(false, Ordering::Release);
        let mut count = 0;
        for (&zone, regions) in self.zones.iter().filter(|(_, regions)| regions.contains(&region)) {
            for other in regions
                .iter()
                .filter(|&&other| other != region)
                .filter_map(|&other| self.replica(other))
            {
                match self.repair_from(replica, other, zone) {
                    Ok(rows) => count += rows,
                    Err(error) => {
                        replica.behind.store(true, Ordering::Release);
                        tracing::debug!(
                            region = region.0,
                            from = other.region.0,
                            zone = zone.0,
                            ?error,
                            "replica repair failed"
                        );
                    }
                }
            }
        }
        if count > 0 {
            tracing::info!(region = region.0, rows = count, "replica repaired");
        }
        count
    }

    fn repair_from(
        &self,
        replica: &RegionReplica,
        other: &RegionReplica,
        zone: ZoneId,
    ) -> Result<u64, ReplicaError> {
        let (local, remote) = (replica.engine()?, other.engine()?);
        repair::copy_missing(&local, &remote, zone, |cells| {
            let (done, written) = oneshot::channel();
            let write = Arc::new(Write { zone, cells, sync: Sync::Memory });
            replica.submit(write, Completion::Notify(done))?;
            written.blocking_recv().unwrap_or(Err(ReplicaError::Unreachable))
        })
    }

    pub(super) fn reserve(&self) -> Reserve {
        self.options.reserve
    }

    pub(super) fn has_latency(&self) -> bool {
        self.options.delay.is_some()
    }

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

#[async_trait]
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
        self.replica(region)?.rejects_writes()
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
        let shared = Arc::clone(self);
        let task = tokio::spawn(async move {
            tokio::time::sleep(delay).await;
            let (done, written) = oneshot::channel();
            shared.find(to)?.submit(write, Completion::Notify(done))?;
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
                let shared = Arc::clone(self);
                tokio::spawn(async move {
                    tokio::time::sleep(delay).await;
                    if let Some(replica) = shared.replica(to) {
                        let _ = replica.submit(copy, done);
                    }
                });
            }
        }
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
