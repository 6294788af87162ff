//! The I/O loop of a WebSocket session. It is a hand-written future, so that an idle session stores
//! only the few fields of [`Pump`].

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use conversation::delivery::Settling;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Sleep;
use tokio_tungstenite::tungstenite::Utf8Bytes;
use wire::client::close;

use super::framing::{self, Batch};
use super::socket::{Incoming, Socket};
use crate::admission::pacing::{INBOUND_WEIGHT, LARGE_FRAME_BYTES};
use crate::client::Session;
use crate::outbox::{Bound, Close, Outgoing};
use crate::session::requests::{self, Handled};
use crate::shared::Shared;
use crate::transport::flood::{Flood, throttle};

/// Maximum number of frames handled before yielding to other tasks.
const FRAMES_PER_POLL: usize = 64;
/// Small queued frames are coalesced into writes of up to this size.
const COALESCE_BYTES: usize = 16 * 1024;
/// The number of queued responses at which reading from the client pauses.
const RESPONSES_MAX: usize = 128;

/// Why a session ended.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// The edge closes the session.
    Close(Close),
    /// The client sent a close frame, which is echoed.
    ClientClosed,
    /// The connection was lost.
    Disconnected,
}

/// Counts malformed frames in a fixed window.
#[derive(Default)]
struct BadFrameCounter {
    since_ms: u64,
    count: u32,
}

impl BadFrameCounter {
    /// Counts a malformed frame. Returns true once `max` is reached.
    fn exceeds_limit(&mut self, now_ms: u64, window: Duration, max: u32) -> bool {
        if u128::from(now_ms.saturating_sub(self.since_ms)) >= window.as_millis() {
            *self = Self { since_ms: now_ms, count: 0 };
        }
        self.count += 1;
        self.count >= max
    }
}

/// A large frame that is delayed by its user's byte-rate limit. It also delays later frames in the
/// same direction.
struct Throttled<T> {
    throttle: Pin<Box<Sleep>>,
    frame: T,
}

struct Pump<'a, S> {
    shared: &'a Arc<Shared>,
    session: &'a Arc<Session>,
    socket: &'a mut Socket<S>,
    bad_frames: BadFrameCounter,
    flood: Flood,
    /// Set by a wasted frame, after which other tasks run first.
    must_yield: bool,
    /// Runs while the client is not read because it floods.
    pause: Option<Pin<Box<Sleep>>>,
    /// Holds events back until the client's first frame. When it fires, the client is probed.
    settle: Option<Pin<Box<Sleep>>>,
    /// Whether a pong ends that wait. It shows that the client is silent and not just far away.
    is_probing: bool,
    /// Bounds how long queued responses may delay a close.
    close_timer: Option<Pin<Box<Sleep>>>,
    throttled_read: Option<Box<Throttled<Utf8Bytes>>>,
    throttled_write: Option<Box<Throttled<Bytes>>>,
}

/// Runs until the session ends. Events are held back at first; see [`crate::Limits::settle`].
pub(crate) async fn pump<S: AsyncRead + AsyncWrite + Unpin>(
    shared: &Arc<Shared>,
    session: &Arc<Session>,
    socket: &mut Socket<S>,
) -> End {
    let limits = &shared.env.limits;
    let wait = if session.outbox.is_sync_announced() {
        limits.resume_wait
    } else {
        limits.first_frame_wait
    };
    let settle = Some(Box::pin(tokio::time::sleep(wait)));
    let (bad_frames, close_timer, throttled_read, throttled_write) = Default::default();
    let mut pump = Pump {
        shared,
        session,
        socket,
        bad_frames,
        flood: Flood::default(),
        must_yield: false,
        pause: None,
        settle,
        is_probing: false,
        close_timer,
        throttled_read,
        throttled_write,
    };
    let end = std::future::poll_fn(|cx| pump.poll(cx)).await;
    pump.release_throttled();
    end
}

