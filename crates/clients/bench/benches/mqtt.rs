//! Compares MQTT with WebSocket: the time from a send to its acknowledgement, and the memory of an
//! idle session.

use std::any::Any;
use std::time::{Duration, Instant};

use hearth_bench::samples::Samples;
use hearth_stories::http;
use hearth_stories::mesh::Mesh;
use hearth_stories::mqtt::{Connect, Mqtt};
use hearth_stories::socket::Socket;
use serde_json::json;

use crate::people;

const SENDS: usize = 3_000;
const SESSIONS: usize = 4_000;
/// The sessions that are opened before the first reading, so that it includes the edge's caches.
const WARM_UP_SESSIONS: usize = 1_000;
/// The time for the allocator to return freed memory.
const SETTLE: Duration = Duration::from_secs(5);

/// The kind of an MQTT session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// Without a client ID, nothing is written to the store.
    Anonymous,
    Clean,
    Persistent,
}

pub(crate) fn run() {
    println!("mqtt: {SENDS} sends and {SESSIONS} idle sessions; {}", crate::machine());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(latency());
    let websocket = runtime.block_on(memory(None));
    println!("  WebSocket: {websocket:.1} KiB per idle session");
    for kind in [Kind::Anonymous, Kind::Clean, Kind::Persistent] {
        let mqtt = runtime.block_on(memory(Some(kind)));
        println!("  MQTT, {kind:?}: {mqtt:.1} KiB per idle session, ratio {:.2}", mqtt / websocket);
    }
}

fn start() -> (Mesh, String, String) {
    let mesh = Mesh::for_load_with("one-region", &["--no-services"]);
    let edge = mesh.edge(&mesh.regions()[0]);
    let address = mesh.ready["regions"][0]["mqtt"].as_str().unwrap().to_owned();
    (mesh, edge, address)
}

/// The transports take turns, and each client also receives its own messages.
async fn latency() {
    let (mesh, edge, address) = start();
    let [ann, bob] = ["ann", "bob"].map(|user| people::token(mesh.dir(), user));
    let group = async |token| {
        let created =
            http::post(&edge, "/v1/groups", token, json!({"name": "load", "members": []}));
        created.await.body["conversation_id"].as_str().unwrap().to_owned()
    };
    let (by_websocket, by_mqtt) = (group(&ann).await, group(&bob).await);
    let mut socket = Socket::session(&edge, &ann).await;
    let (mut client, _) = Mqtt::session(&address, &Connect::new(5, "sensor", &bob)).await;
    let (topic, body) = (format!("c/{by_mqtt}"), "x".repeat(256));
    client.subscribe(&[(&topic, 0)]).await;
    let (mut websocket, mut mqtt) = (Samples::default(), Samples::default());
    for n in 0..SENDS {
        let started = Instant::now();
        socket.send_message(&by_websocket, &format!("m{n}"), &body).await.unwrap();
        socket.next_of("message.ack").await;
        websocket.record(started.elapsed());
        let started = Instant::now();
        assert_eq!(client.send(&topic, &[], body.as_bytes()).await.reason, 0);
        mqtt.record(started.elapsed());
        client.receive().await;
    }
    let [p50, p99] = [Samples::p50, Samples::p99].map(|of| {
        let [websocket, mqtt] = [&websocket, &mqtt].map(|samples| of(samples).unwrap());
        format!("{mqtt:.3} ms against {websocket:.3} ms ({:.2}x)", mqtt / websocket)
    });
    println!("  send to ack: p50 {p50}, p99 {p99}");
}

/// Returns the growth of a fresh mesh in KiB per session, including its core and store. `mqtt` is
/// `None` for WebSocket.
async fn memory(mqtt: Option<Kind>) -> f64 {
    let (mesh, edge, address) = start();
    let (mut sessions, mut before) = (Vec::<Box<dyn Any>>::new(), 0);
    for n in 0..WARM_UP_SESSIONS + SESSIONS {
        if n == WARM_UP_SESSIONS {
            tokio::time::sleep(SETTLE).await;
            before = mesh.memory_bytes();
        }
        let token = people::token(mesh.dir(), &format!("user-{}", n % WARM_UP_SESSIONS));
        let Some(kind) = mqtt else {
            sessions.push(Box::new(Socket::session(&edge, &token).await));
            continue;
        };
        let client_id = if kind == Kind::Anonymous { String::new() } else { format!("d{n}") };
        let is_persistent = kind == Kind::Persistent;
        let connect = Connect { is_persistent, ..Connect::new(5, &client_id, &token) };
        let (mut client, _) = Mqtt::session(&address, &connect).await;
        client.subscribe(&[("c/+", 1)]).await;
        sessions.push(Box::new(client));
    }
    tokio::time::sleep(SETTLE).await;
    mesh.memory_bytes().saturating_sub(before) as f64 / 1_024.0 / SESSIONS as f64
}
