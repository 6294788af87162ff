//! Object storage in a bucket or a local folder, for the media and compliance services.

#![cfg_attr(test, allow(clippy::unwrap_used))]

#[cfg(feature = "cloud-storage")]
mod bucket;
mod bucket_config;
mod checksums;
mod download;
mod encrypted;
mod folder;
mod format;
mod probe;
mod space;
pub mod verified;
mod writer;

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use encryption::ZoneKeys;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _};
use object_store::local::LocalFileSystem;
use object_store::{
    Attribute, Attributes, GetOptions, ObjectMeta, ObjectStore, ObjectStoreExt as _, PutPayload,
};
use service::{Body, Egress, ServiceContext};
use tokio::task::spawn_blocking;
use url::Url;
use wire::command::Refusal;
use wire::{ErrorCode, RegionId, ZoneId};

#[cfg(feature = "cloud-storage")]
pub use bucket::Connector;
pub use bucket_config::BucketConfig;
pub use checksums::{Checksums, ShortHash};
pub use download::{download_reply, requested_span};
pub use format::{
    Access, Bucket, FormatError, FormatMarker, Scope, check_directory, open_directory,
};
pub use object_store::path::Path;
pub use space::Disk;
pub use writer::Writer;

/// The content of an object that is being written.
pub type Chunks<'a> = &'a mut (dyn Stream<Item = Result<bytes::Bytes, Refusal>> + Send + Unpin);

#[derive(Clone)]
pub struct Storage {
    /// For listings only: the sizes and contents that it returns may be encrypted.
    pub objects: Arc<dyn ObjectStore>,
    pub backend: Backend,
    /// Present for S3 buckets, whether or not they have Object Lock enabled.
    pub lock: Option<Arc<dyn ObjectLock>>,
    keys: Option<Arc<ZoneKeys>>,
}

#[derive(Clone)]
pub enum Backend {
    Local(Disk),
    Bucket(Arc<dyn UrlSigner>),
    Memory,
}

/// Creates presigned URLs for the objects of a bucket.
#[boxed_async]
pub trait UrlSigner: Send + Sync {
    async fn sign_get(&self, key: &Path, ttl: Duration) -> object_store::Result<Url>;

    /// Returns a URL that accepts exactly `bytes`, or `None` if the provider cannot enforce that.
    async fn sign_put(
        &self,
        key: &Path,
        bytes: u64,
        ttl: Duration,
    ) -> object_store::Result<Option<Url>>;
}

/// The write-once (WORM) operations of a versioned bucket.
#[boxed_async]
pub trait ObjectLock: Send + Sync {
    /// Protects the current version of an object until [`ObjectLock::destroy`] is called.
    async fn hold(&self, key: &Path) -> Result<(), Refusal>;

    /// Protects the current version of an object for a period that nobody can shorten.
    async fn retain(&self, key: &Path, period: Duration) -> Result<(), Refusal>;

    /// Permanently deletes every version of the objects under a prefix, including held ones.
    /// Fails if one of them is retained.
    async fn destroy(&self, prefix: &Path) -> Result<(), Refusal>;

    /// Permanently deletes the versions under a prefix that were replaced or deleted. The bucket
    /// need not be versioned. Fails if one of them is locked.
    async fn destroy_earlier_versions(&self, prefix: &Path) -> Result<(), Refusal>;
}

/// Opens the buckets of the zones that this node belongs to.
#[cfg_attr(not(feature = "cloud-storage"), expect(unused_variables))]
pub fn open_buckets(
    context: &ServiceContext,
    configs: &[BucketConfig],
) -> Result<HashMap<(ZoneId, RegionId), Bucket>, String> {
    #[cfg(feature = "cloud-storage")]
    return bucket::open_all(context, configs);
    #[cfg(not(feature = "cloud-storage"))]
    match configs {
        [] => Ok(HashMap::new()),
        [config, ..] => Err(format!("{config:?}: {}", service::MissingFeature("cloud-storage"))),
    }
}

/// Opens one bucket without encryption keys, and without checking its format. Requests follow the
/// egress rules of `zone`.
#[cfg_attr(not(feature = "cloud-storage"), expect(unused_variables))]
pub fn open_bucket(
    config: &BucketConfig,
    egress: &Egress,
    zone: ZoneId,
) -> Result<Storage, String> {
    #[cfg(feature = "cloud-storage")]
    return bucket::open(config, Connector { egress: egress.clone(), zone })
        .map_err(|error| error.to_string());
    #[cfg(not(feature = "cloud-storage"))]
    Err(service::MissingFeature("cloud-storage").to_string())
}

