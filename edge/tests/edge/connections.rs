//! Limits and timeouts for unauthenticated and misbehaving connections.

use std::net::SocketAddr;
use std::time::Duration;

use hearth_edge::Limits;
use net::{Net, OsNet};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::harness::{Harness, TIMEOUT, wait_until};
use crate::socket::{Client, http};

/// A TCP connection that the test reads and writes directly.
struct RawConnection(net::Stream);

impl RawConnection {
    async fn open(edge: SocketAddr) -> Self {
        Self(OsNet.connect(edge).await.unwrap())
    }

    async fn send(&mut self, text: &str) {
        self.0.write_all(text.as_bytes()).await.unwrap();
    }

    /// Sends a GET request, reads the start of the response, and returns its status code.
    async fn get(&mut self, path: &str, token: &str) -> u16 {
        self.send(&get(path, token)).await;
        self.status().await
    }

    async fn status(&mut self) -> u16 {
        let mut response = vec![0; 16 * 1024];
        let n = tokio::time::timeout(TIMEOUT, self.0.read(&mut response)).await.unwrap().unwrap();
        let response = String::from_utf8_lossy(&response[..n]).into_owned();
        response.split(' ').nth(1).unwrap_or("0").parse().unwrap()
    }

    /// Reads until the connection closes.
    async fn read_to_end(&mut self) -> String {
        let mut all = Vec::new();
        let mut chunk = vec![0; 64 * 1024];
        loop {
            match tokio::time::timeout(TIMEOUT, self.0.read(&mut chunk))
                .await
                .expect("the connection closes")
            {
                Ok(0) | Err(_) => return String::from_utf8_lossy(&all).into_owned(),
                Ok(n) => all.extend_from_slice(&chunk[..n]),
            }
        }
    }
}

fn get(path: &str, token: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nhost: x\r\nauthorization: Bearer {token}\r\n\r\n")
}

#[tokio::test]
async fn a_client_that_does_not_read_responses_is_disconnected() {
    let limits = Limits {
        http_write_timeout: Duration::from_millis(300),
        http_pipelined: u32::MAX,
        ..Limits::default()
    };
    let harness = Harness::with_limits(limits).await;
    let mut client = RawConnection::open(harness.edge.local_addr()).await;
    // Requests over the rate limit would be delayed, so only the first one authenticates.
    let token = harness.token("ann");
    let requests = get("/v1/limits", &token) + &get("/nowhere", &token).repeat(100_000);
    let sent = tokio::time::timeout(TIMEOUT, client.0.write_all(requests.as_bytes())).await;
    assert!(sent.expect("the edge closes the connection").is_err(), "the edge read all requests");
}

#[tokio::test]
async fn pipelining_beyond_the_limit_closes_the_connection() {
    let harness = Harness::start().await;
    let mut pipelining = RawConnection::open(harness.edge.local_addr()).await;
    let token = harness.token("ann");
    pipelining.send(&get("/v1/limits", &token).repeat(40)).await;
    let responses = pipelining.read_to_end().await;
    assert_eq!(responses.matches("HTTP/1.1 200").count(), 32);
    assert_eq!(responses.matches("connection: close").count(), 1);
    let mut sequential = RawConnection::open(harness.edge.local_addr()).await;
    for _ in 0..40 {
        assert_eq!(sequential.get("/v1/limits", &token).await, 200);
    }
}

#[tokio::test]
async fn an_unauthenticated_connection_is_closed_after_the_request_limit() {
    let harness = Harness::start().await;
    let mut anonymous = RawConnection::open(harness.edge.local_addr()).await;
    for _ in 0..31 {
        assert_eq!(anonymous.get("/v1/inbox", "none").await, 401);
    }
    anonymous.send(&get("/v1/inbox", "none")).await;
    let last = anonymous.read_to_end().await;
    assert!(last.starts_with("HTTP/1.1 401") && last.contains("connection: close"), "{last}");
}

#[tokio::test]
async fn the_per_address_rate_limit_applies_only_to_unauthenticated_connections() {
    let limits = Limits { unauthenticated_per_minute: 2, ..Limits::default() };
    let harness = Harness::with_limits(limits).await;
    let (edge, token) = (harness.edge.local_addr(), harness.token("ann"));
    for _ in 0..5 {
        assert_eq!(RawConnection::open(edge).await.get("/v1/limits", &token).await, 200);
    }
    let ann = harness.session("ann").await;
    for _ in 0..2 {
        assert_eq!(RawConnection::open(edge).await.get("/v1/limits", "none").await, 401);
    }
    let mut third = RawConnection::open(edge).await;
    third.send(&get("/v1/limits", &token)).await;
    let response = third.read_to_end().await;
    assert!(
        response.starts_with("HTTP/1.1 429") && response.contains("rate_limited"),
        "{response}"
    );
    assert!(
        response.contains("retry-after: 5") && response.contains("connection: close"),
        "{response}"
    );
    drop(ann);
}

#[tokio::test]
async fn measurements_do_not_keep_the_clients_of_an_address_from_connecting() {
    let limits =
        Limits { unauthenticated_per_minute: 2, connections_per_address: 10, ..Limits::default() };
    let harness = Harness::with_limits(limits).await;
    let (edge, token) = (harness.edge.local_addr(), harness.token("ann"));
    let status = async |path: &str, token: &str| {
        let mut connection = RawConnection::open(edge).await;
        let request = get(path, token).replace("\r\n\r\n", "\r\nconnection: close\r\n\r\n");
        connection.send(&request).await;
        connection.read_to_end().await["HTTP/1.1 ".len()..][..3].to_owned()
    };
    for _ in 0..10 {
        assert_eq!(status("/v1/config", "none").await, "200");
    }
    assert_eq!(status("/v1/limits", &token).await, "200");
    // More measurements than the address may have clients are a flood.
    for expected in ["200", "200", "429"] {
        assert_eq!(status("/v1/config", "none").await, expected);
    }
}

