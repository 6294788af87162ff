//! The send and receive loop of one session. [`receive`] handles incoming frames, [`sync`] requests
//! missing messages, [`liveness`] decides when to abandon an edge, and [`renewal`] refreshes the
//! token.

mod late;
mod liveness;
mod receive;
mod renewal;
mod sync;

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{BoxFuture, OptionFuture};
use futures_util::stream::{BoxStream, SplitSink, SplitStream};
use futures_util::{FutureExt as _, SinkExt as _, StreamExt as _};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::error::ProtocolError;
use tokio_tungstenite::tungstenite::{self, Message};
use wire::client::event::GoawayPayload;
use wire::client::request::{Request, RequestBody};

use self::liveness::Liveness;
use self::sync::Syncs;
use super::{Service, Session};
use crate::dialer::Dialer;

/// Maximum number of frames read before pending output is written.
const READ_BATCH: usize = 64;
/// The connection counts as dead if a write blocks for this long.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of the WebSocket closing handshake.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// The reason a session ended.
pub(super) enum SessionEnd {
    /// The application closed the client.
    Closed,
    /// The edge ended the session permanently.
    Final(String),
    /// The connection failed.
    Lost(String),
    /// The edge is responsive, but no message is acknowledged through it.
    Stalled(String),
    /// Another session has been opened to replace this one.
    Replaced(Box<Successor>),
    /// The edge redirected the client.
    Redirected { reason: String, alternatives: Vec<String>, not_before: Instant },
}

/// The next session to run.
pub(super) struct Successor {
    pub(super) session: Session,
    /// Whether the previous session was working, at a more distant edge.
    pub(super) is_move: bool,
}

type Socket = WebSocketStream<net::Stream>;

/// The attempts to replace the running session. It continues until one of them has a `hello`.
struct Replacements<'a> {
    dialer: &'a Dialer,
    url: &'a str,
    better: BoxFuture<'a, Session>,
    /// Runs only while a ping is overdue.
    failover: Option<BoxFuture<'a, Session>>,
}

/// State that lives only as long as the session.
struct SessionState {
    liveness: Liveness,
    syncs: Syncs,
    goaway: Option<(Instant, GoawayPayload)>,
    /// The previous session's resume ticket, until it has been sent.
    ticket: Option<String>,
    renewals: BoxStream<'static, String>,
    late_starts: late::Starts,
    restore: wire::Restore,
    /// A renewed token that has yet to be sent.
    fresh_token: Option<String>,
}

impl Service {
    /// Runs the session until it ends.
    pub(super) async fn serve(&mut self, session: Session) -> SessionEnd {
        let now = Instant::now();
        let mut state = SessionState {
            liveness: Liveness::new(
                Duration::from_millis(session.hello.heartbeat_ms.max(1_000)),
                self.options.silence_max,
                self.options.stall_max,
                self.stalls,
                self.failed_over_at,
                now,
            ),
            syncs: Syncs::new(now),
            goaway: None,
            renewals: renewal::renewals(
                self.options.tokens.clone(),
                &session.identity,
                session.hello.server_time_ms,
            ),
            late_starts: futures_util::stream::pending().boxed(),
            restore: session.hello.restore.unwrap_or_default(),
            fresh_token: None,
            ticket: self.ticket.replace(session.hello.resume).filter(|ticket| !ticket.is_empty()),
        };
        self.inputs.receipts.begin_session(now);
        self.resync_all();
        self.inputs.presences.begin_session();
        let (mut sink, mut stream) = session.socket.split();
        let (dialer, url) = (&self.dialer.clone(), &session.url);
        let better = dialer.improve_on(url).boxed();
        let mut replacements = Replacements { dialer, url, better, failover: None };
        let end = loop {
            if let Err(end) = self.write(&mut sink, &mut state).await {
                break end;
            }
            if let Err(end) = self.wait(&mut stream, &mut state, &mut replacements).await {
                break end;
            }
        };
        if matches!(
            end,
            SessionEnd::Closed | SessionEnd::Redirected { .. } | SessionEnd::Replaced(_)
        ) {
            // Closing gracefully is best effort: the socket is dropped either way.
            let _ = timeout(CLOSE_TIMEOUT, sink.close()).await;
        }
        match (end, state.goaway) {
            (SessionEnd::Lost(_), Some((not_before, goaway))) => redirected(not_before, goaway),
            (end, _) => end,
        }
    }

