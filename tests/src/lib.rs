//! The harness for the end-to-end tests in `tests/stories` and `tests/deployed`.
//!
//! - [`mesh`] and [`deployment`] run the real program in separate processes, as a local mesh or as
//!   a production-like deployment.
//! - [`http`], [`socket`], [`events`] and [`mqtt`] are raw protocol clients. They share no code with
//!   the SDK, so that they can reveal its bugs.
//! - [`user`] calls the API as one user, through those clients.
//! - [`load`] sends messages through the SDK while faults are injected.
//! - [`e2ee`] runs SDK devices for end-to-end encrypted conversations.
//! - [`replay`] replays and verifies real chat logs.
//! - [`terminal`] runs a program in a pseudo-terminal.
//! - [`cut`] kills a process between two file system modifications.
//! - [`markers`] searches a data directory for values that should have been purged.
//! - [`erasure`] fills an account with markers and erases it.
//! - [`backups`] restores a backup that later changes have followed.
//! - [`media`] is a raw client for the media routes.
//! - [`check`] is an application's endpoint for send checks and webhooks.
//! - [`push`] runs push receivers and collects their notifications.
//! - [`stub`] takes the place of an external service, and [`proxy`] sits in front of an edge.
//! - [`process`] runs other programs, and [`files`] copies and searches directories.
//! - [`soak`] injects random faults into a deployment under load.
//!
//! A *story* is an end-to-end test that drives the `hearth` binary.

#![allow(
    clippy::unwrap_used,
    clippy::missing_panics_doc,
    reason = "this crate contains only test code"
)]

pub mod app;
pub mod backups;
mod chat_logs;
pub mod check;
pub mod cut;
pub mod deployment;
pub mod disk;
pub mod doctor;
pub mod e2ee;
pub mod erasure;
pub mod events;
pub mod files;
pub mod http;
pub mod load;
pub mod markers;
pub mod media;
pub mod mesh;
pub mod mqtt;
pub mod opensearch;
pub mod process;
pub mod proxy;
pub mod push;
pub mod replay;
pub mod soak;
pub mod socket;
pub mod stub;
pub mod terminal;
pub mod user;

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

pub use chat_logs::ChatLogs;

/// Default timeout for every wait in a test. It only guards against hangs, because no test asserts
/// a duration.
pub const HANG_TIMEOUT: Duration = Duration::from_secs(60);

/// Polls `poll` until it returns `Some`. Panics with `description` in the message after
/// [`HANG_TIMEOUT`].
pub async fn eventually<T, F: Future<Output = Option<T>>>(
    description: &str,
    poll: impl FnMut() -> F,
) -> T {
    eventually_within(HANG_TIMEOUT, description, poll).await
}

/// Like [`eventually`], with a custom timeout.
pub async fn eventually_within<T, F>(
    timeout: Duration,
    description: &str,
    mut poll: impl FnMut() -> F,
) -> T
where
    F: Future<Output = Option<T>>,
{
    let started = Instant::now();
    loop {
        if let Some(found) = poll().await {
            return found;
        }
        assert!(started.elapsed() < timeout, "timed out waiting for: {description}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Returns the seed for randomized tests: `HEARTH_SEED`, or 1.
#[must_use]
pub fn seed() -> u64 {
    let seed = std::env::var("HEARTH_SEED").map_or(1, |seed| seed.parse().expect("a number"));
    println!("HEARTH_SEED={seed}");
    seed
}

/// Returns whether Node.js is installed and `tests/all` has installed the npm packages and built
/// the TypeScript SDK. Reports a skipped test if not.
#[must_use]
pub fn has_node() -> bool {
    let sdk = Path::new(env!("CARGO_MANIFEST_DIR")).join("../node_modules/@hearth/client/dist");
    let is_ready = sdk.exists() && Command::new("node").arg("--version").output().is_ok();
    if !is_ready {
        test_cluster::skip("tests that need node and `npm ci && npm run build`");
    }
    is_ready
}