#[tokio::test]
async fn connections_and_sessions_are_limited_per_address() {
    let limits = Limits { connections_per_address: 2, ..Limits::default() };
    let harness = Harness::with_limits(limits).await;
    let edge = harness.edge.local_addr();
    let ann = harness.session("ann").await;
    let mut second = RawConnection::open(edge).await;
    assert_eq!(second.get("/nowhere", "none").await, 404);
    assert_eq!(
        RawConnection::open(edge).await.read_to_end().await,
        "",
        "the third connection is closed"
    );
    drop(ann);
    wait_until("the session has ended", || harness.edge.status().sessions == 0).await;
    // The socket closes shortly after the session ends.
    loop {
        let mut third = RawConnection::open(edge).await;
        let _ = third.0.write_all(get("/nowhere", "none").as_bytes()).await;
        let mut response = [0; 12];
        if third.0.read_exact(&mut response).await.is_ok() {
            assert_eq!(&response, b"HTTP/1.1 404");
            return;
        }
    }
}

#[tokio::test]
async fn unauthenticated_connections_evict_each_other_but_not_users() {
    let limits = Limits { http_connections: 3, ..Limits::default() };
    let harness = Harness::with_limits(limits).await;
    let edge = harness.edge.local_addr();
    let token = harness.token("ann");
    let group = harness.group("ann", &[]);
    let (mut idle, mut busy) = (RawConnection::open(edge).await, RawConnection::open(edge).await);
    assert_eq!(idle.get("/v1/inbox", &token).await, 200);
    harness.owner.homes().ignore_commands = true;
    let body = format!(r#"{{"conversation_id":"{group}","client_msg_id":"m1","body":"hi"}}"#);
    busy.send(&format!(
        "POST /v1/messages HTTP/1.1\r\nhost: x\r\nauthorization: Bearer {token}\r\n\
         content-length: {}\r\n\r\n{body}",
        body.len()
    ))
    .await;
    wait_until("the command has reached the owner", || !harness.owner.homes().commands.is_empty())
        .await;
    let mut anonymous_clients = Vec::new();
    for _ in 0..10 {
        anonymous_clients.push(RawConnection::open(edge).await);
    }
    for anonymous in &mut anonymous_clients[..9] {
        assert_eq!(
            anonymous.read_to_end().await,
            "",
            "the oldest unauthenticated connection is evicted"
        );
    }
    assert_eq!(anonymous_clients[9].get("/nowhere", "none").await, 404);
    assert_eq!(idle.get("/v1/inbox", &token).await, 200, "an authenticated connection is kept");
    harness.owner.homes().ignore_commands = false;
    harness.owner.homes().end_streams();
    assert_eq!(busy.status().await, 201);
}

#[tokio::test]
async fn a_slow_body_is_accepted_and_a_stalled_one_times_out() {
    let limits = Limits { http_read_timeout: Duration::from_secs(1), ..Limits::default() };
    let harness = Harness::with_limits(limits).await;
    let token = harness.token("ann");
    let body = format!(r#"{{"name":"tea"{}}}"#, " ".repeat(10_000));
    let head = format!(
        "POST /v1/groups HTTP/1.1\r\nhost: x\r\nauthorization: Bearer {token}\r\n\
         content-length: {}\r\n\r\n",
        body.len()
    );
    let mut slow = RawConnection::open(harness.edge.local_addr()).await;
    slow.send(&head).await;
    for chunk in body.as_bytes().chunks(body.len().div_ceil(15)) {
        tokio::time::sleep(Duration::from_millis(150)).await;
        slow.0.write_all(chunk).await.unwrap();
    }
    assert_eq!(slow.status().await, 201);
    let mut stalled = RawConnection::open(harness.edge.local_addr()).await;
    stalled.send(&head).await;
    stalled.send("{").await;
    assert_eq!(stalled.status().await, 400);
}

#[tokio::test]
async fn a_slow_request_head_and_an_idle_connection_time_out() {
    let limits = Limits {
        http_head_timeout: Duration::from_millis(400),
        http_bytes_per_second_min: 1_000,
        http_idle_timeout: Duration::from_secs(2),
        ..Limits::default()
    };
    let harness = Harness::with_limits(limits).await;
    let edge = harness.edge.local_addr();
    let mut slow = RawConnection::open(edge).await;
    let mut sent = 0;
    while slow.0.write_all(b"GET / HTTP/1.1\r\nx: "[sent % 18..][..1].as_ref()).await.is_ok() {
        sent += 1;
        assert!(sent < 10_000, "the slow request head never timed out");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let mut idle = RawConnection::open(edge).await;
    assert_eq!(idle.get("/nowhere", "none").await, 404);
    // Longer than the timeout for a request head.
    tokio::time::sleep(Duration::from_millis(800)).await;
    assert_eq!(idle.get("/nowhere", "none").await, 404);
    assert_eq!(idle.read_to_end().await, "");
    assert_eq!(http(edge, "GET", "/nowhere", None, "").await.status, 404);
}

#[tokio::test]
async fn sessions_do_not_count_toward_the_http_connection_limit() {
    let limits = Limits { http_connections: 1, ..Limits::default() };
    let harness = Harness::with_limits(limits).await;
    let mut sessions: Vec<Client> = Vec::new();
    for _ in 0..3 {
        sessions.push(harness.session("ann").await);
    }
    assert_eq!(harness.edge.status().sessions, 3);
}
