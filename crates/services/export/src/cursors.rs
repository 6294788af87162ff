//! An export's position in each shard, and the file that stores these positions.

use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use wire::{Position, ShardId};

/// Cursors by shard name. A shard without a cursor is read from the beginning.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Cursors(BTreeMap<String, Position>);

impl Cursors {
    pub(crate) fn get(&self, shard: ShardId) -> Position {
        self.0.get(&shard.to_string()).copied().unwrap_or_default()
    }

    pub(crate) fn set(&mut self, shard: ShardId, cursor: Position) {
        self.0.insert(shard.to_string(), cursor);
    }
}

/// An error from the cursor file. The file still contains only cursors that the sink has confirmed.
#[derive(Debug, thiserror::Error)]
pub enum CursorError {
    #[error("another export is using this cursor file")]
    InUse,
    #[error(
        "not a valid cursor file ({0}); without a cursor file the export starts from the beginning"
    )]
    Malformed(#[from] serde_json::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The cursor file of one export, which holds an exclusive lock on it.
pub struct CursorFile {
    path: PathBuf,
    pub(crate) cursors: Cursors,
    _lock: File,
}

impl CursorFile {
    /// Locks the file and reads it if it exists. Performs blocking I/O.
    ///
    /// # Errors
    /// See [`CursorError`].
    pub fn open(path: &Path) -> Result<Self, CursorError> {
        let lock = File::create(with_suffix(path, ".lock"))?;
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

    /// Replaces the file atomically. A crash leaves either the old or the new cursors, and neither
    /// loses records.
    pub(crate) async fn save(&self) -> Result<(), CursorError> {
        let (path, bytes) = (self.path.clone(), serde_json::to_vec(&self.cursors)?);
        let replace = move || {
            let temporary = with_suffix(&path, ".next");
            let mut file = File::create(&temporary)?;
            file.write_all(&bytes)?;
            file.sync_data()?;
            fs::rename(temporary, path)
        };
        Ok(tokio::task::spawn_blocking(replace).await.map_err(io::Error::other)??)
    }
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}
