//! The lifecycle of each region's replica, and access to the replicas from other regions.

mod purge;
mod transport;

use std::collections::{BTreeMap, HashMap};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;
use std::{fs, io};

use parking_lot::{Mutex, RwLock};
use tokio::sync::{oneshot, watch};
use wire::{Position, RegionId, ShardId, ZoneId};

use super::committer::{Committer, FinalMark};
use super::engine::{Closed, Engine};
use super::files::LABEL;
use super::health::{Disk, Reserve, Retry};
use super::heartbeats::Heartbeats;
use super::highwater::HighWaterMark;
use super::idle_flush::IdleFlush;
use super::queue::Completion;
use super::recover::Opened;
use super::replicated::Replicated;
use super::{EmbeddedOptions, RegionState, generation, migrations, recovery_of, repair};
use crate::cell::Cell;
use crate::contract::WriteKind;
use crate::purge::Purges;
use crate::quorum::{ReplicaError, Sync, Write};

/// Maximum time that closing waits for readers to finish.
const CLOSE_WAIT: Duration = Duration::from_secs(10);

/// One region's replica, which may be open or stopped.
pub(super) struct RegionReplica {
    pub(super) region: RegionId,
    pub(super) name: String,
    /// The replica's directory.
    pub(super) dir: PathBuf,
    /// Device number of the directory when the replica was last opened, or 0 if it never was.
    pub(super) device: AtomicU64,
    state: RwLock<State>,
    pub(super) disk: Disk,
    /// Serializes attempts to open the replica.
    pub(super) opening: Mutex<()>,
    pub(super) retry: Mutex<Retry>,
    /// The final high-water mark from when the replica last stopped.
    confirmed: Mutex<Option<FinalMark>>,
    /// Number of asynchronously replicated writes in flight to this replica.
    async_writes: Arc<AtomicUsize>,
    /// True if the replica has missed a write and needs a repair.
    pub(super) behind: AtomicBool,
    idle_flush: Mutex<IdleFlush>,
    heartbeats: Heartbeats,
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
            idle_flush: Mutex::default(),
            heartbeats: Heartbeats::default(),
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
        generation::remove_others(&self.dir)?;
        let database = generation::path(&self.dir, generation::current(&self.dir)?);
        // A database without a readable label is accepted, so a full disk need not stop the start.
        _ = fs::write(database.join(LABEL), highwater.encode()?);
        migrations::run(&self.dir, &*engine, migrations::ALL)?;
        self.device.store(fs::metadata(&self.dir)?.dev(), Ordering::Release);
        let (committer, thread) = Committer::start(
            self.region,
            self.dir.clone(),
            Arc::clone(&engine),
            highwater,
            last,
            linger,
        )?;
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

    /// Returns the disk space that the writes accepted so far may still need.
    pub(super) fn pending_bytes(&self) -> u64 {
        let pending = |open: &Replica| {
            // A cell is written twice: to the journal, and later to a table.
            let unwritten = open.committer.queued_bytes() + self.disk.unprojected_bytes();
            Ok(2 * unwritten + open.engine.deferred_bytes())
        };
        self.with(pending).unwrap_or(0)
    }

    fn is_busy(&self) -> bool {
        self.with(|open| Ok(open.committer.queued_bytes() > 0)).unwrap_or(false)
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
                *self.confirmed.lock() = Some(replica.committer.final_mark());
                Some(replica)
            }
            State::Stopped(..) => None,
        }
    }

    /// Returns what the replica had confirmed when it last stopped. Returns `None` if it never
    /// stopped or is still stopping.
    pub(super) fn confirmed(&self) -> Option<HighWaterMark> {
        self.confirmed.lock().as_ref()?.mark()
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

    /// Writes cells after all queued background writes, and blocks until they are readable.
    fn write_blocking(&self, zone: ZoneId, cells: Vec<Cell>) -> Result<(), ReplicaError> {
        let (done, written) = oneshot::channel();
        self.submit(Arc::new(Write { zone, cells, sync: Sync::Memory }), Completion::Notify(done))?;
        written.blocking_recv().unwrap_or(Err(ReplicaError::Unreachable))
    }

    /// Syncs all queued writes, then changes the high-water mark. Blocks until that is durable.
    pub(super) fn edit_mark(
        &self,
        edit: impl FnOnce(&mut HighWaterMark) + Send + 'static,
    ) -> Result<(), ReplicaError> {
        self.write_blocking(ZoneId(0), Vec::new())?;
        let target = self.with(|replica| Ok(Arc::clone(&replica.committer.target)))?;
        target.lock().edits.push(Box::new(edit));
        self.write_blocking(ZoneId(0), Vec::new())
    }

    pub(super) fn submit(&self, write: Arc<Write>, done: Completion) -> Result<(), ReplicaError> {
        if Heartbeats::accepts(&write) {
            return self.write_heartbeats(&write, done);
        }
        self.disk.count(&write);
        let result = self.with(|replica| replica.committer.submit(write, done));
        if result.is_err() {
            self.behind.store(true, Ordering::Release);
        }
        result
    }
}