    /// Sends all frames that are ready.
    async fn write(
        &mut self,
        sink: &mut SplitSink<Socket, Message>,
        state: &mut SessionState,
    ) -> Result<(), SessionEnd> {
        let now = Instant::now();
        let mut sent_any = false;
        let sending = async {
            // The edge sends no events until it has responded to this frame.
            if let Some(opening) = self.next_opening(state, now) {
                sink.feed(Message::text(opening.to_json())).await?;
                sent_any = true;
            }
            if let Some(token) = state.fresh_token.take() {
                let renew = Request { id: None, body: RequestBody::RenewToken { token } };
                sink.feed(Message::text(renew.to_json())).await?;
                sent_any = true;
            }
            while let Some(frame) = self.outbox.next(now) {
                sink.feed(Message::Text(frame)).await?;
                sent_any = true;
            }
            while let Some(request) = self.next_sync(state, now) {
                sink.feed(Message::text(request.to_json())).await?;
                sent_any = true;
            }
            for receipt in self.inputs.receipts.take(now) {
                sink.feed(Message::text(receipt.to_json())).await?;
                sent_any = true;
            }
            if let Some(typing) = self.inputs.typing.take() {
                sink.feed(Message::text(typing.to_json())).await?;
                sent_any = true;
            }
            while let Some(wish) = self.inputs.presences.next_request() {
                sink.feed(Message::text(wish.to_json())).await?;
                sent_any = true;
            }
            if now >= state.liveness.ping_at() {
                state.liveness.record_ping(now);
                let ping = Request { id: None, body: RequestBody::Ping };
                sink.feed(Message::text(ping.to_json())).await?;
                sent_any = true;
            }
            // This also flushes the replies to pings and close frames that tungstenite queued
            // itself.
            sink.flush().await
        };
        match timeout(WRITE_TIMEOUT, sending).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => return Err(SessionEnd::Lost(describe_error(&error))),
            Err(_) => return Err(SessionEnd::Lost("timed out writing to the edge".into())),
        }
        if sent_any {
            state.liveness.record_sent(now);
        }
        let is_awaiting = self.outbox.has_in_flight() || state.syncs.has_outstanding();
        state.liveness.set_outstanding(is_awaiting, !self.outbox.is_empty(), now);
        Ok(())
    }

    /// Waits for the next frame, input or timer and handles it.
    async fn wait(
        &mut self,
        stream: &mut SplitStream<Socket>,
        state: &mut SessionState,
        replacements: &mut Replacements<'_>,
    ) -> Result<(), SessionEnd> {
        let Replacements { dialer, url, better, failover } = replacements;
        let mut wakes_at = self.wakes_at(state);
        match state.liveness.overdue_at() {
            Some(at) if at <= Instant::now() => {
                failover.get_or_insert_with(|| dialer.fail_over(url).boxed());
            }
            overdue_at => {
                *failover = None;
                wakes_at = overdue_at.map_or(wakes_at, |at| at.min(wakes_at));
            }
        }
        let replaced =
            |session, is_move| SessionEnd::Replaced(Box::new(Successor { session, is_move }));
        let events = self.events.clone();
        let cancel = self.inputs.cancel.clone();
        let (follows, typing) = (self.inputs.follows.clone(), self.inputs.typing.clone());
        let receipts = self.inputs.receipts.clone();
        let presences = self.inputs.presences.clone();
        tokio::select! {
            message = stream.next() => {
                self.receive(message, state)?;
                for _ in 1..READ_BATCH {
                    let Some(message) = stream.next().now_or_never() else { break };
                    self.receive(message, state)?;
                }
            }
            draft = self.inputs.drafts.recv() => match draft {
                Some(draft) => {
                    self.accept(draft);
                    while let Ok(draft) = self.inputs.drafts.try_recv() {
                        self.accept(draft);
                    }
                }
                None => return Err(SessionEnd::Closed),
            },
            Some(flight) = self.inputs.flights.recv() => self.accept_flight(flight),
            Some(token) = state.renewals.next() => state.fresh_token = Some(token),
            Some((conversation, start)) = state.late_starts.next() => self.on_start(conversation, start),
            () = follows.changed.notified() => self.follow(),
            () = typing.changed.notified() => {}
            () = receipts.changed.notified() => {}
            () = presences.changed.notified() => {}
            // The dropped messages are recorded in `pending_syncs`, so the next iteration requests
            // them.
            () = events.wait_for_room() => self.events_full = false,
            () = pin!(sleep_until(wakes_at)) => self.on_timeout(state)?,
            session = better => return Err(replaced(session, true)),
            Some(session) = OptionFuture::from(failover.as_mut()) => return Err(replaced(session, false)),
            () = cancel.cancelled() => return Err(SessionEnd::Closed),
        }
        Ok(())
    }

    fn wakes_at(&self, state: &SessionState) -> Instant {
        let sync = (self.may_sync() || state.syncs.needs_opening).then_some(state.syncs.not_before);
        let sync = sync.or(state.syncs.list_at.map(|at| at.max(state.syncs.not_before)));
        let goaway_at = state.goaway.as_ref().map(|(at, _)| *at);
        let receipts = self.inputs.receipts.wakes_at(Instant::now());
        let wakes = [sync, goaway_at, self.outbox.wakes_at(), receipts].into_iter().flatten();
        wakes.fold(state.liveness.wakes_at(), Instant::min)
    }

    fn on_timeout(&mut self, state: &mut SessionState) -> Result<(), SessionEnd> {
        let now = Instant::now();
        if state.liveness.stalled_at().is_some_and(|at| at <= now) {
            self.stalls += 1;
            return Err(SessionEnd::Stalled(
                "no messages are being acknowledged through this edge".into(),
            ));
        }
        if now >= state.liveness.lost_at() {
            return Err(SessionEnd::Lost(format!(
                "the edge was silent for {} s",
                state.liveness.silence_timeout().as_secs()
            )));
        }
        match state.goaway.take() {
            Some((at, goaway)) if at <= now => Err(redirected(at, goaway)),
            waiting => {
                state.goaway = waiting;
                Ok(())
            }
        }
    }
}

fn redirected(not_before: Instant, goaway: GoawayPayload) -> SessionEnd {
    let reason = format!("the edge redirected the session: {}", goaway.reason);
    SessionEnd::Redirected { reason, alternatives: goaway.alternatives, not_before }
}

fn describe_error(error: &tungstenite::Error) -> String {
    match error {
        tungstenite::Error::Io(error) => error.to_string(),
        tungstenite::Error::ConnectionClosed
        | tungstenite::Error::AlreadyClosed
        | tungstenite::Error::Protocol(ProtocolError::ResetWithoutClosingHandshake) => {
            "the edge hung up".into()
        }
        error => error.to_string(),
    }
}
