//! Health checks of the replicas, run once per second: free disk space, whether the directory is
//! still the one that was opened, and whether a failed replica can be reopened.
//!
//! **Free space.** Below the reserve, a replica signals that new writes should be rejected
//! ([`Disk::is_short`], [`Store::refuses`](crate::Store::refuses)). The engine then still has space
//! for the tables, leases and marks that it must write. New writes are accepted again when the free
//! space exceeds the reserve by one eighth.
//!
//! **Recovery.** A replica that failed to write still holds everything it confirmed. Once a probe
//! file can be written and synced, the replica is closed and reopened as after a crash, and catches
//! up from the other replicas. If its directory is gone, it is treated as having lost everything
//! ([`recover`](super::recover)), and is refilled from the other replicas if they are guaranteed to
//! have everything it confirmed. If its disk is unmounted, it closes its files, so that an operator
//! can check the disk, and waits until a disk is mounted.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use wire::RegionId;

use super::RegionState;
use super::assess::{Assessment, Loss};
use super::engine::Engine;
use super::highwater::HighWaterMark;
use super::recover::{self, OpenAttempt, Opened};
use super::region_replica::{RegionReplica, Shared};
use super::report::OpenError;

/// Initial delay between attempts to reopen a replica. It doubles after each failure.
const TRY_AGAIN: Duration = Duration::from_secs(1);
const TRY_AGAIN_MAX: Duration = Duration::from_secs(30);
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
    /// New writes are rejected when the free space is below this.
    pub reserve_bytes: u64,
    /// Human-readable reason why new writes are rejected, if they are.
    pub trouble: Option<String>,
}

/// The latest free-space measurement of a replica's disk.
#[derive(Debug)]
pub(super) struct Disk {
    free: AtomicU64,
    reserve: AtomicU64,
    short: AtomicBool,
}

const UNKNOWN: u64 = u64::MAX;

impl Disk {
    pub(super) fn new() -> Self {
        let [free, reserve] = [UNKNOWN, 0].map(AtomicU64::new);
        Self { free, reserve, short: AtomicBool::new(false) }
    }

    fn measure(&self, dir: &Path, reserve: Reserve) {
        let Ok(disk) = nix::sys::statvfs::statvfs(dir) else {
            return self.free.store(UNKNOWN, Ordering::Release);
        };
        let unit = disk.fragment_size();
        let free = disk.blocks_available().saturating_mul(unit);
        let size = disk.blocks().saturating_mul(unit);
        self.learn(free, reserve.bytes.min(size / 100 * reserve.percent));
    }

    fn learn(&self, free: u64, reserve: u64) {
        self.free.store(free, Ordering::Release);
        self.reserve.store(reserve, Ordering::Release);
        let enough = if self.is_short() { reserve + reserve / 8 } else { reserve };
        self.short.store(free < enough, Ordering::Release);
    }

    /// Returns whether the free space has fallen below the reserve.
    pub(super) fn is_short(&self) -> bool {
        self.short.load(Ordering::Acquire)
    }

    /// Returns the free space in bytes, or `None` if unknown.
    fn free(&self) -> Option<u64> {
        Some(self.free.load(Ordering::Acquire)).filter(|&free| free != UNKNOWN)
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
        Self { next: Instant::now(), wait: TRY_AGAIN }
    }
}

/// The high-water mark of a stopped replica, and the device and inode of the file it was written
/// to.
#[derive(Clone, Debug)]
pub(super) struct ConfirmedState {
    pub(super) mark: HighWaterMark,
    pub(super) file: (u64, u64),
}

impl RegionReplica {
    /// Returns the reason why new writes are rejected, if they are.
    pub(super) fn refuses(&self) -> Option<String> {
        if !self.disk.is_short() && !self.has_failed() {
            return None;
        }
        let name = &self.name;
        if let RegionState::Failed(why) = self.state() {
            return Some(format!("the replica in {name} cannot be written: {why}"));
        }
        let (free, reserve) = (self.disk.free().unwrap_or(0), self.disk.reserve());
        self.disk.is_short().then(|| {
            format!(
                "the disk of the replica in {name} is full: {} MiB are free, and {} MiB are \
                 reserved",
                free >> 20,
                reserve.div_ceil(1 << 20)
            )
        })
    }

    pub(super) fn health(&self) -> Health {
        Health {
            state: self.state(),
            free_bytes: self.disk.free(),
            reserve_bytes: self.disk.reserve(),
            trouble: self.refuses(),
        }
    }

