//! Benchmarks a channel with 100,000 readers (or `HEARTH_READERS`) across three regions with four
//! edges each. The control is a channel that contains only the connected readers.

use std::time::{Duration, Instant};

use hearth_bench::load::{Flow, Pace, Sends};
use hearth_bench::sessions::{Login, Role};
use hearth_stories::mesh::{Mesh, load_world};
use hearth_stories::{eventually_within, http};
use serde_json::{Value, json};

use crate::rounds::Clients;
use crate::{median, people};

const READERS: usize = 100_000;
const CONNECTED: usize = 6_000;
const MESSAGES: u32 = 20;
/// Number of readers that each admin adds. More would exceed the admin's hourly limit.
const PER_ADMIN: usize = 50_000;
const CROSSINGS: &str = "hearth_feed_cross_region_changes_total{kind=\"conversations\"}";

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn run() {
    let readers = std::env::var("HEARTH_READERS").map_or(READERS, |n| n.parse().unwrap());
    println!("channel: {readers} readers, {CONNECTED} connected; {}", crate::machine());
    let world = tempfile::NamedTempFile::new().unwrap();
    let text = load_world("three-regions").replace("[[region]]\n", "[[region]]\nedges = 4\n");
    std::fs::write(world.path(), text).unwrap();
    let mesh = Mesh::up_with(&["--world", world.path().to_str().unwrap()]);
    let regions = mesh.regions();
    let home = mesh.edge(&regions[0]);
    let owner = mesh.token("admin-0");
    let small = fill(&mesh, &owner, CONNECTED).await;
    let large = fill(&mesh, &owner, readers).await;

    let edges = http::get(&home, "/v1/config", &owner).await.body["edges"].take();
    let edges = edges.as_array().unwrap().iter().map(|edge| edge["url"].as_str().unwrap());
    let login = |edge: &str, user: &str| Login {
        url: edge.to_owned(),
        token: people::token(mesh.dir(), user),
    };
    let logins: Vec<_> = (0..CONNECTED)
        .zip(edges.cycle())
        .map(|(n, edge)| login(edge, &format!("reader-{n}")))
        .collect();
    let mut clients = Clients::default();
    clients.open(&[login(&home, "admin-0")], Role::Sender).await;
    clients.open(&logins, Role::Receiver).await;
    for (name, channel) in [("control", &small), ("channel", &large)] {
        let sends = Sends::Messages(channel.clone());
        clients.flows = vec![Flow { session: 0, sends, receivers: CONNECTED }];
        let before = mesh.counter(CROSSINGS).await;
        let mut times_ms = Vec::new();
        for _ in 0..MESSAGES {
            let outcome = clients.run(Pace::Once, Duration::ZERO).await;
            times_ms.extend(outcome.complete.p50());
        }
        let crossings = mesh.counter(CROSSINGS).await - before;
        println!(
            "  {name}: delivered to the last reader after {:.0} ms; {:.2} cross-region \
             transfers per message",
            median(times_ms),
            crossings as f64 / f64::from(MESSAGES)
        );
    }
    drop(clients);

    mesh.run_ok(&["region", "kill", &regions[0]]);
    let (started_at, away) = (Instant::now(), mesh.edge(&regions[1]));
    let pause = async |channel: &str| {
        let send = json!({"conversation_id": channel, "client_msg_id": "last", "body": "hi"});
        post(&away, "/v1/messages", &owner, send).await;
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
