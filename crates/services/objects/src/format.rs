//! The format marker of a bucket or a services directory: the object `hearth-format`, which holds
//! the [`FORMAT`] and is written before anything else.
//!
//! The services delete objects that the store has no record of, and overwrite others. Storage that
//! another format has written must therefore be rejected before they use it.

use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::TryStreamExt as _;
use object_store::ObjectStoreExt as _;
use wire::command::Refusal;
use wire::version::FORMAT;

use crate::probe::describe;
use crate::{Path, Storage, unavailable};

const MARKER: &str = "hearth-format";

/// The directories of the builds that wrote no marker. Services may share a bucket, so each must
/// recognize those of the others. `ledger` is absent because a restore requires operators to carry
/// it over, and `search` because an index records its own format.
const UNMARKED_DIRECTORIES: [&str; 11] = [
    "audit",
    "due",
    "in",
    "legal-holds",
    "m",
    "media/due",
    "media/in",
    "media/m",
    "media/scan",
    "scan",
    "takeouts",
];
/// The same builds wrote a file with this prefix to the services directory when they started.
const UNMARKED_FILE_PREFIX: &str = "last-purge-";

const OTHER_FORMAT_FIX: &str = "Use the version of Hearth that wrote the data, or give the \
    services a new directory and new buckets";

/// The reason why storage cannot be used. None of its objects was changed.
#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    #[error("it has format {found}, but this version reads format {FORMAT}. {OTHER_FORMAT_FIX}")]
    Other { found: u32 },
    #[error(
        "it contains {key} but no format marker, so an older version wrote it. {OTHER_FORMAT_FIX}. \
         If this version wrote it and the marker was lost, create {MARKER} there with the content \
         {FORMAT}"
    )]
    Unmarked { key: Path },
    #[error(
        "its format marker is damaged. If this version wrote the data, replace the content of \
         {MARKER} with {FORMAT}"
    )]
    Damaged,
    #[error("{0}")]
    Inaccessible(String),
}

/// The state of storage that this version can use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Marker {
    Present,
    /// No service has used the storage yet.
    Absent,
}

impl Storage {
    /// Checks that the storage has the current format or is unused. Writes nothing.
    pub async fn check_format(&self) -> Result<Marker, FormatError> {
        if self.read_marker().await? == Marker::Present {
            return Ok(Marker::Present);
        }
        let Some(key) = self.find_unmarked().await? else { return Ok(Marker::Absent) };
        // Another node may have written the marker and that object since the first read.
        match self.read_marker().await? {
            Marker::Present => Ok(Marker::Present),
            Marker::Absent => Err(FormatError::Unmarked { key }),
        }
    }

    /// Like [`Storage::check_format`], and marks unused storage.
    pub async fn ensure_format(&self) -> Result<(), FormatError> {
        match self.check_format().await? {
            Marker::Present => Ok(()),
            Marker::Absent => self.write_marker().await,
        }
    }

    /// Replaces a missing marker, whatever the storage contains. Only a node that has been using
    /// the storage since [`Storage::ensure_format`] succeeded may call this.
    pub async fn replace_lost_marker(&self) -> Result<(), FormatError> {
        match self.read_marker().await? {
            Marker::Present => Ok(()),
            Marker::Absent => self.write_marker().await,
        }
    }

    async fn read_marker(&self) -> Result<Marker, FormatError> {
        let read = async { self.objects.get(&MARKER.into()).await?.bytes().await };
        let content = match read.await {
            Err(object_store::Error::NotFound { .. }) => return Ok(Marker::Absent),
            content => content.map_err(inaccessible("read"))?,
        };
        match String::from_utf8_lossy(&content).trim().parse() {
            Ok(FORMAT) => Ok(Marker::Present),
            Ok(found) => Err(FormatError::Other { found }),
            Err(_) => Err(FormatError::Damaged),
        }
    }

    async fn write_marker(&self) -> Result<(), FormatError> {
        let written = self.objects.put(&MARKER.into(), format!("{FORMAT}\n").into()).await;
        written.map(drop).map_err(inaccessible("write"))
    }

