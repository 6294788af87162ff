//! A session over a raw WebSocket.

use std::collections::VecDeque;

use futures_util::{SinkExt as _, StreamExt as _};
use serde_json::{Value, json};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;
use tokio_tungstenite::tungstenite::{self, Message};
use tokio_tungstenite::{WebSocketStream, client_async};

use crate::HANG_TIMEOUT;

/// A frame or close event received on a WebSocket.
#[derive(Clone, Debug, PartialEq)]
pub enum Received {
    /// A JSON frame.
    Frame(Value),
    /// The connection was closed, with the close code if one was sent.
    Closed(Option<u16>),
}

/// A session on an upgraded connection.
pub struct Socket {
    stream: WebSocketStream<net::Stream>,
    /// Frames that were skipped while waiting for a specific frame.
    skipped: VecDeque<Value>,
    /// The subprotocol that the server selected.
    pub protocol: Option<String>,
}

/// A rejected WebSocket upgrade.
#[derive(Debug)]
pub struct Refused {
    pub status: u16,
    /// The problem details in the response body.
    pub body: Value,
    /// The `Retry-After` header.
    pub retry_after: Option<String>,
}

impl Socket {
    /// Opens a WebSocket with the token in the `Authorization` header.
    ///
    /// # Errors
    /// Returns an error if the server rejects the upgrade.
    pub async fn open(base: &str, token: &str) -> Result<Self, Refused> {
        Self::open_with(base, &[("authorization", &format!("Bearer {token}"))]).await
    }

