//! Legitimate users, each of whom sends messages in a separate conversation. One of them opens a
//! new HTTP connection for each message, and the others use a WebSocket.

use std::sync::LazyLock;
use std::time::Duration;

use futures_util::future::try_join_all;
use hearth_stories::mesh::Mesh;
use hearth_stories::socket::{Received, Socket};
use serde_json::{Value, json};
use tokio::io::AsyncReadExt as _;
use tokio::runtime::{Builder, Runtime};
use tokio::time::Instant;

use crate::group;
use crate::raw::{Raw, head};

const USERS: usize = 5;
/// The source address of the HTTP requests, which no attacker shares.
const ADDRESS: [u8; 4] = [127, 0, 100, 1];
/// Number of messages per user and measurement. `HEARTH_HONEST_MESSAGES` overrides it. A
/// measurement is long enough for flooding sessions to be closed and to reconnect.
const MESSAGES: usize = 200;
/// Interval between two messages, to stay below the limit of twenty per second.
const PAUSE: Duration = Duration::from_millis(55);

/// A separate runtime for the legitimate users' sockets and timers. On the attackers' runtime they
/// would be delayed by the attackers' tasks, and that delay would be attributed to the mesh.
static RUNTIME: LazyLock<Runtime> = LazyLock::new(own_thread);

pub(super) fn own_thread() -> Runtime {
    Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap()
}

pub(super) struct LegitimateUsers {
    users: Vec<LegitimateUser>,
}

struct LegitimateUser {
    token: String,
    edge: String,
    /// `None` if the user sends over HTTP.
    socket: Option<Socket>,
    conversation: String,
    sent: usize,
}

/// Latency from sending a message to receiving its ack.
pub(super) struct Latencies {
    pub(super) p50: Duration,
    pub(super) p99: Duration,
    pub(super) max: Duration,
}

fn name(n: usize) -> String {
    format!("honest-{n}")
}

impl LegitimateUsers {
    pub(super) async fn connect(mesh: &Mesh, edge: &str) -> Self {
        let mut users = Vec::new();
        for n in 0..USERS {
            let token = mesh.token(&name(n));
            let conversation = group(edge, &token, "tea", &[]).await;
            let (edge_url, user_token) = (edge.to_owned(), token.clone());
            let socket =
                RUNTIME.spawn(async move { Socket::session(&edge_url, &user_token).await });
            let socket = Some(socket.await.unwrap()).filter(|_| n > 0);
            users.push(LegitimateUser {
                token,
                edge: edge.to_owned(),
                socket,
                conversation,
                sent: 0,
            });
        }
        Self { users }
    }

    /// Returns the user ids.
    pub(super) fn names(&self) -> Vec<String> {
        (0..self.users.len()).map(name).collect()
    }

    /// Sends messages from all users, and asserts that none is rejected.
    pub(super) async fn send_messages(&mut self) -> Latencies {
        // Stagger the users. In lockstep they would all hit the same stall, and p99 would equal the
        // maximum.
        let tasks = self.users.drain(..).zip(0..).map(|(mut user, n)| {
            RUNTIME.spawn(async move {
                tokio::time::sleep(PAUSE * n / USERS as u32).await;
                (user.send_messages().await, user)
            })
        });
        let mut times = Vec::new();
        for (user_times, user) in try_join_all(tasks).await.unwrap() {
            times.extend(user_times);
            self.users.push(user);
        }
        times.sort_unstable();
        let percentile = |percent: usize| times[(times.len() * percent / 100).min(times.len() - 1)];
        Latencies { p50: percentile(50), p99: percentile(99), max: percentile(100) }
    }

    /// Asserts, over new connections, that the history contains every message exactly once and in
    /// order.
    pub(super) async fn assert_unharmed(&self) {
        for user in &self.users {
            let messages = user.history().await;
            let stored: Vec<_> = messages.iter().map(|message| message["body"].clone()).collect();
            let sent: Vec<_> = (1..=user.sent).map(|n| format!("honest {n}")).collect();
            assert_eq!(stored, sent);
        }
    }
}

impl LegitimateUser {
    /// Reads the whole history from [`ADDRESS`], because attackers may have used up the limits of
    /// the default address.
    async fn history(&self) -> Vec<Value> {
        let mut messages = Vec::new();
        loop {
            let (id, after) = (&self.conversation, messages.len());
            let path = format!("/v1/conversations/{id}/messages?after={after}&limit=200");
            let request = head("GET", &path, &self.token, "connection: close\r\n");
            let (mut raw, status, response) =
                Raw::request(ADDRESS, &self.edge, &request).await.unwrap();
            assert_eq!(status, 200, "{response}");
            let mut body = Vec::new();
            raw.0.read_to_end(&mut body).await.unwrap();
            let page: Value = serde_json::from_slice(&body).unwrap();
            messages.extend(page["messages"].as_array().unwrap().iter().cloned());
            if page["has_more"] == false {
                return messages;
            }
        }
    }

    async fn send_messages(&mut self) -> Vec<Duration> {
        let configured =
            std::env::var("HEARTH_HONEST_MESSAGES").map(|count| count.parse().unwrap());
        let mut times = Vec::new();
        // HTTP has a limit of ten requests per second, so that user sends half as often.
        let stride = if self.socket.is_none() { 2 } else { 1 };
        let mut acked = Instant::now();
        // A fixed schedule keeps the users staggered. If each paused after its ack, one stall would
        // put them in lockstep for the rest of the measurement.
        let mut schedule = tokio::time::interval(PAUSE * stride as u32);
        for _ in (0..configured.unwrap_or(MESSAGES)).step_by(stride) {
            let due = schedule.tick().await;
            self.sent += 1;
            let (id, body) = (format!("h-{}", self.sent), format!("honest {}", self.sent));
            // Time spent behind the previous message counts, but the timer's own delay does not.
            let started = if due < acked { due } else { Instant::now() };
            self.send(&id, &body).await;
            acked = Instant::now();
            times.push(acked - started);
        }
        times
    }

    async fn send(&mut self, id: &str, body: &str) {
        let Some(socket) = &mut self.socket else {
            let message =
                json!({"conversation_id": self.conversation, "client_msg_id": id, "body": body});
            let message = message.to_string();
            let length = format!("content-length: {}\r\n", message.len());
            let request = head("POST", "/v1/messages", &self.token, &length) + &message;
            let response = Raw::request(ADDRESS, &self.edge, &request).await;
            let (_, status, response) = response.expect("the edge responds to a legitimate user");
            assert_eq!(status, 201, "{response}");
            return;
        };
        socket.send_message(&self.conversation, id, body).await.unwrap();
        loop {
            match socket.next().await {
                Received::Frame(frame) if frame["re"] == id => {
                    assert_eq!(frame["type"], "message.ack", "{frame}");
                    return;
                }
                Received::Frame(_) => {}
                Received::Closed(code) => panic!("a legitimate user was disconnected: {code:?}"),
            }
        }
    }
}
