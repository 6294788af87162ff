//! Attacks by a user who holds resources open, and retries at once whatever the edge rejects.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use hearth_stories::http;
use hearth_stories::socket::Socket;
use serde_json::json;

use super::crowd::LegitimateUsers;
use super::{SERIAL, repeat, run_attack, source, start_target};
use crate::raw::{self, Raw};

/// Number of concurrent attempts. Each keeps what it gets and starts the next.
const ATTEMPTS: usize = 8;
/// More than the connection limit of an edge.
const HELD_MAX: usize = 9_000;

#[derive(Clone, Copy)]
enum Resource {
    SlowBodies,
    IdleConnections,
    EventStreams,
    WatchingSessions,
}

#[derive(Clone)]
struct Hoarder {
    edge: String,
    token: String,
    attempts: Arc<AtomicUsize>,
}

impl Hoarder {
    /// Acquires a resource until the edge has no more, and holds it until cancelled.
    async fn hoard(self, resource: Resource) {
        let held = parking_lot::Mutex::new(tokio::task::JoinSet::new());
        repeat(|| async {
            let n = self.attempts.fetch_add(1, Ordering::Relaxed);
            let holding = self.acquire(resource, n).await?;
            let mut held = held.lock();
            while held.try_join_next().is_some() {}
            if held.len() < HELD_MAX / ATTEMPTS {
                held.spawn(holding);
            }
            Some(())
        })
        .await;
    }

    /// Makes attempt `n`. Returns a future that holds the resource.
    async fn acquire(
        &self,
        resource: Resource,
        n: usize,
    ) -> Option<futures_util::future::BoxFuture<'static, ()>> {
        let (from, edge, token) = (source(7, n), &self.edge, &self.token);
        let device = raw::device_of_new_type(n);
        let (mut raw, status) = match resource {
            Resource::SlowBodies => {
                let (raw, status) = Raw::slow_body(from, edge, token).await?;
                return if status == 100 { Some(Box::pin(trickle(raw))) } else { None };
            }
            Resource::WatchingSessions => {
                let body = json!({"device_id": device}).to_string();
                let issued =
                    http::request("POST", edge, "/v1/ws/token", Some(token), body).await.ok()?;
                let socket = Socket::open(edge, issued.body["token"].as_str()?).await.ok()?;
                return Some(Box::pin(watch(socket, n)));
            }
            Resource::IdleConnections => {
                let request = raw::head("GET", "/v1/limits", token, "");
                // Even a rejected request leaves a connection that could be kept alive.
                (Raw::request(from, edge, &request).await?.0, 200)
            }
            Resource::EventStreams => Raw::events(from, edge, token, &device).await?,
        };
        if status == 200 { Some(Box::pin(async move { raw.until_closed().await })) } else { None }
    }
}

/// Sends most of a body, which earns a long deadline, and then a byte every five seconds.
async fn trickle(mut raw: Raw) {
    raw.write(&vec![b' '; 200_000]).await;
    while raw.write(b" ").await.is_some() {
        tokio::time::sleep(Duration::from_secs(5)).await;
    }
}

/// Watches a thousand users that no other session watches.
async fn watch(mut socket: Socket, session: usize) {
    let users: Vec<_> = (0..1_000).map(|n| format!("w-{session}-{n}")).collect();
    let _ = socket.send(json!({"type": "presence.watch", "payload": {"user_ids": users}})).await;
    socket.until_closed().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "soak: attacks"]
async fn legitimate_users_are_served_while_a_user_holds_resources_open() {
    let _serial = SERIAL.lock().await;
    let (mesh, edge) = start_target();
    let mut users = LegitimateUsers::connect(&mesh, &edge).await;
    let attacks = [
        ("slow request bodies", Resource::SlowBodies),
        ("idle authenticated connections", Resource::IdleConnections),
        ("event streams", Resource::EventStreams),
        ("sessions with presence watches", Resource::WatchingSessions),
    ];
    for (n, (label, resource)) in attacks.into_iter().enumerate() {
        let token = mesh.token(&format!("mallory-{n}"));
        let hoarder = Hoarder { edge: edge.clone(), token, attempts: Arc::default() };
        run_attack(&mesh, &mut users, label, async || {
            (0..ATTEMPTS).map(|_| hoarder.clone().hoard(resource)).collect()
        })
        .await;
    }
    users.assert_unharmed().await;
}
