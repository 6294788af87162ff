//! Bounds the time that closing a connection may take.

use std::time::Duration;

use crate::env::Env;

/// The close timeout when the edge stops.
const TIMEOUT_AT_STOP: Duration = Duration::from_millis(300);

/// Completes after `timeout`, or sooner if the edge stops.
pub(super) async fn deadline(env: &Env, timeout: Duration) {
    let stop = async {
        env.stop.cancelled().await;
        tokio::time::sleep(TIMEOUT_AT_STOP).await;
    };
    let _ = tokio::time::timeout(timeout, stop).await;
}
