//! Runs attacks against the production configuration while legitimate users send messages. No
//! legitimate request may be rejected, no message may be lost, and memory use must drop again
//! afterwards. Their latency is only printed, because the attackers compete with the mesh for CPUs.
//!
//! The attackers run at full speed on one thread, and reopen whatever the edge closes. All traffic
//! uses loopback, where every address in 127.0.0.0/8 can serve as a separate source address.

mod checks;
mod crowd;
mod floods;
mod hoarding;
mod logins;
mod mls;
mod mqtt;
mod nodes;
mod services;
mod unauthenticated;
mod users;

use hearth_stories::mesh::Mesh;
use hearth_stories::user::User;
use hearth_stories::{eventually, http};
use serde_json::Value;
use tokio::task::JoinSet;

use self::crowd::LegitimateUsers;
use crate::raw::Raw;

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
    start_target_with("")
}

/// Like [`start_target`], with these lines in the tenant's section of the world.
fn start_target_with(settings: &str) -> (Mesh, String) {
    let world = include_str!("../../topology/worlds/one-region.toml");
    let world = world.replacen("[[tenant]]\n", &format!("[[tenant]]\n{settings}"), 1);
    let limits = "[edge]\nlimit_loopback = true\n";
    let mesh = Mesh::with_files(&[("--world", &world), ("--limits", limits)], &[]);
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
    let before = users.send_messages().await;
    let mut attackers = attack().await;
    let during = users.send_messages().await;
    let cost = mesh.memory_bytes().saturating_sub(memory);
    while let Some(attacker) = attackers.try_join_next() {
        attacker.expect("an attacker has failed");
    }
    attackers.shutdown().await;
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

/// Floods a WebSocket session, and opens the next one when it is closed.
async fn flood_frames(from: [u8; 4], edge: String, token: String, frames: Vec<u8>) {
    repeat(|| async {
        Raw::websocket(from, &edge, &token).await?.flood(&frames).await;
        Some(())
    })
    .await;
}

/// Repeats a request without a pause, whatever the response is. A `null` body is not sent.
fn flood_requests(
    user: &User,
    method: &'static str,
    path: &str,
    body: &Value,
) -> impl Future<Output = ()> + use<> {
    let (User { edge, token, .. }, path) = (user.clone(), path.to_owned());
    let body = bytes::Bytes::from(if body.is_null() { String::new() } else { body.to_string() });
    async move {
        repeat(|| async {
            http::request(method, &edge, &path, Some(&token), body.clone()).await.ok().map(drop)
        })
        .await;
    }
}
