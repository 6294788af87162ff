//! The high-water file, which records a replica's last synced commit so that a truncated journal is
//! detected.
//!
//! fjall silently ends its recovery at the first bytes that are not a journal entry, and truncates
//! the file there. That is correct after a power failure. After a flipped bit, however, it would
//! drop all later commits, acknowledged or not. Every commit therefore has a number
//! ([`super::commit`]), which is written to this file before the commit is acknowledged.
//!
//! The file is written after every synced commit, but is itself only fsynced about once per second
//! and on close. After a process crash it is exact. After a power failure it is up to a second
//! stale, but never ahead. Later commits in the journal compensate for a stale file, because each
//! records the last commit synced before it. A damaged commit after those counts as acknowledged,
//! unless an interrupted write explains the damage. If no further commit follows, the last writes
//! of the file are left to the kernel's writeback, which can take half a minute.
//!
//! The file holds two checksummed copies that are written alternately, so a torn write corrupts
//! only one.
//!
//! Every write also goes to the *witness*, an identical file outside the region's directory. It
//! shows what the replica had acknowledged if that directory is deleted or replaced. It contains
//! only counters and ids, and no data of any zone. An *external witness* outside the data directory
//! does the same for that whole directory. Commits never wait for its disk.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use wire::{Durability, Epoch, Era, RegionId, ZoneId};
use xxhash_rust::xxh3::xxh3_64_with_seed;

const COPY_BYTES: u64 = 8192;
const MAGIC: u64 = u64::from_be_bytes(*b"HEARTHW1");
const SYNC_EVERY: Duration = Duration::from_secs(1);

/// The content of the high-water file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct HighWaterMark {
    /// Incremented on every write of the file. The copy with the higher value is newer.
    pub(super) turn: u64,
    /// Number of times this data directory has been opened. Orders conditional writes across
    /// restarts.
    pub(super) boot: u64,
    /// The last commit that was synced and may therefore have been acknowledged.
    pub(super) synced: u64,
    /// The commit of the last purge or rebuild. A database that ends before it may have rows that
    /// must not come back.
    pub(super) barrier: u64,
    /// True if the replica was shut down cleanly and had missed no replicated writes.
    pub(super) clean: bool,
    /// The kernel's boot id when the replica was last started.
    pub(super) kernel_boot: Option<String>,
    /// For each zone and durability, the last synced commit with data that this replica must not
    /// lose.
    pub(super) last: BTreeMap<(ZoneId, Durability), u64>,
    /// `None` until the first startup has finished.
    pub(super) owner: Option<Owner>,
    /// The zones in whose quorums the replica takes part.
    pub(super) zones: BTreeSet<ZoneId>,
    /// For each region, the last `boot` that its replica is known to have recorded.
    pub(super) peers: BTreeMap<RegionId, u64>,
    /// The highest fence of each zone. After a loss, the zone continues above it.
    pub(super) epochs: BTreeMap<ZoneId, Epoch>,
    /// The zones that have not started a new era since their loss was accepted.
    pub(super) unsettled: BTreeSet<ZoneId>,
}

/// Identifies the replica and the run that a mark was written by.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Owner {
    /// Chosen at random when the data directory is created.
    pub(super) store_id: u128,
    pub(super) region: RegionId,
    /// Chosen at random at each startup, so it differs between copies of the data directory.
    pub(super) run_id: u64,
}

/// Returns an id that changes when the machine restarts.
pub(super) fn kernel_boot() -> Option<String> {
    std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()
}

impl HighWaterMark {
    /// Returns whether later writes of the mark may have been lost in a power failure.
    pub(super) fn may_be_stale(&self) -> bool {
        let is_same_boot = self.kernel_boot.is_some() && self.kernel_boot == kernel_boot();
        self.owner.is_some() && !self.clean && !is_same_boot
    }

    /// Records that the data of all zones now depends on the last synced commit.
    pub(super) fn raise_barrier(&mut self) {
        self.barrier = self.synced;
        self.last.values_mut().for_each(|last| *last = self.synced);
    }
}

/// The open high-water file.
#[derive(Debug)]
pub(super) struct HighWaterFile {
    file: File,
    witness: File,
    external: Option<File>,
    mark: HighWaterMark,
    synced_at: Instant,
}

/// The result of reading the high-water file.
#[derive(Debug)]
pub(super) enum HighWaterRead {
    /// The file does not exist.
    Missing,
    /// The file exists, but neither copy is intact.
    Unreadable,
    /// The newest intact copy.
    Mark(Box<HighWaterMark>),
}

