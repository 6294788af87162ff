//! A single connection attempt to one edge: token, DNS lookup, TCP, TLS, WebSocket upgrade and
//! `hello`.

use std::time::Duration;

use ::http::{HeaderValue, Request, header};
use futures_util::StreamExt as _;
use tokio::time::{Instant, timeout_at};
use tokio_tungstenite::tungstenite::handshake::client::generate_key;
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;
use tokio_tungstenite::tungstenite::{self, Message};
use tokio_tungstenite::{WebSocketStream, client_async_with_config};
use wire::ErrorCode;
use wire::client::SUBPROTOCOL;
use wire::client::event::{self, Event, Hello};
use wire::client::http::Problem;

use crate::endpoint::authority;
use crate::http::{CallResult, Http};
use crate::{Options, TokenError};

/// Maximum size of a received frame, in bytes. Fits a page of 1,000 group members with headroom.
const FRAME_BYTES: usize = 4 * 1024 * 1024;
/// Buffer size per session, in bytes. Kept small because tests run thousands of clients.
const BUFFER_BYTES: usize = 16 * 1024;

/// A session whose `hello` frame has been received.
pub(crate) struct Session {
    pub(crate) url: String,
    pub(crate) socket: WebSocketStream<net::Stream>,
    pub(crate) hello: Hello,
    /// The identity token. The session ends when it expires.
    pub(crate) identity: String,
}

/// A connection whose edge has accepted the upgrade.
pub(crate) struct Upgraded {
    url: String,
    socket: WebSocketStream<net::Stream>,
    identity: String,
    deadline: Instant,
}

impl Upgraded {
    pub(crate) async fn hello(self) -> Result<Session, DialError> {
        let Self { url, mut socket, identity, deadline } = self;
        match timeout_at(deadline, socket.next()).await {
            Ok(Some(Ok(Message::Text(text)))) => match event::parse(&text) {
                Ok((_, Event::Hello(hello))) => Ok(Session { url, socket, hello, identity }),
                _ => Err(DialError::Unreachable("the first frame was not a hello".into())),
            },
            Ok(_) => Err(DialError::Unreachable("connection closed before the hello frame".into())),
            Err(_) => Err(DialError::Unreachable("timed out waiting for the hello frame".into())),
        }
    }
}

/// An error from a connection attempt.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DialError {
    #[error(transparent)]
    Token(#[from] TokenError),
    #[error("{0}")]
    Unreachable(String),
    #[error("{code}: {detail}")]
    Refused {
        code: ErrorCode,
        detail: String,
        alternatives: Vec<String>,
        retry_after: Option<Duration>,
    },
}

pub(crate) async fn dial(options: &Options, http: &Http, url: &str) -> Result<Upgraded, DialError> {
    let deadline = Instant::now() + options.dial_timeout;
    let attempt = async {
        let identity = options.tokens.token().await?;
        match upgrade(options, http, url, identity.clone()).await {
            Ok(socket) => Ok(Upgraded { url: url.to_owned(), socket, identity, deadline }),
            Err(DialError::Refused {
                code: ErrorCode::Unauthenticated | ErrorCode::TokenExpired,
                detail,
                ..
            }) if options.tokens.discard(&identity) => Err(DialError::Unreachable(detail)),
            Err(error) => Err(error),
        }
    };
    timeout_at(deadline, attempt).await.unwrap_or_else(|_| {
        let timeout_ms = options.dial_timeout.as_millis();
        Err(DialError::Unreachable(format!("no response within {timeout_ms} ms")))
    })
}

async fn upgrade(
    options: &Options,
    http: &Http,
    url: &str,
    identity: String,
) -> Result<WebSocketStream<net::Stream>, DialError> {
    let token = match &options.device {
        None => identity,
        Some(device) => match http.stream_token(url, &identity, device.as_str()).await {
            Ok(token) => token,
            Err(CallResult::NoResponse(reason)) => return Err(DialError::Unreachable(reason)),
            Err(CallResult::Responded { status, body }) => {
                return Err(parse_rejection(status.as_u16(), &body, None));
            }
        },
    };
    let request = upgrade_request(url, &token)?;
    let unreachable = |error: std::io::Error| DialError::Unreachable(error.to_string());
    let stream =
        crate::http::connect(&*options.net, &options.trust, url).await.map_err(unreachable)?;
    let config = WebSocketConfig::default()
        .read_buffer_size(BUFFER_BYTES)
        .write_buffer_size(BUFFER_BYTES)
        .max_message_size(Some(FRAME_BYTES))
        .max_frame_size(Some(FRAME_BYTES));
    let (socket, _) = client_async_with_config(request, stream, Some(config)).await.map_err(
        |error| match error {
            tungstenite::Error::Http(response) => {
                let retry_after = response
                    .headers()
                    .get(header::RETRY_AFTER)
                    .and_then(|value| value.to_str().ok());
                let retry_after =
                    retry_after.and_then(|text| text.parse().ok()).map(Duration::from_secs);
                parse_rejection(
                    response.status().as_u16(),
                    response.body().as_deref().unwrap_or_default(),
                    retry_after,
                )
            }
            error => DialError::Unreachable(error.to_string()),
        },
    )?;
    Ok(socket)
}

fn upgrade_request(url: &str, token: &str) -> Result<Request<()>, DialError> {
    let edge =
        authority(url).map_err(|reason| DialError::Unreachable(format!("{url} {reason}")))?;
    let mut bearer =
        HeaderValue::try_from(format!("Bearer {token}")).map_err(|_| DialError::Refused {
            code: ErrorCode::Unauthenticated,
            detail: "the token contains invalid characters".into(),
            alternatives: Vec::new(),
            retry_after: None,
        })?;
    bearer.set_sensitive(true);
    Request::get(format!("ws://{}/v1/stream", edge.text))
        .header(header::HOST, &edge.text)
        .header(header::CONNECTION, "Upgrade")
        .header(header::UPGRADE, "websocket")
        .header(header::SEC_WEBSOCKET_VERSION, "13")
        .header(header::SEC_WEBSOCKET_KEY, generate_key())
        .header(header::SEC_WEBSOCKET_PROTOCOL, SUBPROTOCOL)
        .header(header::AUTHORIZATION, bearer)
        .body(())
        .map_err(|error| DialError::Unreachable(error.to_string()))
}

fn parse_rejection(status: u16, body: &[u8], retry_after: Option<Duration>) -> DialError {
    match serde_json::from_slice::<Problem>(body) {
        Ok(problem) => DialError::Refused {
            code: problem.code,
            detail: problem.detail,
            alternatives: problem.alternatives,
            retry_after: problem.retry_after_ms.map(Duration::from_millis).or(retry_after),
        },
        // The WebSocket handshake may have truncated the body, so fall back to the status code.
        Err(_) => DialError::Refused {
            code: match status {
                401 => ErrorCode::Unauthenticated,
                403 => ErrorCode::Forbidden,
                421 => ErrorCode::WrongZone,
                429 => ErrorCode::RateLimited,
                503 => ErrorCode::Overloaded,
                _ => ErrorCode::Internal,
            },
            detail: format!("status {status}"),
            alternatives: Vec::new(),
            retry_after,
        },
    }
}
