//! The send queue of one shard stream, which holds replies and feed deliveries. The owner task
//! fills it without ever waiting, and the stream's writer drains it.
//!
//! Replies are bounded by admission control: a stream has a limited number of open requests, and
//! its reader waits for a permit. Feed deliveries are bounded in bytes, and are rejected when the
//! limit is reached.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use telemetry::queue;
use telemetry::requests::{self, Timer};
use tokio::sync::{Notify, Semaphore};
use wire::change::Home;
use wire::command::{Ack, Answer, Refusal};
use wire::stream::StreamEnd;
use wire::{ConversationId, NodeId, Position};

/// The result of a request.
pub(crate) type Outcome = Result<Answer, Refusal>;

/// An item in the send queue.
#[derive(Debug, PartialEq)]
pub(crate) enum Outgoing {
    Reply {
        rid: u64,
        outcome: Outcome,
        /// Whether the request holds an admission permit, which is released with this reply.
        admitted: bool,
    },
    /// Precedes the reply to an admitted request, so the permits bound these too.
    Provisional { rid: u64, at: Position, ack: Ack },
    /// The conversation is in another shard.
    Moved {
        /// The admitted request that this responds to, or `None` if it ends a watch.
        rid: Option<u64>,
        conversation: ConversationId,
        placement: Home,
    },
    /// An encoded delivery, shared by all streams that watch its conversation.
    Delivery(Bytes),
    /// The watch of this conversation was dropped because the stream fell behind.
    Lagged(ConversationId),
    /// An encoded signal. It is sent only to peers that support signals.
    Signal(Bytes),
    /// This node does not support frames of this kind.
    Unsupported(u16),
    /// The last frame of the stream.
    End(StreamEnd),
}

pub(crate) struct Outbox {
    /// Identifies the stream within this process.
    id: u64,
    /// The authenticated ID of the peer.
    peer: NodeId,
    state: Mutex<QueueState>,
    /// Notified when an item is queued or the outbox is closed.
    filled: Notify,
    /// One permit per request that can still be admitted.
    permits: Semaphore,
    feed_bytes_max: usize,
    /// Notified when the queue is drained or the outbox is closed.
    emptied: Notify,
}

#[derive(Default)]
struct QueueState {
    queue: VecDeque<Outgoing>,
    feed_bytes: usize,
    /// The timers of the open requests, by request ID.
    timers: BTreeMap<u64, Timer>,
    /// Whether the stream has ended or disconnected. A closed outbox discards new items.
    closed: bool,
}

impl Outbox {
    /// Creates an outbox that admits at most `requests` open requests and buffers at most
    /// `feed_bytes_max` bytes of encoded deliveries.
    pub(crate) fn new(peer: NodeId, requests: usize, feed_bytes_max: usize) -> Self {
        Self {
            // A random ID avoids a global counter, which all cores in a process would share.
            id: rand::random(),
            peer,
            state: Mutex::default(),
            filled: Notify::new(),
            permits: Semaphore::new(requests),
            feed_bytes_max,
            emptied: Notify::new(),
        }
    }

    /// Exports the depths of a new outbox as metrics.
    pub(crate) fn track(self: &Arc<Self>) {
        let permits = self.permits.available_permits();
        queue::track("core_stream_requests", self, move |outbox| {
            (permits.saturating_sub(outbox.permits.available_permits()), permits)
        });
        queue::track("core_feed_bytes", self, |outbox| {
            (outbox.state.lock().feed_bytes, outbox.feed_bytes_max)
        });
    }

    /// Measures a request until its reply is queued.
    pub(crate) fn start_timer(&self, rid: u64, operation: &str) {
        let timer = requests::CORE.start(operation);
        self.state.lock().timers.insert(rid, timer);
    }

    /// Returns the ID that identifies the stream within this process.
    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    /// Returns the authenticated ID of the peer.
    pub(crate) fn peer(&self) -> &NodeId {
        &self.peer
    }

    /// Waits for a permit for one more open request. Cancel safe.
    pub(crate) async fn admit(&self) {
        if let Ok(permit) = self.permits.acquire().await {
            permit.forget();
        }
    }

    /// Queues the reply to an admitted request.
    pub(crate) fn reply(&self, rid: u64, outcome: Outcome) {
        self.push(Outgoing::Reply { rid, outcome, admitted: true });
    }

    /// Queues the ack that an admitted send will get if the frame at `at` commits.
    pub(crate) fn provisional(&self, rid: u64, at: Position, ack: Ack) {
        self.push(Outgoing::Provisional { rid, at, ack });
    }

    /// Queues an error for a request that was not admitted.
    pub(crate) fn refuse(&self, rid: u64, refusal: Refusal) {
        self.push(Outgoing::Reply { rid, outcome: Err(refusal), admitted: false });
    }

    /// Queues a feed delivery. Returns `false` without queuing it if the byte limit is reached.
    #[must_use]
    pub(crate) fn deliver(&self, encoded: &Bytes) -> bool {
        let mut state = self.state.lock();
        if state.closed {
            return true;
        }
        if state.feed_bytes + encoded.len() > self.feed_bytes_max && state.feed_bytes > 0 {
            return false;
        }
        state.feed_bytes += encoded.len();
        state.queue.push_back(Outgoing::Delivery(encoded.clone()));
        drop(state);
        self.filled.notify_one();
        true
    }

    /// Queues a signal, or drops it if the feed is backed up, so that signals never delay changes.
    pub(crate) fn signal(&self, encoded: &Bytes) {
        let mut state = self.state.lock();
        if state.closed || state.feed_bytes > self.feed_bytes_max / 8 {
            metrics::counter!("hearth_signals_shed_total").increment(1);
            return;
        }
        state.feed_bytes += encoded.len();
        state.queue.push_back(Outgoing::Signal(encoded.clone()));
        drop(state);
        self.filled.notify_one();
    }

