//! Health checks of the replicas, run once per second: free disk space, whether the directory is
//! still the one that was opened, and whether a failed replica can be reopened.
//!
//! **Free space.** Below the reserve, a replica signals that new writes should be rejected
//! ([`Disk::is_low`], [`Store::rejects_writes`](crate::Store::rejects_writes)). The engine then
//! still has space for the tables, leases and progress marks that it must write. New writes are
//! accepted again when the free space exceeds the reserve by one eighth. Writes that free space may
//! use three quarters of the reserve.
//!
//! An accepted frame takes most of its space later, when it is projected, flushed and compacted.
//! That pending space of all replicas on a disk is added to the reserve. Under load, the disk is
//! also measured after every [`MEASURE_EVERY_BYTES`].
//!
//! **Recovery.** A replica that failed to write still holds everything it confirmed. Once a probe
//! file can be written and synced, the replica is closed and reopened as after a crash, and catches
//! up from the other replicas. If its directory is gone, it is treated as having lost everything
//! ([`rebuild`](super::rebuild)), and is refilled from the other replicas if they are guaranteed to
//! have everything it confirmed. If its disk is unmounted, it closes its files, so that an operator
//! can check the disk, and waits until a disk is mounted.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use super::files::HIGH_WATER;
use super::rebuild::{Rebuild, Source};
use super::recover::{OpenAttempt, Opened};
use super::region_replica::{RegionReplica, Shared};
use super::report::OpenError;
use super::{RegionState, verifier};
use crate::cell::Table;
use crate::contract::WriteKind;
use crate::quorum::Write;

/// Initial delay between attempts to reopen a replica. It doubles after each failure.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(30);
/// Number of bytes written to a replica after which the free space is measured again.
const MEASURE_EVERY_BYTES: u64 = 128 * 1024;
/// Size of the probe file in bytes.
const PROBE_BYTES: usize = 64 * 1024;

/// The minimum free space on a replica's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reserve {
    /// The reserve in bytes. Default: 256 MiB.
    pub bytes: u64,
    /// The reserve as a percentage of the file system's size. The smaller of the two applies.
    /// Default: 5.
    pub percent: u64,
}

impl Default for Reserve {
    fn default() -> Self {
        Self { bytes: 256 * 1024 * 1024, percent: 5 }
    }
}

/// The health of a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Health {
    /// Whether the replica is serving.
    pub state: RegionState,
    /// Free space on the replica's disk, or `None` if unknown.
    pub free_bytes: Option<u64>,
    /// New writes are rejected when the free space is below this. It includes the space that
    /// accepted writes may still need.
    pub reserve_bytes: u64,
    /// Human-readable reason why new writes are rejected, if they are.
    pub rejection: Option<String>,
}

/// The latest free-space measurement of a replica's disk.
#[derive(Debug, Default)]
pub(super) struct Disk {
    free: AtomicU64,
    reserve: AtomicU64,
    /// The space that accepted writes may still need, in addition to the reserve.
    pending: AtomicU64,
    low: AtomicBool,
    /// Number of bytes submitted since the measurement.
    unmeasured: AtomicU64,
    /// Estimated size of the frames whose projections have not been submitted yet.
    unprojected: AtomicU64,
}

const UNKNOWN: u64 = u64::MAX;

impl Disk {
    pub(super) fn new() -> Self {
        Self { free: AtomicU64::new(UNKNOWN), ..Self::default() }
    }

    /// Accounts for a submitted write.
    pub(super) fn count(&self, write: &Write) {
        let bytes = super::queue::bytes(write) as u64;
        self.unmeasured.fetch_add(bytes, Ordering::AcqRel);
        match write.cells.first().map(|cell| cell.table) {
            Some(Table::Log) => self.change_unprojected(|it| it + bytes),
            Some(Table::Projection) => self.change_unprojected(|it| it.saturating_sub(bytes)),
            Some(Table::Lease | Table::Fence | Table::Mark) | None => {}
        }
    }