/// Opens `file://DIRECTORY`, which must exist, or `SCHEME://BUCKET/PREFIX`. Also returns the prefix.
pub async fn open_url(
    url: &str,
    options: &BTreeMap<String, String>,
    egress: &Egress,
    zone: ZoneId,
) -> Result<(Storage, Path), String> {
    let (scheme, rest) = url.split_once("://").ok_or("the URL has no scheme")?;
    if scheme == "file" {
        let _entries = tokio::fs::read_dir(rest).await.map_err(|error| error.to_string())?;
        let storage = Storage::local(rest.into(), 0).await.map_err(|error| error.to_string())?;
        return Ok((storage, Path::default()));
    }
    let (name, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    let (url, options) = (format!("{scheme}://{name}"), options.clone());
    let config = BucketConfig { zone: String::new(), region: String::new(), url, options };
    let prefix = Path::parse(prefix).map_err(|error| error.to_string())?;
    Ok((open_bucket(&config, egress, zone)?, prefix))
}

/// Returns the environment variables that configure the bucket of a URL, as options with which
/// another process can open it.
#[cfg_attr(not(feature = "cloud-storage"), expect(unused_variables))]
#[must_use]
pub fn options_from_env(url: &str) -> BTreeMap<String, String> {
    #[cfg(feature = "cloud-storage")]
    return std::env::vars_os()
        .filter_map(|(key, value)| Some((key.to_str()?.to_lowercase(), value.into_string().ok()?)))
        .filter(|(key, _)| bucket::is_option(url, key))
        .collect();
    #[cfg(not(feature = "cloud-storage"))]
    BTreeMap::new()
}

impl Storage {
    pub async fn local(root: PathBuf, reserve_bytes: u64) -> Result<Self, Refusal> {
        tokio::fs::create_dir_all(&root).await.map_err(|error| unavailable(&error))?;
        let objects = LocalFileSystem::new_with_prefix(&root).map_err(failed)?.with_fsync(true);
        Ok(Self {
            objects: Arc::new(objects),
            backend: Backend::Local(Disk { root, reserve_bytes }),
            lock: None,
            keys: None,
        })
    }

    /// Returns an empty storage that uses neither files nor threads, for the simulator.
    #[must_use]
    pub fn in_memory() -> Self {
        let objects = Arc::new(object_store::memory::InMemory::new());
        Self { objects, backend: Backend::Memory, lock: None, keys: None }
    }

    /// Sets the keys that encrypt the content of objects. Names and markers are not encrypted.
    #[must_use]
    pub fn with_keys(self, keys: Option<Arc<ZoneKeys>>) -> Self {
        Self { keys, ..self }
    }

    /// Returns the signer if clients may access the objects directly, which requires a bucket
    /// without encryption.
    #[must_use]
    pub fn url_signer(&self) -> Option<&dyn UrlSigner> {
        match &self.backend {
            Backend::Bucket(signer) if self.keys.is_none() => Some(&**signer),
            Backend::Bucket(_) | Backend::Local(_) | Backend::Memory => None,
        }
    }

    /// Returns `quota_exceeded` if a folder's disk has no space for `bytes`. It reserves nothing.
    pub async fn check_space(&self, bytes: u64) -> Result<(), Refusal> {
        let Some(disk) = self.disk().cloned() else { return Ok(()) };
        spawn_blocking(move || disk.check(bytes)).await.map_err(|error| unavailable(&error))?
    }

    fn disk(&self) -> Option<&Disk> {
        match &self.backend {
            Backend::Local(disk) => Some(disk),
            Backend::Bucket(_) | Backend::Memory => None,
        }
    }

    /// Returns a writer for one object. The two headers are stored only for presigned downloads,
    /// because they are plaintext and may contain the file's name.
    pub fn writer(&self, key: Path, content_type: &str, disposition: &str) -> Writer {
        let mut attributes = Attributes::new();
        if self.url_signer().is_some() {
            attributes.insert(Attribute::ContentType, content_type.to_owned().into());
            attributes.insert(Attribute::ContentDisposition, disposition.to_owned().into());
        }
        Writer::new(self.objects.clone(), key, attributes, self.disk().cloned(), self.keys.clone())
    }

    /// Streams the concatenation of the objects.
    pub fn read(&self, keys: Vec<Path>) -> Body {
        let storage = self.clone();
        let open = move |key: Path| {
            let storage = storage.clone();
            async move { storage.read_range(&key, None).await }
        };
        futures_util::stream::iter(keys).then(open).try_flatten().boxed()
    }

    /// Streams an object, or a non-empty range that lies within it.
    pub async fn read_range(&self, key: &Path, range: Option<Range<u64>>) -> Result<Body, Refusal> {
        match &self.keys {
            Some(keys) => Box::pin(encrypted::read(&*self.objects, keys, key, range)).await,
            None => read_stored(&*self.objects, key, range).await,
        }
    }

    /// Returns the size of an object's content.
    pub async fn size(&self, key: &Path) -> Result<u64, Refusal> {
        Ok(self.with_content_size(self.objects.head(key).await.map_err(failed)?).size)
    }

    fn with_content_size(&self, mut object: ObjectMeta) -> ObjectMeta {
        if self.keys.is_some() {
            object.size = encryption::object::plain_size(object.size);
        }
        object
    }

    /// Returns all objects under a prefix, in no particular order.
    pub async fn list(&self, prefix: &Path) -> Result<Vec<ObjectMeta>, Refusal> {
        let objects = self.objects.list(Some(prefix)).map_ok(|it| self.with_content_size(it));
        objects.try_collect().await.map_err(failed)
    }

    /// Returns the names of the directories that are directly under a prefix.
    pub async fn directories(&self, prefix: &Path) -> Result<Vec<String>, Refusal> {
        let listed = self.objects.list_with_delimiter(Some(prefix)).await.map_err(failed)?;
        Ok(listed.common_prefixes.iter().filter_map(Path::filename).map(Into::into).collect())
    }

    /// Writes a marker, or updates its modification time.
    pub async fn mark(&self, marker: &Path) -> Result<(), Refusal> {
        self.objects.put(marker, PutPayload::new()).await.map(drop).map_err(failed)
    }

    pub async fn delete(&self, key: &Path) -> Result<(), Refusal> {
        match self.objects.delete(key).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(failed(error)),
        }
    }

    /// Makes earlier deletions under a prefix permanent in an S3 bucket that keeps versions.
    pub async fn destroy_earlier_versions(&self, prefix: &Path) -> Result<(), Refusal> {
        let Some(lock) = &self.lock else { return Ok(()) };
        lock.destroy_earlier_versions(prefix).await
    }

    pub async fn delete_under(&self, prefix: &Path) -> Result<(), Refusal> {
        if let Some(Disk { root, .. }) = self.disk() {
            // Remove the directory itself, because a listing omits the staging files that a crash
            // leaves behind.
            return match tokio::fs::remove_dir_all(root.join(prefix.as_ref())).await {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                    Err(unavailable(&error))
                }
                Ok(()) | Err(_) => Ok(()),
            };
        }
        // Servers backed by a file system also list directories, whose files must be deleted first.
        for object in self.list(prefix).await?.into_iter().rev() {
            self.delete(&object.location).await?;
        }
        Ok(())
    }
}

