//! HTTP client for groups, members, history and the inbox, with failover between edges.
//!
//! A request goes to the preferred edge first. If that edge is unreachable or returns a retryable
//! error, the request moves on to the next, until it gets a response or
//! [`crate::Options::http_timeout`] elapses. Requests are safe to retry, with one exception: if the
//! response is lost, a second, unused hook, bot or upload may be left behind.

mod accounts;
mod encryption;
mod groups;
mod hooks;
mod media;
mod moderation;
mod people;
mod push;
mod read_state;
mod rights;
mod search;
mod streaming;
mod threads;
mod transport;

use std::sync::Arc;
use std::time::Duration;

use ::http::{Method, Request, Response, StatusCode};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use hyper::body::Incoming;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use wire::client::event::MessagePayload;
use wire::client::http::{
    EditMessage, HistoryResponse, InboxEntry, InboxResponse, ReceiptsResponse,
};
use wire::client::http::{Problem, StreamTokenRequest, StreamTokenResponse};
use wire::{ClientMsgId, ConversationId, ErrorCode};

use crate::rotation::Rotation;
use crate::state::State;
use crate::{Ack, Endpoints, Tokens, Trust};
pub(crate) use encryption::{Encryption, NO_KEYS, conceal, conceal_message};
pub use hooks::{Bot, DeliveryError, Hook, Subscription, SubscriptionTest};
pub use media::TransferError;
pub use moderation::{Evidence, Report, ReportAction, ReportPage};
pub use push::{PushAddress, WebPushKeys, WebPushSubscription};
pub use search::{Hit, Search, SearchPage};
pub use transport::connect;
pub(crate) use transport::{CallResult, Transport};

/// Timeout of one attempt at one edge. Longer than an edge waits for a shard takeover.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(20);
/// An edge that the session has left counts as silent if it does not respond within this time.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(2);

/// An error from an HTTP request.
#[derive(Clone, Debug, thiserror::Error)]
pub enum HttpError {
    /// The edge rejected the request permanently. Nothing was changed.
    #[error("{code}: {detail}")]
    Refused {
        /// Machine-readable error code.
        code: ErrorCode,
        /// Human-readable description.
        detail: String,
    },
    /// The request did not succeed at any edge in time. It may or may not have taken effect.
    #[error("no edge responded within {seconds} s: {last}", seconds = .timeout.as_secs())]
    TimedOut {
        /// The total time allowed for the request.
        timeout: Duration,
        /// The error from the last attempt.
        last: String,
    },
    /// The response violates the protocol. The request may or may not have taken effect.
    #[error("{url} returned a malformed response with status {status}")]
    Garbled {
        /// The URL of the edge.
        url: String,
        /// The HTTP status code.
        status: u16,
    },
}

/// A client for the HTTP API. It can also be used on its own, without a session. Cheap to clone.
#[derive(Clone)]
pub struct Http {
    transport: Transport,
    endpoints: Arc<dyn Endpoints>,
    tokens: Arc<dyn Tokens>,
    timeout: Duration,
    backoff_max: Duration,
    encryption: Option<Arc<dyn Encryption>>,
    /// Whether `rate_limited` is final.
    fails_if_limited: bool,
    /// The state of the session whose edge the requests follow.
    session: Option<watch::Receiver<State>>,
}

impl std::fmt::Debug for Http {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Http").field("timeout", &self.timeout).finish_non_exhaustive()
    }
}

/// The outcome of one attempt.
enum Outcome {
    Done(Bytes),
    Final(HttpError),
    Elsewhere { reason: String, alternatives: Vec<String>, retry_after: Option<Duration> },
}

/// The part of the client's options that applies to HTTP requests.
pub(crate) struct Settings {
    pub(crate) net: Arc<dyn net::Net>,
    pub(crate) trust: Trust,
    pub(crate) endpoints: Arc<dyn Endpoints>,
    pub(crate) tokens: Arc<dyn Tokens>,
    pub(crate) timeout: Duration,
    pub(crate) backoff_max: Duration,
}

impl Http {
    pub(crate) fn with_settings(settings: Settings) -> Self {
        let Settings { net, trust, endpoints, tokens, timeout, backoff_max } = settings;
        let transport = Transport::new(net, trust);
        Self {
            transport,
            endpoints,
            tokens,
            timeout,
            backoff_max,
            encryption: None,
            fails_if_limited: false,
            session: None,
        }
    }

    /// Returns a client whose waiting requests follow this session to another edge.
    pub(crate) fn following(self, session: watch::Receiver<State>) -> Self {
        Self { session: Some(session), ..self }
    }