    fn change_unprojected(&self, change: impl Fn(u64) -> u64) {
        let change = |bytes| Some(change(bytes));
        _ = self.unprojected.fetch_update(Ordering::AcqRel, Ordering::Acquire, change);
    }

    pub(super) fn unprojected_bytes(&self) -> u64 {
        self.unprojected.load(Ordering::Acquire)
    }

    /// Returns whether the measurement is outdated. A full disk waits for the next health check.
    pub(super) fn is_measurement_due(&self) -> bool {
        self.unmeasured.load(Ordering::Acquire) >= MEASURE_EVERY_BYTES && !self.is_low()
    }

    /// Returns the new value of [`Disk::is_low`] if it has changed.
    fn measure(&self, dir: &Path, reserve: Reserve, pending: u64) -> Option<bool> {
        self.unmeasured.store(0, Ordering::Release);
        let Ok(disk) = nix::sys::statvfs::statvfs(dir) else {
            self.free.store(UNKNOWN, Ordering::Release);
            return None;
        };
        let unit = disk.fragment_size();
        let free = disk.blocks_available().saturating_mul(unit);
        let size = disk.blocks().saturating_mul(unit);
        self.update(free, reserve.bytes.min(size / 100 * reserve.percent), pending)
    }

    fn update(&self, free: u64, reserve: u64, pending: u64) -> Option<bool> {
        self.free.store(free, Ordering::Release);
        self.reserve.store(reserve, Ordering::Release);
        self.pending.store(pending, Ordering::Release);
        let enough = if self.is_low() { reserve + reserve / 8 } else { reserve };
        let is_low = free < enough + pending;
        (self.low.swap(is_low, Ordering::AcqRel) != is_low).then_some(is_low)
    }

    /// Returns whether the free space has fallen below the reserve.
    pub(super) fn is_low(&self) -> bool {
        self.low.load(Ordering::Acquire)
    }

    /// Returns the free space in bytes, or `None` if unknown.
    fn free(&self) -> Option<u64> {
        Some(self.free.load(Ordering::Acquire)).filter(|&free| free != UNKNOWN)
    }

    fn pending(&self) -> u64 {
        self.pending.load(Ordering::Acquire)
    }

    fn reserve(&self) -> u64 {
        self.reserve.load(Ordering::Acquire)
    }
}

/// Backoff state for reopening a failed replica.
#[derive(Debug)]
pub(super) struct Retry {
    next: Instant,
    wait: Duration,
}

impl Default for Retry {
    fn default() -> Self {
        Self { next: Instant::now(), wait: RETRY_MIN }
    }
}

impl RegionReplica {
    /// Returns the reason why new writes are rejected, if they are.
    pub(super) fn rejects_writes(&self, kind: WriteKind) -> Option<String> {
        if !self.disk.is_low() && !self.has_failed() {
            return None;
        }
        let name = &self.name;
        if let RegionState::Failed(reason) = self.state() {
            return Some(format!("the replica in {name} cannot be written: {reason}"));
        }
        let (free, reserve) = (self.disk.free().unwrap_or(0), self.disk.reserve());
        let is_spared = kind == WriteKind::Essential && free >= reserve / 4;
        (self.disk.is_low() && !is_spared).then(|| {
            format!(
                "the disk of the replica in {name} is full: {} MiB are free, and {} MiB are \
                 reserved besides {} MiB for pending writes",
                free >> 20,
                reserve.div_ceil(1 << 20),
                self.disk.pending().div_ceil(1 << 20)
            )
        })
    }

