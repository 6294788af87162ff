//! Measures the first page of inboxes with 100 and 5,000 conversations, in alternating
//! rounds. Each conversation first has one message, then so many that the inbox order has to be
//! derived from the conversation heads.

use std::path::Path;
use std::time::{Duration, Instant};

use http_body_util::{BodyExt as _, Full};
use hyper::body::Bytes;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::{Method, Request};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};

use hearth_stories::mesh::Mesh;

use crate::{median, people};

const SIZES: [usize; 2] = [100, 5_000];
const PAGE: usize = 50;
/// Number of connections used to create the conversations.
const CONNECTIONS: usize = 16;
/// Number of messages in a busy conversation. It exceeds the number for which the inbox is notified
/// individually.
const BUSY: usize = 3;
const ROUNDS: usize = 100;

pub(crate) fn run() {
    println!("inbox: the first page of {PAGE}, {ROUNDS} rounds; {}", crate::machine());
    let mesh = Mesh::for_load("one-region");
    let edge = mesh.edge(&mesh.regions()[0]);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let mut users = Vec::new();
        for size in SIZES {
            users.push(User::create(&edge, mesh.dir(), size).await);
        }
        measure("one message in each", &mut users).await;
        for user in &mut users {
            user.send(&edge, 1..BUSY).await;
        }
        measure("all busy today", &mut users).await;
    });
}

async fn measure(label: &str, users: &mut [User]) {
    let mut times = [const { Vec::new() }; SIZES.len()];
    for _ in 0..ROUNDS {
        for (user, times) in users.iter_mut().zip(&mut times) {
            let started_at = Instant::now();
            let page = user.http.request(Method::GET, "/v1/inbox", Value::Null).await;
            times.push(started_at.elapsed().as_secs_f64() * 1_000.0);
            let listed = page["conversations"].as_array().unwrap().len();
            assert_eq!(listed, PAGE.min(user.groups.len()));
        }
    }
    let times = times.map(median);
    for (size, ms) in SIZES.iter().zip(times) {
        println!("  {label}, {size:>6} conversations: p50 {ms:.2} ms ({:.2}x)", ms / times[0]);
    }
}

struct User {
    token: String,
    groups: Vec<String>,
    http: HttpConnection,
}

impl User {
    /// Creates a user who belongs to `size` groups, each with one message.
    async fn create(edge: &str, dir: &Path, size: usize) -> Self {
        let token = people::token(dir, &format!("in-{size}"));
        let create = async |share: usize| {
            let mut http = HttpConnection::open(edge, &token).await;
            let mut created = Vec::new();
            for _ in (share..size).step_by(CONNECTIONS) {
                let group = json!({"name": "bench", "members": []});
                let group = http.request(Method::POST, "/v1/groups", group).await;
                created.push(group["conversation_id"].as_str().unwrap().to_owned());
            }
            created
        };
        let created = futures_util::future::join_all((0..CONNECTIONS).map(create)).await;
        let (groups, http) =
            (created.into_iter().flatten().collect(), HttpConnection::open(edge, &token).await);
        let mut user = Self { token, groups, http };
        user.send(edge, 0..1).await;
        user
    }

    /// Sends `messages` to each group, and waits until the inbox lists the most recent one first.
    async fn send(&mut self, edge: &str, messages: std::ops::Range<usize>) {
        let (head, token) = (messages.end, &self.token);
        let send = async |groups: &[String]| {
            let mut http = HttpConnection::open(edge, token).await;
            for (group, n) in groups.iter().flat_map(|id| messages.clone().map(move |n| (id, n))) {
                let message = json!({"conversation_id": group, "client_msg_id": format!("m{n}"), "body": "hello"});
                http.request(Method::POST, "/v1/messages", message).await;
            }
        };
        let share = self.groups.len().div_ceil(CONNECTIONS);
        futures_util::future::join_all(self.groups.chunks(share).map(send)).await;
        let started_at = Instant::now();
        loop {
            let page = self.http.request(Method::GET, "/v1/inbox", Value::Null).await;
            let lines = page["conversations"].as_array().unwrap();
            if lines.len() == PAGE.min(self.groups.len())
                && lines.iter().all(|line| line["head_seq"] == json!(head))
            {
                return;
            }
            assert!(
                started_at.elapsed() < Duration::from_secs(120),
                "timed out waiting for the inbox updates"
            );
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

/// A persistent HTTP connection.
struct HttpConnection {
    sender: SendRequest<Full<Bytes>>,
    host: String,
    token: String,
}

impl HttpConnection {
    async fn open(edge: &str, token: &str) -> Self {
        let host = edge.trim_start_matches("http://").to_owned();
        let stream = tokio::net::TcpStream::connect(&host).await.unwrap();
        stream.set_nodelay(true).unwrap();
        let (sender, connection) = handshake(TokioIo::new(stream)).await.unwrap();
        tokio::spawn(connection);
        Self { sender, host, token: token.to_owned() }
    }

    async fn request(&mut self, method: Method, path: &str, body: Value) -> Value {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header("host", &self.host)
            .header("content-type", "application/json")
            .header("authorization", format!("Bearer {}", self.token))
            .body(Full::new(Bytes::from(body)))
            .unwrap();
        // The edge closes a connection that was idle while the others created the groups.
        if self.sender.is_closed() {
            *self = Self::open(&self.host, &self.token).await;
        }
        self.sender.ready().await.unwrap();
        let response = self.sender.send_request(request).await.unwrap();
        let status = response.status();
        let body = response.into_body().collect().await.unwrap().to_bytes();
        assert!(status.is_success(), "{status}: {}", String::from_utf8_lossy(&body));
        serde_json::from_slice(&body).unwrap()
    }
}