    /// Returns any object of a service. Other objects, such as backups, may share the storage.
    async fn find_unmarked(&self) -> Result<Option<Path>, FormatError> {
        for directory in UNMARKED_DIRECTORIES {
            let first = self.objects.list(Some(&directory.into())).try_next().await;
            if let Some(object) = first.map_err(inaccessible("list"))? {
                return Ok(Some(object.location));
            }
        }
        if self.disk().is_none() {
            return Ok(None);
        }
        let root = self.objects.list_with_delimiter(None).await.map_err(inaccessible("list"))?;
        let mut keys = root.objects.into_iter().map(|object| object.location);
        Ok(keys.find(|key| key.as_ref().starts_with(UNMARKED_FILE_PREFIX)))
    }
}

fn inaccessible(operation: &'static str) -> impl Fn(object_store::Error) -> FormatError {
    move |error| FormatError::Inaccessible(describe(operation, &error))
}

/// A bucket whose format is checked on first use, because a node must start while it is unreachable.
pub struct Bucket {
    url: String,
    storage: Storage,
    /// Not a `OnceCell`, which would make requests wait for each other's timeouts.
    is_checked: AtomicBool,
}

impl Bucket {
    #[must_use]
    pub fn new(url: String, storage: Storage) -> Self {
        Self { url, storage, is_checked: AtomicBool::new(false) }
    }

    /// Returns the storage, or `home_unavailable` if it has another format or cannot be checked.
    /// The next call then checks it again.
    pub async fn checked(&self) -> Result<&Storage, Refusal> {
        if !self.is_checked.load(Ordering::Relaxed) {
            let checked = Box::pin(self.storage.ensure_format()).await;
            checked.map_err(|error| unavailable(&format!("bucket {}: {error}", self.url)))?;
            self.is_checked.store(true, Ordering::Relaxed);
        }
        Ok(&self.storage)
    }

    /// Returns the storage in whatever format it has. The caller must not write to it.
    #[must_use]
    pub fn unchecked(&self) -> &Storage {
        &self.storage
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Returns a directory with these empty files.
    async fn directory(files: &[&str]) -> (tempfile::TempDir, Storage) {
        let dir = tempfile::tempdir().unwrap();
        for file in files.iter().map(|file| dir.path().join(file)) {
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, "").unwrap();
        }
        let storage = Storage::local(dir.path().to_owned(), 0).await.unwrap();
        (dir, storage)
    }

    #[tokio::test]
    async fn storage_without_objects_of_a_service_gets_the_marker() {
        let files = ["ledger/demo/1.json", "backups/eu/latest", "media/lost+found/1", "mail/1"];
        let (dir, storage) = directory(&files).await;
        fs::create_dir_all(dir.path().join("audit/demo")).unwrap();
        assert_eq!(storage.check_format().await.unwrap(), Marker::Absent);
        assert!(!dir.path().join(MARKER).exists());
        storage.ensure_format().await.unwrap();
        storage.mark(&"audit/demo/1.json".into()).await.unwrap();
        assert_eq!(storage.check_format().await.unwrap(), Marker::Present);
    }

    #[tokio::test]
    async fn objects_without_a_marker_are_rejected() {
        for file in ["audit/demo/1.json", "m/demo/1/full", "media/due/demo/1", "last-purge-1"] {
            let (dir, storage) = directory(&[file]).await;
            let error = storage.ensure_format().await.unwrap_err();
            assert!(matches!(&error, FormatError::Unmarked { key } if key.as_ref() == file));
            assert!(!dir.path().join(MARKER).exists());
        }
    }

    #[tokio::test]
    async fn another_or_a_damaged_marker_is_never_replaced() {
        let (dir, storage) = directory(&[]).await;
        let newer = (FORMAT + 1).to_string();
        for (content, reason) in [("1", "format 1,"), (&newer, "it has format"), ("", "damaged")] {
            fs::write(dir.path().join(MARKER), content).unwrap();
            for outcome in [storage.ensure_format().await, storage.replace_lost_marker().await] {
                assert!(outcome.unwrap_err().to_string().contains(reason));
            }
            assert_eq!(fs::read_to_string(dir.path().join(MARKER)).unwrap(), content);
        }
    }

    #[tokio::test]
    async fn a_rejected_bucket_is_checked_again_on_each_use() {
        let (_dir, storage) = directory(&["m/demo/1/full"]).await;
        let bucket = Bucket::new("s3://files".into(), storage);
        assert!(bucket.checked().await.is_err());
        assert!(bucket.checked().await.is_err());
        bucket.unchecked().replace_lost_marker().await.unwrap();
        assert!(bucket.checked().await.is_ok());
    }
}