    /// Returns whether the open files have been removed from the replica's directory or replaced.
    /// Writes to such files would not fail.
    fn is_gone(&self) -> bool {
        let Some(open) = self.file() else { return false };
        let found = fs::metadata(self.dir.join("commits"));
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
    /// Checks every replica once.
    pub(super) fn check_health(&self) {
        for site in self.sites() {
            site.disk.measure(&site.dir, self.reserve());
            match site.state() {
                RegionState::Open | RegionState::Failed(_) if site.is_unmounted() => {
                    let why = "its disk is not mounted".to_owned();
                    if site.file().is_some() {
                        tracing::error!(
                            region = site.region.0,
                            why,
                            "replica stopped, waiting for its disk to be mounted"
                        );
                    }
                    site.kill(RegionState::Failed(why));
                }
                RegionState::Open if site.is_gone() => {
                    let why = "its directory was removed or replaced".to_owned();
                    tracing::error!(
                        region = site.region.0,
                        why,
                        "replica stopped, refilling it from the other regions"
                    );
                    site.kill(RegionState::Failed(why));
                }
                RegionState::Failed(why) => self.try_again(site, why),
                RegionState::Open | RegionState::Killed | RegionState::Closed => {}
            }
        }
    }

    fn try_again(&self, site: &RegionReplica, why: String) {
        let mut retry = site.retry.lock();
        if Instant::now() < retry.next || site.disk.is_short() || site.probe().is_err() {
            return;
        }
        site.kill(RegionState::Failed(why));
        let opened = if site.wait_until_closed_blocking() {
            self.reopen(site, |state| matches!(state, RegionState::Failed(_)))
                .map_err(|error| error.to_string())
        } else {
            Err("its files are still in use".to_owned())
        };
        match opened {
            Ok(()) => {
                *retry = Retry::default();
                site.behind.store(true, Ordering::Release);
                tracing::info!(region = site.region.0, "replica recovered");
            }
            Err(why) => {
                tracing::warn!(
                    region = site.region.0,
                    why,
                    again_s = retry.wait.as_secs(),
                    "failed to reopen the replica, retrying"
                );
                site.kill(RegionState::Failed(why));
                retry.next = Instant::now() + retry.wait;
                retry.wait = (retry.wait * 2).min(TRY_AGAIN_MAX);
            }
        }
    }

    /// Reopens a stopped replica, unless its state no longer satisfies `seen`.
    pub(super) fn reopen(
        &self,
        site: &RegionReplica,
        seen: fn(&RegionState) -> bool,
    ) -> Result<(), OpenError> {
        let _one = site.opening.lock();
        if !seen(&site.state()) {
            return Ok(());
        }
        let recover = self.recovery_of(site);
        let mut assessment = recover.assess()?;
        if let Some(held) = site.held() {
            if is_same(site, &held, &assessment.high_water) {
                // The high-water file may have been up to a second stale when the disk failed.
                let synced = &mut assessment.high_water.synced;
                *synced = held.mark.synced.max(*synced);
            } else {
                assessment.high_water = held.mark;
                let what = "its directory was replaced while it was open";
                assessment.loss = Some(Loss::of_everything(site.dir.join("store"), what));
            }
        }
        let others: Vec<(RegionId, Arc<Engine>)> = self
            .sites()
            .filter(|other| other.region != site.region)
            .filter_map(|other| Some((other.region, other.engine().ok()?)))
            .collect();
        let mut opened = match recover.open_whole(assessment)? {
            OpenAttempt::Intact(opened) => opened,
            OpenAttempt::Lost(assessment, loss) => heal(&recover, &assessment, &loss, &others)?,
        };
        let io = |source| OpenError::Io { name: site.name.clone(), what: "starting", source };
        opened.highwater.rewrite(|high_water| high_water.clean = false).map_err(io)?;
        site.start(opened, self.linger, seen).map_err(io)
    }
}

/// Returns whether the high-water file is the one that the replica last used. A remounted disk may
/// have a different device number.
fn is_same(site: &RegionReplica, held: &ConfirmedState, found: &HighWaterMark) -> bool {
    let file = fs::metadata(site.dir.join("commits"));
    file.is_ok_and(|file| {
        let now = (file.dev(), file.ino());
        now == held.file || (now.1 == held.file.1 && found.boot == held.mark.boot)
    })
}

fn heal(
    site: &recover::Recovery<'_>,
    assessment: &Assessment,
    loss: &Loss,
    others: &[(RegionId, Arc<Engine>)],
) -> Result<Opened, OpenError> {
    let whole: Vec<RegionId> = others.iter().map(|&(region, _)| region).collect();
    match site.refusal(&assessment.high_water, loss, &whole) {
        Some(refusal) => Err(refusal),
        None => site.heal(assessment, loss, others),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_accepts_writes_again_only_well_above_the_reserve() {
        let disk = Disk::new();
        assert!(!disk.is_short(), "not measured yet");
        for (free, short) in [(100, false), (99, true), (110, true), (112, false), (100, false)] {
            disk.learn(free, 100);
            assert_eq!(disk.is_short(), short, "{free}");
        }
    }
}