async fn read_stored(
    objects: &dyn ObjectStore,
    key: &Path,
    range: Option<Range<u64>>,
) -> Result<Body, Refusal> {
    let options = GetOptions { range: range.map(Into::into), ..GetOptions::default() };
    objects.get_opts(key, options).await.map(stream).map_err(failed)
}

/// Streams an object. Local files are read here in larger chunks, because `object_store` reads them
/// 8 KiB at a time, each in a blocking task.
pub fn stream(object: object_store::GetResult) -> Body {
    use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _};
    const CHUNK_BYTES: u64 = 256 << 10;

    let object_store::GetResultPayload::File(file, _) = object.payload else {
        return object.into_stream().map_err(failed).boxed();
    };
    let Range { start, end } = object.range;
    let next = move |(mut file, offset): (tokio::fs::File, u64)| async move {
        if offset == start && start > 0 {
            file.seek(std::io::SeekFrom::Start(start)).await?;
        }
        let size = CHUNK_BYTES.min(end - offset);
        let mut chunk = vec![0; size as usize];
        file.read_exact(&mut chunk).await?;
        std::io::Result::Ok((size > 0).then(|| (bytes::Bytes::from(chunk), (file, offset + size))))
    };
    let chunks = futures_util::stream::try_unfold((tokio::fs::File::from_std(file), start), next);
    chunks.map_err(|error| unavailable(&error)).boxed()
}

pub fn failed(error: object_store::Error) -> Refusal {
    if let object_store::Error::NotFound { .. } = error {
        return not_found();
    }
    unavailable(root_cause(&error))
}

/// Returns the innermost error, because the outer ones contain the URL.
fn root_cause(error: &object_store::Error) -> &dyn std::error::Error {
    let mut cause: &dyn std::error::Error = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause
}

/// Returns the error for an object whose content differs from what was written.
#[must_use]
pub fn damaged() -> Refusal {
    Refusal::new(ErrorCode::Internal, "the stored file is damaged")
}

fn not_found() -> Refusal {
    Refusal::new(ErrorCode::NotFound, "no such file")
}

fn unavailable(error: &dyn std::fmt::Display) -> Refusal {
    tracing::warn!(%error, "object storage failed, rejecting the request");
    metrics::counter!("hearth_media_storage_errors_total").increment(1);
    Refusal::new(ErrorCode::HomeUnavailable, "the file storage is unavailable; try again")
}
