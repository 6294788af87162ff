//! Attacks by an authenticated user who tries to exhaust the server's resources.

use std::time::Duration;

use hearth_stories::http;
use hearth_stories::socket::Socket;
use serde_json::json;
use tokio::io::AsyncWriteExt as _;
use tokio::task::JoinSet;

use super::crowd::LegitimateUsers;
use super::{ALONE, MEMORY_MAX, beside, beside_and_after, every, target};
use crate::{group, make_group, text};

const BODY_BYTES: usize = 15_000;
/// Number of sessions of one user, spread over as many device types as necessary.
const SESSIONS: usize = 200;
const SESSIONS_PER_TYPE: usize = 10;

/// The attacker, who has a conversation with 750 KB of history.
#[derive(Clone)]
struct Mallory {
    edge: String,
    token: String,
    large: String,
}

impl Mallory {
    async fn arrive(edge: &str, token: String) -> Self {
        let large = group(edge, &token, "large", &[]).await;
        let mut socket = Socket::session(edge, &token).await;
        for n in 0..50 {
            let body = "y".repeat(BODY_BYTES);
            socket.send_message(&large, &format!("f-{n}"), &body).await.unwrap();
            socket.next_of("message.ack").await;
        }
        Self { edge: edge.to_owned(), token, large }
    }

    /// Once per second, connects and requests the whole history 32 times without reading the
    /// responses.
    async fn request_unread_pages(self) {
        let request = format!(
            "GET /v1/conversations/{}/messages?limit=200 HTTP/1.1\r\nhost: edge\r\n\
             authorization: Bearer {}\r\n\r\n",
            self.large, self.token
        );
        let edge = self.edge.trim_start_matches("http://").parse().unwrap();
        let mut turns = every(Duration::from_secs(1));
        loop {
            turns.tick().await;
            if let Ok(mut stream) = net::Net::connect(&net::OsNet, edge).await {
                let _ = stream.write_all(request.repeat(32).as_bytes()).await;
                tokio::time::sleep(Duration::from_millis(900)).await;
            }
        }
    }

    /// Requests a full sync ten times per second without reading the responses.
    async fn request_unread_syncs(self) {
        let sync = json!({"type": "sync", "payload": {"after": {self.large: 0}}});
        let mut turns = every(Duration::from_millis(100));
        loop {
            turns.tick().await;
            let Ok(mut socket) = Socket::open(&self.edge, &self.token).await else { continue };
            while socket.send(sync.clone()).await.is_ok() {
                turns.tick().await;
            }
        }
    }

    /// Opens a session for the device `device`.
    async fn session(&self, device: &str) -> Socket {
        let device = json!({"device_id": device});
        let answer = http::post(&self.edge, "/v1/ws/token", &self.token, device).await;
        assert_eq!(answer.status, 200, "{}", answer.body);
        Socket::session(&self.edge, &text(&answer.body["token"])).await
    }

    /// Sends a 15 KB message twice per second, ignoring the responses.
    async fn flood_messages(self, mut socket: Socket, name: String) {
        let body = "x".repeat(BODY_BYTES);
        let mut turns = every(Duration::from_millis(500));
        for n in 0.. {
            turns.tick().await;
            let _ = socket.send_message(&self.large, &format!("{name}-{n}"), &body).await;
        }
    }

    /// Creates ten groups per second, each with a thousand nonexistent members.
    async fn invent_users(self) {
        let mut turns = every(Duration::from_millis(100));
        for group in 0.. {
            turns.tick().await;
            let members: Vec<_> = (0..1_000).map(|n| format!("u-{group}-{n}")).collect();
            let group = json!({"name": "crowd", "members": members}).to_string();
            let _ = http::request("POST", &self.edge, "/v1/groups", Some(&self.token), group).await;
        }
    }

    /// Changes a member's role twenty times per second.
    async fn toggle_roles(self, group: String) {
        let path = format!("/v1/groups/{group}/members");
        let mut turns = every(Duration::from_millis(50));
        for role in ["admin", "member"].into_iter().cycle() {
            turns.tick().await;
            let change = json!({"roles": {"r-1": role}}).to_string();
            let _ = http::request("POST", &self.edge, &path, Some(&self.token), change).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "soak: attacks"]
async fn legitimate_users_are_served_during_attacks_by_an_authenticated_user() {
    let _alone = ALONE.lock().await;
    let (mesh, edge) = target();
    let mut crowd = LegitimateUsers::arrive(&mesh, &edge).await;
    let arrive = async |name: &str| Mallory::arrive(&edge, mesh.token(name)).await;
    // Each attack uses a different user, because it exhausts that user's limits for a while.
    let mallory = arrive("mallory-1").await;
    beside(&mesh, &mut crowd, "history pages that are never read", async || {
        (0..60).map(|_| mallory.clone().request_unread_pages()).collect()
    })
    .await;
    let mallory = arrive("mallory-2").await;
    beside(&mesh, &mut crowd, "syncs that are never read", async || {
        (0..SESSIONS_PER_TYPE).map(|_| mallory.clone().request_unread_syncs()).collect()
    })
    .await;
    let mallory = arrive("mallory-3").await;
    beside(&mesh, &mut crowd, "200 sessions of one user that only send", async || {
        let mut sessions = JoinSet::new();
        for n in 0..SESSIONS {
            let kind = char::from(b'a' + u8::try_from(n / SESSIONS_PER_TYPE).unwrap());
            let name = format!("{kind}-{n}");
            let socket = mallory.session(&name).await;
            sessions.spawn(mallory.clone().flood_messages(socket, name));
        }
        sessions
    })
    .await;
    let mallory = arrive("mallory-4").await;
    let what = "thousands of nonexistent members";
    let before = beside_and_after(&mesh, &mut crowd, what, async || {
        [mallory.invent_users()].into_iter().collect()
    })
    .await;
    // Cores cache recently used conversations, up to their own limit.
    assert!(mesh.memory_bytes() < before + MEMORY_MAX, "{what} leave too much in memory");
    let mallory = arrive("mallory-5").await;
    let members: Vec<_> = (0..900).map(|n| format!("r-{n}")).chain(crowd.names()).collect();
    let roles = json!({"name": "roles", "members": members});
    let roles = make_group(&edge, &mallory.token, roles).await;
    beside(&mesh, &mut crowd, "changes of roles in a group of 900", async || {
        [mallory.toggle_roles(roles)].into_iter().collect()
    })
    .await;
    crowd.has_lost_nothing().await;
}
