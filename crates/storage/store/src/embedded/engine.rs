//! The fjall database of one replica, accessed as tables of cells.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use bytes::Bytes;
use fjall::config::{CompressionPolicy, PartitioningPolicy};
use fjall::{
    AbstractTree as _, CompressionType, Database, Keyspace, KeyspaceCreateOptions, OwnedWriteBatch,
    PersistMode,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::commit::{self, Commit};
use super::trims::Trims;
use super::verifier::Verifier;
use super::{files, versions};
use crate::cell::{self, Cell, Stored, Table};
use crate::quorum::{ReplicaError, Scan};

/// Total journal size above which fjall flushes the tables that keep the oldest journals alive.
/// Startup reads all journals, so this is the minimum, which is the size of one.
const JOURNAL_BYTES: u64 = 64 * 1024 * 1024;

/// A compaction rewrites about this much at most: the first two levels of a table, or one file with
/// those that it overlaps.
const COMPACTION_BYTES_MAX: u64 = 768 * 1024 * 1024;

/// Memtable size of the keyspaces that overwrite a few keys. A memtable keeps every version.
const SMALL_MEMTABLE_BYTES: u64 = 1024 * 1024;

/// Timeout for closing a newly created database.
const CLOSE_WAIT: Duration = Duration::from_secs(10);

/// See [`super::EmbeddedOptions`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Sizes {
    pub(super) cache_bytes: u64,
    pub(super) memtable_bytes: u64,
}

/// fjall's sequence number of a commit. It has no meaning in another generation of the database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Seqno(pub(super) Option<u64>);

/// An open database. Dropping the last reference closes it.
pub(super) struct Engine {
    pub(super) path: PathBuf,
    db: Database,
    tables: [Keyspace; 5],
    commits: Keyspace,
    pub(super) trims: Trims,
    pub(super) verifier: Mutex<Verifier>,
    /// Dropped last, which signals that the files have been released.
    _open: (watch::Sender<()>, mpsc::SyncSender<()>),
}

/// Signals that a database has been closed.
#[derive(Clone)]
pub(super) struct Closed {
    // Nothing is ever sent on these channels. They return an error when their senders are dropped.
    waiting: watch::Receiver<()>,
    blocking: Arc<Mutex<mpsc::Receiver<()>>>,
}

impl Closed {
    pub(super) async fn wait(mut self) {
        while self.waiting.changed().await.is_ok() {}
    }

    /// Blocks for at most `timeout`. Returns whether the database has been closed.
    pub(super) fn wait_blocking(&self, timeout: Duration) -> bool {
        let blocking = self.blocking.lock();
        blocking.recv_timeout(timeout) == Err(mpsc::RecvTimeoutError::Disconnected)
    }

    /// Returns a signal that has already fired, for a database that was never opened.
    pub(super) fn fired() -> Self {
        Self::pair().1
    }

    fn pair() -> ((watch::Sender<()>, mpsc::SyncSender<()>), Self) {
        let (open, waiting) = watch::channel(());
        let (blocking_tx, blocking) = mpsc::sync_channel(0);
        ((open, blocking_tx), Self { waiting, blocking: Arc::new(Mutex::new(blocking)) })
    }
}

impl Engine {
    /// Creates an empty database under a temporary name and renames it to `path`. If the process is
    /// killed before that, `path` does not exist.
    pub(super) fn create(path: &Path, sizes: Sizes) -> fjall::Result<()> {
        let temp = path.with_extension("new");
        files::remove_dir(&temp)?;
        let (engine, closed) = Self::open(&temp, sizes)?;
        engine.db.persist(PersistMode::SyncAll)?;
        drop(engine);
        if !closed.wait_blocking(CLOSE_WAIT) {
            return Err(io::Error::other("timed out closing the new database").into());
        }
        fs::rename(&temp, path)?;
        Ok(path.parent().map_or(Ok(()), |dir| File::open(dir)?.sync_all())?)
    }

    /// Opens the database, creating it if it does not exist.
    pub(super) fn open(path: &Path, sizes: Sizes) -> fjall::Result<(Self, Closed)> {
        let db = Database::builder(path)
            .cache_size(sizes.cache_bytes)
            // The `journal` module verifies the raw journal, so it must not be compressed.
            .journal_compression(CompressionType::None)
            .max_journaling_size(JOURNAL_BYTES)
            .manual_journal_persist(true)
            // fjall's first worker only flushes. It spins on a compaction request until another
            // worker is free, so there must be more workers than concurrent compactions. A replica
            // of a few gigabytes compacts several levels at once.
            .worker_threads(6)
            .open()?;
        let table = |table: Table| db.keyspace(table.name(), || options(table, sizes));
        let tables = [
            table(Table::Log)?,
            table(Table::Lease)?,
            table(Table::Fence)?,
            table(Table::Mark)?,
            table(Table::Projection)?,
        ];
        let commits = db.keyspace("commit", || {
            KeyspaceCreateOptions::default().max_memtable_size(SMALL_MEMTABLE_BYTES)
        })?;
        let (open, closed) = Closed::pair();
        let trims = Trims::read(&tables[Table::Mark as usize])?;
        let verifier = Mutex::new(Verifier::load(path));
        Ok((Self { path: path.into(), db, tables, commits, trims, verifier, _open: open }, closed))
    }

