//! Work that must not run on the runtime's own threads.

use tokio::task::{JoinError, spawn_blocking};

/// Runs CPU-bound or disk-bound work on a blocking thread. Cancellation does not stop the work.
///
/// # Errors
/// Fails if `work` fails or panics, or if the runtime shuts down before it starts.
pub async fn blocking<T, E>(work: impl FnOnce() -> Result<T, E> + Send + 'static) -> Result<T, E>
where
    T: Send + 'static,
    E: From<JoinError> + Send + 'static,
{
    spawn_blocking(work).await?
}
