//! HTTP/2 on a connection that has chosen it: the same requests, several at a time. WebSockets stay
//! on HTTP/1.1.
//!
//! Flow control is the client's: it may leave an answer where it is for as long as it likes, while
//! the connection itself moves. So each answer has a deadline of its own, and it counts as open
//! until its last bytes are on their way.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use hyper::server::conn::http2;
use hyper_util::rt::{TokioIo, TokioTimer};
use tasks::Tasks;
use tokio::time::Instant;

use super::client::Client;
use super::connections::{Connection, OpenRequest};
use super::listener::HEAD_BYTES_MAX;
use super::paced_io::{PacedIo, note_late};
use super::requests::Requests;
use crate::options::Limits;

/// An answer is sent in pieces of so many bytes: whoever takes one in time is not late.
const PIECE_BYTES: usize = 4 * 1024;
/// What waits of one answer for the client's window, bytes.
const SEND_BYTES_MAX: u32 = 16 * 1024;
/// What a client may send of one body, and of all, before it is read, bytes.
const STREAM_WINDOW_BYTES: u32 = 64 * 1024;
const CONNECTION_WINDOW_BYTES: u32 = 256 * 1024;

/// Serves a connection until it ends, is idle, or leaves an answer where it is.
pub(super) async fn serve(
    tasks: Tasks,
    connection: Arc<Connection>,
    io: PacedIo<Client>,
    requests: Requests,
    limits: &Limits,
) {
    let unsent = Arc::new(Unsent::default());
    let (head, idle, write) = (limits.http_head, limits.http_idle, limits.http_write);
    let requests = Requests { unsent: Some(unsent.clone()), pipelined_max: u32::MAX, ..requests };
    let served = http2::Builder::new(Streams(tasks))
        .timer(TokioTimer::new())
        .max_concurrent_streams(limits.http_pipelined)
        .max_header_list_size(u32::try_from(HEAD_BYTES_MAX).unwrap_or(u32::MAX))
        .max_send_buf_size(SEND_BYTES_MAX as usize)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .serve_connection(TokioIo::new(io), requests);
    let mut served = pin!(served);
    let watch = Watch { connection, unsent, head, idle, write };
    tokio::select! {
        served = &mut served => return note_end(served),
        kind = watch.late() => {
            note_late(kind);
            if kind == "write" {
                return;
            }
        }
    }
    // A request that is on its way is answered, or known not to have been looked at.
    served.as_mut().graceful_shutdown();
    if let Ok(served) = tokio::time::timeout(write, served).await {
        note_end(served);
    }
}

fn note_end(served: hyper::Result<()>) {
    if let Err(error) = served {
        tracing::trace!(%error, "connection ended");
    }
}

/// Each request of a connection is a task of the edge.
#[derive(Clone)]
struct Streams(Tasks);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Streams {
    fn execute(&self, stream: F) {
        self.0.spawn_until_stop("stream", stream);
    }
}

/// The deadlines of a connection.
struct Watch {
    connection: Arc<Connection>,
    unsent: Arc<Unsent>,
    head: Duration,
    idle: Duration,
    write: Duration,
}

impl Watch {
    /// Resolves when the client is too slow: with what it owes.
    async fn late(self) -> &'static str {
        let (mut seen, mut idle_since) = (0, Instant::now());
        loop {
            let (now, requests) = (Instant::now(), self.connection.requests());
            if self.connection.is_busy() || requests != seen {
                (seen, idle_since) = (requests, now);
            }
            let (kind, within) = if seen == 0 { ("head", self.head) } else { ("idle", self.idle) };
            let stalled = self.unsent.since().map(|since| since + self.write);
            if stalled.is_some_and(|deadline| deadline <= now) {
                return "write";
            }
            let quiet = idle_since + within;
            if quiet <= now {
                return kind;
            }
            // Whatever begins meanwhile is seen then.
            let next = quiet.min(now + self.write);
            let next = stalled.map_or(next, |stalled| stalled.min(next));
            tokio::select! {
                () = tokio::time::sleep_until(next) => {}
                () = self.connection.exhausted() => return "unproven",
            }
        }
    }
}

/// The answers of a connection that the client has not taken yet.
#[derive(Default)]
pub(super) struct Unsent(Mutex<Now>);

#[derive(Default)]
struct Now {
    begun: u64,
    /// Pieces under way of each answer, and when it last moved.
    answers: HashMap<u64, (u32, Instant)>,
}

impl Unsent {
    /// When the answer that has not moved for the longest did so last.
    fn since(&self) -> Option<Instant> {
        self.lock().answers.values().map(|(_, moved)| *moved).min()
    }

    fn lock(&self) -> MutexGuard<'_, Now> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One answer on its way; its request is open as long as a piece is.
pub(super) struct Sending {
    unsent: Arc<Unsent>,
    number: u64,
    _open: OpenRequest,
}

impl Sending {
    pub(super) fn new(unsent: Arc<Unsent>, open: OpenRequest) -> Arc<Self> {
        let mut now = unsent.lock();
        now.begun += 1;
        let number = now.begun;
        drop(now);
        Arc::new(Self { unsent, number, _open: open })
    }

    /// The next piece of an answer.
    pub(super) fn piece(self: &Arc<Self>, rest: &mut Bytes) -> Bytes {
        let bytes = rest.split_to(rest.len().min(PIECE_BYTES));
        let mut now = self.unsent.lock();
        now.answers.entry(self.number).or_insert_with(|| (0, Instant::now())).0 += 1;
        drop(now);
        Bytes::from_owner(Piece { bytes, sending: self.clone() })
    }
}

struct Piece {
    bytes: Bytes,
    sending: Arc<Sending>,
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Piece {
    fn drop(&mut self) {
        let mut now = self.sending.unsent.lock();
        let Some((pieces, moved)) = now.answers.get_mut(&self.sending.number) else { return };
        (*pieces, *moved) = (*pieces - 1, Instant::now());
        if *pieces == 0 {
            now.answers.remove(&self.sending.number);
        }
    }
}
