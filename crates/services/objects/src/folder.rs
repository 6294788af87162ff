//! Writes objects to a local folder without stalling a message store on the same disk.
//!
//! `object_store` flushes a file only when it is complete, and the store's next `fsync` then waits
//! for all of it. Here each slice is passed to the disk as it arrives, as with RocksDB's
//! `bytes_per_sync`.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::PathBuf;

use futures_util::TryStreamExt as _;
use object_store::path::Path;
use tokio::task::spawn_blocking;
use wire::command::Refusal;

use super::space::Disk;
use super::{Chunks, not_found, unavailable};

const SLICE_BYTES: usize = 64 << 10;

/// Writes an object atomically and durably. An error or a cancellation leaves no partial file.
pub(super) async fn write(disk: Disk, key: &Path, chunks: Chunks<'_>) -> Result<(), Refusal> {
    let target = disk.root.join(key.as_ref());
    let create = spawn_blocking(move || StagedFile::create(disk, target).map_err(failed));
    let mut staged = create.await.map_err(|error| unavailable(&error))??;
    while let Some(chunk) = chunks.try_next().await? {
        staged.buffer.extend_from_slice(&chunk);
        if staged.buffer.len() >= SLICE_BYTES {
            let flush = spawn_blocking(move || staged.flush().map(|()| staged));
            staged = flush.await.map_err(|error| unavailable(&error))??;
        }
    }
    let commit =
        spawn_blocking(move || staged.flush().and_then(|()| staged.commit().map_err(failed)));
    commit.await.map_err(|error| unavailable(&error))?
}

/// A file that is removed on drop unless it was committed. All methods block.
struct StagedFile {
    disk: Disk,
    file: File,
    path: PathBuf,
    target: PathBuf,
    buffer: Vec<u8>,
    written: usize,
}

impl StagedFile {
    fn create(disk: Disk, target: PathBuf) -> io::Result<Self> {
        target.parent().map_or(Ok(()), fs::create_dir_all)?;
        // `object_store` omits names with this suffix from its listings.
        let mut path = target.clone();
        path.as_mut_os_string().push(format!("#{}", rand::random::<u64>()));
        let file = File::create_new(&path)?;
        Ok(Self { disk, file, path, target, buffer: Vec::new(), written: 0 })
    }

    fn flush(&mut self) -> Result<(), Refusal> {
        let _claim = self.disk.claim(self.buffer.len() as u64)?;
        self.file.write_all(&self.buffer).map_err(failed)?;
        #[cfg(target_os = "linux")]
        start_writeback(&self.file, self.written);
        self.written += self.buffer.len();
        self.buffer.clear();
        Ok(())
    }

    fn commit(&self) -> io::Result<()> {
        self.file.sync_all()?;
        fs::rename(&self.path, &self.target)?;
        // Any directory below the root may be new.
        let parents = self.target.ancestors().skip(1);
        parents
            .take_while(|parent| parent.starts_with(&self.disk.root))
            .try_for_each(|parent| File::open(parent)?.sync_all())
    }
}

impl Drop for StagedFile {
    fn drop(&mut self) {
        // After a commit the name no longer exists. The sweeper handles any other failure.
        let _ = fs::remove_file(&self.path);
    }
}

/// Starts writing the dirty pages from `offset` on, without waiting for them.
#[cfg(target_os = "linux")]
fn start_writeback(file: &File, offset: usize) {
    use nix::fcntl::{PosixFadviseAdvice::POSIX_FADV_DONTNEED, posix_fadvise};
    // This is only a hint. Durability comes from the `fsync` of the commit.
    let _ = posix_fadvise(file, offset.try_into().unwrap_or(0), 0, POSIX_FADV_DONTNEED);
}

fn failed(error: io::Error) -> Refusal {
    // The directory disappears if the upload is completed or deleted during the write.
    if error.kind() == io::ErrorKind::NotFound { not_found() } else { unavailable(&error) }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures_util::{StreamExt as _, stream};

    use super::super::Storage;
    use super::*;

    fn file_sizes(directory: &std::path::Path) -> Vec<u64> {
        let entries = fs::read_dir(directory).into_iter().flatten();
        entries.map(|entry| entry.unwrap().metadata().unwrap().len()).collect()
    }

    #[tokio::test]
    async fn a_partial_upload_is_on_disk_but_unlisted_and_is_removed_on_failure() {
        let root = tempfile::tempdir().unwrap();
        let storage = Storage::local(root.path().into(), 0).await.unwrap();
        let directory = root.path().join("in");
        let failure = stream::once(async {
            assert_eq!(file_sizes(&directory), [SLICE_BYTES as u64]);
            assert!(storage.list(&"in".into()).await.unwrap().is_empty());
            Err(not_found())
        });
        let first = stream::iter([Ok(Bytes::from(vec![1; SLICE_BYTES]))]);
        let writer = storage.writer("in/1".into(), "", "");
        assert!(writer.put_stream(&mut first.chain(failure).boxed()).await.is_err());
        assert!(file_sizes(&directory).is_empty());
    }

    #[tokio::test]
    async fn an_object_replaces_the_previous_one_even_if_its_key_needs_escaping() {
        let root = tempfile::tempdir().unwrap();
        let storage = Storage::local(root.path().into(), 0).await.unwrap();
        let key = Path::from_iter(["in", "..", "é #1", "1"]);
        for content in [vec![1; SLICE_BYTES + 1], vec![2]] {
            storage.writer(key.clone(), "", "").put(content.clone().into()).await.unwrap();
            let stored = object_store::collect_bytes(storage.read(vec![key.clone()]), None).await;
            assert_eq!(stored.unwrap(), content);
        }
    }
}
