//! The queue of requests for a session's backfill task.

use std::collections::{BTreeMap, VecDeque};
use std::task::{Context, Poll, Waker};

use conversation::delivery::ChangePosition;
use parking_lot::Mutex;
use wire::ConversationId;
use wire::client::request::SyncAfter;

#[derive(Debug)]
pub(crate) enum BackfillRequest {
    /// The session was taken off the live feed of a conversation, and has everything up to `have`.
    Behind {
        conversation: ConversationId,
        have: ChangePosition,
        /// Whether the cause was an outbox overflow.
        slow: bool,
    },
    /// The client sent a `sync` or a `resume`.
    Sync {
        /// The `id` of the client's frame.
        re: Option<String>,
        /// The client's position in each conversation.
        after: BTreeMap<ConversationId, SyncAfter>,
        /// The epoch at each position, where the client knows it.
        epochs: BTreeMap<ConversationId, u64>,
        /// The conversations in which the client requests the rest of an ended membership.
        ended: Vec<ConversationId>,
    },
    /// [`Session::awaits_homes`](super::Session::awaits_homes) has become false.
    HomesResponded,
    /// The session has ended.
    End,
}

/// The queue is bounded: delivery adds at most one request per conversation, and client requests
/// count against the session's pending requests.
#[derive(Default)]
pub(crate) struct BackfillQueue(Mutex<Option<Box<Queue>>>);

/// Allocated only while the backfill task is running.
#[derive(Default)]
struct Queue {
    waiting: VecDeque<BackfillRequest>,
    /// Wakes the backfill task.
    waker: Option<Waker>,
}

impl BackfillQueue {
    /// Adds a request. Returns true if no task is running, in which case the caller must start one.
    #[must_use]
    pub(crate) fn push(&self, request: BackfillRequest) -> bool {
        let mut slot = self.0.lock();
        let is_new = slot.is_none();
        let queue = slot.get_or_insert_default();
        queue.waiting.push_back(request);
        let waker = queue.waker.take();
        drop(slot);
        if let Some(waker) = waker {
            waker.wake();
        }
        is_new
    }

    /// Adds a request only if a task is running.
    pub(crate) fn notify(&self, request: BackfillRequest) {
        let waker = self.0.lock().as_mut().and_then(|queue| {
            queue.waiting.push_back(request);
            queue.waker.take()
        });
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    pub(crate) fn poll_next(&self, cx: &Context<'_>) -> Poll<BackfillRequest> {
        let mut slot = self.0.lock();
        let queue = slot.get_or_insert_default();
        match queue.waiting.pop_front() {
            Some(request) => Poll::Ready(request),
            None => {
                queue.waker = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }

    /// Returns true and frees the queue if it is empty. The next request then starts a new task.
    pub(crate) fn is_finished(&self) -> bool {
        let mut slot = self.0.lock();
        let finished = slot.as_ref().is_none_or(|queue| queue.waiting.is_empty());
        if finished {
            *slot = None;
        }
        finished
    }
}
