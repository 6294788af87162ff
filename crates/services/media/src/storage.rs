//! Object storage in a bucket or in the region's local folder.
//!
//! | key | content |
//! |---|---|
//! | `in/TENANT/ID/PART` | data uploaded by the client; never served |
//! | `m/TENANT/ID/ATTEMPT/full`, `thumbnail` | the service's copy; immutable once ready |
//! | `scan/TENANT/ID`, `due/TENANT/ID` | empty markers that list the sweeper's pending work |

#[cfg(feature = "cloud-storage")]
mod bucket;
mod folder;
mod space;
mod writer;

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{
    Attribute, Attributes, ObjectMeta, ObjectStore, ObjectStoreExt as _, PutPayload,
};
use service::{Body, ServiceContext};
use url::Url;
use wire::command::Refusal;
use wire::{ErrorCode, RegionId, TenantId, ZoneId};

use crate::config::BucketConfig;
use crate::id::MediaId;
use crate::shared::not_found;
use crate::ticket::Variant;

use space::Disk;
pub(crate) use writer::Writer;

pub(crate) const SCAN_MARKERS: &str = "scan";
pub(crate) const DUE_MARKERS: &str = "due";

/// The content of an object that is being written.
type Chunks<'a> = &'a mut (dyn Stream<Item = Result<bytes::Bytes, Refusal>> + Send + Unpin);

/// The object keys of one file.
#[derive(Clone)]
pub(crate) struct Keys {
    pub(crate) incoming: Path,
    pub(crate) attempts: Path,
    /// Exists while the file's check is unfinished.
    pub(crate) scan_marker: Path,
    /// Exists while the file may become an orphan.
    pub(crate) due_marker: Path,
}

impl Keys {
    pub(crate) fn new(tenant: &TenantId, id: MediaId) -> Self {
        let key = |area| Path::from_iter([area, tenant.as_str(), id.to_string().as_str()]);
        Self {
            incoming: key("in"),
            attempts: key("m"),
            scan_marker: key(SCAN_MARKERS),
            due_marker: key(DUE_MARKERS),
        }
    }

    pub(crate) fn part(&self, part: u64) -> Path {
        self.incoming.clone().join(part.to_string())
    }

    pub(crate) fn attempt(&self, attempt: &str) -> Path {
        self.attempts.clone().join(attempt)
    }

    pub(crate) fn object(&self, attempt: &str, variant: Variant) -> Path {
        self.attempt(attempt).join(match variant {
            Variant::Full => "full",
            Variant::Thumbnail => "thumbnail",
        })
    }
}

pub(crate) struct Storage {
    pub(crate) objects: Arc<dyn ObjectStore>,
    pub(crate) backend: Backend,
}

pub(crate) enum Backend {
    Local(Disk),
    #[cfg_attr(not(feature = "cloud-storage"), expect(dead_code))]
    Bucket(Arc<dyn UrlSigner>),
}

/// Creates presigned URLs for the objects of a bucket.
#[async_trait]
pub(crate) trait UrlSigner: Send + Sync {
    async fn sign_get(&self, key: &Path, ttl: Duration) -> object_store::Result<Url>;

    /// Returns a URL that accepts exactly `bytes`, or `None` if the provider cannot enforce that.
    async fn sign_put(
        &self,
        key: &Path,
        bytes: u64,
        ttl: Duration,
    ) -> object_store::Result<Option<Url>>;
}

/// Opens the buckets of the zones that this node belongs to.
#[cfg_attr(not(feature = "cloud-storage"), expect(unused_variables))]
pub(crate) fn open_buckets(
    context: &ServiceContext,
    configs: &[BucketConfig],
) -> Result<HashMap<(ZoneId, RegionId), Storage>, String> {
    #[cfg(feature = "cloud-storage")]
    return bucket::open_all(context, configs);
    #[cfg(not(feature = "cloud-storage"))]
    match configs {
        [] => Ok(HashMap::new()),
        [config, ..] => Err(format!("{config:?}: {}", service::MissingFeature("cloud-storage"))),
    }
}

impl Storage {
    pub(crate) async fn local(root: PathBuf, reserve_bytes: u64) -> Result<Self, Refusal> {
        tokio::fs::create_dir_all(&root).await.map_err(|error| unavailable(&error))?;
        let objects = LocalFileSystem::new_with_prefix(&root).map_err(failed)?.with_fsync(true);
        Ok(Self {
            objects: Arc::new(objects),
            backend: Backend::Local(Disk { root, reserve_bytes }),
        })
    }

