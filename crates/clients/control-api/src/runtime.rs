//! The Tokio runtime for commands that use sockets. Nodes create their own runtimes.

use std::time::Duration;

/// Blocked threads, such as a keyboard reader, are abandoned after this timeout.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(200);

/// Runs a command to completion.
///
/// # Errors
/// Returns the command's error, or an error if the runtime cannot be created.
pub fn block_on(command: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let outcome = runtime.block_on(Box::pin(command));
    runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
    outcome
}