/// The cells that a repair compares.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    All,
    /// Those that are not known to be [`Replicated`].
    Recent,
}

/// State shared by all handles.
pub(super) struct Shared {
    pub(super) options: EmbeddedOptions,
    pub(super) replicated: Replicated,
    pub(super) linger: Duration,
    replicas: BTreeMap<RegionId, RegionReplica>,
    pub(super) zones: HashMap<ZoneId, Arc<[RegionId]>>,
    purges: Arc<Purges>,
    /// See [`Store::watch_committed`](crate::Store::watch_committed).
    committed: Mutex<HashMap<ShardId, watch::Sender<Position>>>,
    /// Held by a repair, a reopening or a purge. Nothing may copy back what a purge is dropping.
    pub(super) maintenance: Mutex<()>,
}

impl Shared {
    pub(super) fn new(options: EmbeddedOptions, replicated: Replicated) -> Self {
        let replica = |(region, name): &(RegionId, String)| {
            (*region, RegionReplica::new(*region, name.clone(), options.dir.join(name)))
        };
        let replicas = options.regions.iter().map(replica).collect();
        let zones = options
            .zones
            .iter()
            .map(|(zone, regions)| (*zone, regions.as_slice().into()))
            .collect();
        let (purges, committed, maintenance) = Default::default();
        Self {
            linger: options.linger,
            replicas,
            zones,
            options,
            replicated,
            purges,
            committed,
            maintenance,
        }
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

    /// Advances the [`IdleFlush`] of every replica whose disk accepts writes.
    pub(super) fn flush_idle(&self) {
        for replica in
            self.replicas().filter(|replica| replica.rejects_writes(WriteKind::Ordinary).is_none())
        {
            let Ok(engine) = replica.engine() else { continue };
            if let Err(error) = replica.idle_flush.lock().step(&engine) {
                tracing::warn!(region = replica.region.0, %error, "failed to flush a memtable");
            }
        }
    }

    /// Repairs every open replica that is known to have missed writes.
    pub(super) fn repair_lagging(&self) {
        for replica in self.replicas().filter(|replica| replica.state() == RegionState::Open) {
            // Waiting for a purge would suspend the health checks, which share this thread.
            if replica.behind.load(Ordering::Acquire) && !self.maintenance.is_locked() {
                self.repair(replica.region, Scope::Recent);
            }
        }
    }

    /// Copies the rows that a replica is missing from all other replicas, while it keeps serving.
    /// Returns the number of rows copied.
    pub(super) fn repair(&self, region: RegionId, scope: Scope) -> u64 {
        let Some(replica) = self.replica(region) else { return 0 };
        let _maintenance = self.maintenance.lock();
        replica.behind.store(false, Ordering::Release);
        // A write that this replica has rejected may still be queued at the others.
        for other in self.replicas().filter(|other| other.is_busy()) {
            _ = other.write_blocking(ZoneId(0), Vec::new());
        }
        // It may also be on its way to them. If it does not arrive in time, the repair is repeated.
        if !self.replicated.wait_for_writes() {
            replica.behind.store(true, Ordering::Release);
        }
        let mut count = 0;
        for (&zone, regions) in self.zones.iter().filter(|(_, regions)| regions.contains(&region)) {
            for other in regions
                .iter()
                .filter(|&&other| other != region)
                .filter_map(|&other| self.replica(other))
            {
                match self.repair_from(replica, other, zone, scope) {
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
        scope: Scope,
    ) -> Result<u64, ReplicaError> {
        let (local, remote) = (replica.engine()?, other.engine()?);
        let sink = |cells| replica.write_blocking(zone, cells);
        match self.replicated.sent_by(other.region).filter(|_| scope == Scope::Recent) {
            Some(since) => repair::copy_recent(&local, &remote, zone, since, sink),
            None => repair::copy_missing(&local, &remote, zone, sink),
        }
    }

    pub(super) fn reserve(&self) -> Reserve {
        self.options.reserve
    }

    pub(super) fn has_latency(&self) -> bool {
        self.options.delay.is_some()
    }
}