    pub(super) fn table(&self, table: Table) -> &Keyspace {
        &self.tables[table as usize]
    }

    pub(super) fn keyspaces_largest_first(&self) -> [&Keyspace; 6] {
        let [log, lease, fence, mark, projection] = &self.tables;
        [projection, log, mark, &self.commits, lease, fence]
    }

    pub(super) fn memtable_bytes(&self) -> u64 {
        self.db.write_buffer_size()
    }

    /// Returns the last commit in the database.
    pub(super) fn last_commit(&self) -> Result<Commit, ReplicaError> {
        match self.commits.get(commit::KEY).map_err(damaged)? {
            None => Ok(Commit::default()),
            Some(bytes) => Commit::from_bytes(&bytes)
                .ok_or_else(|| ReplicaError::Damaged("invalid commit record".into())),
        }
    }

    /// Returns the sequence number of the last commit.
    pub(super) fn seqno(&self) -> Seqno {
        Seqno(self.commits.tree.get_highest_seqno())
    }

    /// Returns the highest boot number in the version of any lease row.
    pub(super) fn highest_boot(&self) -> Result<u64, ReplicaError> {
        let mut highest = 0;
        for row in self.table(Table::Lease).iter() {
            let (key, value) = row.into_inner().map_err(damaged)?;
            let (stamp, _) = cell::peek(&key, &value).map_err(|e| bad_row(Table::Lease, &e))?;
            highest = highest.max(stamp.epoch.0);
        }
        Ok(highest)
    }

    /// Returns the encoded value of a key. If there are several versions, returns the newest.
    pub(super) fn raw(
        &self,
        table: Table,
        key: &[u8],
    ) -> Result<Option<fjall::Slice>, ReplicaError> {
        if !versions::is_versioned(table, key) {
            return self.table(table).get(key).map_err(damaged);
        }
        let [first, last] = versions::bounds(key);
        for row in self.table(table).range(first..=last).rev() {
            let (found, value) = row.into_inner().map_err(damaged)?;
            if versions::cell_key(table, &found) == key {
                return Ok(Some(value));
            }
        }
        Ok(None)
    }

    pub(super) fn get(&self, table: Table, key: &[u8]) -> Result<Option<Stored>, ReplicaError> {
        self.raw(table, key)?
            .map(|value| cell::unseal(key, &value).map_err(|e| bad_row(table, &e)))
            .transpose()
    }

    pub(super) fn scan(&self, scan: &Scan) -> Result<Vec<(Bytes, Stored)>, ReplicaError> {
        if scan.from >= scan.to {
            return Ok(Vec::new());
        }
        let first_live =
            (scan.table == Table::Log).then(|| self.trims.known().first_key(&scan.from));
        let from = first_live.flatten().unwrap_or_else(|| scan.from.clone());
        if from >= scan.to {
            return Ok(Vec::new());
        }
        let mut out = Vec::new();
        for row in self.raw_rows(scan.table, &from, &scan.to).take(scan.limit) {
            let (key, value) = row?;
            let stored = cell::unseal(&key, &value).map_err(|e| bad_row(scan.table, &e))?;
            out.push((key, stored));
        }
        Ok(out)
    }

    /// Returns the rows in a key range with their encoded values. If a row has several versions,
    /// returns the newest.
    pub(super) fn raw_rows(
        &self,
        table: Table,
        from: &[u8],
        to: &[u8],
    ) -> impl Iterator<Item = Result<(Bytes, fjall::Slice), ReplicaError>> + use<> {
        let mut rows = self.table(table).range(from..to).map(fjall::Guard::into_inner).peekable();
        std::iter::from_fn(move || {
            let (mut found, mut value) = match rows.next()? {
                Ok(row) => row,
                Err(error) => return Some(Err(damaged(error))),
            };
            while versions::is_versioned(table, &found)
                && let Some(Ok(newer)) = rows.next_if(|row| {
                    row.as_ref().is_ok_and(|(key, _)| {
                        versions::cell_key(table, key) == versions::cell_key(table, &found)
                    })
                })
            {
                (found, value) = newer;
            }
            let key = Bytes::copy_from_slice(versions::cell_key(table, &found));
            Some(Ok((key, value)))
        })
    }

    /// Returns the disk space that flushes and compactions may need without any further write.
    pub(super) fn deferred_bytes(&self) -> u64 {
        // The fourth file of a table starts its first compaction, which keeps the inputs until it
        // has finished.
        let compacted = self.tables.iter().map(|table| table.disk_space() / 3 * 4).sum::<u64>();
        self.memtable_bytes() + compacted.min(COMPACTION_BYTES_MAX)
    }