    /// Returns a copy that uses different edges, for example to query a specific region.
    #[must_use]
    pub fn at(&self, endpoints: Arc<dyn Endpoints>) -> Self {
        Self { endpoints, session: None, ..self.clone() }
    }

    /// Returns a copy whose requests act as `user`. It shares this client's connections. The
    /// requests are `forbidden` unless the token is that of `app:`, the application's backend.
    #[must_use]
    pub fn acting_as(&self, user: &wire::UserId) -> Self {
        let mut acting = self.clone();
        acting.transport.acting_user = Some(encode(user.as_str()).into());
        acting
    }

    /// Fetches a page of a thread: the root message, then its replies. The bounds work as in
    /// [`Http::history`].
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn thread(
        &self,
        conversation: ConversationId,
        root: u64,
        before: Option<u64>,
        after: Option<u64>,
        limit: u16,
    ) -> Result<HistoryResponse, HttpError> {
        let path = format!("/v1/conversations/{conversation}/threads/{root}/messages");
        self.page(conversation, &page_path(path, before, after, limit)).await
    }

    /// Fetches a page of messages, oldest first. Without `before` or `after`, fetches the newest
    /// page.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn history(
        &self,
        conversation: ConversationId,
        before: Option<u64>,
        after: Option<u64>,
        limit: u16,
    ) -> Result<HistoryResponse, HttpError> {
        let path = format!("/v1/conversations/{conversation}/messages");
        self.page(conversation, &page_path(path, before, after, limit)).await
    }

    /// Fetches the members' receipts. In a conversation with more than 200 members, returns only
    /// the user's own. In an encrypted one, it needs keys, and each receipt ends before the first
    /// message that the member cannot read.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn receipts(
        &self,
        conversation: ConversationId,
    ) -> Result<ReceiptsResponse, HttpError> {
        if conversation.is_encrypted() {
            return self.device()?.whole_receipts(conversation).await;
        }
        self.unchecked_receipts(conversation).await
    }

    /// Edits one of the user's messages. Retries with the same `client_msg_id` count as one edit.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn edit(
        &self,
        conversation: ConversationId,
        seq: u64,
        edit: &EditMessage,
    ) -> Result<Ack, HttpError> {
        if conversation.is_encrypted() && edit.ciphertext.is_none() {
            return self.device()?.edit(conversation, seq, edit).await;
        }
        let path = format!("/v1/conversations/{conversation}/messages/{seq}");
        self.request(Method::PATCH, &path, Some(json_body(edit))).await
    }

    /// Deletes a message. Users can delete their own messages, and admins can delete any message.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn delete(
        &self,
        conversation: ConversationId,
        seq: u64,
        client_msg_id: &ClientMsgId,
    ) -> Result<Ack, HttpError> {
        let path = format!(
            "/v1/conversations/{conversation}/messages/{seq}?client_msg_id={client_msg_id}"
        );
        self.request(Method::DELETE, &path, None).await
    }

    /// Adds a reaction to a message, or removes it if `active` is false.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn react(
        &self,
        conversation: ConversationId,
        seq: u64,
        emoji: &str,
        active: bool,
    ) -> Result<Ack, HttpError> {
        let emoji = encode(emoji);
        let path = format!("/v1/conversations/{conversation}/messages/{seq}/reactions/{emoji}");
        let method = if active { Method::PUT } else { Method::DELETE };
        self.request(method, &path, None).await
    }

    /// Fetches all messages after `after`, oldest first, following pagination.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn history_after(
        &self,
        conversation: ConversationId,
        mut after: u64,
    ) -> Result<Vec<MessagePayload>, HttpError> {
        let mut all = Vec::new();
        loop {
            let page = self
                .history(conversation, None, Some(after), wire::limits::HISTORY_PAGE_MAX)
                .await?;
            let Some(last) = page.messages.last().map(|message| message.seq) else {
                return Ok(all);
            };
            all.extend(page.messages);
            // Stop if a page makes no progress, which would otherwise loop forever.
            if !page.has_more || last <= after {
                return Ok(all);
            }
            after = last;
        }
    }

    /// Fetches all of the user's conversations, following pagination.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn inbox(&self) -> Result<Vec<InboxEntry>, HttpError> {
        let base = format!("/v1/inbox?limit={}", wire::limits::INBOX_PAGE_MAX);
        let mut page: InboxResponse = self.get(&base).await?;
        let mut all = page.conversations;
        while let Some(cursor) = page.next.take() {
            page = self.get(&format!("{base}&cursor={}", encode(&cursor))).await?;
            all.append(&mut page.conversations);
        }
        self.check_inbox(all).await
    }

    /// Requests a stream token for a device from the edge at `url`, without retrying.
    pub(crate) async fn stream_token(
        &self,
        url: &str,
        identity: &str,
        device: &str,
    ) -> Result<String, CallResult> {
        let request = StreamTokenRequest { device_id: Some(device.to_owned()) };
        let answer = self
            .transport
            .call(url, Method::POST, "/v1/ws/token", identity, Some(json_body(&request)))
            .await;
        match answer {
            CallResult::Responded { status, body } if status.is_success() => {
                match serde_json::from_slice::<StreamTokenResponse>(&body) {
                    Ok(response) => Ok(response.token),
                    Err(_) => Err(CallResult::Responded { status, body }),
                }
            }
            other => Err(other),
        }
    }

    async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, HttpError> {
        self.request(Method::POST, path, Some(json_body(body))).await
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, HttpError> {
        self.request(Method::GET, path, None).await
    }

    /// Sends a request and discards the response body.
    async fn request_empty(&self, method: Method, path: &str) -> Result<(), HttpError> {
        self.request_raw(method, path, None).await.map(drop)
    }

    async fn request<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<Bytes>,
    ) -> Result<T, HttpError> {
        let (url, response) = self.request_raw(method, path, body).await?;
        serde_json::from_slice(&response).map_err(|_| HttpError::Garbled { url, status: 200 })
    }

    /// Sends a request with failover. Returns the URL of the responding edge and the response body.
    fn request_raw<'a>(
        &'a self,
        method: Method,
        path: &'a str,
        body: Option<Bytes>,
    ) -> BoxFuture<'a, Result<(String, Bytes), HttpError>> {
        Box::pin(async move {
            let deadline = Instant::now() + self.timeout;
            let mut rotation = Rotation::new(Duration::from_millis(100), self.backoff_max);
            let mut last = "no edge is known".to_owned();
            loop {
                rotation.begin_round(self.endpoints.edges().await);
                let mut pause = None;
                while let Some(url) = rotation.next() {
                    let remaining = deadline.saturating_duration_since(Instant::now());
                    if remaining.is_zero() {
                        return Err(HttpError::TimedOut { timeout: self.timeout, last });
                    }
                    let attempt = async {
                        tokio::select! {
                            biased;
                            outcome = self.attempt(&url, &method, path, body.clone()) => outcome,
                            Some(outcome) = self.replaced(&url) => outcome,
                        }
                    };
                    match timeout(ATTEMPT_TIMEOUT.min(remaining), attempt).await {
                        Ok(Outcome::Done(bytes)) => return Ok((url, bytes)),
                        Ok(Outcome::Final(error)) => return Err(error),
                        Ok(Outcome::Elsewhere { reason, alternatives, retry_after }) => {
                            last = format!("{url}: {reason}");
                            pause = pause.max(retry_after);
                            rotation.suggest(&url, &alternatives);
                        }
                        Err(_) => {
                            last = format!(
                                "{url}: no response within {} s",
                                ATTEMPT_TIMEOUT.min(remaining).as_secs()
                            )
                        }
                    }
                }
                let pause =
                    rotation.next_backoff(0.5).max(pause.unwrap_or_default()).min(self.backoff_max);
                if Instant::now() + pause >= deadline {
                    return Err(HttpError::TimedOut { timeout: self.timeout, last });
                }
                sleep(pause).await;
            }
        })
    }

    /// Completes when a session has started at another edge and `url` is silent. An attempt at an
    /// edge that responds goes on, because a repeat could take effect twice. Returns `None` if there
    /// is no session to follow.
    async fn replaced(&self, url: &str) -> Option<Outcome> {
        let mut session = self.session.clone()?;
        session.mark_unchanged();
        let edge = loop {
            session.changed().await.ok()?;
            let State::Connected { edge, .. } = session.borrow().clone() else { continue };
            let probe = || self.transport.call(url, Method::GET, "/v1/config", "", None);
            if edge != url && timeout(SILENCE_TIMEOUT, probe()).await.is_err() {
                break edge;
            }
        };
        let reason = "no response, and the session has moved".to_owned();
        Some(Outcome::Elsewhere { reason, alternatives: vec![edge], retry_after: None })
    }

    async fn attempt(
        &self,
        url: &str,
        method: &Method,
        path: &str,
        body: Option<Bytes>,
    ) -> Outcome {
        let retry = |reason: String| Outcome::Elsewhere {
            reason,
            alternatives: Vec::new(),
            retry_after: None,
        };
        let token = match self.tokens.token().await {
            Ok(token) => token,
            Err(error) => return retry(error.to_string()),
        };
        match self.transport.call(url, method.clone(), path, &token, body).await {
            CallResult::NoResponse(reason) => retry(reason),
            CallResult::Responded { status, body } if status.is_success() => Outcome::Done(body),
            CallResult::Responded { status: StatusCode::UNAUTHORIZED, .. }
                if self.tokens.discard(&token) =>
            {
                retry("the token was rejected".to_owned())
            }
            CallResult::Responded { status, body } => {
                classify_error(url, status, &body, self.fails_if_limited)
            }
        }
    }
}

