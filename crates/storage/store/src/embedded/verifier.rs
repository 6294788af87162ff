//! Verifies table files in the background, so that a restart of the process need not read them.
//!
//! A startup skips a file only if it was verified since the machine last booted, and its inode has
//! not changed since. Any write, truncation or replacement changes the inode's `ctime`. That leaves
//! decay of the medium, so each run reads the skipped files later. Meanwhile the checksums of
//! blocks and rows protect readers, as they do in a process that never restarts.

use std::collections::{HashMap, HashSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use fjall::{AbstractTree as _, Keyspace};
use nix::errno::Errno;
use xxhash_rust::xxh3::xxh3_64;

use super::highwater::kernel_boot;
use super::hint;
use super::tables::{self, TableCheck};

/// The file in a database that lists the fingerprints of its verified tables.
const FILE: &str = "verified";
/// A step starts no further file after this many bytes.
const BYTES_PER_STEP: u64 = 32 * 1024 * 1024;
/// The files that the startup skipped wait for this step, so that clients can reconnect first.
const FIRST_STEP_FOR_SKIPPED: u64 = 60;

/// The progress of the verification of one database.
pub(super) struct Verifier {
    database: PathBuf,
    kernel_boot: Option<String>,
    /// The fingerprints in [`FILE`].
    saved: HashSet<u64>,
    /// The fingerprints of the files that this run has read.
    read: HashMap<Arc<PathBuf>, u64>,
    steps: u64,
}

/// Makes the next opening of a database verify all of its files.
pub(super) fn reset(database: &Path) -> io::Result<()> {
    hint::remove(&database.join(FILE))
}

impl Verifier {
    pub(super) fn load(database: &Path) -> Self {
        let saved = hint::read(&database.join(FILE)).unwrap_or_default();
        Self {
            database: database.into(),
            kernel_boot: kernel_boot(),
            saved,
            read: HashMap::new(),
            steps: 0,
        }
    }

    /// Verifies a closed database, except for the tables that are unchanged since they were verified.
    pub(super) fn check(&self) -> io::Result<TableCheck> {
        tables::check(&self.database, &|path, sum| {
            self.fingerprint(path, sum).is_some_and(|it| self.saved.contains(&it))
        })
    }

    /// Verifies some files, and returns the path of a damaged one. Called once per second.
    pub(super) fn step(&mut self, keyspaces: &[&Keyspace]) -> Option<Arc<PathBuf>> {
        self.steps += 1;
        // A version keeps a compaction from deleting its files.
        let versions: Vec<_> = keyspaces.iter().map(|it| it.tree.current_version()).collect();
        let mut verified = HashSet::new();
        let mut bytes = 0;
        for file in versions.iter().flat_map(|version| version.iter_tables()) {
            if let Some(&fingerprint) = self.read.get(&file.path) {
                verified.insert(fingerprint);
                continue;
            }
            let sum = file.checksum().into_u128();
            let Some(fingerprint) = self.fingerprint(&file.path, sum) else { continue };
            let was_skipped = self.saved.contains(&fingerprint);
            verified.extend(was_skipped.then_some(fingerprint));
            if bytes >= BYTES_PER_STEP || (was_skipped && self.steps < FIRST_STEP_FOR_SKIPPED) {
                continue;
            }
            match tables::checksum(&file.path) {
                Ok(Some((found, length))) if found == sum => {
                    bytes += length;
                    verified.insert(fingerprint);
                    self.read.insert(Arc::clone(&file.path), fingerprint);
                }
                // The process may be out of file descriptors, for example.
                Err(error) if error.raw_os_error() != Some(Errno::EIO as i32) => {}
                Ok(_) | Err(_) => {
                    _ = reset(&self.database);
                    return Some(Arc::clone(&file.path));
                }
            }
        }
        if verified != self.saved {
            hint::write(&self.database.join(FILE), &verified);
            self.read.retain(|_, fingerprint| verified.contains(fingerprint));
            self.saved = verified;
        }
        None
    }

    fn fingerprint(&self, path: &Path, sum: u128) -> Option<u64> {
        let file = fs::metadata(path).ok()?;
        let inode = (file.dev(), file.ino(), file.len(), file.ctime(), file.ctime_nsec());
        Some(xxh3_64(&hint::encode(&(self.kernel_boot.as_ref()?, inode, sum))))
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::super::engine::{Engine, Sizes};
    use super::*;
    use crate::cell::Table;

    const ROW_BYTES: u64 = 1 << 20;

    #[test]
    fn a_startup_skips_only_unchanged_files_of_this_boot_and_decay_is_found_later() {
        let dir = tempfile::tempdir().unwrap();
        let sizes = Sizes { cache_bytes: 1 << 20, memtable_bytes: 8 << 20 };
        let (engine, _) = Engine::open(dir.path(), sizes).unwrap();
        let log = engine.table(Table::Log);
        log.insert("key", vec![7_u8; ROW_BYTES as usize]).unwrap();
        log.rotate_memtable_and_wait().unwrap();
        let file = log.tree.current_version().iter_tables().next().unwrap().clone();
        let rows_read = || match Verifier::load(dir.path()).check().unwrap() {
            TableCheck::Intact(bytes) => Some(bytes / ROW_BYTES),
            TableCheck::Damaged(..) => None,
        };
        let load = || Verifier::load(dir.path());

        assert_eq!(Verifier { kernel_boot: Some("earlier".into()), ..load() }.step(&[log]), None);
        assert_eq!(rows_read(), Some(1));
        assert_eq!(load().step(&[log]), None);
        assert_eq!(rows_read(), Some(0));

        let sum = file.checksum().into_u128();
        let intact = load().fingerprint(&file.path, sum);
        let mut bytes = fs::read(&*file.path).unwrap();
        bytes[1_000] ^= 1;
        // The clock of a file system advances only every few milliseconds.
        let is_changed = |_| {
            fs::write(&*file.path, &bytes).unwrap();
            load().fingerprint(&file.path, sum) != intact
        };
        assert!((0..1_000).any(is_changed));
        assert_eq!(rows_read(), None);

        // Decay leaves the inode as it was recorded.
        hint::write(&dir.path().join(FILE), &Vec::from_iter(load().fingerprint(&file.path, sum)));
        assert_eq!(rows_read(), Some(0));
        assert!(log.get("key").is_err());
        let mut verifier = load();
        let found = (0..FIRST_STEP_FOR_SKIPPED).find_map(|_| verifier.step(&[log]));
        assert_eq!(found.as_ref(), Some(&file.path));
        assert_eq!(rows_read(), None);
    }
}
