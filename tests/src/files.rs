//! Copies and searches directory trees. [`crate::markers`] also searches compressed data.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::process::run_ok;

/// Runs `cp -a`. If `to` is a directory, the copy is created inside it.
pub fn copy(from: &Path, to: &Path) {
    run_ok(Command::new("cp").arg("-a").args([from, to]));
}

/// Copies the entries of `from` into `to`, and keeps the other entries of `to`.
pub fn copy_contents(from: &Path, to: &Path) {
    copy(&from.join("."), to);
}

/// Makes `to` an exact copy of the directory `from`.
pub fn replace(from: &Path, to: &Path) {
    if to.is_dir() {
        fs::remove_dir_all(to).unwrap();
    }
    copy(from, to);
}

/// Returns the files at or below `path`, in order. Tolerates concurrent changes.
#[must_use]
pub fn list(path: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(path) else {
        return Vec::from_iter(path.is_file().then(|| path.into()));
    };
    let mut found: Vec<_> = entries.flatten().flat_map(|entry| list(&entry.path())).collect();
    found.sort();
    found
}

/// Returns the files below `dir` that contain `needle`. A file that disappears during the search
/// is skipped.
#[must_use]
pub fn containing(dir: &Path, needle: &[u8]) -> Vec<PathBuf> {
    assert!(dir.exists(), "{} does not exist", dir.display());
    let mut files = list(dir);
    files.retain(|file| {
        let bytes = crate::markers::read_used(file).unwrap_or_default();
        memchr::memmem::find(&bytes, needle).is_some()
    });
    files
}

/// Returns whether any file below `dir` contains `needle`.
#[must_use]
pub fn dir_contains(dir: &Path, needle: &[u8]) -> bool {
    !containing(dir, needle).is_empty()
}
