//! Serves HTTP/2 connections. WebSockets remain on HTTP/1.1.
//!
//! Flow control lets a client stall one response indefinitely while the connection makes progress.
//! Each response therefore has its own write deadline, and counts as open until its last bytes have
//! been sent.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::server::conn::http2;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use tasks::Tasks;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::HEAD_BYTES_MAX;
use super::deadlines::{DeadlineIo, count_timeout};
use super::service::RequestService;
use crate::admission::connections::Connection;
use crate::admission::counted_stream::CountedStream;
use crate::admission::requests::RequestPermits;
use crate::options::Limits;

/// Responses are sent in chunks of this size. Each sent chunk resets the write deadline.
const CHUNK_BYTES: usize = 4 * 1024;
/// Maximum bytes of one response that are buffered while waiting for the client's window.
const SEND_BYTES_MAX: u32 = 16 * 1024;
/// The receive windows for one request body and for the whole connection.
const STREAM_WINDOW_BYTES: u32 = 64 * 1024;
const CONNECTION_WINDOW_BYTES: u32 = 256 * 1024;

/// Serves a connection until it closes, goes idle or stalls a response.
pub(super) async fn serve(
    tasks: Tasks,
    connection: Arc<Connection>,
    io: DeadlineIo<CountedStream>,
    requests: RequestService,
    limits: &Limits,
) {
    let unsent = Arc::new(UnsentResponses::default());
    let (head, idle, write) =
        (limits.http_head_timeout, limits.http_idle_timeout, limits.http_write_timeout);
    let requests =
        RequestService { unsent: Some(unsent.clone()), pipelined_max: u32::MAX, ..requests };
    let served = http2::Builder::new(StreamExecutor(tasks))
        .timer(TokioTimer::new())
        .max_concurrent_streams(limits.http_pipelined)
        .max_header_list_size(u32::try_from(HEAD_BYTES_MAX).unwrap_or(u32::MAX))
        .max_send_buf_size(SEND_BYTES_MAX as usize)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .serve_connection(TokioIo::new(io), requests);
    let mut served = pin!(served);
    let watchdog = Watchdog { connection, unsent: unsent.clone(), head, idle, write };
    let mut expired = pin!(watchdog.expired());
    let kind = loop {
        tokio::select! {
            served = &mut served => return log_end(served),
            kind = &mut expired => break kind,
            // Open requests, such as event streams, continue.
            () = unsent.go_away.notified() => served.as_mut().graceful_shutdown(),
        }
    };
    count_timeout(kind);
    if kind == "write" {
        return;
    }
    // After GOAWAY, each request in flight is either served or known to be unprocessed.
    served.as_mut().graceful_shutdown();
    if let Ok(served) = tokio::time::timeout(write, served).await {
        log_end(served);
    }
}

fn log_end(served: hyper::Result<()>) {
    if let Err(error) = served {
        tracing::trace!(%error, "connection ended");
    }
}

/// Spawns each stream as a supervised task.
#[derive(Clone)]
struct StreamExecutor(Tasks);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for StreamExecutor {
    fn execute(&self, stream: F) {
        self.0.spawn_unboxed_until_stop("stream", stream);
    }
}

/// Enforces the deadlines of a connection.
struct Watchdog {
    connection: Arc<Connection>,
    unsent: Arc<UnsentResponses>,
    head: Duration,
    idle: Duration,
    write: Duration,
}

impl Watchdog {
    /// Resolves with the metric label of the first deadline that passes.
    async fn expired(self) -> &'static str {
        let (mut last_requests, mut idle_since) = (0, Instant::now());
        loop {
            let (now, requests) = (Instant::now(), self.connection.requests());
            if self.connection.is_busy() || requests != last_requests {
                (last_requests, idle_since) = (requests, now);
            }
            let (kind, timeout) =
                if last_requests == 0 { ("head", self.head) } else { ("idle", self.idle) };
            let write_deadline = self.unsent.oldest_progress().map(|since| since + self.write);
            if write_deadline.is_some_and(|deadline| deadline <= now) {
                return "write";
            }
            let idle_deadline = idle_since + timeout;
            if idle_deadline <= now {
                return kind;
            }
            // Wake at least once per write timeout to notice new responses.
            let next = idle_deadline.min(now + self.write);
            let next = write_deadline.map_or(next, |write_deadline| write_deadline.min(next));
            tokio::select! {
                () = tokio::time::sleep_until(next) => {}
                () = self.connection.exhausted() => return "unauthenticated",
            }
        }
    }
}

/// The responses of a connection that the client has not fully received.
#[derive(Default)]
pub(super) struct UnsentResponses {
    responses: Mutex<Responses>,
    /// Notified by a response after which the client should use a new connection.
    pub(super) go_away: Notify,
}

#[derive(Default)]
struct Responses {
    next_id: u64,
    /// For each response, the number of chunks in flight and the time of its last progress.
    pending: HashMap<u64, (u32, Instant)>,
}

impl UnsentResponses {
    /// Returns the time of the last progress of the most stalled response.
    fn oldest_progress(&self) -> Option<Instant> {
        self.responses.lock().pending.values().map(|(_, progressed_at)| *progressed_at).min()
    }
}

/// Keeps a request open while any chunk of its response is in flight.
pub(super) struct ResponseInFlight {
    unsent: Arc<UnsentResponses>,
    number: u64,
    _open: Arc<RequestPermits>,
}

impl ResponseInFlight {
    pub(super) fn new(unsent: Arc<UnsentResponses>, open: Arc<RequestPermits>) -> Arc<Self> {
        let mut responses = unsent.responses.lock();
        responses.next_id += 1;
        let number = responses.next_id;
        drop(responses);
        Arc::new(Self { unsent, number, _open: open })
    }

    /// Splits the next chunk off `rest` and tracks it.
    pub(super) fn chunk(self: &Arc<Self>, rest: &mut Bytes) -> Bytes {
        let bytes = rest.split_to(rest.len().min(CHUNK_BYTES));
        let mut responses = self.unsent.responses.lock();
        responses.pending.entry(self.number).or_insert_with(|| (0, Instant::now())).0 += 1;
        drop(responses);
        Bytes::from_owner(Chunk { bytes, response: self.clone() })
    }
}

struct Chunk {
    bytes: Bytes,
    response: Arc<ResponseInFlight>,
}

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        let mut responses = self.response.unsent.responses.lock();
        let Some((chunks, progressed_at)) = responses.pending.get_mut(&self.response.number) else {
            return;
        };
        (*chunks, *progressed_at) = (*chunks - 1, Instant::now());
        if *chunks == 0 {
            responses.pending.remove(&self.response.number);
        }
    }
}