    /// Returns `quota_exceeded` if a folder's disk has no space for `bytes`. It reserves nothing.
    pub(crate) async fn check_space(&self, bytes: u64) -> Result<(), Refusal> {
        let Some(disk) = self.disk().cloned() else { return Ok(()) };
        blocking(move || disk.check(bytes)).await
    }

    fn disk(&self) -> Option<&Disk> {
        match &self.backend {
            Backend::Local(disk) => Some(disk),
            Backend::Bucket(_) => None,
        }
    }

    /// Returns a writer for one object. A bucket serves the object with the two given headers; a
    /// folder does not store them.
    pub(crate) fn writer(&self, key: Path, content_type: &str, disposition: &str) -> Writer {
        let mut attributes = Attributes::new();
        if let Backend::Bucket(_) = self.backend {
            attributes.insert(Attribute::ContentType, content_type.to_owned().into());
            attributes.insert(Attribute::ContentDisposition, disposition.to_owned().into());
        }
        Writer::new(self.objects.clone(), key, attributes, self.disk().cloned())
    }

    /// Streams the concatenation of the objects.
    pub(crate) fn read(&self, keys: Vec<Path>) -> Body {
        let objects = self.objects.clone();
        let open = move |key: Path| {
            let objects = objects.clone();
            async move { objects.get(&key).await.map(stream).map_err(failed) }
        };
        futures_util::stream::iter(keys).then(open).try_flatten().boxed()
    }

    /// Returns the sizes of the uploaded parts, by part number.
    pub(crate) async fn uploaded_parts(&self, keys: &Keys) -> Result<BTreeMap<u64, u64>, Refusal> {
        let size = |part: &ObjectMeta| Some((part.location.filename()?.parse().ok()?, part.size));
        Ok(self.list(&keys.incoming).await?.iter().filter_map(size).collect())
    }

    async fn list(&self, prefix: &Path) -> Result<Vec<ObjectMeta>, Refusal> {
        self.objects.list(Some(prefix)).try_collect().await.map_err(failed)
    }

    /// Writes a marker, or updates its modification time.
    pub(crate) async fn mark(&self, marker: &Path) -> Result<(), Refusal> {
        self.objects.put(marker, PutPayload::new()).await.map(drop).map_err(failed)
    }

    pub(crate) async fn delete(&self, key: &Path) -> Result<(), Refusal> {
        match self.objects.delete(key).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(failed(error)),
        }
    }

    pub(crate) async fn delete_under(&self, prefix: &Path) -> Result<(), Refusal> {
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

    /// Deletes the objects left by all pipeline runs other than `attempt`.
    pub(crate) async fn keep_only(&self, keys: &Keys, attempt: &str) -> Result<(), Refusal> {
        let listed =
            self.objects.list_with_delimiter(Some(&keys.attempts)).await.map_err(failed)?;
        for prefix in listed.common_prefixes {
            if prefix != keys.attempt(attempt) {
                self.delete_under(&prefix).await?;
            }
        }
        Ok(())
    }
}

/// Streams an object. Local files are read here in larger chunks, because `object_store` reads them
/// 8 KiB at a time, each in a blocking task.
pub(crate) fn stream(object: object_store::GetResult) -> Body {
    use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _};
    const CHUNK_BYTES: u64 = 256 << 10;

    let object_store::GetResultPayload::File(file, _) = object.payload else {
        return object.into_stream().map_err(failed).boxed();
    };
    let std::ops::Range { start, end } = object.range;
    let next = move |(mut file, offset): (tokio::fs::File, u64)| async move {
        if offset == start {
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

pub(crate) fn failed(error: object_store::Error) -> Refusal {
    if let object_store::Error::NotFound { .. } = error {
        return not_found();
    }
    // Use the root cause, because the outer errors contain the URL.
    let mut cause: &dyn std::error::Error = &error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    unavailable(cause)
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Refusal> + Send + 'static,
) -> Result<T, Refusal> {
    tokio::task::spawn_blocking(work).await.map_err(|error| unavailable(&error))?
}

fn unavailable(error: &dyn std::error::Error) -> Refusal {
    tracing::warn!(%error, "media storage failed, rejecting the request");
    metrics::counter!("hearth_media_storage_errors_total").increment(1);
    Refusal::new(ErrorCode::HomeUnavailable, "the media storage is unavailable; try again")
}
