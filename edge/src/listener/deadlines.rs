//! Enforces the request-head, idle and write deadlines of an HTTP connection. The body deadline is
//! enforced where the body is read.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};

use crate::admission::connections::Connection;
use crate::admission::min_rate::{MinRate, ReadProgress};
use crate::options::Limits;

#[derive(Clone, Copy, Debug)]
pub(super) struct Deadlines {
    head: MinRate,
    idle: Duration,
    write: Duration,
}

/// A stream that fails with `TimedOut` when a deadline passes.
pub(crate) struct DeadlineIo<S> {
    io: S,
    connection: Arc<Connection>,
    deadlines: Deadlines,
    phase: ReadPhase,
    /// The connection's request count when `phase` was last updated.
    requests: u32,
    /// Runs while a read is pending and has a deadline.
    read_timer: Option<Pin<Box<Sleep>>>,
    /// Runs while a write is blocked.
    write_timer: Option<Pin<Box<Sleep>>>,
}

enum ReadPhase {
    Head(ReadProgress),
    /// A request body is being read, or a response is being sent.
    Busy,
    /// Between requests, since the given time.
    Idle(Instant),
    /// HTTP/2 has its own watchdog, because its reads do not correspond to requests.
    Untimed,
}

impl Deadlines {
    pub(super) fn new(limits: &Limits) -> Self {
        let bytes_per_second = limits.http_bytes_per_second_min;
        Self {
            head: MinRate { pause: limits.http_head_timeout, bytes_per_second },
            idle: limits.http_idle_timeout,
            write: limits.http_write_timeout,
        }
    }
}

impl<S> DeadlineIo<S> {
    pub(super) fn new(io: S, connection: Arc<Connection>, deadlines: Deadlines) -> Self {
        let phase = ReadPhase::Head(ReadProgress::begin());
        let (read_timer, write_timer) = (None, None);
        Self { io, connection, deadlines, phase, requests: 0, read_timer, write_timer }
    }

    /// Creates a stream with only a write deadline.
    pub(super) fn write_only(io: S, connection: Arc<Connection>, deadlines: Deadlines) -> Self {
        Self { phase: ReadPhase::Untimed, ..Self::new(io, connection, deadlines) }
    }

    pub(crate) fn into_inner(self) -> S {
        self.io
    }

    /// Updates the phase from the requests that hyper has started or completed.
    fn update_phase(&mut self) {
        if matches!(self.phase, ReadPhase::Untimed) {
            return;
        }
        let requests = self.connection.requests();
        if self.connection.is_busy() {
            self.phase = ReadPhase::Busy;
        } else if requests != self.requests || matches!(self.phase, ReadPhase::Busy) {
            self.phase = ReadPhase::Idle(Instant::now());
        }
        self.requests = requests;
    }

    fn note_read(&mut self, bytes: usize) {
        self.read_timer = None;
        self.update_phase();
        match &mut self.phase {
            ReadPhase::Head(progress) => progress.record(bytes),
            ReadPhase::Busy | ReadPhase::Untimed => {}
            ReadPhase::Idle(_) => {
                let mut progress = ReadProgress::begin();
                progress.record(bytes);
                self.phase = ReadPhase::Head(progress);
            }
        }
    }

    /// Called when a read is pending. Ready when the read deadline has passed.
    fn poll_read_deadline(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.connection.reset_pipelined();
        self.connection.wake_when_idle(cx);
        self.update_phase();
        let (deadline, kind) = match &self.phase {
            ReadPhase::Head(progress) => (progress.deadline(self.deadlines.head), "head"),
            ReadPhase::Idle(since) => (*since + self.deadlines.idle, "idle"),
            ReadPhase::Busy | ReadPhase::Untimed => {
                self.read_timer = None;
                return Poll::Pending;
            }
        };
        let timer =
            self.read_timer.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(deadline)));
        if timer.deadline() != deadline {
            timer.as_mut().reset(deadline);
        }
        timer.as_mut().poll(cx).map(|()| count_timeout(kind))
    }

    /// Called when a write is blocked. Ready when the write deadline has passed.
    fn poll_stalled<T>(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<T>> {
        let write = self.deadlines.write;
        let timer = self.write_timer.get_or_insert_with(|| Box::pin(tokio::time::sleep(write)));
        timer.as_mut().poll(cx).map(|()| {
            count_timeout("write");
            Err(io::ErrorKind::TimedOut.into())
        })
    }

    fn track_write<T>(
        &mut self,
        cx: &mut Context<'_>,
        result: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if result.is_pending() {
            return self.poll_stalled(cx);
        }
        self.write_timer = None;
        result
    }
}

pub(super) fn count_timeout(kind: &'static str) {
    metrics::counter!("hearth_edge_connection_timeouts_total", "kind" => kind).increment(1);
}

impl<S: AsyncRead + Unpin> AsyncRead for DeadlineIo<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        match Pin::new(&mut self.io).poll_read(cx, buf) {
            Poll::Ready(Ok(())) => {
                self.note_read(buf.filled().len() - before);
                Poll::Ready(Ok(()))
            }
            Poll::Ready(Err(error)) => Poll::Ready(Err(error)),
            Poll::Pending => {
                self.poll_read_deadline(cx).map(|()| Err(io::ErrorKind::TimedOut.into()))
            }
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for DeadlineIo<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.io).poll_write(cx, buf);
        self.track_write(cx, result)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.io).poll_write_vectored(cx, bufs);
        self.track_write(cx, result)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let result = Pin::new(&mut self.io).poll_flush(cx);
        self.track_write(cx, result)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match Pin::new(&mut self.io).poll_shutdown(cx) {
            Poll::Pending => self.poll_stalled(cx),
            result => result,
        }
    }
}
