//! The load generator's WebSocket sessions. They do not use the SDK, whose resending, reordering
//! and reconnecting would hide the behaviour being measured.

use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use client::Trust;
use futures_util::{SinkExt as _, StreamExt as _, stream};
use serde::Deserialize;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;
use tokio_tungstenite::tungstenite::{self, Message};
use tokio_tungstenite::{WebSocketStream, client_async_with_config};

/// Maximum number of concurrent connection attempts.
const CONCURRENT_DIALS_MAX: usize = 512;
/// Timeout for opening one session, including retries.
const DIAL_TIMEOUT: Duration = Duration::from_secs(60);
const REDIAL_MIN: Duration = Duration::from_millis(100);
/// Maximum number of frames queued for one socket. When the queue is full, [`Sessions::send`]
/// fails.
const FRAMES_MAX: usize = 1_024;
/// Maximum number of queued arrivals. When the queue is full, sockets are not read.
const ARRIVALS_MAX: usize = 65_536;
/// Kept small, because the WebSocket library zeroes its whole buffer before each read.
pub(super) const READ_BUFFER_BYTES: usize = 2_048;

/// The edge URL and token of a session.
#[derive(Clone)]
pub(crate) struct Login {
    pub(crate) url: String,
    pub(crate) token: String,
}

/// A session's role. Every session receives the responses to its own frames.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Sender,
    /// Also reports the messages and presence changes that it receives.
    Receiver,
}

pub(super) struct Arrival {
    pub(super) session: usize,
    pub(super) at: Instant,
    pub(super) kind: ArrivalKind,
}

/// An event on a session. The numbers are those returned by [`Sessions::next_id`].
#[derive(Debug, PartialEq)]
pub(super) enum ArrivalKind {
    /// An ack, a pong or the end of a sync.
    Response(u64),
    Message(u64),
    /// A presence change of this user.
    Presence(String),
    /// An error frame with this code.
    Rejected(Option<u64>, String),
    Closed,
}

/// A set of open sessions, identified by index. Dropping it disconnects them all.
pub(crate) struct Sessions {
    /// Prefix of every frame ID, so that frames from other clients are ignored.
    prefix: String,
    issued: u64,
    frames: Vec<Option<mpsc::Sender<String>>>,
    /// The resume ticket of each session.
    tickets: Vec<String>,
    /// Number of connection attempts that the edge deferred with `Retry-After`.
    pub(super) deferrals: u64,
    arrivals_tx: mpsc::Sender<Arrival>,
    arrivals: mpsc::Receiver<Arrival>,
    tasks: JoinSet<()>,
}

/// A socket that has received its `hello`.
pub(crate) struct Connected {
    pub(crate) socket: WebSocketStream<net::Stream>,
    pub(crate) hello: Hello,
    deferrals: u64,
}

#[derive(Deserialize)]
pub(crate) struct Hello {
    pub(super) region: String,
    pub(crate) resume: String,
}

impl Default for Sessions {
    fn default() -> Self {
        Self::new()
    }
}

impl Sessions {
    pub(crate) fn new() -> Self {
        let (arrivals_tx, arrivals) = mpsc::channel(ARRIVALS_MAX);
        let prefix = format!("{:x}-", tasks::clock::unix_time().as_micros());
        let (frames, tickets, tasks) = (Vec::new(), Vec::new(), JoinSet::new());
        Self { prefix, issued: 0, frames, tickets, deferrals: 0, arrivals_tx, arrivals, tasks }
    }