    /// Like [`Outbox::deliver`], but waits for capacity. Cancel safe.
    pub(crate) async fn deliver_or_wait(&self, encoded: &Bytes) {
        loop {
            let emptied = self.emptied.notified();
            tokio::pin!(emptied);
            emptied.as_mut().enable();
            if self.deliver(encoded) {
                return;
            }
            emptied.await;
        }
    }

    /// Queues a notice that a watch was dropped.
    pub(crate) fn lagged(&self, conversation: ConversationId) {
        queue::dropped("core_feed_bytes");
        self.push(Outgoing::Lagged(conversation));
    }

    /// Queues a redirect to the conversation's current shard. It responds to the admitted request
    /// `rid`, or ends a watch if `rid` is `None`.
    pub(crate) fn moved(&self, rid: Option<u64>, conversation: ConversationId, placement: Home) {
        self.push(Outgoing::Moved { rid, conversation, placement });
    }

    /// Queues a notice that a frame kind is not supported.
    pub(crate) fn unsupported(&self, kind: u16) {
        self.push(Outgoing::Unsupported(kind));
    }

    /// Queues the last frame and closes the outbox. Later items are discarded.
    pub(crate) fn end(&self, end: StreamEnd) {
        let mut state = self.state.lock();
        if !state.closed {
            state.queue.push_back(Outgoing::End(end));
            state.closed = true;
        }
        drop(state);
        self.filled.notify_one();
        self.emptied.notify_waiters();
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.state.lock().closed
    }

    /// Closes the outbox after a disconnect, discarding queued and later items.
    pub(crate) fn abandon(&self) {
        let mut state = self.state.lock();
        state.closed = true;
        state.queue.clear();
        drop(state);
        self.filled.notify_one();
        self.emptied.notify_waiters();
    }

    /// Waits until the queue is not empty and moves all items to `taken`, oldest first. Returns
    /// `false` if the outbox is closed and empty. Cancel safe. Must not be called concurrently.
    pub(crate) async fn take(&self, taken: &mut VecDeque<Outgoing>) -> bool {
        loop {
            {
                let mut state = self.state.lock();
                if !state.queue.is_empty() {
                    std::mem::swap(&mut state.queue, taken);
                    state.feed_bytes = 0;
                    self.emptied.notify_waiters();
                    break;
                }
                if state.closed {
                    return false;
                }
            }
            self.filled.notified().await;
        }
        let releases_permit = |out: &&Outgoing| {
            matches!(
                out,
                Outgoing::Reply { admitted: true, .. } | Outgoing::Moved { rid: Some(_), .. }
            )
        };
        let released = taken.iter().filter(releases_permit).count();
        self.permits.add_permits(released);
        true
    }

    /// Returns the number of queued items.
    #[cfg(test)]
    pub(crate) fn queued(&self) -> usize {
        self.state.lock().queue.len()
    }

    fn push(&self, out: Outgoing) {
        let mut state = self.state.lock();
        if state.closed {
            return;
        }
        let finished = match &out {
            Outgoing::Reply { rid, outcome, .. } => {
                state.timers.remove(rid).zip(Some(requests::Outcome::of(outcome)))
            }
            Outgoing::Moved { rid, .. } => {
                rid.and_then(|rid| state.timers.remove(&rid)).zip(Some(requests::Outcome::Rejected))
            }
            Outgoing::Delivery(_)
            | Outgoing::Provisional { .. }
            | Outgoing::Lagged(_)
            | Outgoing::Signal(_)
            | Outgoing::Unsupported(_)
            | Outgoing::End(_) => None,
        };
        state.queue.push_back(out);
        drop(state);
        if let Some((timer, outcome)) = finished {
            timer.finish(outcome);
        }
        self.filled.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outbox(requests: usize, feed_bytes: usize) -> Outbox {
        Outbox::new("r1/edge/1".parse().unwrap(), requests, feed_bytes)
    }

    async fn all(outbox: &Outbox) -> Vec<Outgoing> {
        let mut taken = VecDeque::new();
        if outbox.take(&mut taken).await { taken.into() } else { Vec::new() }
    }

    #[tokio::test]
    async fn a_full_feed_rejects_deliveries_but_accepts_replies() {
        let outbox = outbox(10, 10);
        assert!(outbox.deliver(&Bytes::from_static(b"12345678")));
        assert!(!outbox.deliver(&Bytes::from_static(b"12345678")));
        outbox.reply(1, Ok(Answer::Noted));
        assert_eq!(all(&outbox).await.len(), 2);
        assert!(
            outbox.deliver(&Bytes::from_static(b"longer than the whole bound")),
            "the first delivery always fits"
        );
    }

    #[tokio::test]
    async fn a_stream_with_too_many_open_requests_waits_for_a_reply() {
        let outbox = outbox(2, 10);
        outbox.admit().await;
        outbox.admit().await;
        let third = outbox.admit();
        tokio::pin!(third);
        assert!(futures_util::poll!(&mut third).is_pending());
        outbox.reply(1, Ok(Answer::Noted));
        assert!(
            futures_util::poll!(&mut third).is_pending(),
            "the permit is released only when the writer takes the reply"
        );
        all(&outbox).await;
        third.await;
    }

    #[tokio::test]
    async fn items_after_the_end_are_discarded() {
        let outbox = outbox(2, 10);
        outbox.end(StreamEnd::Stopping);
        outbox.reply(1, Ok(Answer::Noted));
        assert!(outbox.deliver(&Bytes::from_static(b"x")));
        assert_eq!(all(&outbox).await, vec![Outgoing::End(StreamEnd::Stopping)]);
        assert!(all(&outbox).await.is_empty());
    }
}
