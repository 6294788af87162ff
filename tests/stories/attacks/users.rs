//! Attacks by an authenticated user who tries to exhaust the server's resources with expensive
//! requests.

use hearth_stories::http;
use hearth_stories::socket::Socket;
use serde_json::json;

use super::crowd::LegitimateUsers;
use super::{MEMORY_MAX, SERIAL, measure_attack, repeat, run_attack, source, start_target};
use crate::raw::{self, Raw};
use crate::{group, make_group};

const BODY_BYTES: usize = 15_000;
/// The default limit of sessions per device type.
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

    /// Requests the whole history 32 times on each connection. It reads the first response head,
    /// and then nothing more unless the request was rejected.
    async fn request_unread_pages(self, from: [u8; 4]) {
        let path = format!("/v1/conversations/{}/messages?limit=200", self.conversation);
        let requests = raw::head("GET", &path, &self.token, "").repeat(32);
        repeat(|| async {
            let (_raw, status, _) = Raw::request(from, &self.edge, &requests).await?;
            if status == 200 {
                std::future::pending::<()>().await;
            }
            Some(())
        })
        .await;
    }

    /// Requests full syncs without reading the responses.
    async fn request_unread_syncs(self, from: [u8; 4]) {
        let sync = json!({"type": "sync", "payload": {"after": {self.conversation.clone(): 0}}});
        let syncs = raw::frame(raw::TEXT, sync.to_string().as_bytes()).repeat(100);
        repeat(|| async {
            let mut socket = Raw::websocket(from, &self.edge, &self.token).await?;
            while socket.write(&syncs).await.is_some() {}
            Some(())
        })
        .await;
    }

    /// Creates groups, each with a thousand nonexistent members.
    async fn flood_fake_members(self) {
        for group in 0.. {
            let members: Vec<_> = (0..1_000).map(|n| format!("u-{group}-{n}")).collect();
            let group = json!({"name": "crowd", "members": members}).to_string();
            let _ = http::request("POST", &self.edge, "/v1/groups", Some(&self.token), group).await;
        }
    }

    /// Changes a member's role back and forth.
    async fn toggle_roles(self, group: String) {
        let path = format!("/v1/groups/{group}/members");
        for role in ["admin", "member"].into_iter().cycle() {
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
        (0..60).map(|n| attacker.clone().request_unread_pages(source(5, n))).collect()
    })
    .await;
    let attacker = new_attacker("mallory-2").await;
    run_attack(&mesh, &mut users, "syncs that are never read", async || {
        (0..SESSIONS_PER_TYPE)
            .map(|n| attacker.clone().request_unread_syncs(source(5, n)))
            .collect()
    })
    .await;
    let attacker = new_attacker("mallory-3").await;
    let label = "thousands of nonexistent members";
    let before = measure_attack(&mesh, &mut users, label, async || {
        [attacker.flood_fake_members()].into_iter().collect()
    })
    .await;
    // Cores cache recently used conversations, up to their own limit.
    assert!(mesh.memory_bytes() < before + MEMORY_MAX, "{label} leave too much in memory");
    let attacker = new_attacker("mallory-4").await;
    let members: Vec<_> = (0..900).map(|n| format!("r-{n}")).chain(users.names()).collect();
    let roles = json!({"name": "roles", "members": members});
    let roles = make_group(&edge, &attacker.token, roles).await;
    run_attack(&mesh, &mut users, "changes of roles in a group of 900", async || {
        [attacker.toggle_roles(roles)].into_iter().collect()
    })
    .await;
    users.assert_unharmed().await;
}