    /// Opens one session per login and returns their indices.
    ///
    /// # Errors
    /// Fails if a session is rejected permanently or does not receive `hello` in time.
    pub(crate) async fn open(
        &mut self,
        trust: &Trust,
        logins: &[Login],
        role: Role,
    ) -> anyhow::Result<Range<usize>> {
        let indices = self.frames.len()..self.frames.len() + logins.len();
        self.frames.resize(indices.end, None);
        self.tickets.resize(indices.end, String::new());
        let dials = stream::iter(indices.clone().zip(logins));
        let dials =
            dials.map(|(session, login)| async move { (session, dial(trust, login).await) });
        let mut dials = dials.buffer_unordered(CONCURRENT_DIALS_MAX);
        while let Some((session, dialled)) = dials.next().await {
            let Connected { socket, hello, deferrals } = dialled?;
            let (frames, frames_rx) = mpsc::channel(FRAMES_MAX);
            if matches!(role, Role::Receiver) {
                // An edge holds back events until the first frame.
                frames.try_send(r#"{"type":"ping"}"#.to_owned())?;
            }
            (self.frames[session], self.tickets[session]) = (Some(frames), hello.resume);
            self.deferrals += deferrals;
            let (prefix, arrivals_tx) = (self.prefix.clone(), self.arrivals_tx.clone());
            self.tasks
                .spawn(Reader { session, role, prefix, arrivals_tx }.serve(socket, frames_rx));
        }
        Ok(indices)
    }

    /// Returns the next frame number and the ID that identifies the frame's responses.
    pub(super) fn next_id(&mut self) -> (u64, String) {
        self.issued += 1;
        (self.issued, format!("{}{}", self.prefix, self.issued))
    }

    /// Queues a frame. Returns `false` if the session is closed or its queue is full.
    pub(crate) fn send(&self, session: usize, frame: String) -> bool {
        self.frames[session].as_ref().is_some_and(|frames| frames.try_send(frame).is_ok())
    }

    /// Waits for the next arrival on any session. Cancel safe.
    pub(super) async fn next(&mut self) -> Arrival {
        self.arrivals.recv().await.expect("`self` holds a sender")
    }

    /// Drops every socket without a close handshake and resets the set. Returns the resume tickets.
    pub(super) async fn disconnect_all(&mut self) -> Vec<String> {
        self.tasks.shutdown().await;
        std::mem::take(self).tickets
    }
}

/// Connects and waits for `hello`. Retries if the edge responds with 503 and `Retry-After`.
///
/// # Errors
/// See [`Sessions::open`].
pub(crate) async fn dial(trust: &Trust, login: &Login) -> anyhow::Result<Connected> {
    let attempts = async {
        let mut deferrals = 0;
        let mut socket = loop {
            match Box::pin(upgrade(trust, login)).await? {
                Ok(socket) => break socket,
                Err(wait) => tokio::time::sleep(wait.max(REDIAL_MIN)).await,
            }
            deferrals += 1;
        };
        #[derive(Deserialize)]
        struct HelloFrame {
            payload: Hello,
        }
        let text =
            socket.next().await.context("the connection closed before hello")??.into_text()?;
        let HelloFrame { payload: hello } =
            serde_json::from_str(&text).context("the first frame was not hello")?;
        anyhow::Ok(Connected { socket, hello, deferrals })
    };
    let dialled = tokio::time::timeout(DIAL_TIMEOUT, attempts).await.map_err(anyhow::Error::from);
    dialled.flatten().with_context(|| format!("failed to open a session at {}", login.url))
}

/// Attempts a WebSocket upgrade. Returns the socket, or the delay before the next attempt.
async fn upgrade(
    trust: &Trust,
    login: &Login,
) -> anyhow::Result<Result<WebSocketStream<net::Stream>, Duration>> {
    let stream = client::http::connect(&net::OsNet, trust, &login.url).await?;
    let mut request =
        format!("{}/v1/stream", login.url.replacen("http", "ws", 1)).into_client_request()?;
    let bearer = format!("Bearer {}", login.token)
        .parse()
        .context("the token is not a valid header value")?;
    request.headers_mut().insert(http::header::AUTHORIZATION, bearer);
    let config = WebSocketConfig::default().read_buffer_size(READ_BUFFER_BYTES);
    match client_async_with_config(request, stream, Some(config)).await {
        Ok((socket, _)) => Ok(Ok(socket)),
        Err(tungstenite::Error::Http(response)) => {
            let retry_after = response.headers().get(http::header::RETRY_AFTER);
            let seconds = retry_after.and_then(|value| value.to_str().ok()?.parse().ok());
            match seconds {
                Some(seconds) if response.status() == 503 => Ok(Err(Duration::from_secs(seconds))),
                _ => {
                    let body = String::from_utf8_lossy(response.body().as_deref().unwrap_or(&[]));
                    bail!(
                        "status {} {}",
                        response.status().as_u16(),
                        control_api::text::sanitize(&body)
                    )
                }
            }
        }
        Err(error) => Err(error.into()),
    }
}

struct Reader {
    session: usize,
    role: Role,
    prefix: String,
    arrivals_tx: mpsc::Sender<Arrival>,
}

/// The few fields of a frame that the load generator and the bare server read.
#[derive(Deserialize)]
pub(super) struct Frame<'a> {
    #[serde(rename = "type")]
    pub(super) kind: &'a str,
    pub(super) id: Option<&'a str>,
    pub(super) conversation_id: Option<&'a str>,
    pub(super) client_msg_id: Option<&'a str>,
    re: Option<&'a str>,
    #[serde(default, borrow)]
    payload: Payload<'a>,
}

#[derive(Default, Deserialize)]
struct Payload<'a> {
    client_msg_id: Option<&'a str>,
    user_id: Option<String>,
    code: Option<&'a str>,
}

impl Reader {
    async fn serve(
        self,
        mut socket: WebSocketStream<net::Stream>,
        mut frames: mpsc::Receiver<String>,
    ) {
        loop {
            tokio::select! {
                frame = frames.recv() => {
                    let Some(frame) = frame else { return };
                    if socket.send(Message::text(frame)).await.is_err() {
                        break;
                    }
                }
                message = socket.next() => match message {
                    Some(Ok(Message::Text(text))) => {
                        if let Some(kind) = self.read(&text) {
                            self.report(kind).await;
                        }
                    }
                    Some(Ok(_)) => {}
                    Some(Err(_)) | None => break,
                }
            }
        }
        self.report(ArrivalKind::Closed).await;
    }

    async fn report(&self, kind: ArrivalKind) {
        // The receiver is dropped when the run ends.
        let _ = self
            .arrivals_tx
            .send(Arrival { session: self.session, at: Instant::now(), kind })
            .await;
    }

    fn read(&self, text: &str) -> Option<ArrivalKind> {
        let frame: Frame<'_> = serde_json::from_str(text).ok()?;
        let id = frame.re.or(frame.client_msg_id).or(frame.payload.client_msg_id);
        let number = id.and_then(|id| id.strip_prefix(&self.prefix)?.parse().ok());
        match (frame.kind, self.role) {
            ("message.ack" | "pong" | "sync.done", _) => number.map(ArrivalKind::Response),
            ("message.new", Role::Receiver) => number.map(ArrivalKind::Message),
            ("presence", Role::Receiver) => frame.payload.user_id.map(ArrivalKind::Presence),
            ("error", _) => Some(ArrivalKind::Rejected(number, frame.payload.code?.to_owned())),
            _ => None,
        }
    }
}
