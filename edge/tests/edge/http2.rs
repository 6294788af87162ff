//! HTTP/2, negotiated through ALPN.

use std::sync::Arc;
use std::time::Duration;

use hearth_edge::Limits;
use http::{Method, Request, Response, StatusCode, Version};
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use net::{Net, OsNet};
use rustls::{ClientConfig, version};
use tokio::task::JoinHandle;

use crate::harness::{Harness, TIMEOUT, wait_until};
use crate::tls::{Certificate, tls_connect};

/// An HTTP/2 client and its connection task, which finishes when the edge closes the connection.
struct Http2 {
    send: SendRequest<Full<Bytes>>,
    connection: JoinHandle<hyper::Result<()>>,
}

struct TlsHarness {
    harness: Harness,
    config: Arc<ClientConfig>,
}

impl TlsHarness {
    async fn with_limits(limits: Limits) -> Self {
        let certificate = Certificate::new();
        let harness = Harness::with_tls(limits, Some(certificate.tls(None))).await;
        let mut config = ClientConfig::clone(&certificate.client(&version::TLS13));
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Self { harness, config: Arc::new(config) }
    }

    /// Connects with a flow-control window of `window` bytes per stream.
    async fn open(&self, window: u32) -> Http2 {
        let stream = OsNet.connect(self.harness.edge.local_addr()).await.unwrap();
        let stream = tls_connect(stream, &self.config).await.unwrap();
        assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));
        let (send, connection) = http2::Builder::new(TokioExecutor::new())
            .initial_stream_window_size(window)
            .handshake(TokioIo::new(stream))
            .await
            .unwrap();
        Http2 { send, connection: tokio::spawn(connection) }
    }
}

impl Http2 {
    async fn request(
        &mut self,
        method: Method,
        path: &str,
        token: &str,
        body: String,
    ) -> hyper::Result<Response<Incoming>> {
        self.send.ready().await?;
        self.send.send_request(request(method, path, token, body)).await
    }

    async fn get(&mut self, path: &str, token: &str) -> Response<Incoming> {
        self.request(Method::GET, path, token, String::new()).await.unwrap()
    }

    /// Waits until the edge closes the connection.
    async fn wait_closed(self) {
        let ended = tokio::time::timeout(TIMEOUT, self.connection).await;
        let _ = ended.expect("the edge closes the connection").unwrap();
    }
}

fn request(method: Method, path: &str, token: &str, body: String) -> Request<Full<Bytes>> {
    Request::builder()
        .method(method)
        .version(Version::HTTP_2)
        .uri(format!("https://edge.example.org{path}"))
        .header("authorization", format!("Bearer {token}"))
        .body(Full::new(body.into()))
        .unwrap()
}

#[tokio::test]
async fn the_api_shares_one_connection_and_a_websocket_needs_another() {
    let secured = TlsHarness::with_limits(Limits::default()).await;
    let token = secured.harness.token("ann");
    let group = secured.harness.group("ann", &[]);
    for n in 0..60 {
        secured.harness.send_message("ann", group, &format!("m{n}"), &"x".repeat(15_000));
    }
    let mut client = secured.open(64 * 1024).await;
    let page = client.get(&format!("/v1/conversations/{group}/messages?limit=200"), &token).await;
    assert_eq!((page.status(), page.version()), (StatusCode::OK, Version::HTTP_2));
    let length: usize = page.headers()["content-length"].to_str().unwrap().parse().unwrap();
    let page = page.into_body().collect().await.unwrap().to_bytes();
    assert_eq!(page.len(), length);
    let page: serde_json::Value = serde_json::from_slice(&page).unwrap();
    assert_eq!(page["messages"].as_array().unwrap().len(), 60);
    assert_eq!(client.get("/v1/stream", &token).await.status(), StatusCode::UPGRADE_REQUIRED);
    assert_eq!(client.get("/nowhere", &token).await.status(), StatusCode::NOT_FOUND);
    let head = client.request(Method::HEAD, "/v1/inbox", &token, String::new()).await.unwrap();
    assert_eq!(head.status(), StatusCode::OK);
}

