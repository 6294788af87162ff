//! The generator's WebSockets. They are not the SDK's, which would resend, reorder and reconnect,
//! and so hide what is to be measured.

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

/// Connections that are being opened at any time.
const DIALS_AT_ONCE: usize = 512;
/// For one session, with all its attempts.
const DIAL_TIMEOUT: Duration = Duration::from_secs(60);
const REDIAL_MIN: Duration = Duration::from_millis(100);
/// Frames that wait for one socket. When full, [`Sessions::send`] fails.
const FRAMES_MAX: usize = 1_024;
/// Arrivals that wait to be counted. When full, sockets are not read.
const ARRIVALS_MAX: usize = 65_536;
/// The library clears its whole buffer before each read.
pub(super) const READ_BUFFER_BYTES: usize = 2_048;

/// Where a session connects, and as whom.
#[derive(Clone)]
pub(crate) struct Login {
    pub(super) url: String,
    pub(super) token: String,
}

/// What a session is there for. Each gets the answers to its own frames.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Sender,
    /// Its messages and changes of presence are counted.
    Receiver,
}

pub(super) struct Arrival {
    pub(super) session: usize,
    pub(super) at: Instant,
    pub(super) what: ArrivalKind,
}

/// Numbers are those of [`Sessions::next_id`].
#[derive(Debug, PartialEq)]
pub(super) enum ArrivalKind {
    /// An ack, a pong or the end of a sync.
    Answer(u64),
    Message(u64),
    /// Of this user.
    Presence(String),
    /// With this code.
    Refusal(Option<u64>, String),
    Closed,
}

/// Open sessions, known by number. All are cut when this is dropped.
pub(super) struct Sessions {
    /// Begins every id, so that the frames of others are not counted.
    prefix: String,
    issued: u64,
    frames: Vec<Option<mpsc::Sender<String>>>,
    /// The resume ticket of each.
    tickets: Vec<String>,
    /// How often a session was told to come later.
    pub(super) put_off: u64,
    tell: mpsc::Sender<Arrival>,
    arrivals: mpsc::Receiver<Arrival>,
    tasks: JoinSet<()>,
}

pub(super) struct Connected {
    socket: WebSocketStream<net::Stream>,
    pub(super) hello: Hello,
    put_off: u64,
}

#[derive(Deserialize)]
pub(super) struct Hello {
    pub(super) region: String,
    resume: String,
}

impl Sessions {
    pub(super) fn new() -> Self {
        let (tell, arrivals) = mpsc::channel(ARRIVALS_MAX);
        let prefix = format!("{:x}-", tasks::clock::unix_time().as_micros());
        let (frames, tickets, tasks) = (Vec::new(), Vec::new(), JoinSet::new());
        Self { prefix, issued: 0, frames, tickets, put_off: 0, tell, arrivals, tasks }
    }

    /// Opens one for each login, and returns their numbers.
    ///
    /// # Errors
    /// When one is refused for good, or gets no `hello` in time.
    pub(super) async fn open(
        &mut self,
        trust: &Trust,
        logins: &[Login],
        role: Role,
    ) -> anyhow::Result<Range<usize>> {
        let numbers = self.frames.len()..self.frames.len() + logins.len();
        self.frames.resize(numbers.end, None);
        self.tickets.resize(numbers.end, String::new());
        let dials = stream::iter(numbers.clone().zip(logins));
        let dials =
            dials.map(|(session, login)| async move { (session, dial(trust, login).await) });
        let mut dials = dials.buffer_unordered(DIALS_AT_ONCE);
        while let Some((session, dialled)) = dials.next().await {
            let Connected { socket, hello, put_off } = dialled?;
            let (frames, waiting) = mpsc::channel(FRAMES_MAX);
            (self.frames[session], self.tickets[session]) = (Some(frames), hello.resume);
            self.put_off += put_off;
            let (prefix, tell) = (self.prefix.clone(), self.tell.clone());
            self.tasks.spawn(Reader { session, role, prefix, tell }.serve(socket, waiting));
        }
        Ok(numbers)
    }

    /// A number for a frame, and the id under which its answers are recognised.
    pub(super) fn next_id(&mut self) -> (u64, String) {
        self.issued += 1;
        (self.issued, format!("{}{}", self.prefix, self.issued))
    }