    /// Measures the free space, and logs when it crosses the reserve in either direction.
    fn measure_disk(&self, reserve: Reserve, pending: u64) {
        let change = self.disk.measure(&self.dir, reserve, pending);
        let (region, free_bytes, reserve_bytes) =
            (self.region.0, self.disk.free(), self.disk.reserve() + pending);
        match change {
            Some(true) => tracing::error!(
                region,
                free_bytes,
                reserve_bytes,
                "free disk space is below the reserve, rejecting new writes"
            ),
            Some(false) => tracing::warn!(
                region,
                free_bytes,
                reserve_bytes,
                "disk space was freed, accepting writes again"
            ),
            None => {}
        }
    }

    pub(super) fn health(&self) -> Health {
        Health {
            state: self.state(),
            free_bytes: self.disk.free(),
            reserve_bytes: self.disk.reserve() + self.disk.pending(),
            rejection: self.rejects_writes(WriteKind::Ordinary),
        }
    }

    /// Returns whether the open files have been removed from the replica's directory or replaced.
    /// Writes to such files would not fail.
    fn is_replaced(&self) -> bool {
        let Some(open) = self.file() else { return false };
        let found = fs::metadata(self.dir.join(HIGH_WATER));
        found.is_err() || found.is_ok_and(|found| (found.dev(), found.ino()) != open)
    }

    /// Writes and syncs a probe file to test whether the disk is writable.
    fn probe(&self) -> io::Result<()> {
        if !self.dir.try_exists()? {
            return Ok(());
        }
        let path = self.dir.join("probe");
        let mut file = File::create(&path)?;
        file.write_all(&[1; PROBE_BYTES])?;
        file.sync_all()?;
        fs::remove_file(&path)
    }
}

impl Shared {
    /// Compares the free space of each disk with the needs of all replicas on it.
    pub(super) fn measure_disks(&self) {
        let device = |replica: &RegionReplica| replica.device.load(Ordering::Acquire);
        let pending: Vec<_> = self.replicas().map(|it| (device(it), it.pending_bytes())).collect();
        for replica in self.replicas() {
            let on_same_disk = pending.iter().filter(|(other, _)| *other == device(replica));
            replica.measure_disk(self.reserve(), on_same_disk.map(|(_, bytes)| bytes).sum());
        }
    }

    /// Checks every replica once.
    pub(super) fn check_health(&self) {
        self.measure_disks();
        for replica in self.replicas() {
            // The estimate must decay, because a frame may be written twice or never be projected.
            replica.disk.change_unprojected(|bytes| bytes / 2);
            match replica.state() {
                RegionState::Open | RegionState::Failed(_) if replica.is_unmounted() => {
                    let why = "its disk is not mounted".to_owned();
                    if replica.file().is_some() {
                        tracing::error!(
                            region = replica.region.0,
                            why,
                            "replica stopped, waiting for its disk to be mounted"
                        );
                    }
                    replica.kill(RegionState::Failed(why));
                }
                RegionState::Open if replica.is_replaced() => {
                    let why = "its directory was removed or replaced".to_owned();
                    tracing::error!(
                        region = replica.region.0,
                        why,
                        "replica stopped, refilling it from the other regions"
                    );
                    replica.kill(RegionState::Failed(why));
                }
                RegionState::Failed(why) => self.retry_open(replica, why),
                RegionState::Open | RegionState::Killed | RegionState::Closed => {}
            }
        }
    }

    /// Advances the [`verifier`] of every replica. One with a damaged file stops, and is rebuilt when
    /// it reopens.
    pub(super) fn verify_tables(&self) {
        for replica in self.replicas().filter(|_| self.options.verify) {
            let Ok(engine) = replica.engine() else { continue };
            let damaged = engine.verifier.lock().step(&engine.keyspaces_largest_first());
            if let Some(file) = damaged.filter(|_| replica.state() == RegionState::Open) {
                let why = format!("{} is damaged", file.display());
                tracing::error!(region = replica.region.0, why, "replica stopped, rebuilding it");
                replica.kill(RegionState::Failed(why));
            }
        }
    }

