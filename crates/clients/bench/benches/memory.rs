//! Measures how much memory an edge releases after bursts of clients that request large responses
//! and never read them.

use std::io::Write as _;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use hearth_bench::usage::resident_kib;
use hearth_stories::mesh::Mesh;
use hearth_stories::socket::Socket;
use serde_json::json;

use crate::people;

const ROUNDS: usize = 3;
const USERS: usize = 40;
const PAGES: usize = 600;
const SYNCS: usize = 200;
const MESSAGES: usize = 50;
const BODY_BYTES: usize = 15_000;
/// Time for which the clients stay connected without reading.
const BURST: Duration = Duration::from_secs(5);
/// Seconds after the last burst at which memory is sampled.
const AFTER: [u64; 3] = [1, 10, 30];

pub(crate) fn run() {
    println!(
        "memory: {ROUNDS} bursts of {PAGES} history pages and {SYNCS} syncs, 750 KB each, \
         never read; {}",
        crate::machine()
    );
    let mesh = Mesh::for_load("one-region");
    let (edge, pid) = (mesh.edge(&mesh.regions()[0]), mesh.pid());
    let tokens: Vec<_> =
        (0..USERS).map(|n| people::token(mesh.dir(), &format!("user-{n}"))).collect();
    let members: Vec<_> = (1..USERS).map(|n| format!("user-{n}")).collect();
    let group = people::group(&edge, &tokens[0], &members);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(fill(&edge, &tokens[0], &group));
    let before = mib(pid);
    let mut peak: f64 = 0.0;
    for _ in 0..ROUNDS {
        let pages: Vec<_> =
            (0..PAGES).map(|n| request_history(&edge, &tokens[n % USERS], &group)).collect();
        let syncs: Vec<_> = (0..SYNCS)
            .map(|n| runtime.block_on(request_sync(&edge, &tokens[n % USERS], &group)))
            .collect();
        let started_at = Instant::now();
        while started_at.elapsed() < BURST {
            peak = peak.max(mib(pid));
            std::thread::sleep(Duration::from_millis(50));
        }
        drop((pages, syncs));
    }
    let ended = Instant::now();
    let after = AFTER.map(|seconds| {
        std::thread::sleep(Duration::from_secs(seconds).saturating_sub(ended.elapsed()));
        format!("{:.0} MiB after {seconds} s", mib(pid) - before)
    });
    println!(
        "  {before:.0} MiB before; peak increase {:.0} MiB; {}",
        peak - before,
        after.join(", ")
    );
}

fn mib(pid: u32) -> f64 {
    resident_kib(pid).unwrap() / 1024.0
}

async fn fill(edge: &str, token: &str, group: &str) {
    let mut socket = Socket::session(edge, token).await;
    let body = "y".repeat(BODY_BYTES);
    for n in 0..MESSAGES {
        socket.send_message(group, &format!("m-{n}"), &body).await.unwrap();
        socket.next_of("message.ack").await;
    }
}

async fn request_sync(edge: &str, token: &str, group: &str) -> Socket {
    let mut socket = Socket::session(edge, token).await;
    socket.send(json!({"type": "sync", "payload": {"after": {group: 0}}})).await.unwrap();
    socket
}

fn request_history(edge: &str, token: &str, group: &str) -> TcpStream {
    let mut stream = TcpStream::connect(edge.trim_start_matches("http://")).unwrap();
    let request = format!(
        "GET /v1/conversations/{group}/messages?limit=200 HTTP/1.1\r\nhost: edge\r\nauthorization: Bearer {token}\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).unwrap();
    stream
}
