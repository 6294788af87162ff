//! Keeps a stalled write from adding an object after a purge has deleted the object's directory.
//!
//! A write first leaves a trace in that directory, and then checks that the object is not retired. A
//! purge retires it first, so it finds the trace of every write that has passed the check. In a folder
//! the trace is the staging file, whose deletion fails the write. In a bucket it is a marker, for
//! which the purge waits.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{TryFutureExt as _, stream};
use objects::{Backend, Path, Storage};
use tasks::clock::unix_ms;
use tokio::time::timeout;
use wire::ErrorCode;
use wire::command::Refusal;

/// Separates the object's key from the time at which the write started.
const MARKER: &str = ".writing-";
const WRITE_TIMEOUT: Duration = Duration::from_secs(120);
/// Covers [`WRITE_TIMEOUT`], the 15 minutes for which S3 accepts a signed request, and clock skew.
const MARKER_LIFETIME_MS: u64 = 20 * 60 * 1_000;

/// Writes an object if `check` succeeds.
pub(super) async fn put(
    storage: &Storage,
    key: &str,
    bytes: Bytes,
    check: BoxFuture<'_, Result<(), Refusal>>,
) -> Result<(), Refusal> {
    let writer = storage.writer(key.into(), "application/octet-stream", "attachment");
    if matches!(storage.backend, Backend::Local(_)) {
        return writer.put_stream(&mut stream::once(check.map_ok(|()| bytes))).await;
    }
    let marker = Path::from(format!("{key}.{:x}{MARKER}{}", rand::random::<u64>(), unix_ms()));
    let write = async {
        storage.mark(&marker).await?;
        let checked = check.await;
        if checked.is_ok() {
            // A write that has failed may still take effect, so its marker stays.
            writer.put(bytes).await?;
        }
        storage.delete(&marker).await.and(checked)
    };
    let written = timeout(WRITE_TIMEOUT, Box::pin(write)).await;
    written.map_err(|_| Refusal::new(ErrorCode::HomeUnavailable, "the write timed out"))?
}

/// Fails if a write to an object's directory could take effect after its deletion.
pub(super) async fn check_idle(
    storage: &Storage,
    directory: &str,
    now_ms: u64,
) -> Result<(), Refusal> {
    let files = storage.list(&directory.into()).await?;
    let starts = files
        .iter()
        .filter_map(|it| it.location.filename()?.split_once(MARKER)?.1.parse::<u64>().ok());
    let starts =
        starts.filter(|ms| !conversation::dates::is_future(*ms, now_ms + MARKER_LIFETIME_MS));
    let end_ms = starts.max().map_or(0, |ms| ms.saturating_add(MARKER_LIFETIME_MS));
    if end_ms <= now_ms {
        return Ok(());
    }
    let seconds = (end_ms - now_ms).div_ceil(1_000);
    let message = format!("a write to {directory} may still take effect within {seconds} s");
    Err(Refusal::new(ErrorCode::HomeUnavailable, message))
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use futures_util::future::{pending, ready};

    use super::*;

    #[tokio::test]
    async fn a_purge_between_the_check_and_the_write_fails_a_write_to_a_folder() {
        let root = tempfile::tempdir().unwrap();
        let (storage, directory) =
            (Storage::local(root.path().into(), 0).await.unwrap(), "a".into());
        let purge = storage.delete_under(&directory).boxed();
        assert!(put(&storage, "a/rows", "erased".into(), purge).await.is_err());
        assert!(!root.path().join("a").exists());
    }

    #[tokio::test(start_paused = true)]
    async fn a_purge_waits_for_an_unfinished_write_to_a_bucket_but_not_forever() {
        let storage = Storage::in_memory();
        put(&storage, "a/rows", "text".into(), ready(Ok(())).boxed()).await.unwrap();
        check_idle(&storage, "a", unix_ms()).await.unwrap();
        assert!(put(&storage, "a/rows", "text".into(), pending().boxed()).await.is_err());
        assert!(check_idle(&storage, "a", unix_ms()).await.is_err());
        check_idle(&storage, "a", unix_ms() + MARKER_LIFETIME_MS).await.unwrap();
    }
}