    fn retry_open(&self, replica: &RegionReplica, why: String) {
        let mut retry = replica.retry.lock();
        // Waiting for a purge would suspend the health checks.
        let is_due = Instant::now() >= retry.next && !self.maintenance.is_locked();
        if !is_due || replica.disk.is_low() || replica.probe().is_err() {
            return;
        }
        replica.kill(RegionState::Failed(why));
        let opened = if replica.wait_until_closed_blocking() {
            self.reopen(replica, |state| matches!(state, RegionState::Failed(_)))
                .map_err(|error| error.to_string())
        } else {
            Err("its files are still in use".to_owned())
        };
        match opened {
            Ok(()) => {
                *retry = Retry::default();
                tracing::info!(region = replica.region.0, "replica recovered");
            }
            Err(why) => {
                tracing::warn!(
                    region = replica.region.0,
                    why,
                    again_s = retry.wait.as_secs(),
                    "failed to reopen the replica, retrying"
                );
                replica.kill(RegionState::Failed(why));
                retry.next = Instant::now() + retry.wait;
                retry.wait = (retry.wait * 2).min(RETRY_MAX);
            }
        }
    }

    /// Reopens a stopped replica, unless its state no longer satisfies `expected`.
    pub(super) fn reopen(
        &self,
        replica: &RegionReplica,
        expected: fn(&RegionState) -> bool,
    ) -> Result<(), OpenError> {
        let _maintenance = self.maintenance.lock();
        let _guard = replica.opening.lock();
        if !expected(&replica.state()) {
            return Ok(());
        }
        let recover = self.recovery_of(replica);
        // A failed disk may have lost or damaged anything.
        self.replicated.reset().map_err(recover.io("reopening"))?;
        verifier::reset(&recover.files.store()).map_err(recover.io("reopening"))?;
        let mut lineage = recover.lineage()?;
        // The files may have been up to a second stale when the disk failed, or be gone.
        lineage.witness = replica.confirmed().or(lineage.witness);
        let mut opened = match recover.open_intact(recover.assess(&lineage)?)? {
            OpenAttempt::Intact(opened) => opened,
            OpenAttempt::Lost(found, loss) => {
                self.rebuild(Rebuild::plan(&recover, found, loss)?)?
            }
        };
        for finding in &opened.findings {
            tracing::warn!(region = replica.region.0, %finding, "reopening the replica");
        }
        let resumed = opened.highwater.rewrite(|mark| {
            mark.clean = false;
            mark.zones.clone_from(&recover.zones);
        });
        resumed.map_err(recover.io("starting"))?;
        opened.highwater.add_external(recover.external.first()).map_err(recover.io("starting"))?;
        replica.behind.store(true, Ordering::Release);
        replica.start(opened, self.linger, expected).map_err(recover.io("starting"))
    }

    /// Rebuilds a replica while the others serve. A loss cannot be accepted now, because running
    /// cores would not enter the new era.
    fn rebuild(&self, rebuild: Rebuild<'_>) -> Result<Opened, OpenError> {
        let source = |other: &RegionReplica| {
            let is_drained = other.edit_mark(|_| {}).is_ok() && !self.has_latency();
            Some(Source {
                region: other.region,
                engine: other.engine().ok()?,
                zones: self.recovery_of(other).zones,
                has_every_write: is_drained && !other.behind.load(Ordering::Acquire),
            })
        };
        let sources: Vec<_> = self.replicas().filter_map(source).collect();
        let lost = rebuild.lost_zones(&sources, |zone| self.zones[&zone].len());
        if !lost.is_empty() {
            return Err(rebuild.refusal(&lost, &[rebuild.replica.name], None));
        }
        rebuild.run(&sources, Vec::new())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_accepts_writes_again_only_well_above_the_reserve() {
        let disk = Disk::new();
        assert!(!disk.is_low(), "not measured yet");
        for (free, low) in [(100, false), (99, true), (110, true), (112, false), (100, false)] {
            disk.update(free + 50, 100, 50);
            assert_eq!(disk.is_low(), low, "{free}");
        }
    }
}
