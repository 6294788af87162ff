//! Measures the first page of inboxes with 10, 1,000 and 10,000 conversations, in alternating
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

const SIZES: [usize; 3] = [10, 1_000, 10_000];
const PAGE: usize = 50;
/// Number of connections used to create the conversations.
const MAKERS: usize = 16;
/// Number of messages in a busy conversation. It exceeds the number for which the inbox is notified
/// individually.
const BUSY: usize = 5;
const ROUNDS: usize = 100;

pub(crate) fn run() {
    println!("inbox: the first page of {PAGE}, {ROUNDS} rounds; {}", crate::machine());
    let mesh = Mesh::for_load("one-region");
    let edge = mesh.edge(&mesh.regions()[0]);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let mut users = Vec::new();
        for size in SIZES {
            users.push(User::with(&edge, mesh.dir(), size).await);
        }
        measure("one message in each", &mut users).await;
        for user in &mut users {
            user.send(&edge, 1..BUSY).await;
        }
        measure("all busy today", &mut users).await;
    });
}

async fn measure(what: &str, users: &mut [User]) {
    let mut times = [const { Vec::new() }; SIZES.len()];
    for _ in 0..ROUNDS {
        for (user, times) in users.iter_mut().zip(&mut times) {
            let begun = Instant::now();
            let page = user.wire.ask(Method::GET, "/v1/inbox", Value::Null).await;
            times.push(begun.elapsed().as_secs_f64() * 1_000.0);
            let shown = page["conversations"].as_array().unwrap().len();
            assert_eq!(shown, PAGE.min(user.groups.len()));
        }
    }
    let times = times.map(median);
    for (size, ms) in SIZES.iter().zip(times) {
        println!("  {what}, {size:>6} conversations: p50 {ms:.2} ms ({:.2}x)", ms / times[0]);
    }
}

struct User {
    token: String,
    groups: Vec<String>,
    wire: Wire,
}

impl User {
    /// Creates a user who belongs to `size` groups, each with one message.
    async fn with(edge: &str, dir: &Path, size: usize) -> Self {
        let token = people::token(dir, &format!("in-{size}"));
        let make = async |share: usize| {
            let mut wire = Wire::open(edge, &token).await;
            let mut made = Vec::new();
            for _ in (share..size).step_by(MAKERS) {
                let group = json!({"name": "bench", "members": []});
                let group = wire.ask(Method::POST, "/v1/groups", group).await;
                made.push(group["conversation_id"].as_str().unwrap().to_owned());
            }
            made
        };
        let made = futures_util::future::join_all((0..MAKERS).map(make)).await;
        let (groups, wire) = (made.into_iter().flatten().collect(), Wire::open(edge, &token).await);
        let mut user = Self { token, groups, wire };
        user.send(edge, 0..1).await;
        user
    }

    /// Sends `messages` to each group, and waits until the inbox lists the most recent one first.
    async fn send(&mut self, edge: &str, messages: std::ops::Range<usize>) {
        let (head, token) = (messages.end, &self.token);
        let send = async |groups: &[String]| {
            let mut wire = Wire::open(edge, token).await;
            for (group, n) in groups.iter().flat_map(|id| messages.clone().map(move |n| (id, n))) {
                let message = json!({"conversation_id": group, "client_msg_id": format!("m{n}"), "body": "hello"});
                wire.ask(Method::POST, "/v1/messages", message).await;
            }
        };
        let share = self.groups.len().div_ceil(MAKERS);
        futures_util::future::join_all(self.groups.chunks(share).map(send)).await;
        let begun = Instant::now();
        loop {
            let page = self.wire.ask(Method::GET, "/v1/inbox", Value::Null).await;
            let lines = page["conversations"].as_array().unwrap();
            if lines.len() == PAGE.min(self.groups.len())
                && lines.iter().all(|line| line["head_seq"] == json!(head))
            {
                return;
            }
            assert!(
                begun.elapsed() < Duration::from_secs(120),
                "timed out waiting for the inbox updates"
            );
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

/// A persistent HTTP connection.
struct Wire {
    sender: SendRequest<Full<Bytes>>,
    host: String,
    token: String,
}

impl Wire {
    async fn open(edge: &str, token: &str) -> Self {
        let host = edge.trim_start_matches("http://").to_owned();
        let stream = tokio::net::TcpStream::connect(&host).await.unwrap();
        stream.set_nodelay(true).unwrap();
        let (sender, connection) = handshake(TokioIo::new(stream)).await.unwrap();
        tokio::spawn(connection);
        Self { sender, host, token: token.to_owned() }
    }

    async fn ask(&mut self, method: Method, path: &str, body: Value) -> Value {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header("host", &self.host)
            .header("content-type", "application/json")
            .header("authorization", format!("Bearer {}", self.token))
            .body(Full::new(Bytes::from(body)))
            .unwrap();
        self.sender.ready().await.unwrap();
        let answer = self.sender.send_request(request).await.unwrap();
        let status = answer.status();
        let body = answer.into_body().collect().await.unwrap().to_bytes();
        assert!(status.is_success(), "{status}: {}", String::from_utf8_lossy(&body));
        serde_json::from_slice(&body).unwrap()
    }
}
