//! Tests a reconnect storm: an edge with two thousand sessions dies, and all clients reconnect to
//! the other edges at once.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use client::{Client, Event, Events, Options};
use hearth_stories::mesh::{Mesh, load_world};
use hearth_stories::{eventually_within, http};
use serde_json::json;
use wire::ConversationId;

use crate::{group, text};

const SESSIONS: usize = 2_000;
const GROUPS: usize = 10;
const USERS_PER_GROUP: usize = 20;
/// Number of messages in each group before the edge dies. `SENT_TOTAL` is the final number.
const SENT_BEFORE: u64 = 5;
const SENT_TOTAL: u64 = 30;
/// Allows for a heavily loaded machine.
const STORM_TIMEOUT: Duration = Duration::from_secs(120);

/// Sentinel seq that records a missing or duplicated message.
const INVALID_SEQ: u64 = u64::MAX / 2;

/// The progress of one client.
#[derive(Default)]
struct ClientProgress {
    seq: AtomicU64,
    /// Number of sessions that the client has opened at a surviving edge.
    failovers: AtomicU64,
}

async fn listen(mut events: Events, dead_edge: String, progress: Arc<ClientProgress>) {
    while let Some(event) = events.next().await {
        match event {
            Event::Message { message, .. } => {
                let before = progress.seq.load(Ordering::Relaxed);
                let is_next = message.seq == before + 1;
                progress
                    .seq
                    .store(if is_next { message.seq } else { INVALID_SEQ }, Ordering::Relaxed);
            }
            Event::Connected(hello) if hello.edge != dead_edge => {
                progress.failovers.fetch_add(1, Ordering::Relaxed);
            }
            _ => {}
        }
    }
}

async fn send_messages(
    edge: &str,
    token: &str,
    groups: &[String],
    seqs: std::ops::RangeInclusive<u64>,
) {
    for n in seqs {
        for group in groups {
            let id = format!("m{n}");
            let message = json!({"conversation_id": group, "client_msg_id": id, "body": "hi"});
            let sent = http::post(edge, "/v1/messages", token, message).await;
            assert_eq!((sent.status, &sent.body["seq"]), (201, &json!(n)), "{}", sent.body);
        }
    }
}

/// Returns the number of history pages that edges have read from home regions, and the number of
/// session starts that were deferred.
async fn counters(admin: &str) -> [u64; 2] {
    [
        http::counter(admin, "hearth_edge_pages_total{source=\"home\"}").await,
        http::counter(admin, "hearth_edge_handshakes_deferred_total").await,
    ]
}

async fn token(edge: &str, user: &str) -> String {
    let body = json!({"user": user}).to_string();
    let response = http::request("POST", edge, "/v1/dev/token", None, body).await.unwrap();
    text(&response.body["token"])
}

#[tokio::test(flavor = "multi_thread")]
async fn two_thousand_reconnecting_sessions_miss_nothing_and_read_each_conversation_about_once() {
    let world_toml = load_world("one-region").replace("edges = 1", "edges = 3");
    let mesh = Mesh::in_world(&world_toml);
    let region = &mesh.ready["regions"][0];
    let edges: Vec<String> = region["edges"].as_array().unwrap().iter().map(text).collect();
    let admin = text(&region["admin"]);
    let owner = token(&edges[1], "owner").await;
    let (mut groups, mut clients, mut progress) = (Vec::new(), Vec::new(), Vec::new());
    // While set, the clients get an empty list of edges.
    let offline = Arc::new(AtomicBool::new(false));
    let mib = |bytes: u64| bytes / (1 << 20);
    let idle = mesh.memory_bytes();
    for n in 0..GROUPS {
        let names: Vec<_> = (0..USERS_PER_GROUP).map(|user| format!("u{n}-{user}")).collect();
        let members: Vec<&str> = names.iter().map(String::as_str).collect();
        let conversation = group(&edges[1], &owner, "storm", &members).await;
        let id: ConversationId = conversation.parse().unwrap();
        groups.push(conversation);
        for name in names {
            let token = token(&edges[1], &name).await;
            for device in 0..SESSIONS / GROUPS / USERS_PER_GROUP {
                // All clients connect to the first edge, and later to one of the others.
                let (mut order, offline) = (edges.clone(), offline.clone());
                order[1..].rotate_left(device % 2);
                let endpoints = Arc::new(move || {
                    let is_offline = offline.load(Ordering::Relaxed);
                    std::future::ready(if is_offline { Vec::new() } else { order.clone() })
                });
                let tokens = client::fixed_token(token.clone());
                let mut options = Options::new(Arc::new(net::OsNet), endpoints, tokens);
                options.dial_timeout = STORM_TIMEOUT;
                options.silence_max = STORM_TIMEOUT;
                options.discovery = false;
                options.cursors.insert(id, 0);
                let (client, events) = Client::connect(options);
                let client_progress = Arc::<ClientProgress>::default();
                tokio::spawn(listen(events, "r1/edge/1".to_owned(), client_progress.clone()));
                client.ready().await.unwrap();
                clients.push(client);
                progress.push(client_progress);
            }
        }
    }
    let until_received = async |label: &str, seq| {
        eventually_within(STORM_TIMEOUT, label, || async {
            let last: Vec<u64> =
                progress.iter().map(|progress| progress.seq.load(Ordering::Relaxed)).collect();
            assert!(
                last.iter().all(|last| *last < INVALID_SEQ),
                "a message was missing or duplicated"
            );
            last.iter().all(|last| *last == seq).then_some(())
        })
        .await;
    };
    send_messages(&edges[1], &owner, &groups, 1..=SENT_BEFORE).await;
    until_received("all messages sent before the edge died", SENT_BEFORE).await;
    assert!(progress.iter().all(|progress| progress.failovers.load(Ordering::Relaxed) == 0));
    let (before, full) = (counters(&admin).await, mesh.memory_bytes());

    offline.store(true, Ordering::Relaxed);
    mesh.run_ok(&["node", "kill", "r1/edge/1"]);
    send_messages(&edges[1], &owner, &groups, SENT_BEFORE + 1..=SENT_TOTAL).await;
    let reconnect_start = Instant::now();
    offline.store(false, Ordering::Relaxed);
    until_received("all messages sent during the outage", SENT_TOTAL).await;
    assert!(progress.iter().all(|progress| progress.failovers.load(Ordering::Relaxed) >= 1));
    let after = counters(&admin).await;
    let (pages, deferred) = (after[0] - before[0], after[1] - before[1]);
    println!(
        "{SESSIONS} sessions were back after {:.1?}: {pages} pages read for {GROUPS} \
         conversations, {deferred} deferred; memory of the mesh {} MiB without sessions, {} \
         MiB with them, {} MiB after the storm",
        reconnect_start.elapsed(),
        mib(idle),
        mib(full),
        mib(mesh.memory_bytes()),
    );
    assert!(pages <= 2 * GROUPS as u64, "{pages} pages");
    for client in clients {
        client.close().await;
    }
}
