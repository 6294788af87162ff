//! The paths of one region's replica.

use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use wire::RegionId;

use super::generation;

/// The name of the high-water file in a region's directory.
pub(super) const HIGH_WATER: &str = "commits";
/// The name of the file in a database that holds the high-water mark from when it was last opened.
pub(super) const LABEL: &str = "label";
/// The name of the file that marks a region's directory as an older copy. Its other files may have
/// data that was purged since, and whoever purges them again deletes the marker.
pub const OLDER_COPY: &str = "older-copy";

#[derive(Clone, Debug)]
pub(super) struct Files {
    /// The region's directory.
    pub(super) dir: PathBuf,
    /// The copy of the high-water file outside that directory.
    pub(super) witness: PathBuf,
}

impl Files {
    pub(super) fn new(data_dir: &Path, region: RegionId, name: &str) -> Self {
        Self { dir: data_dir.join(name), witness: witness(data_dir, region) }
    }

    pub(super) fn store(&self) -> PathBuf {
        // `assess` rejects an unreadable generation before the database is touched.
        generation::path(&self.dir, generation::current(&self.dir).unwrap_or(0))
    }

    pub(super) fn highwater(&self) -> PathBuf {
        self.dir.join(HIGH_WATER)
    }

    /// Returns the directory for data that recovery truncated or moved aside.
    pub(super) fn damaged(&self) -> PathBuf {
        self.dir.join("damaged")
    }

    /// Creates [`Files::damaged`], and returns an unused path in it.
    pub(super) fn aside(&self, name: &str) -> io::Result<PathBuf> {
        create_private_dir(&self.damaged())?;
        let mut paths = (0..u32::MAX).map(|n| self.damaged().join(format!("{n}-{name}")));
        Ok(paths.find(|path| !path.exists()).expect("no directory has that many entries"))
    }
}

pub(super) fn witness(dir: &Path, region: RegionId) -> PathBuf {
    dir.join(format!("r{}.witness", region.0))
}

/// Creates a directory that only its owner can access.
pub(super) fn create_private_dir(dir: &Path) -> io::Result<()> {
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

/// Deletes a directory if it exists.
pub(super) fn remove_dir(dir: &Path) -> io::Result<()> {
    match std::fs::remove_dir_all(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