/// A minimal HTTP client for endpoints outside the chat protocol, such as a local mesh's control
/// API and the admin listeners.
#[derive(Clone)]
pub struct Plain(Transport);

impl Plain {
    /// Creates a client that connects on the first request.
    #[must_use]
    pub fn new(net: Arc<dyn net::Net>) -> Self {
        Self(Transport::new(net, Trust::system()))
    }

    /// Sends one request without retrying. Returns the status and body, even for an error status.
    ///
    /// # Errors
    /// Returns a human-readable description if no response was received. The request may or may not
    /// have taken effect.
    pub fn call<'a>(
        &'a self,
        method: Method,
        url: &'a str,
        path: &'a str,
        bearer: &'a str,
    ) -> BoxFuture<'a, Result<(StatusCode, Bytes), String>> {
        Box::pin(async move {
            match self.0.call(url, method, path, bearer, None).await {
                CallResult::Responded { status, body } => Ok((status, body)),
                CallResult::NoResponse(reason) => Err(reason),
            }
        })
    }

    /// Sends a request with an absolute URI once, and returns the response with a streaming body.
    ///
    /// # Errors
    /// Returns a description of the failure if no response head arrives.
    pub fn send(
        &self,
        request: Request<Bytes>,
    ) -> BoxFuture<'_, Result<Response<Incoming>, String>> {
        Box::pin(self.0.open(request))
    }
}