#[tokio::test]
async fn requests_beyond_the_concurrency_limit_wait_for_earlier_ones() {
    let secured = TlsHarness::with_limits(Limits { http_pipelined: 4, ..Limits::default() }).await;
    let token = secured.harness.token("ann");
    let group = secured.harness.group("ann", &[]);
    let mut client = secured.open(64 * 1024).await;
    // Once the first response has arrived, the client has received the edge's SETTINGS frame.
    client.get("/nowhere", &token).await;
    secured.harness.owner.homes().ignore_commands = true;
    let before = secured.harness.owner.homes().commands.len();
    let mut pending = Vec::new();
    for n in 0..10 {
        let body = format!(r#"{{"conversation_id":"{group}","client_msg_id":"m{n}","body":"hi"}}"#);
        client.send.ready().await.unwrap();
        let response =
            client.send.send_request(request(Method::POST, "/v1/messages", &token, body));
        pending.push(tokio::spawn(response));
    }
    wait_until("four commands have reached the owner", || {
        secured.harness.owner.homes().commands.len() - before >= 4
    })
    .await;
    // Allow time for a fifth command to arrive.
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(secured.harness.owner.homes().commands.len() - before, 4);
    secured.harness.owner.homes().ignore_commands = false;
    secured.harness.owner.homes().end_streams();
    for response in pending {
        assert_eq!(response.await.unwrap().unwrap().status(), StatusCode::CREATED);
    }
}

#[tokio::test]
async fn one_stalled_response_closes_the_connection_even_if_others_are_read() {
    let limits = Limits { http_write_timeout: Duration::from_millis(600), ..Limits::default() };
    let secured = TlsHarness::with_limits(limits).await;
    let token = secured.harness.token("ann");
    let group = secured.harness.group("ann", &[]);
    for n in 0..60 {
        secured.harness.send_message("ann", group, &format!("m{n}"), &"x".repeat(15_000));
    }
    let mut client = secured.open(1_000).await;
    let path = format!("/v1/conversations/{group}/messages?limit=200");
    let unread = client.get(&path, &token).await;
    assert_eq!(unread.status(), StatusCode::OK);
    let started = tokio::time::Instant::now();
    loop {
        // Keep reading other responses, so that the connection as a whole makes progress.
        match client.request(Method::GET, "/nowhere", &token, String::new()).await {
            Ok(response) => drop(response.into_body().collect().await),
            Err(_) => break,
        }
        assert!(started.elapsed() < TIMEOUT, "the connection was never closed");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    client.wait_closed().await;
    drop(unread);
}

#[tokio::test]
async fn a_slow_reader_receives_all_of_a_long_response() {
    let limits = Limits { http_write_timeout: Duration::from_secs(1), ..Limits::default() };
    let secured = TlsHarness::with_limits(limits).await;
    let token = secured.harness.token("ann");
    let group = secured.harness.group("ann", &[]);
    for n in 0..20 {
        secured.harness.send_message("ann", group, &format!("m{n}"), &"x".repeat(15_000));
    }
    let mut client = secured.open(16 * 1024).await;
    let path = format!("/v1/conversations/{group}/messages?limit=200");
    let mut body = client.get(&path, &token).await.into_body();
    let mut read = 0;
    while let Some(frame) = body.frame().await {
        read += frame.expect("the body continues").into_data().map_or(0, |data| data.len());
        tokio::time::sleep(Duration::from_millis(30)).await;
    }
    assert!(read > 300_000, "{read}");
}

#[tokio::test]
async fn idle_connections_and_connections_without_a_request_time_out() {
    let limits = Limits {
        http_head_timeout: Duration::from_millis(400),
        http_idle_timeout: Duration::from_secs(3),
        ..Limits::default()
    };
    let secured = TlsHarness::with_limits(limits).await;
    secured.open(64 * 1024).await.wait_closed().await;
    let mut idle = secured.open(64 * 1024).await;
    assert_eq!(idle.get("/nowhere", "none").await.status(), StatusCode::NOT_FOUND);
    // Longer than the timeout for the first request.
    tokio::time::sleep(Duration::from_millis(600)).await;
    assert_eq!(idle.get("/nowhere", "none").await.status(), StatusCode::NOT_FOUND);
    idle.wait_closed().await;
}

#[tokio::test]
async fn an_unauthenticated_client_gets_goaway_after_the_request_limit() {
    let secured = TlsHarness::with_limits(Limits::default()).await;
    let mut client = secured.open(64 * 1024).await;
    for _ in 0..32 {
        assert_eq!(client.get("/v1/inbox", "none").await.status(), StatusCode::UNAUTHORIZED);
    }
    client.wait_closed().await;
}
