//! What `tests/fuzz` reaches of this crate: the parsers of whatever a stranger sends. Nothing else
//! is built with it.

use std::net::IpAddr;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use futures_util::FutureExt as _;
use http::{HeaderMap, Request, StatusCode, Uri};
use serde::de::DeserializeOwned;
use wire::ErrorCode;

use crate::admission::Endpoint;
use crate::extract::{self, Parameters};
use crate::listener::proxies::{self, Proxies};
use crate::listener::tickets::Tickets;
use crate::problem::Refused;
use crate::transport::websocket::handshake;
use crate::transport::websocket::socket::{Incoming, Socket};

/// The code and the words of a problem.
pub type Problem = (ErrorCode, String);

fn problem(refused: Refused) -> Problem {
    (refused.code, refused.detail)
}

/// A JSON body.
///
/// # Errors
/// The problem that answers it.
pub fn body<T: DeserializeOwned>(body: &[u8]) -> Result<T, Problem> {
    extract::parse(body).map_err(problem)
}

/// The parameters of a URL.
///
/// # Errors
/// The problem that answers it.
pub fn parameters<T: DeserializeOwned>(uri: &Uri) -> Result<T, Problem> {
    Parameters::of(uri).map_err(problem)
}

/// The token that a request for a stream shows.
#[must_use]
pub fn token(headers: &HeaderMap) -> Option<&str> {
    extract::authenticate::token(headers, Endpoint::Stream)
}

/// How a request for a WebSocket is answered.
#[must_use]
pub fn handshake(request: &Request<()>) -> StatusCode {
    handshake::accept(request).unwrap_or_else(|refused| *refused).status()
}

/// For whom a proxy speaks that tells by `X-Forwarded-For`.
#[must_use]
pub fn forwarded_for(proxies: &Proxies, proxy: IpAddr, headers: &HeaderMap) -> Option<IpAddr> {
    proxies.forwarded_for(proxy, headers)
}

/// The client that a PROXY protocol header names, and the length of the header; none when it is
/// garbled.
#[must_use]
pub fn proxy_header(mut bytes: &[u8]) -> Option<(Option<IpAddr>, usize)> {
    let before = bytes.len();
    let client = proxies::read_header(&mut bytes).now_or_never()?.ok()?;
    Some((client, before - bytes.len()))
}

const TICKET_SECRET: &str = "a secret that all fuzzers of tickets share";
/// What both edges take for now.
const TICKET_TIME_S: u64 = 1_800_000_000;

/// A TLS session ticket with this inside.
#[must_use]
pub fn seal_ticket(session: &[u8]) -> Option<Vec<u8>> {
    Tickets::new(&[TICKET_SECRET])?.seal(session, TICKET_TIME_S)
}

/// What another edge of the region finds in a ticket.
#[must_use]
pub fn open_ticket(ticket: &[u8]) -> Option<Vec<u8>> {
    Tickets::new(&["another secret of the region, the next", TICKET_SECRET])?
        .open(ticket, TICKET_TIME_S)
}

/// Reads a WebSocket to its end: each text goes to `take`. Returns the code with which the edge
/// closes it, if the client gave it a reason.
pub fn websocket(bytes: &[u8], mut take: impl FnMut(&str)) -> Option<u16> {
    let mut socket = Socket::new(tokio::io::join(bytes, tokio::io::sink()), Bytes::new());
    let mut cx = Context::from_waker(Waker::noop());
    loop {
        match socket.poll_read(&mut cx) {
            Poll::Ready(Incoming::Text(text)) => take(&text),
            Poll::Ready(Incoming::Heartbeat) => {}
            Poll::Ready(Incoming::Closed | Incoming::Disconnected) => return None,
            Poll::Ready(Incoming::Violation(close)) => return Some(close.code),
            // Pongs wait: they go out, and it is read on.
            Poll::Pending => assert!(socket.poll_write(&mut cx, || None).is_ready()),
        }
    }
}
