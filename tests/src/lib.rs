//! The tools of `tests/stories` and `tests/deployed`: the real program in processes of its own, on
//! a local mesh ([`mesh`]) or as an operator deploys it ([`deployment`]); bare HTTP ([`http`]) and
//! WebSocket ([`socket`], [`events`]) clients that share nothing with the SDK, so that the SDK's
//! mistakes show; people who talk through the SDK while things break ([`load`]); real chat logs,
//! replayed and checked ([`replay`]); programs at a terminal ([`terminal`]); and processes killed
//! between two changes of their files ([`cut`]).

#![allow(
    clippy::unwrap_used,
    clippy::missing_panics_doc,
    reason = "this crate is tests through and through"
)]

mod chat_logs;
pub mod cut;
pub mod deployment;
pub mod events;
pub mod http;
pub mod load;
pub mod media;
pub mod mesh;
pub mod push;
pub mod replay;
pub mod soak;
pub mod socket;
pub mod terminal;

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

pub use chat_logs::ChatLogs;

/// A story waits at most this long for anything. No story asserts a time: this only ends a hang.
pub const HANG_TIMEOUT: Duration = Duration::from_secs(60);

/// Polls until there is something, or fails with `what` after [`HANG_TIMEOUT`].
pub async fn eventually<T, F: Future<Output = Option<T>>>(
    what: &str,
    look: impl FnMut() -> F,
) -> T {
    eventually_within(HANG_TIMEOUT, what, look).await
}

/// As [`eventually`], with another timeout.
pub async fn eventually_within<T, F>(
    timeout: Duration,
    what: &str,
    mut look: impl FnMut() -> F,
) -> T
where
    F: Future<Output = Option<T>>,
{
    let begun = Instant::now();
    loop {
        if let Some(found) = look().await {
            return found;
        }
        assert!(begun.elapsed() < timeout, "never came: {what}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// The seed for randomized tests: `HEARTH_SEED`, or 1.
#[must_use]
pub fn seed() -> u64 {
    let seed = std::env::var("HEARTH_SEED").map_or(1, |seed| seed.parse().expect("a number"));
    println!("HEARTH_SEED={seed}");
    seed
}

/// Whether node is installed and `tests/all` has installed the npm packages and built the
/// TypeScript SDK. Reports a skipped test if not.
#[must_use]
pub fn has_node() -> bool {
    let sdk = Path::new(env!("CARGO_MANIFEST_DIR")).join("../node_modules/@hearth/client/dist");
    let is_ready = sdk.exists() && Command::new("node").arg("--version").output().is_ok();
    if !is_ready {
        test_cluster::skip("tests that need node and `npm ci && npm run build`");
    }
    is_ready
}
