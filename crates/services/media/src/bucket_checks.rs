//! Verifies an object in a bucket before its URL is presigned, because that download bypasses the
//! service.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use object_store::ObjectStoreExt as _;
use objects::verified::is_lost;
use objects::{Checksums, Path, Storage, failed};
use service::Cache;
use tasks::Tasks;
use tokio::sync::{Semaphore, oneshot};
use wire::RegionId;
use wire::command::Refusal;

/// An object of up to this size is verified every time, which takes one request like a cache lookup.
const SMALL_BYTES_MAX: u64 = 256 << 10;
/// While this many larger objects are being verified, the URLs of further ones point to the edge.
const RUNNING_MAX: usize = 16;
const RESULTS_MAX: usize = 16_384;
const RESULT_TTL: Duration = Duration::from_secs(60 * 60);

pub(crate) struct BucketChecks {
    /// Keyed by the region, key and version of an object.
    results: Arc<Cache<String, bool>>,
    running: Arc<Semaphore>,
}

impl Default for BucketChecks {
    fn default() -> Self {
        let results = Arc::new(Cache::new(RESULTS_MAX, RESULT_TTL));
        Self { results, running: Arc::new(Semaphore::new(RUNNING_MAX)) }
    }
}

impl BucketChecks {
    /// Returns whether an object is known to be intact. If the future is dropped, the verification
    /// of a large object continues, so that a later call finds its result.
    pub(crate) async fn is_intact(
        &self,
        tasks: &Tasks,
        region: RegionId,
        bucket: Storage,
        key: Path,
        checksums: Checksums,
    ) -> Result<bool, Refusal> {
        if checksums.bytes <= SMALL_BYTES_MAX {
            let object = bucket.objects.get(&key).await.map_err(failed)?;
            return Ok(object.meta.size == checksums.bytes
                && Checksums::of(&object.bytes().await.map_err(failed)?).sha256
                    == checksums.sha256);
        }
        let meta = bucket.objects.head(&key).await.map_err(failed)?;
        if meta.size != checksums.bytes {
            return Ok(false);
        }
        let version = format!("{} {key} {} {:?}", region.0, meta.last_modified, meta.e_tag);
        // Errors are not cached, so this only looks for a result or waits for a running check.
        if let Ok(known) = self.results.get(version.clone(), ready(Err(objects::damaged()))).await {
            return Ok(known);
        }
        let Ok(permit) = self.running.clone().try_acquire_owned() else { return Ok(false) };
        let verify = async move {
            match bucket.verify(key, checksums).await {
                Err(error) if is_lost(&error) => Ok(false),
                result => result.map(|()| true),
            }
        };
        let results = self.results.clone();
        let (sender, result) = oneshot::channel();
        tasks.spawn_until_stop("media verification", async move {
            // The caller may have timed out.
            let _ = sender.send(results.get(version, verify).await);
            drop(permit);
        });
        result.await.unwrap_or(Ok(false))
    }
}
