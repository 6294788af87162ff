//! A fake edge on a real socket, scripted by the test.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{SinkExt as _, StreamExt as _};
use hearth_client::{self as client, Client, Event, Events, Options};
use net::Net as _;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::server::{ErrorResponse, Request, Response};
use tokio_tungstenite::{WebSocketStream, accept_hdr_async};
use wire::ConversationId;
use wire::client::event::Listing;

pub const TIMEOUT: Duration = Duration::from_secs(10);

pub struct Edge {
    listener: net::Listener,
    pub url: String,
    /// The token that a client must present.
    pub token: String,
}

pub struct Conn(WebSocketStream<net::Stream>);

impl Edge {
    pub async fn start() -> Self {
        let listener = net::OsNet.listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        Self { listener, url, token: "token".to_owned() }
    }

    pub async fn stream(&mut self) -> net::Stream {
        tokio::time::timeout(TIMEOUT, self.listener.accept())
            .await
            .expect("a client connects")
            .unwrap()
            .0
    }

    /// Accepts the next client and sends `hello`.
    pub async fn accept(&mut self) -> Conn {
        self.accept_with("").await
    }

    /// Like `accept`, but includes a resume ticket in `hello`.
    pub async fn accept_with(&mut self, ticket: &str) -> Conn {
        let stream = self.stream().await;
        #[allow(clippy::result_large_err, reason = "the library's own signature")]
        let select = |request: &Request, mut response: Response| {
            assert_eq!(request.uri(), "/v1/stream");
            assert_eq!(request.headers()["authorization"], format!("Bearer {}", self.token));
            response.headers_mut().insert("sec-websocket-protocol", "hearth.v1".parse().unwrap());
            Ok::<_, ErrorResponse>(response)
        };
        let mut conn = Conn(accept_hdr_async(stream, select).await.unwrap());
        conn.send_frame(json!({"type": "hello", "payload": {
            "session_id": "1", "user_id": "me", "tenant": "demo", "device_id": "d", "region": "here", "edge": "1",
            "server_time_ms": 0, "heartbeat_ms": 30_000, "resume": ticket, "limits": {"frame_bytes": 65536, "body_bytes": 16384},
        }}))
        .await;
        conn
    }

    /// Responds to the next request with plain HTTP. Returns the request's head and body.
    pub async fn respond(&mut self, status: &str, body: &Value) -> String {
        let mut stream = self.stream().await;
        let mut received = Vec::new();
        while !is_complete_request(&received) {
            let mut chunk = [0; 4096];
            let n = stream.read(&mut chunk).await.unwrap();
            assert_ne!(n, 0, "the request is truncated");
            received.extend_from_slice(&chunk[..n]);
        }
        let body = body.to_string();
        let response = format!(
            "HTTP/1.1 {status}\r\ncontent-type: application/json\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(response.as_bytes()).await.unwrap();
        stream.shutdown().await.unwrap();
        String::from_utf8(received).unwrap()
    }
}

fn is_complete_request(received: &[u8]) -> bool {
    let text = String::from_utf8_lossy(received);
    let Some((head, body)) = text.split_once("\r\n\r\n") else { return false };
    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("content-length: "))
        .map_or(0, |n| n.parse().unwrap());
    body.len() >= length
}

impl Conn {
    pub async fn send_frame(&mut self, frame: Value) {
        self.0.send(Message::text(frame.to_string())).await.unwrap();
    }

    pub async fn message(&mut self, seq: u64) {
        self.send_frame(message(seq)).await;
    }

    pub async fn ack(&mut self, request: &Value, seq: u64) {
        let payload = json!({"message_id": "m", "seq": seq, "epoch": 1, "ts_ms": 0, "durability": "region", "duplicate": false});
        let client_msg_id = &request["client_msg_id"];
        self.send_frame(json!({"type": "message.ack", "re": request["id"], "client_msg_id": client_msg_id, "payload": payload})).await;
    }

    pub async fn reject(&mut self, request: &Value, code: &str) {
        let payload = json!({"code": code, "message": "because", "retry_after_ms": 10});
        self.send_frame(json!({"type": "error", "re": request["id"], "payload": payload})).await;
    }

    /// Completes a `sync` with `sync.done`.
    pub async fn synced(&mut self, request: &Value, head: u64) {
        let heads = json!({conversation().to_string(): head});
        self.send_frame(
            json!({"type": "sync.done", "re": request["id"], "payload": {"heads": heads}}),
        )
        .await;
    }

