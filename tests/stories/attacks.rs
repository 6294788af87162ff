//! Attackers beside honest users, on the program as it is shipped. None of the honest is refused,
//! nothing of theirs is lost, and memory comes back. How much slower their messages are, each
//! attack prints: see `docs/benchmarks.md`.
//!
//! Attacks are bounded, so that two cores which also run the attackers are not simply full: each
//! says at its head what it sends. They come over loopback alone, where any of 127.0.0.0/8 is an
//! address of its own.

#[path = "attacks/crowd.rs"]
mod crowd;
#[path = "attacks/nodes.rs"]
mod nodes;
#[path = "attacks/strangers.rs"]
mod strangers;
#[path = "attacks/users.rs"]
mod users;

use std::io::Write as _;
use std::time::Duration;

use hearth_stories::eventually;
use hearth_stories::mesh::Mesh;
use tokio::task::JoinSet;
use tokio::time::{Interval, MissedTickBehavior};

use crowd::Crowd;

/// One at a time: what they measure is each other, otherwise.
static ALONE: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

const MB: u64 = 1_000_000;
/// What an attack may cost the process while it lasts, and a while after it has ended.
const MEMORY_MAX: u64 = 300 * MB;
const MEMORY_KEPT_MAX: u64 = 100 * MB;

/// A mesh whose edge counts connections by address, as an edge of a deployment does.
fn target() -> (Mesh, String) {
    let mut limits = tempfile::NamedTempFile::new().unwrap();
    limits.write_all(b"[edge]\ncount_loopback = true\n").unwrap();
    let limits = limits.path().to_str().unwrap();
    let mesh = Mesh::up_with(&["--world", "one-region", "--limits", limits]);
    let edge = mesh.edge(&mesh.regions()[0]);
    (mesh, edge)
}

/// Runs an attack while honest users talk, and prints what it costs them.
async fn beside(
    mesh: &Mesh,
    crowd: &mut Crowd,
    what: &str,
    attack: impl AsyncFnOnce() -> JoinSet<()>,
) {
    let most = beside_and_after(mesh, crowd, what, attack).await + MEMORY_KEPT_MAX;
    eventually("its memory", || async { (mesh.memory_bytes() < most).then_some(()) }).await;
}

/// The same. Returns how much memory the process had before.
async fn beside_and_after(
    mesh: &Mesh,
    crowd: &mut Crowd,
    what: &str,
    attack: impl AsyncFnOnce() -> JoinSet<()>,
) -> u64 {
    let memory = mesh.memory_bytes();
    let before = crowd.talk().await;
    let mut attackers = attack().await;
    let during = crowd.talk().await;
    let cost = mesh.memory_bytes().saturating_sub(memory);
    attackers.shutdown().await;
    println!(
        "{what}: {:.1} times slower: p99 {:.1?} before, {:.1?} beside it; p50 {:.1?}, {:.1?}; \
         longest {:.1?}, {:.1?}; memory {} MB more",
        during.p99.as_secs_f64() / before.p99.as_secs_f64(),
        before.p99,
        during.p99,
        before.p50,
        during.p50,
        before.max,
        during.max,
        cost / MB,
    );
    assert!(cost < MEMORY_MAX, "{what} costs {cost} bytes of memory");
    memory
}

/// The turns of an attacker.
fn every(pause: Duration) -> Interval {
    let mut turns = tokio::time::interval(pause);
    turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
    turns
}
