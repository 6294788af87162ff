//! How far an export has come in each shard, and the file that keeps it.

use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use wire::{Position, ShardId};

/// By the name of the shard. A shard without a cursor is read from its beginning.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Cursors(BTreeMap<String, Position>);

impl Cursors {
    pub(crate) fn of(&self, shard: ShardId) -> Position {
        self.0.get(&shard.to_string()).copied().unwrap_or_default()
    }

    pub(crate) fn set(&mut self, shard: ShardId, cursor: Position) {
        self.0.insert(shard.to_string(), cursor);
    }
}

/// Why the file cannot be used. It still holds cursors that the sink has confirmed.
#[derive(Debug, thiserror::Error)]
pub enum CursorError {
    #[error("another export uses this cursor file")]
    InUse,
    #[error("this is no cursor file ({0}); without one the export starts from the beginning")]
    Malformed(#[from] serde_json::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The cursors of one export, which has the file to itself.
pub struct CursorFile {
    path: PathBuf,
    pub(crate) cursors: Cursors,
    _lock: File,
}

impl CursorFile {
    /// Reads it, if it is there. Blocks.
    ///
    /// # Errors
    /// [`CursorError`].
    pub fn open(path: &Path) -> Result<Self, CursorError> {
        let lock = File::create(beside(path, ".lock"))?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => CursorError::InUse,
            TryLockError::Error(error) => error.into(),
        })?;
        let cursors = match fs::read(path) {
            Ok(bytes) => serde_json::from_slice(&bytes)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Cursors::default(),
            Err(error) => return Err(error.into()),
        };
        Ok(Self { path: path.to_owned(), cursors, _lock: lock })
    }

    /// Replaces the file. A crash leaves the old cursors or the new ones, and both lose nothing.
    pub(crate) async fn save(&self) -> Result<(), CursorError> {
        let (path, bytes) = (self.path.clone(), serde_json::to_vec(&self.cursors)?);
        let replace = move || {
            let next = beside(&path, ".next");
            let mut file = File::create(&next)?;
            file.write_all(&bytes)?;
            file.sync_data()?;
            fs::rename(next, path)
        };
        Ok(tokio::task::spawn_blocking(replace).await.map_err(io::Error::other)??)
    }
}

fn beside(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}
