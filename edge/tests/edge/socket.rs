//! Minimal WebSocket and HTTP clients.

use std::collections::VecDeque;
use std::net::SocketAddr;

use futures_util::{SinkExt, StreamExt};
use net::{Net, OsNet};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::{Error, Message};
use tokio_tungstenite::{WebSocketStream, client_async};
use wire::ConversationId;

use crate::harness::TIMEOUT;

pub(crate) struct Client {
    pub(crate) stream: WebSocketStream<net::Stream>,
    pub(crate) protocol: Option<String>,
    /// Frames that were skipped while waiting for another type.
    skipped: VecDeque<Value>,
}

/// An HTTP response.
#[derive(Debug)]
pub(crate) struct HttpResponse {
    pub(crate) status: u16,
    pub(crate) head: String,
    pub(crate) body: Value,
    /// The unparsed body.
    pub(crate) text: String,
}

impl Client {
    pub(crate) async fn open(edge: SocketAddr, token: &str) -> Result<Self, HttpResponse> {
        Self::open_with(edge, &[("authorization", &format!("Bearer {token}"))]).await
    }

    pub(crate) async fn open_with(
        edge: SocketAddr,
        headers: &[(&'static str, &str)],
    ) -> Result<Self, HttpResponse> {
        Self::open_over(OsNet.connect(edge).await.unwrap(), headers).await
    }

    /// Opens a WebSocket over an existing stream.
    pub(crate) async fn open_over(
        stream: net::Stream,
        headers: &[(&'static str, &str)],
    ) -> Result<Self, HttpResponse> {
        let mut request = "ws://edge/v1/stream".into_client_request().unwrap();
        for (name, value) in headers {
            request.headers_mut().append(*name, value.parse().unwrap());
        }
        match client_async(request, stream).await {
            Ok((stream, response)) => {
                let protocol = response.headers().get("sec-websocket-protocol");
                let protocol = protocol.map(|value| value.to_str().unwrap().to_owned());
                Ok(Self { stream, protocol, skipped: VecDeque::new() })
            }
            Err(Error::Http(response)) => Err(HttpResponse {
                status: response.status().as_u16(),
                head: format!("{:?}", response.headers()),
                body: serde_json::from_slice(response.body().as_deref().unwrap_or_default())
                    .unwrap_or_default(),
                text: String::new(),
            }),
            Err(error) => panic!("{error}"),
        }
    }

    pub(crate) async fn send(&mut self, frame: Value) {
        self.stream.send(Message::text(frame.to_string())).await.unwrap();
    }

    /// Sends several frames in a single write.
    pub(crate) async fn send_together<const N: usize>(&mut self, frames: [Value; N]) {
        for frame in frames {
            self.stream.feed(Message::text(frame.to_string())).await.unwrap();
        }
        self.stream.flush().await.unwrap();
    }

    pub(crate) async fn send_message(
        &mut self,
        conversation: ConversationId,
        name: &str,
        body: &str,
    ) {
        self.send(json!({"id": name, "type": "message.send", "conversation_id": conversation, "client_msg_id": name,
                         "payload": {"body": body}}))
            .await;
    }

    pub(crate) async fn sync(&mut self, conversation: ConversationId, after: u64) {
        self.send(json!({"id": "sync", "type": "sync", "payload": {"after": {conversation.to_string(): after}}})).await;
    }

    /// Returns the next frame, or the close code once the connection has closed.
    pub(crate) async fn next(&mut self) -> Result<Value, Option<u16>> {
        if let Some(frame) = self.skipped.pop_front() {
            return Ok(frame);
        }
        self.read().await
    }

    async fn read(&mut self) -> Result<Value, Option<u16>> {
        loop {
            let message = tokio::time::timeout(TIMEOUT, self.stream.next())
                .await
                .expect("a frame arrives in time");
            match message {
                Some(Ok(Message::Text(text))) => return Ok(serde_json::from_str(&text).unwrap()),
                Some(Ok(Message::Close(close))) => return Err(close.map(|close| close.code.into())),
                Some(Ok(_)) => {}
                Some(Err(_)) | None => return Err(None),
            }
        }
    }

    /// Returns the raw text of the next frame of type `kind`, discarding other frames.
    pub(crate) async fn text_of(&mut self, kind: &str) -> String {
        let type_field = format!("\"type\":\"{kind}\"");
        loop {
            let next = tokio::time::timeout(TIMEOUT, self.stream.next());
            match next.await.expect("a frame arrives in time") {
                Some(Ok(Message::Text(text))) if text.contains(&type_field) => {
                    return text.to_string();
                }
                Some(Ok(_)) => {}
                ended => panic!("{ended:?} before {kind}"),
            }
        }
    }

    /// Returns the next frame of type `kind`, buffering other frames.
    pub(crate) async fn next_of(&mut self, kind: &str) -> Value {
        if let Some(index) = self.skipped.iter().position(|frame| frame["type"] == kind) {
            return self.skipped.remove(index).unwrap();
        }
        loop {
            match self.read().await {
                Ok(frame) if frame["type"] == kind => return frame,
                Ok(frame) => self.skipped.push_back(frame),
                Err(code) => panic!("closed with {code:?} before {kind}; had {:?}", self.skipped),
            }
        }
    }

    /// Returns the seqs of the messages received before `sync.done`, and the `sync.done` frame.
    pub(crate) async fn synced(&mut self) -> (Vec<u64>, Value) {
        let mut seqs = Vec::new();
        loop {
            let frame = self.next().await.unwrap();
            match frame["type"].as_str().unwrap() {
                "message.new" => seqs.push(frame["payload"]["seq"].as_u64().unwrap()),
                "sync.done" => return (seqs, frame),
                _ => {}
            }
        }
    }

    /// Discards frames until the connection closes, and returns the close code.
    pub(crate) async fn closed(&mut self) -> Option<u16> {
        loop {
            if let Err(code) = self.read().await {
                return code;
            }
        }
    }
}

/// Sends one HTTP request on a new connection.
pub(crate) async fn http(
    edge: SocketAddr,
    method: &str,
    path: &str,
    token: Option<&str>,
    body: &str,
) -> HttpResponse {
    let authorization =
        token.map(|token| format!("authorization: Bearer {token}\r\n")).unwrap_or_default();
    let length = body.len();
    let head = format!(
        "{method} {path} HTTP/1.1\r\nhost: localhost\r\n{authorization}content-length: {length}\r\nconnection: close\r\n\r\n"
    );
    raw(edge, format!("{head}{body}").as_bytes()).await
}

/// Sends arbitrary bytes on a new connection and parses the HTTP response.
pub(crate) async fn raw(edge: SocketAddr, bytes: &[u8]) -> HttpResponse {
    let mut tcp = OsNet.connect(edge).await.unwrap();
    tcp.write_all(bytes).await.unwrap();
    let mut response = Vec::new();
    tokio::time::timeout(TIMEOUT, tcp.read_to_end(&mut response))
        .await
        .expect("a response arrives in time")
        .unwrap();
    let response = String::from_utf8(response).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or((&response, ""));
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or(0);
    let (head, text) = (head.to_owned(), body.to_owned());
    HttpResponse { status, head, body: serde_json::from_str(&text).unwrap_or_default(), text }
}
