//! Runs attacks against the production configuration while legitimate users send messages. No
//! legitimate request may be rejected, no message may be lost, and memory use must drop again
//! afterwards. Their p99 latency must stay within three times that just before the attack.
//!
//! The attackers run at full speed on one thread, and reopen whatever the edge closes. All traffic
//! uses loopback, where every address in 127.0.0.0/8 can serve as a separate source address.

mod crowd;
mod floods;
mod hoarding;
mod nodes;
mod services;
mod unauthenticated;
mod users;

use std::io::Write as _;

use hearth_stories::eventually;
use hearth_stories::mesh::Mesh;
use tokio::task::JoinSet;

use crowd::LegitimateUsers;

/// Serializes the attack tests, which would otherwise distort each other's measurements.
static SERIAL: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

const MB: u64 = 1_000_000;
/// Maximum additional memory during an attack. The next constant is the maximum some time after the
/// attack.
const MEMORY_MAX: u64 = 300 * MB;
const RETAINED_MEMORY_MAX: u64 = 100 * MB;

/// Starts a mesh whose edge applies per-address connection limits to loopback, as a production edge
/// does to other addresses.
fn start_target() -> (Mesh, String) {
    let mut limits = tempfile::NamedTempFile::new().unwrap();
    limits.write_all(b"[edge]\nlimit_loopback = true\n").unwrap();
    let limits = limits.path().to_str().unwrap();
    let mesh = Mesh::up_with(&["--world", "one-region", "--limits", limits]);
    let edge = mesh.edge(&mesh.regions()[0]);
    (mesh, edge)
}

/// Runs an attack while legitimate users send messages, prints their slowdown, and waits for memory
/// use to drop again.
async fn run_attack(
    mesh: &Mesh,
    users: &mut LegitimateUsers,
    label: &str,
    attack: impl AsyncFnOnce() -> JoinSet<()>,
) {
    let limit = measure_attack(mesh, users, label, attack).await + RETAINED_MEMORY_MAX;
    eventually("memory use to drop", || async { (mesh.memory_bytes() < limit).then_some(()) })
        .await;
}

/// Like [`run_attack`], but does not wait for memory use to drop. Returns the memory use before the
/// attack.
async fn measure_attack(
    mesh: &Mesh,
    users: &mut LegitimateUsers,
    label: &str,
    attack: impl AsyncFnOnce() -> JoinSet<()>,
) -> u64 {
    let memory = mesh.memory_bytes();
    let before = users.measure_baseline().await;
    let mut attackers = attack().await;
    let during = users.send_messages().await;
    let cost = mesh.memory_bytes().saturating_sub(memory);
    attackers.shutdown().await;
    users.record_slowdown(label, during.p99.as_secs_f64() / before.p99.as_secs_f64());
    println!(
        "{label}: {:.1} times slower: p99 {:.1?} before, {:.1?} during; p50 {:.1?}, {:.1?}; \
         max {:.1?}, {:.1?}; memory {} MB more",
        during.p99.as_secs_f64() / before.p99.as_secs_f64(),
        before.p99,
        during.p99,
        before.p50,
        during.p50,
        before.max,
        during.max,
        cost / MB,
    );
    assert!(cost < MEMORY_MAX, "{label} costs {cost} bytes of memory");
    memory
}

/// Returns the source address of attacker `n` in the test's own `subnet`. The attackers use several,
/// so that the limits per user are reached before those per address.
fn source(subnet: u8, n: usize) -> [u8; 4] {
    [127, 0, subnet, u8::try_from(n % 250).unwrap() + 1]
}

/// Repeats an attack until it is cancelled.
async fn repeat<F: Future<Output = Option<()>>>(mut attempt: impl FnMut() -> F) {
    loop {
        attempt().await;
        tokio::task::yield_now().await;
    }
}
