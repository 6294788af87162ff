//! Attacks by an authenticated user who tries to exhaust the server's resources.

use std::time::Duration;

use hearth_stories::http;
use hearth_stories::socket::Socket;
use serde_json::json;
use tokio::io::AsyncWriteExt as _;
use tokio::task::JoinSet;

use super::crowd::LegitimateUsers;
use super::{MEMORY_MAX, SERIAL, measure_attack, run_attack, start_target, ticker_every};
use crate::{group, make_group, text};

const BODY_BYTES: usize = 15_000;
/// Number of sessions of one user, spread over as many device types as necessary.
const SESSIONS: usize = 200;
const SESSIONS_PER_TYPE: usize = 10;

/// The attacker, who has a conversation with 750 KB of history.
#[derive(Clone)]
struct Attacker {
    edge: String,
    token: String,
    conversation: String,
}

impl Attacker {
    async fn set_up(edge: &str, token: String) -> Self {
        let conversation = group(edge, &token, "large", &[]).await;
        let mut socket = Socket::session(edge, &token).await;
        for n in 0..50 {
            let body = "y".repeat(BODY_BYTES);
            socket.send_message(&conversation, &format!("f-{n}"), &body).await.unwrap();
            socket.next_of("message.ack").await;
        }
        Self { edge: edge.to_owned(), token, conversation }
    }

    /// Once per second, connects and requests the whole history 32 times without reading the
    /// responses.
    async fn request_unread_pages(self) {
        let request = format!(
            "GET /v1/conversations/{}/messages?limit=200 HTTP/1.1\r\nhost: edge\r\n\
             authorization: Bearer {}\r\n\r\n",
            self.conversation, self.token
        );
        let edge = self.edge.trim_start_matches("http://").parse().unwrap();
        let mut ticker = ticker_every(Duration::from_secs(1));
        loop {
            ticker.tick().await;
            if let Ok(mut stream) = net::Net::connect(&net::OsNet, edge).await {
                let _ = stream.write_all(request.repeat(32).as_bytes()).await;
                tokio::time::sleep(Duration::from_millis(900)).await;
            }
        }
    }

    /// Requests a full sync ten times per second without reading the responses.
    async fn request_unread_syncs(self) {
        let sync = json!({"type": "sync", "payload": {"after": {self.conversation: 0}}});
        let mut ticker = ticker_every(Duration::from_millis(100));
        loop {
            ticker.tick().await;
            let Ok(mut socket) = Socket::open(&self.edge, &self.token).await else { continue };
            while socket.send(sync.clone()).await.is_ok() {
                ticker.tick().await;
            }
        }
    }

    /// Opens a session for the device `device`.
    async fn session(&self, device: &str) -> Socket {
        let device = json!({"device_id": device});
        let response = http::post(&self.edge, "/v1/ws/token", &self.token, device).await;
        assert_eq!(response.status, 200, "{}", response.body);
        Socket::session(&self.edge, &text(&response.body["token"])).await
    }

    /// Sends a 15 KB message twice per second, ignoring the responses.
    async fn flood_messages(self, mut socket: Socket, name: String) {
        let body = "x".repeat(BODY_BYTES);
        let mut ticker = ticker_every(Duration::from_millis(500));
        for n in 0.. {
            ticker.tick().await;
            let _ = socket.send_message(&self.conversation, &format!("{name}-{n}"), &body).await;
        }
    }

    /// Creates ten groups per second, each with a thousand nonexistent members.
    async fn flood_fake_members(self) {
        let mut ticker = ticker_every(Duration::from_millis(100));
        for group in 0.. {
            ticker.tick().await;
            let members: Vec<_> = (0..1_000).map(|n| format!("u-{group}-{n}")).collect();
            let group = json!({"name": "crowd", "members": members}).to_string();
            let _ = http::request("POST", &self.edge, "/v1/groups", Some(&self.token), group).await;
        }
    }

    /// Changes a member's role twenty times per second.
    async fn toggle_roles(self, group: String) {
        let path = format!("/v1/groups/{group}/members");
        let mut ticker = ticker_every(Duration::from_millis(50));
        for role in ["admin", "member"].into_iter().cycle() {
            ticker.tick().await;
            let change = json!({"roles": {"r-1": role}}).to_string();
            let _ = http::request("POST", &self.edge, &path, Some(&self.token), change).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "soak: attacks"]
async fn legitimate_users_are_served_during_attacks_by_an_authenticated_user() {
    let _serial = SERIAL.lock().await;
    let (mesh, edge) = start_target();
    let mut users = LegitimateUsers::connect(&mesh, &edge).await;
    let new_attacker = async |name: &str| Attacker::set_up(&edge, mesh.token(name)).await;
    // Each attack uses a different user, because it exhausts that user's limits for a while.
    let attacker = new_attacker("mallory-1").await;
    run_attack(&mesh, &mut users, "history pages that are never read", async || {
        (0..60).map(|_| attacker.clone().request_unread_pages()).collect()
    })
    .await;
    let attacker = new_attacker("mallory-2").await;
    run_attack(&mesh, &mut users, "syncs that are never read", async || {
        (0..SESSIONS_PER_TYPE).map(|_| attacker.clone().request_unread_syncs()).collect()
    })
    .await;
    let attacker = new_attacker("mallory-3").await;
    run_attack(&mesh, &mut users, "200 sessions of one user that only send", async || {
        let mut sessions = JoinSet::new();
        for n in 0..SESSIONS {
            let kind = char::from(b'a' + u8::try_from(n / SESSIONS_PER_TYPE).unwrap());
            let name = format!("{kind}-{n}");
            let socket = attacker.session(&name).await;
            sessions.spawn(attacker.clone().flood_messages(socket, name));
        }
        sessions
    })
    .await;
    let attacker = new_attacker("mallory-4").await;
    let label = "thousands of nonexistent members";
    let before = measure_attack(&mesh, &mut users, label, async || {
        [attacker.flood_fake_members()].into_iter().collect()
    })
    .await;
    // Cores cache recently used conversations, up to their own limit.
    assert!(mesh.memory_bytes() < before + MEMORY_MAX, "{label} leave too much in memory");
    let attacker = new_attacker("mallory-5").await;
    let members: Vec<_> = (0..900).map(|n| format!("r-{n}")).chain(users.names()).collect();
    let roles = json!({"name": "roles", "members": members});
    let roles = make_group(&edge, &attacker.token, roles).await;
    run_attack(&mesh, &mut users, "changes of roles in a group of 900", async || {
        [attacker.toggle_roles(roles)].into_iter().collect()
    })
    .await;
    users.assert_no_loss().await;
}