    /// Opens a WebSocket with these request headers.
    ///
    /// # Errors
    /// Returns an error if the server rejects the upgrade.
    pub async fn open_with(base: &str, headers: &[(&'static str, &str)]) -> Result<Self, Refused> {
        Self::open_with_query(base, "", headers).await
    }

    /// Like [`Socket::open_with`], with a query string that starts with `?`.
    ///
    /// # Errors
    /// Returns an error if the server rejects the upgrade.
    pub async fn open_with_query(
        base: &str,
        query: &str,
        headers: &[(&'static str, &str)],
    ) -> Result<Self, Refused> {
        let host = base.trim_start_matches("http://");
        let no_response =
            |error: String| Refused { status: 0, body: Value::String(error), retry_after: None };
        let tcp = net::Net::connect(&net::OsNet, host.parse().unwrap())
            .await
            .map_err(|e| no_response(e.to_string()))?;
        let mut request = format!("ws://{host}/v1/stream{query}").into_client_request().unwrap();
        for (name, value) in headers {
            request.headers_mut().append(*name, value.parse().unwrap());
        }
        match client_async(request, tcp).await {
            Ok((stream, response)) => {
                let protocol = response.headers().get("sec-websocket-protocol");
                let protocol = protocol.and_then(|value| value.to_str().ok()).map(str::to_owned);
                Ok(Self { stream, skipped: VecDeque::new(), protocol })
            }
            Err(tungstenite::Error::Http(response)) => Err(Refused {
                status: response.status().as_u16(),
                retry_after: response
                    .headers()
                    .get("retry-after")
                    .map(|v| v.to_str().unwrap().to_owned()),
                body: response
                    .body()
                    .as_ref()
                    .and_then(|body| serde_json::from_slice(body).ok())
                    .unwrap_or_default(),
            }),
            Err(error) => Err(no_response(error.to_string())),
        }
    }

    /// Opens a WebSocket and reads the `hello` frame.
    pub async fn session(base: &str, token: &str) -> Self {
        let mut socket = Self::open(base, token).await.expect("the upgrade succeeds");
        let hello = socket.next().await;
        assert!(
            matches!(&hello, Received::Frame(frame) if frame["type"] == "hello"),
            "the first frame must be hello: {hello:?}"
        );
        socket
    }

    /// Sends a JSON frame.
    ///
    /// # Errors
    /// Returns an error if the connection is closed.
    #[allow(clippy::needless_pass_by_value, reason = "callers pass an inline json! value")]
    pub async fn send(&mut self, frame: Value) -> Result<(), tungstenite::Error> {
        self.send_raw(Message::text(frame.to_string())).await
    }

    /// Sends JSON frames in as few writes as possible.
    ///
    /// # Errors
    /// Returns an error if the connection is closed.
    pub async fn send_together(&mut self, frames: Vec<Value>) -> Result<(), tungstenite::Error> {
        for frame in frames {
            self.stream.feed(Message::text(frame.to_string())).await?;
        }
        self.stream.flush().await
    }

    /// Sends an arbitrary WebSocket message.
    ///
    /// # Errors
    /// Returns an error if the connection is closed.
    pub async fn send_raw(&mut self, message: Message) -> Result<(), tungstenite::Error> {
        self.stream.send(message).await
    }

    /// Sends a `message.send` frame.
    ///
    /// # Errors
    /// Returns an error if the connection is closed.
    pub async fn send_message(
        &mut self,
        conversation: &str,
        id: &str,
        body: &str,
    ) -> Result<(), tungstenite::Error> {
        self.send(json!({"id": id, "type": "message.send", "conversation_id": conversation, "client_msg_id": id,
                         "payload": {"body": body}}))
            .await
    }

    /// Returns the next frame or close event. Responds to pings automatically.
    pub async fn next(&mut self) -> Received {
        timeout(HANG_TIMEOUT, self.listen()).await.expect("a frame arrives in time")
    }

    /// Like [`Socket::next`], but never times out. Cancel safe.
    pub async fn listen(&mut self) -> Received {
        match self.skipped.pop_front() {
            Some(frame) => Received::Frame(frame),
            None => self.receive().await,
        }
    }

    /// A wait has one deadline, because the server's pings would restart a timeout for ever.
    async fn read(&mut self, description: &str, deadline: Instant) -> Received {
        timeout_at(deadline, self.receive()).await.unwrap_or_else(|_| {
            panic!("timed out waiting for {description}; buffered frames: {:?}", self.skipped)
        })
    }

    async fn receive(&mut self) -> Received {
        loop {
            match self.stream.next().await {
                Some(Ok(Message::Text(text))) => {
                    return Received::Frame(serde_json::from_str(&text).expect("JSON"));
                }
                Some(Ok(Message::Close(frame))) => {
                    return Received::Closed(frame.map(|frame| frame.code.into()));
                }
                Some(Ok(_)) => {}
                Some(Err(_)) | None => return Received::Closed(None),
            }
        }
    }

    /// Returns the next frame of type `kind`, and buffers other frames. Panics if the connection
    /// closes.
    pub async fn next_of(&mut self, kind: &str) -> Value {
        self.next_where(kind, |frame| frame["type"] == kind).await
    }

    /// Returns the next frame that satisfies `predicate`, and buffers other frames. Panics if the
    /// connection closes.
    pub async fn next_where(
        &mut self,
        description: &str,
        predicate: impl Fn(&Value) -> bool,
    ) -> Value {
        if let Some(index) = self.skipped.iter().position(&predicate) {
            return self.skipped.remove(index).expect("it is there");
        }
        let deadline = Instant::now() + HANG_TIMEOUT;
        loop {
            match self.read(description, deadline).await {
                Received::Frame(frame) if predicate(&frame) => return frame,
                Received::Frame(frame) => self.skipped.push_back(frame),
                Received::Closed(code) => {
                    panic!(
                        "closed ({code:?}) while waiting for {description}; buffered frames: {:?}",
                        self.skipped
                    )
                }
            }
        }
    }

    /// Reads until the connection closes, and returns the close code.
    pub async fn until_closed(&mut self) -> Option<u16> {
        let deadline = Instant::now() + HANG_TIMEOUT;
        loop {
            if let Received::Closed(code) = self.read("the close", deadline).await {
                return code;
            }
        }
    }
}