    /// Completes a `sync`, reporting both the conversation's last `seq` and its last `ver`.
    pub async fn synced_at(&mut self, request: &Value, head_seq: u64, ver: u64) {
        let id = conversation().to_string();
        let payload = json!({"heads": {id.as_str(): head_seq}, "vers": {id.as_str(): ver}});
        self.send_frame(json!({"type": "sync.done", "re": request["id"], "payload": payload}))
            .await;
    }

    /// Sends change `ver`, an edit of message `seq`.
    pub async fn edit(&mut self, seq: u64, ver: u64) {
        self.send_frame(json!({"type": "message.edited", "conversation_id": conversation(), "payload": {
            "seq": seq, "ver": ver, "epoch": 1, "sender": "you", "ts_ms": 0, "body": format!("edit {ver}"),
        }}))
        .await;
    }

    /// Returns the client's next frame. Skips pings, and responds to the empty `sync` that opens a session.
    pub async fn recv_frame(&mut self) -> Value {
        loop {
            let frame = tokio::time::timeout(TIMEOUT, self.0.next())
                .await
                .expect("the client sends a frame");
            let Message::Text(text) = frame.expect("the client is connected").unwrap() else {
                continue;
            };
            let frame: Value = serde_json::from_str(&text).unwrap();
            if frame["type"] == "sync" && frame["payload"] == json!({"after": {}}) {
                let done =
                    json!({"type": "sync.done", "re": frame["id"], "payload": {"heads": {}}});
                self.send_frame(done).await;
            } else if frame["type"] != "ping" {
                return frame;
            }
        }
    }

    /// Expects an empty `sync`, and responds with the heads in `unknown`.
    pub async fn list(&mut self, unknown: Value, listing: Listing) {
        let frame = tokio::time::timeout(TIMEOUT, self.0.next()).await.expect("a request");
        let frame: Value = serde_json::from_slice(&frame.unwrap().unwrap().into_data()).unwrap();
        assert_eq!(frame["payload"], json!({"after": {}}));
        let payload = json!({"heads": {}, "unknown": unknown, "listing": listing});
        self.send_frame(json!({"type": "sync.done", "re": frame["id"], "payload": payload})).await;
    }

    /// Expects a `sync` as the next frame. Returns the frame and the `seq` that it syncs after.
    pub async fn recv_sync(&mut self) -> (Value, u64) {
        let frame = self.recv_frame().await;
        assert_eq!(frame["type"], "sync", "{frame}");
        let after = frame["payload"]["after"][conversation().to_string()]
            .as_u64()
            .expect("the sync includes the conversation");
        (frame, after)
    }
}

pub fn conversation() -> ConversationId {
    ConversationId::from_bytes(&[0x11; 23]).unwrap()
}

pub fn message(seq: u64) -> Value {
    message_at(seq, seq + 1)
}

/// Builds the frame for message `seq` as change `ver`.
pub fn message_at(seq: u64, ver: u64) -> Value {
    json!({"id": "x", "type": "message.new", "conversation_id": conversation(), "payload": {
        "message_id": "m", "seq": seq, "ver": ver, "epoch": 1, "sender": "you", "device_id": "", "ts_ms": 0,
        "body": format!("text {seq}"),
    }})
}

pub fn options(edges: &[&Edge]) -> Options {
    let urls = edges.iter().map(|edge| edge.url.clone()).collect();
    Options {
        backoff_min: Duration::from_millis(5),
        backoff_max: Duration::from_millis(50),
        seed: Some(7),
        discovery: false,
        // A loaded machine must not cause parallel attempts.
        dial_timeout: 10 * TIMEOUT,
        silence_max: 16 * TIMEOUT,
        ..Options::new(
            Arc::new(net::OsNet),
            client::fixed(urls),
            client::fixed_token("token".into()),
        )
    }
}

pub fn connect(edges: &[&Edge]) -> (Client, Events) {
    Client::connect(options(edges))
}

/// Returns the next event for which `pick` returns `Some`.
pub async fn event<T>(events: &mut Events, pick: impl Fn(Event) -> Option<T>) -> T {
    loop {
        let event = tokio::time::timeout(TIMEOUT, events.next()).await.expect("an event arrives");
        if let Some(picked) = pick(event.expect("the client is running")) {
            return picked;
        }
    }
}

/// Returns the `seq` of each of the next `n` messages.
pub async fn seqs(events: &mut Events, n: usize) -> Vec<u64> {
    let mut seqs = Vec::new();
    while seqs.len() < n {
        seqs.push(
            event(events, |event| match event {
                Event::Message { message, .. } => Some(message.seq),
                _ => None,
            })
            .await,
        );
    }
    seqs
}