    /// False when the session is closed, or too many frames wait for it.
    pub(super) fn send(&self, session: usize, frame: String) -> bool {
        self.frames[session].as_ref().is_some_and(|frames| frames.try_send(frame).is_ok())
    }

    /// Cancel safe.
    pub(super) async fn next(&mut self) -> Arrival {
        self.arrivals.recv().await.expect("a sender is kept")
    }

    /// Drops every socket without a word, and begins anew. Returns their resume tickets.
    pub(super) async fn cut(&mut self) -> Vec<String> {
        self.tasks.shutdown().await;
        std::mem::replace(self, Self::new()).tickets
    }
}

/// Connects and waits for `hello`. It comes again when the edge says so.
pub(super) async fn dial(trust: &Trust, login: &Login) -> anyhow::Result<Connected> {
    let attempts = async {
        let mut put_off = 0;
        let mut socket = loop {
            match Box::pin(upgrade(trust, login)).await? {
                Ok(socket) => break socket,
                Err(wait) => tokio::time::sleep(wait.max(REDIAL_MIN)).await,
            }
            put_off += 1;
        };
        #[derive(Deserialize)]
        struct HelloFrame {
            payload: Hello,
        }
        let text = socket.next().await.context("it hung up before hello")??.into_text()?;
        let HelloFrame { payload: hello } =
            serde_json::from_str(&text).context("it said no hello")?;
        anyhow::Ok(Connected { socket, hello, put_off })
    };
    let dialled = tokio::time::timeout(DIAL_TIMEOUT, attempts).await.map_err(anyhow::Error::from);
    dialled.flatten().with_context(|| format!("no session at {}", login.url))
}

/// The socket, or how long to wait before the next attempt.
async fn upgrade(
    trust: &Trust,
    login: &Login,
) -> anyhow::Result<Result<WebSocketStream<net::Stream>, Duration>> {
    let stream = client::http::connect(&net::OsNet, trust, &login.url).await?;
    let mut request =
        format!("{}/v1/stream", login.url.replacen("http", "ws", 1)).into_client_request()?;
    let bearer = format!("Bearer {}", login.token).parse().context("the token is none")?;
    request.headers_mut().insert(http::header::AUTHORIZATION, bearer);
    let config = WebSocketConfig::default().read_buffer_size(READ_BUFFER_BYTES);
    match client_async_with_config(request, stream, Some(config)).await {
        Ok((socket, _)) => Ok(Ok(socket)),
        Err(tungstenite::Error::Http(answer)) => {
            let after = answer.headers().get(http::header::RETRY_AFTER);
            let seconds = after.and_then(|value| value.to_str().ok()?.parse().ok());
            match seconds {
                Some(seconds) if answer.status() == 503 => Ok(Err(Duration::from_secs(seconds))),
                _ => {
                    let body = String::from_utf8_lossy(answer.body().as_deref().unwrap_or(&[]));
                    bail!("status {} {}", answer.status().as_u16(), cli_io::text::sanitize(&body))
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
    tell: mpsc::Sender<Arrival>,
}

/// The little of a frame that is read, by the generator and by the bare server.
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
                        if let Some(what) = self.read(&text) {
                            self.report(what).await;
                        }
                    }
                    Some(Ok(_)) => {}
                    Some(Err(_)) | None => break,
                }
            }
        }
        self.report(ArrivalKind::Closed).await;
    }

    async fn report(&self, what: ArrivalKind) {
        // Nobody listens any more when the run is over.
        let _ = self.tell.send(Arrival { session: self.session, at: Instant::now(), what }).await;
    }

    fn read(&self, text: &str) -> Option<ArrivalKind> {
        let frame: Frame<'_> = serde_json::from_str(text).ok()?;
        let id = frame.re.or(frame.client_msg_id).or(frame.payload.client_msg_id);
        let number = id.and_then(|id| id.strip_prefix(&self.prefix)?.parse().ok());
        match (frame.kind, self.role) {
            ("message.ack" | "pong" | "sync.done", _) => number.map(ArrivalKind::Answer),
            ("message.new", Role::Receiver) => number.map(ArrivalKind::Message),
            ("presence", Role::Receiver) => frame.payload.user_id.map(ArrivalKind::Presence),
            ("error", _) => Some(ArrivalKind::Refusal(number, frame.payload.code?.to_owned())),
            _ => None,
        }
    }
}
