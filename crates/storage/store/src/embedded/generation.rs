//! Selects the database directory of a replica. The first is named `store`. Each purge writes the
//! next generation, `store-N`, and then commits to it by replacing the file `generation`.
//!
//! Renaming the directories instead would require closing both databases, because fjall opens its
//! files by path.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

const FILE: &str = "generation";

/// Returns the current generation of the replica in `dir`.
pub(super) fn current(dir: &Path) -> io::Result<u64> {
    let path = dir.join(FILE);
    let invalid = |_| io::Error::other(format!("{} does not contain a number", path.display()));
    match fs::read_to_string(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
        text => text?.trim().parse().map_err(invalid),
    }
}

pub(super) fn path(dir: &Path, generation: u64) -> PathBuf {
    if generation == 0 { dir.join("store") } else { dir.join(format!("store-{generation}")) }
}

/// Durably prepares the change to a generation whose directory exists.
pub(super) fn stage(dir: &Path, generation: u64) -> io::Result<()> {
    let mut file = File::create(dir.join(FILE).with_extension("new"))?;
    writeln!(file, "{generation}")?;
    file.sync_all()?;
    sync(dir)
}

/// Makes the staged generation the current one. This is durable after [`sync`].
pub(super) fn commit(dir: &Path) -> io::Result<()> {
    fs::rename(dir.join(FILE).with_extension("new"), dir.join(FILE))
}

pub(super) fn sync(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Deletes all other generations. The current one must have been opened successfully.
pub(super) fn remove_others(dir: &Path) -> io::Result<()> {
    let current = path(dir, current(dir)?);
    for entry in fs::read_dir(dir)? {
        let found = entry?.path();
        let number = found.to_str().and_then(|it| it.rsplit_once("/store-")?.1.parse().ok());
        if found != current && found == path(dir, number.unwrap_or(0)) {
            // The process may have been killed between a commit and its sync.
            sync(dir)?;
            fs::remove_dir_all(found)?;
        }
    }
    Ok(())
}
