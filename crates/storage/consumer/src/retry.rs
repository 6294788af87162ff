//! Retries store reads after transient errors, such as a replica that is briefly unavailable.

use std::time::Duration;

use store::StoreError;
use tasks::{Backoff, retry};

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));
/// Delay before retrying a read that found corrupt data.
const CORRUPT_BACKOFF: Duration = Duration::from_secs(10);

/// Retries a read until it succeeds or fails with a permanent error.
pub async fn retry_forever<T, F>(read: impl FnMut() -> F) -> Result<T, StoreError>
where
    F: Future<Output = Result<T, StoreError>>,
{
    let is_retried = |error: &StoreError| {
        is_transient(error) || matches!(error, StoreError::ColdUnavailable { .. })
    };
    retry::forever(BACKOFF, is_retried, read).await
}

/// Like [`retry_forever`], for a read that delays sends. These do not depend on cold history, so it
/// fails if that is unavailable.
pub async fn retry_unless_cold<T, F>(read: impl FnMut() -> F) -> Result<T, StoreError>
where
    F: Future<Output = Result<T, StoreError>>,
{
    retry::forever(BACKOFF, is_transient, read).await
}

/// Like [`retry_unless_cold`], but returns the last error after `timeout`.
pub async fn retry_within<T, F>(timeout: Duration, read: impl FnMut() -> F) -> Result<T, StoreError>
where
    F: Future<Output = Result<T, StoreError>>,
{
    retry::within(timeout, BACKOFF, is_transient, read).await
}

/// A rejected read is retried too, so that a node recovers once the operator has removed the cause.
fn is_transient(error: &StoreError) -> bool {
    matches!(
        error,
        StoreError::Unavailable { .. }
            | StoreError::ScanFailed { .. }
            | StoreError::Rejected { .. }
            | StoreError::Unknown
            | StoreError::Closed
    )
}

/// Retries a read until it succeeds. Corrupt data is logged and retried too, because a log reader
/// can afford to wait.
pub(super) async fn retry_read<T, F: Future<Output = Result<T, StoreError>>>(
    mut read: impl FnMut() -> F,
) -> T {
    loop {
        match retry_forever(&mut read).await {
            Ok(value) => return value,
            Err(error) => {
                tracing::error!(%error, "read found corrupt data, retrying");
                tokio::time::sleep(CORRUPT_BACKOFF).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;
    use wire::RegionId;

    use super::*;

    #[tokio::test]
    async fn transient_errors_are_retried_and_corruption_is_not() {
        let mut failures = 3;
        let result = retry_forever(|| {
            failures -= 1;
            std::future::ready(if failures > 0 { Err(StoreError::Unknown) } else { Ok(7) })
        });
        assert_eq!(result.await, Ok(7));
        let corrupt = StoreError::Corrupt { region: RegionId(1), detail: "x".into() };
        assert_eq!(
            retry_forever(|| std::future::ready(Err::<(), _>(corrupt.clone()))).await,
            Err(corrupt)
        );
        let started = Instant::now();
        let timeout = Duration::from_millis(50);
        let timed_out =
            retry_within(timeout, || std::future::ready(Err::<(), _>(StoreError::Unknown))).await;
        assert_eq!(timed_out, Err(StoreError::Unknown));
        assert!(started.elapsed() < timeout * 100, "the retries stop after the timeout");
    }
}
