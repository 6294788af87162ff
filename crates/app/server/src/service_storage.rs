//! Checks the format of a node's services directory and buckets, and maintains their markers.

use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use objects::{BucketConfig, FormatError, Storage};
use service::ServiceContext;
use wire::ZoneId;

pub(crate) const BUCKET_HINT: &str = "check the bucket's name, endpoint, access key and secret in \
    services.toml or the environment, its policy, and [egress.zones]";

/// Also the time in which the marker of storage that was emptied under a running node is replaced.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Opens a services directory, and creates it if necessary.
///
/// # Errors
/// Fails if it has another format, or is new and cannot be written.
pub(crate) async fn open_directory(dir: &Path) -> anyhow::Result<Storage> {
    let open = async {
        tokio::fs::create_dir_all(dir).await?;
        let storage = Storage::local(dir.to_owned(), 0).await?;
        storage.ensure_format().await?;
        anyhow::Ok(storage)
    };
    open.await.with_context(|| format!("cannot use the services directory {}", dir.display()))
}

/// Opens the node's services directory and maintains its marker.
///
/// # Errors
/// See [`open_directory`].
pub(crate) async fn watch_directory(context: &ServiceContext) -> anyhow::Result<()> {
    let storage = open_directory(&context.dir).await?;
    let name = context.dir.display().to_string();
    context.tasks.spawn_until_stop("format marker", keep_marker(storage, name));
    Ok(())
}

/// Checks a bucket in the background and then maintains its marker. A failure does not stop the
/// node, because the services check the bucket before they use it.
pub(crate) fn watch_bucket(
    context: &ServiceContext,
    service: &'static str,
    zone: ZoneId,
    config: &BucketConfig,
) {
    // The service has already reported an invalid configuration.
    let Ok(storage) = objects::open_bucket(config, &context.egress, zone) else { return };
    let bucket = config.url.clone();
    context.tasks.spawn_until_stop("format marker", async move {
        while let Err(error) = storage.ensure_format().await {
            if let FormatError::Inaccessible(_) = error {
                let hint = BUCKET_HINT;
                tracing::error!(service, bucket, %error, hint, "cannot access a bucket");
            } else {
                tracing::error!(service, bucket, %error, "cannot use a bucket");
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        keep_marker(storage, bucket).await;
    });
}

/// Replaces the marker if the storage is emptied while the node runs. The objects that the node
/// writes afterwards would otherwise be rejected at its next start.
async fn keep_marker(storage: Storage, name: String) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        if let Err(error) = storage.replace_lost_marker().await {
            tracing::warn!(%error, storage = name, "failed to check the format marker");
        }
    }
}

#[cfg(test)]
mod tests {
    use objects::Marker;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn storage_that_is_emptied_under_a_running_node_is_accepted_at_the_next_start() {
        let storage = Storage::in_memory();
        storage.mark(&"due/demo/1".into()).await.unwrap();
        assert!(storage.check_format().await.is_err());
        let kept = keep_marker(storage.clone(), String::new());
        tokio::time::timeout(CHECK_INTERVAL * 2, kept).await.unwrap_err();
        assert_eq!(storage.check_format().await.unwrap(), Marker::Present);
    }
}
