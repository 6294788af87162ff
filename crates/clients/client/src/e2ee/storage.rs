//! A key-value store with one file for each value, and locks that hold across processes.
//!
//! Files are replaced atomically, so readers need no lock. A writer holds a lock that covers its keys.

use std::collections::HashMap;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::OwnedMutexGuard;
use tokio::task::spawn_blocking;

const LOCKS: &str = "locks";

pub(super) struct Storage {
    dir: PathBuf,
    /// Tasks queue here, so that at most one thread blocks on each lock file.
    turns: Mutex<HashMap<String, Arc<tokio::sync::Mutex<()>>>>,
    /// The locked files. The operating system unlocks each when it is closed.
    held: Mutex<HashMap<String, Arc<File>>>,
}

/// Releases its lock when it is dropped and the writes in progress have ended.
pub(super) struct Lock {
    storage: Arc<Storage>,
    name: String,
    _turn: OwnedMutexGuard<()>,
}

impl Drop for Lock {
    fn drop(&mut self) {
        self.storage.held.lock().remove(&self.name);
    }
}

impl Storage {
    pub(super) fn open(dir: PathBuf) -> io::Result<Arc<Self>> {
        create_dir(&dir.join(LOCKS))?;
        Ok(Arc::new(Self { dir, turns: Mutex::default(), held: Mutex::default() }))
    }

    pub(super) async fn lock(self: &Arc<Self>, name: &str) -> io::Result<Lock> {
        let turn = {
            let mut turns = self.turns.lock();
            turns.retain(|_, turn| Arc::strong_count(turn) > 1);
            turns.entry(name.to_owned()).or_default().clone()
        };
        let turn = turn.lock_owned().await;
        let path = self.dir.join(LOCKS).join(name.replace('/', "."));
        let file = private_file().append(true).open(path)?;
        let file = match file.try_lock() {
            Ok(()) => file,
            Err(TryLockError::WouldBlock) => {
                spawn_blocking(move || file.lock().map(|()| file)).await??
            }
            Err(TryLockError::Error(error)) => return Err(error),
        };
        self.held.lock().insert(name.to_owned(), Arc::new(file));
        Ok(Lock { storage: self.clone(), name: name.to_owned(), _turn: turn })
    }

    pub(super) fn read(&self, key: &str) -> io::Result<Option<String>> {
        if_found(fs::read_to_string(self.dir.join(key)))
    }

    /// Lists the keys under a prefix that ends with a slash.
    pub(super) fn keys(&self, prefix: &str) -> io::Result<Vec<String>> {
        let mut keys = Vec::new();
        for entry in if_found(fs::read_dir(self.dir.join(prefix)))?.into_iter().flatten() {
            let entry = entry?;
            let key = format!("{prefix}{}", entry.file_name().to_string_lossy());
            if entry.file_type()?.is_dir() {
                keys.extend(self.keys(&format!("{key}/"))?);
            } else if !key.contains('.') {
                keys.push(key);
            }
        }
        Ok(keys)
    }

    /// Replaces or deletes values. Each change is durable before the next begins.
    pub(super) async fn write(&self, changes: Vec<(String, Option<String>)>) -> io::Result<()> {
        // If the caller is cancelled, its locks must still be held until the write has ended.
        let locks: Vec<_> = self.held.lock().values().cloned().collect();
        let dir = self.dir.clone();
        let write = move || {
            let _locks = locks;
            changes.iter().try_for_each(|(key, value)| replace(&dir.join(key), value.as_deref()))
        };
        spawn_blocking(write).await?
    }

    /// Reads a JSON value.
    pub(super) fn load<T: DeserializeOwned>(&self, key: &str) -> io::Result<Option<T>> {
        // The parser's message could quote a secret.
        let damaged = |_| io::Error::new(ErrorKind::InvalidData, format!("`{key}` is damaged"));
        self.read(key)?.map(|text| serde_json::from_str(&text).map_err(damaged)).transpose()
    }

    /// Writes a JSON value.
    pub(super) async fn store(&self, key: &str, value: &impl Serialize) -> io::Result<()> {
        self.write(vec![(key.to_owned(), Some(serde_json::to_string(value)?))]).await
    }
}

fn replace(path: &Path, value: Option<&str>) -> io::Result<()> {
    let dir = path.parent().ok_or(ErrorKind::InvalidInput)?;
    let temporary = path.with_extension("new");
    create_dir(dir)?;
    if let Some(value) = value {
        let mut file = private_file().write(true).truncate(true).open(&temporary)?;
        file.write_all(value.as_bytes())?;
        file.sync_data()?;
        fs::rename(temporary, path)?;
    } else {
        // A crash may have left the same text in the temporary file.
        if_found(fs::remove_file(temporary))?;
        if_found(fs::remove_file(path))?;
    }
    sync_dir(dir)
}

fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

fn private_file() -> fs::OpenOptions {
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.create(true);
    options
}

/// Durably creates a private directory and its missing parents.
fn create_dir(dir: &Path) -> io::Result<()> {
    let Some(parent) = dir.parent().filter(|_| !dir.exists()) else { return Ok(()) };
    create_dir(parent)?;
    let mut builder = DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    // This also succeeds if another process has just created it.
    builder.recursive(true).create(dir)?;
    sync_dir(parent)
}

fn sync_dir(dir: &Path) -> io::Result<()> {
    if cfg!(unix) { File::open(dir)?.sync_all() } else { Ok(()) }
}
