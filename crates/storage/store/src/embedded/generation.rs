//! Selects the database directory of a replica. The first is named `store`. Each purge or
//! rebuild writes the next generation, `store-N`, and commits to it by replacing `generation`.
//!
//! Renaming the directories instead would require closing both databases, because fjall opens its
//! files by path.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

const FILE: &str = "generation";

/// Returns the current generation of the replica in `dir`. Without an intact file `generation`, that
/// is the oldest database, because a newer one may be incomplete.
pub(super) fn current(dir: &Path) -> io::Result<u64> {
    let recorded = match fs::read(dir.join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        bytes => parse(&String::from_utf8_lossy(&bytes?)),
    };
    match recorded {
        Some(generation) => Ok(generation),
        None => Ok(existing(dir)?.into_iter().min().unwrap_or(0)),
    }
}

/// The number is stored twice, because a flipped bit would otherwise select another database.
fn parse(text: &str) -> Option<u64> {
    let (number, again) = text.trim().split_once(' ')?;
    number.parse().ok().filter(|_| number == again)
}

fn existing(dir: &Path) -> io::Result<Vec<u64>> {
    let mut generations = Vec::new();
    if dir.try_exists()? {
        for entry in fs::read_dir(dir)? {
            let found = entry?.path();
            let number = found.to_str().and_then(|it| it.rsplit_once("/store-")?.1.parse().ok());
            let number = number.unwrap_or(0);
            generations.extend((found == path(dir, number)).then_some(number));
        }
    }
    Ok(generations)
}

/// Durably makes `generation` the current one, whether or not its database exists.
pub(super) fn set(dir: &Path, generation: u64) -> io::Result<()> {
    stage(dir, generation)?;
    commit(dir)?;
    sync(dir)
}

pub(super) fn path(dir: &Path, generation: u64) -> PathBuf {
    if generation == 0 { dir.join("store") } else { dir.join(format!("store-{generation}")) }
}

/// Durably prepares the change to a generation whose directory exists.
pub(super) fn stage(dir: &Path, generation: u64) -> io::Result<()> {
    let mut file = File::create(dir.join(FILE).with_extension("new"))?;
    writeln!(file, "{generation} {generation}")?;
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
    let current = current(dir)?;
    for other in existing(dir)?.into_iter().filter(|other| *other != current) {
        // The process may have been killed between a commit and its sync.
        sync(dir)?;
        fs::remove_dir_all(path(dir, other))?;
    }
    Ok(())
}