    pub(super) fn sync(&self) -> Result<(), ReplicaError> {
        self.db.persist(PersistMode::SyncAll).map_err(damaged)
    }

    pub(super) fn batch(&self, cells: usize) -> Batch<'_> {
        Batch { engine: self, batch: OwnedWriteBatch::with_capacity(self.db.clone(), cells) }
    }
}

/// Cells that are written atomically.
pub(super) struct Batch<'a> {
    engine: &'a Engine,
    batch: OwnedWriteBatch,
}

impl Batch<'_> {
    /// Adds a cell. Its bytes are shared rather than copied, so all replicas in the process hold
    /// one copy.
    pub(super) fn insert(&mut self, cell: &Cell) {
        let (table, key) = (self.engine.table(cell.table), versions::engine_key(cell));
        if cell.is_removal() {
            self.batch.remove(table, key);
        } else {
            self.batch.insert(table, key, cell.value.clone());
        }
    }

    /// Writes the batch with this commit record. Syncs it if `to_disk` is set, and otherwise
    /// flushes it to the OS so that it survives a process crash.
    pub(super) fn commit(mut self, commit: Commit, to_disk: bool) -> fjall::Result<()> {
        self.batch.insert(&self.engine.commits, &commit::KEY[..], &commit.to_bytes()[..]);
        let mode = if to_disk { PersistMode::SyncData } else { PersistMode::Buffer };
        self.batch.durability(Some(mode)).commit()
    }
}

fn options(table: Table, sizes: Sizes) -> KeyspaceCreateOptions {
    // The unpartitioned index of a large file is several megabytes. The cache rejects a block of
    // that size, so every read would load and verify it again.
    let options = KeyspaceCreateOptions::default()
        .max_memtable_size(sizes.memtable_bytes)
        .index_block_partitioning_policy(PartitioningPolicy::all(true))
        .filter_block_partitioning_policy(PartitioningPolicy::all(true));
    match table {
        // Frames are small and read once, and compressing them would slow down the committer during
        // a flush.
        Table::Log => options.data_block_compression_policy(CompressionPolicy::disabled()),
        Table::Projection => options,
        Table::Lease | Table::Fence | Table::Mark => {
            options.max_memtable_size(sizes.memtable_bytes.min(SMALL_MEMTABLE_BYTES))
        }
    }
}

pub(super) fn damaged(error: fjall::Error) -> ReplicaError {
    ReplicaError::Damaged(error_text(&error))
}

/// Formats an error, using the operating system's message for I/O errors.
pub(super) fn error_text(error: &fjall::Error) -> String {
    match (io_error(error), error) {
        (Some(io), _) => io.to_string(),
        (None, fjall::Error::Poisoned) => {
            "an earlier write in the storage engine failed".to_owned()
        }
        (None, error) => error.to_string(),
    }
}

pub(super) fn io_error(error: &fjall::Error) -> Option<&io::Error> {
    match error {
        fjall::Error::Io(io) | fjall::Error::Storage(fjall::LsmError::Io(io)) => Some(io),
        _ => None,
    }
}

fn bad_row(table: Table, error: &cell::BadChecksum) -> ReplicaError {
    ReplicaError::Damaged(format!("{error} in table {}", table.name()))
}

#[cfg(all(test, target_os = "linux"))]
pub(super) mod tests {
    use super::*;

    pub(in crate::embedded) fn bytes_read_by_this_thread() -> u64 {
        let io = fs::read_to_string("/proc/thread-self/io").unwrap();
        io.lines().find_map(|line| line.strip_prefix("rchar: ")).unwrap().parse().unwrap()
    }

    #[tokio::test]
    async fn a_read_fetches_few_blocks_even_if_the_index_exceeds_the_cache() {
        const ROWS: u64 = 300_000;
        const FILES: u64 = 8;
        const READS: u64 = 100;
        let dir = tempfile::tempdir().unwrap();
        let sizes = Sizes { cache_bytes: 64 * 1024, memtable_bytes: 64 * 1024 * 1024 };
        let (engine, _) = Engine::open(dir.path(), sizes).unwrap();
        let table = engine.table(Table::Projection);
        // Write overlapping files and wait for compaction, because fjall keeps the index of freshly
        // flushed files in memory.
        for file in 0..FILES {
            for row in (file..ROWS).step_by(FILES as usize) {
                table.insert(row.to_be_bytes(), [0; 100]).unwrap();
            }
            table.rotate_memtable_and_wait().unwrap();
        }
        let started = tokio::time::Instant::now();
        while table.table_count() >= FILES as usize {
            assert!(started.elapsed() < Duration::from_secs(300), "the files are never compacted");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let before = bytes_read_by_this_thread();
        for read in 0..READS {
            assert!(table.get((read * ROWS / READS).to_be_bytes()).unwrap().is_some());
        }
        let each = (bytes_read_by_this_thread() - before) / READS;
        assert!((1..64 * 1024).contains(&each), "a read fetched {each} bytes");
    }
}
