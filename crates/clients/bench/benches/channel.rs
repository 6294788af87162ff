//! Benchmarks a channel with 100,000 readers (or `HEARTH_READERS`) across three regions with four
//! edges each. The control is a channel that contains only the connected readers.

use std::time::{Duration, Instant};

use hearth_stories::mesh::{Mesh, load_world};
use hearth_stories::{eventually_within, http};
use serde_json::{Value, json};

use crate::wires::WsClient;
use crate::{median, people};

const READERS: usize = 100_000;
const CONNECTED: usize = 6_000;
const MESSAGES: u32 = 20;
/// Number of readers that each admin adds. More would exceed the admin's hourly limit.
const PER_ADMIN: usize = 50_000;
const CROSSINGS: &str = "hearth_feed_crossings_total{kind=\"conversations\"}";

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn run() {
    let readers = std::env::var("HEARTH_READERS").map_or(READERS, |n| n.parse().unwrap());
    println!("channel: {readers} readers, {CONNECTED} connected; {}", crate::machine());
    let world = tempfile::NamedTempFile::new().unwrap();
    let text = load_world("three-regions").replace("[[region]]\n", "[[region]]\nedges = 4\n");
    std::fs::write(world.path(), text).unwrap();
    let mesh = Mesh::up_with(&["--world", world.path().to_str().unwrap()]);
    let regions = mesh.regions();
    let (home, admin) = (mesh.edge(&regions[0]), mesh.admin(&regions[0]));
    let owner = mesh.token("admin-0");
    let small = fill(&mesh, &owner, CONNECTED).await;
    let large = fill(&mesh, &owner, readers).await;

    let edges = http::get(&home, "/v1/config", &owner).await.body["edges"].take();
    let edges = edges.as_array().unwrap().iter().map(|edge| edge["url"].as_str().unwrap());
    let open = |(n, edge)| WsClient::open(edge, &people::token(mesh.dir(), &format!("reader-{n}")));
    let mut sockets = Vec::new();
    for reader in (0..CONNECTED).zip(edges.cycle()) {
        sockets.push(open(reader));
        if sockets.len() % 1_000 == 0 {
            sockets.iter_mut().for_each(ping);
        }
    }
    for (name, channel) in [("control", &small), ("channel", &large)] {
        sockets.iter_mut().for_each(ping);
        let (before, mut times_ms) = (http::counter(&admin, CROSSINGS).await, Vec::new());
        for n in 0..MESSAGES {
            let started_at = Instant::now();
            send_message(&home, &owner, channel, n).await;
            sockets.iter_mut().for_each(wait_for_message);
            times_ms.push(started_at.elapsed().as_secs_f64() * 1_000.0);
        }
        let crossings = http::counter(&admin, CROSSINGS).await - before;
        println!(
            "  {name}: delivered to the last reader after {:.0} ms; {:.2} cross-region \
             transfers per message",
            median(times_ms),
            crossings as f64 / f64::from(MESSAGES)
        );
    }
    drop(sockets);

    mesh.run_ok(&["region", "kill", &regions[0]]);
    let (started_at, away) = (Instant::now(), mesh.edge(&regions[1]));
    let pause = async |channel| {
        send_message(&away, &owner, channel, MESSAGES).await;
        started_at.elapsed()
    };
    let (control, channel) = tokio::join!(pause(&small), pause(&large));
    println!("  home region killed: next ack after {channel:.1?} (control: {control:.1?})");
}

/// Creates a channel with `readers` members, and waits until it appears in the last member's inbox.
async fn fill(mesh: &Mesh, owner: &str, readers: usize) -> String {
    let (started_at, home) = (Instant::now(), mesh.edge(&mesh.regions()[0]));
    let created =
        post(&home, "/v1/groups", owner, json!({"name": "news", "kind": "channel"})).await;
    let id = created["conversation_id"].as_str().unwrap();
    let members = format!("/v1/groups/{id}/members");
    let names: Vec<_> = (0..readers).map(|n| format!("reader-{n}")).collect();
    for (n, share) in (1..).zip(names.chunks(PER_ADMIN)) {
        let admin = format!("admin-{n}");
        post(&home, &members, owner, json!({"add": [admin], "roles": {&admin: "admin"}})).await;
        let admin = mesh.token(&admin);
        for chunk in share.chunks(1_000) {
            post(&home, &members, &admin, json!({"add": chunk})).await;
        }
    }
    let (added, last) = (started_at.elapsed(), mesh.token(&names[readers - 1]));
    eventually_within(Duration::from_secs(900), "the last reader's inbox", || async {
        http::get(&home, "/v1/inbox", &last).await.body.to_string().contains(id).then_some(())
    })
    .await;
    println!(
        "  {readers} added in {added:.1?}, in all inboxes after {:.1?}; the mesh uses {} MiB",
        started_at.elapsed(),
        mesh.memory_bytes() >> 20
    );
    id.to_owned()
}

async fn post(edge: &str, path: &str, token: &str, body: Value) -> Value {
    let response = http::post(edge, path, token, body).await;
    assert!(response.status < 300, "{}", response.body);
    response.body
}

async fn send_message(edge: &str, token: &str, channel: &str, n: u32) {
    let send = json!({"conversation_id": channel, "client_msg_id": format!("m{n}"), "body": "hi"});
    post(edge, "/v1/messages", token, send).await;
}

/// Keeps the session alive. These clients do not respond to the edge's pings, so the edge would
/// otherwise disconnect them.
fn ping(socket: &mut WsClient) {
    socket.send(r#"{"type":"ping"}"#);
}

/// Waits for the next message.
fn wait_for_message(socket: &mut WsClient) {
    let mut received = false;
    loop {
        socket.drain(|text| received |= text.windows(11).any(|window| window == b"message.new"));
        if received {
            return;
        }
        std::thread::sleep(Duration::from_millis(1));
    }
}