impl HighWaterFile {
    /// Reads the file without modifying it.
    pub(super) fn read(path: &Path) -> io::Result<HighWaterRead> {
        let bytes = match std::fs::read(path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Ok(HighWaterRead::Missing);
            }
            Err(error) => return Err(error),
        };
        let copies = bytes.chunks(COPY_BYTES as usize).filter_map(parse);
        Ok(copies
            .max_by_key(|mark| mark.turn)
            .map(Box::new)
            .map_or(HighWaterRead::Unreadable, HighWaterRead::Mark))
    }

    /// Opens or creates the file and its witness, and durably writes `mark` to them.
    pub(super) fn open(path: &Path, witness: &Path, mark: HighWaterMark) -> io::Result<Self> {
        let mut this = Self {
            file: open(path)?,
            witness: open(witness)?,
            external: None,
            mark,
            synced_at: Instant::now(),
        };
        // Replace both copies, because those of a replaced directory may have any turn.
        this.rewrite(|_| {})?;
        this.rewrite(|_| {})?;
        for dir in [path, witness].into_iter().filter_map(Path::parent) {
            File::open(dir)?.sync_all()?;
        }
        Ok(this)
    }

    /// Starts to keep an external witness. A failure to write it never stops the replica.
    pub(super) fn add_external(&mut self, path: Option<&PathBuf>) -> io::Result<()> {
        let Some(path) = path else { return Ok(()) };
        self.external = open(path).ok();
        self.rewrite(|_| {})?;
        self.rewrite(|_| {})
    }

    pub(super) fn mark(&self) -> &HighWaterMark {
        &self.mark
    }

    /// Returns the file's device and inode numbers.
    pub(super) fn identity(&self) -> io::Result<(u64, u64)> {
        self.file.metadata().map(|file| (file.dev(), file.ino()))
    }

    /// Records the epoch of a fence. Must be called before [`HighWaterFile::raise`].
    pub(super) fn raise_epoch(&mut self, zone: ZoneId, epoch: Epoch) -> io::Result<()> {
        let highest = self.mark.epochs.entry(zone).or_default();
        let is_new_era = Era::of(epoch) > Era::of(*highest);
        *highest = epoch.max(*highest);
        if is_new_era { self.rewrite(|_| {}) } else { Ok(()) }
    }

    /// Records a synced commit. Must be called before the commit is acknowledged.
    pub(super) fn raise(
        &mut self,
        synced: u64,
        keys: impl Iterator<Item = (ZoneId, Durability)>,
    ) -> io::Result<()> {
        self.mark.synced = synced;
        let mut sync = self.synced_at.elapsed() >= SYNC_EVERY;
        for key in keys {
            // Even a stale mark must list everything that a loss can affect.
            sync |= self.mark.last.insert(key, synced).is_none();
        }
        let copy = self.next_copy()?;
        // The witnesses share one disk, whose failure must not stop every replica. A stale witness
        // proves less, but is never wrong.
        let _ = self.write(&self.witness, &copy, sync);
        self.write(&self.file, &copy, sync)?;
        self.write_external(&copy, false);
        if sync {
            self.synced_at = Instant::now();
        }
        Ok(())
    }

    /// Modifies the mark, then writes and syncs first the witness and then the file.
    pub(super) fn rewrite(&mut self, change: impl FnOnce(&mut HighWaterMark)) -> io::Result<()> {
        change(&mut self.mark);
        let copy = self.next_copy()?;
        self.write(&self.witness, &copy, true)?;
        self.write(&self.file, &copy, true)?;
        self.write_external(&copy, true);
        Ok(())
    }

    fn write_external(&self, copy: &[u8], sync: bool) {
        if let Some(external) = &self.external {
            _ = self.write(external, copy, sync);
        }
    }

    fn write(&self, file: &File, copy: &[u8], sync: bool) -> io::Result<()> {
        file.write_all_at(copy, (self.mark.turn % 2) * COPY_BYTES)?;
        if sync { file.sync_data() } else { Ok(()) }
    }

    fn next_copy(&mut self) -> io::Result<Vec<u8>> {
        self.mark.turn += 1;
        self.encode()
    }

    /// Returns one copy of the mark, as [`HighWaterFile::read`] expects it.
    pub(super) fn encode(&self) -> io::Result<Vec<u8>> {
        let body = postcard::to_stdvec(&self.mark).expect("plain data in memory always serializes");
        let mut out = Vec::with_capacity(body.len() + 20);
        out.extend_from_slice(&MAGIC.to_be_bytes());
        out.extend_from_slice(&u32::try_from(body.len()).unwrap_or(u32::MAX).to_be_bytes());
        out.extend_from_slice(&body);
        out.extend_from_slice(&checksum(&body).to_be_bytes());
        if out.len() as u64 > COPY_BYTES {
            return Err(io::Error::other("too many zones for the high-water file"));
        }
        Ok(out)
    }
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).create(true).truncate(false).open(path)
}

fn checksum(body: &[u8]) -> u64 {
    xxh3_64_with_seed(body, wire::version::FORMAT.into())
}

/// Parses one copy. Returns `None` if it is corrupt.
pub(super) fn parse(copy: &[u8]) -> Option<HighWaterMark> {
    let (magic, rest) = copy.split_first_chunk::<8>()?;
    let (length, rest) = rest.split_first_chunk::<4>()?;
    let (body, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
    let sum = rest.first_chunk::<8>()?;
    let intact = u64::from_be_bytes(*magic) == MAGIC && u64::from_be_bytes(*sum) == checksum(body);
    if intact { postcard::from_bytes(body).ok() } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mark(found: HighWaterRead) -> HighWaterMark {
        match found {
            HighWaterRead::Mark(mark) => *mark,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn the_mark_is_read_back_and_one_corrupt_copy_loses_one_write() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("commits");
        assert!(matches!(HighWaterFile::read(&path).unwrap(), HighWaterRead::Missing));
        let mut file =
            HighWaterFile::open(&path, &dir.path().join("witness"), HighWaterMark::default())
                .unwrap();
        let zone = (ZoneId(4), Durability::Region);
        file.raise(6, [zone].into_iter()).unwrap();
        file.raise(7, std::iter::empty()).unwrap();
        let read = mark(HighWaterFile::read(&path).unwrap());
        assert_eq!((read.synced, read.last[&zone]), (7, 6));

        let mut bytes = std::fs::read(&path).unwrap();
        let newer = ((read.turn % 2) * COPY_BYTES) as usize;
        bytes[newer + 14] ^= 1;
        std::fs::write(&path, &bytes).unwrap();
        assert_eq!(mark(HighWaterFile::read(&path).unwrap()).synced, 6);
        bytes[(COPY_BYTES as usize - newer) + 14] ^= 1;
        std::fs::write(&path, &bytes).unwrap();
        assert!(matches!(HighWaterFile::read(&path).unwrap(), HighWaterRead::Unreadable));
    }
}