fn classify_error(url: &str, status: StatusCode, body: &[u8], fails_if_limited: bool) -> Outcome {
    match serde_json::from_slice::<Problem>(body) {
        Ok(Problem { code: code @ ErrorCode::RateLimited, detail, .. }) if fails_if_limited => {
            Outcome::Final(HttpError::Refused { code, detail })
        }
        Ok(problem) if should_retry(problem.code, &problem.alternatives) => Outcome::Elsewhere {
            reason: format!("{}: {}", problem.code, problem.detail),
            alternatives: problem.alternatives,
            retry_after: problem.retry_after_ms.map(Duration::from_millis),
        },
        Ok(Problem { code, detail, .. }) => Outcome::Final(HttpError::Refused { code, detail }),
        Err(_) if status.is_server_error() => Outcome::Elsewhere {
            reason: format!("status {}", status.as_u16()),
            alternatives: Vec::new(),
            retry_after: None,
        },
        Err(_) => {
            Outcome::Final(HttpError::Garbled { url: url.to_owned(), status: status.as_u16() })
        }
    }
}

/// Returns whether a retry, at another edge or later at the same one, may succeed. `internal` is
/// retried because it means that the outcome is unknown.
pub(crate) fn should_retry(code: ErrorCode, alternatives: &[String]) -> bool {
    match code {
        ErrorCode::WrongZone => !alternatives.is_empty(),
        ErrorCode::TokenExpired | ErrorCode::Internal => true,
        code => code.is_retryable(),
    }
}

/// Appends the pagination parameters for messages to `path`.
fn page_path(path: String, before: Option<u64>, after: Option<u64>, limit: u16) -> String {
    let mut path = format!("{path}?limit={limit}");
    before.inspect(|seq| path += &format!("&before={seq}"));
    after.inspect(|seq| path += &format!("&after={seq}"));
    path
}

fn json_body(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).expect("plain data in memory always serializes").into()
}

/// Percent-encodes a query string value.
#[must_use]
pub fn encode(text: &str) -> String {
    use std::fmt::Write as _;
    text.bytes().fold(String::new(), |mut out, byte| {
        if byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte) {
            out.push(char::from(byte));
        } else {
            write!(out, "%{byte:02X}").expect("writing to a String cannot fail");
        }
        out
    })
}