impl<S: AsyncRead + AsyncWrite + Unpin> Pump<'_, S> {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<End> {
        self.session.outbox.register(cx);
        // A throttled inbound frame may be the client's first, and may be a `sync`.
        while self.throttled_read.is_none()
            && self.settle.as_mut().is_some_and(|sleep| sleep.as_mut().poll(cx).is_ready())
        {
            if std::mem::replace(&mut self.is_probing, true) {
                self.settle();
            } else {
                self.session.outbox.probe();
                self.settle =
                    Some(Box::pin(tokio::time::sleep(self.shared.env.limits.resume_wait)));
            }
        }
        for _ in 0..FRAMES_PER_POLL {
            if let Poll::Ready(gone) = self.write(cx) {
                return Poll::Ready(gone);
            }
            if let Some(close) = self.session.outbox.closing() {
                return self.poll_responses_flushed(cx).map(|()| End::Close(close));
            }
            if !self.may_read() {
                return Poll::Pending;
            }
            match self.poll_read(cx) {
                Poll::Pending => {
                    // A client cannot send a pong in the middle of a frame, so part of a frame also
                    // counts as a heartbeat.
                    if self.socket.take_received() {
                        self.session.mark_alive(self.shared.env.now_ms());
                    }
                    return Poll::Pending;
                }
                Poll::Ready(incoming) => {
                    if let Some(end) = self.handle(incoming) {
                        return Poll::Ready(end);
                    }
                    if std::mem::take(&mut self.must_yield) {
                        break;
                    }
                }
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Returns the next inbound message once the byte-rate limit allows it.
    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<Incoming> {
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(cx));
            self.pause = None;
        }
        loop {
            if let Some(waiting) = &mut self.throttled_read {
                ready!(waiting.throttle.as_mut().poll(cx));
            }
            if let Some(waiting) = self.throttled_read.take() {
                return Poll::Ready(Incoming::Text(waiting.frame));
            }
            let Poll::Ready(incoming) = self.socket.poll_read(cx) else {
                if !self.socket.is_read_blocked() {
                    self.flood.mark_drained();
                    self.session.mark_drained();
                }
                return Poll::Pending;
            };
            let Incoming::Text(frame) = incoming else { return Poll::Ready(incoming) };
            let Some(throttle) = throttle(self.shared, self.session, frame.len(), INBOUND_WEIGHT)
            else {
                return Poll::Ready(Incoming::Text(frame));
            };
            self.throttled_read = Some(Box::new(Throttled { throttle, frame }));
        }
    }

    /// Ready only if the connection is lost. A closing session is not throttled.
    fn write(&mut self, cx: &mut Context<'_>) -> Poll<End> {
        loop {
            if let Some(waiting) = &mut self.throttled_write
                && waiting.throttle.as_mut().poll(cx).is_pending()
                && self.session.outbox.closing().is_none()
            {
                return Poll::Pending;
            }
            self.release_throttled();
            let written = self.write_until_throttled(cx);
            if written.is_ready() || self.throttled_write.is_none() {
                return written;
            }
        }
    }

    fn release_throttled(&mut self) {
        if let Some(waiting) = self.throttled_write.take() {
            self.socket.write_next(waiting.frame);
        }
    }

    /// Writes until the outbox is empty, the socket is full, or a frame is throttled.
    fn write_until_throttled(&mut self, cx: &mut Context<'_>) -> Poll<End> {
        let bound = Bound::new(&self.shared.env.limits);
        let shared = self.shared;
        let session = self.session;
        let waiting = &mut self.throttled_write;
        let next = || {
            let mut batch = Batch::default();
            session.outbox.take(bound, COALESCE_BYTES, |next| {
                batch.add(match next {
                    Outgoing::Ping => framing::PING,
                    Outgoing::Frame(frame) => frame.websocket(),
                });
            });
            let bytes = batch.finish()?;
            let Some(throttle) = throttle(shared, session, bytes.len(), 1) else {
                return Some(bytes);
            };
            *waiting = Some(Box::new(Throttled { throttle, frame: bytes }));
            None
        };
        match self.socket.poll_write(cx, next) {
            Poll::Ready(Ok(())) => {
                self.session.clear_stall();
                Poll::Pending
            }
            Poll::Ready(Err(_)) => Poll::Ready(End::Disconnected),
            Poll::Pending => {
                if self.socket.take_progress() {
                    self.session.clear_stall();
                }
                self.session.mark_stalled(self.shared.env.now_ms());
                Poll::Pending
            }
        }
    }

    /// Ready when the queued responses have been written or the close timeout passes. This sends
    /// pending acks before the close frame.
    fn poll_responses_flushed(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.session.outbox.responses() == 0 {
            return Poll::Ready(());
        }
        let timer = || Box::pin(tokio::time::sleep(super::CLOSE_TIMEOUT));
        self.close_timer.get_or_insert_with(timer).as_mut().poll(cx)
    }

    /// Applies backpressure: the client is not read while too many of its requests or responses are
    /// pending. Responses wake this task.
    fn may_read(&self) -> bool {
        self.session.pending_requests() < self.shared.env.limits.requests_per_session
            && self.session.outbox.responses() < RESPONSES_MAX
    }

    fn handle(&mut self, incoming: Incoming) -> Option<End> {
        let now_ms = self.shared.env.now_ms();
        self.session.mark_alive(now_ms);
        match incoming {
            Incoming::Text(text) => {
                let handled = requests::handle(&self.shared.sessions, self.session, &text);
                if handled == Handled::Sync {
                    self.settle = None;
                } else {
                    self.settle();
                }
                let mut wasted = self.socket.take_overhead();
                if matches!(handled, Handled::Wasted | Handled::Malformed) {
                    wasted += 1 + text.len() / LARGE_FRAME_BYTES;
                }
                self.count_wasted(wasted, now_ms);
                let limits = &self.shared.env.limits;
                let is_malformed = handled == Handled::Malformed;
                (is_malformed
                    && self.bad_frames.exceeds_limit(
                        now_ms,
                        limits.abuse_window,
                        limits.bad_frames,
                    ))
                .then_some(End::Close(ABUSE))
            }
            Incoming::Heartbeat => {
                if self.is_probing {
                    self.settle();
                }
                self.count_wasted(1, now_ms);
                None
            }
            Incoming::Binary(_) => Some(End::Close(UNSUPPORTED)),
            Incoming::Closed => Some(End::ClientClosed),
            Incoming::Disconnected => Some(End::Disconnected),
            Incoming::Violation(close) => Some(End::Close(close)),
        }
    }

    /// Paces wasted frames, and pauses or closes the session if there are too many.
    fn count_wasted(&mut self, frames: usize, now_ms: u64) {
        if frames == 0 {
            return;
        }
        self.must_yield = true;
        let delay = self.flood.charge(self.shared, self.session, frames, now_ms);
        self.pause = delay.map(|delay| Box::pin(tokio::time::sleep(delay)));
    }

    fn settle(&mut self) {
        if self.settle.take().is_some() {
            self.session.outbox.settle(Settling::stop_waiting);
        }
    }
}

const ABUSE: Close = Close { code: close::POLICY, reason: "too many bad frames" };
const UNSUPPORTED: Close =
    Close { code: close::UNSUPPORTED, reason: "only text frames are supported" };

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_bad_frames_within_one_window_reach_the_limit() {
        let window = Duration::from_secs(10);
        let mut bad_frames = BadFrameCounter::default();
        assert!((0..19).all(|n| !bad_frames.exceeds_limit(1_000 + n, window, 20)));
        assert!(bad_frames.exceeds_limit(2_000, window, 20));
        let mut slow = BadFrameCounter::default();
        assert!((0..100).all(|n| !slow.exceeds_limit(n * 1_000, window, 20)));
    }
}
