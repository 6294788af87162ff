//! The requests to one shard: a window of requests in flight, and a fair queue behind it.
//!
//! The owner processes requests in arrival order. Limiting the window keeps a heavy user from
//! delaying the others.

use std::time::Instant;

use bytes::Bytes;
use limits::fair_queue::FairQueue;
use shard_client::Pending;
use shard_client::pending::Request;
use wire::command::Actor;
use wire::stream::ToOwner;
use wire::version::Feature;
use wire::{ConversationId, TenantId, UserId};

use super::{OwnerRequest, Reply};

/// Maximum number of requests in flight.
const WINDOW: usize = 1_024;
/// Maximum total size of the requests in flight.
const WINDOW_BYTES: usize = 4 * 1024 * 1024;
/// Maximum total size of the queued requests. On overflow, the newest request of the heaviest user
/// in the heaviest tenant is rejected.
const WAITING_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The sender of a request. `None` is the edge itself, which counts as one user of one tenant.
type Requester = Option<(TenantId, UserId)>;

pub(super) struct Requests {
    window: Pending<Reply>,
    waiting: FairQueue<Option<TenantId>, Option<UserId>, Request<Reply>>,
}

impl Requests {
    /// `requests_max` covers both the window and the queue.
    pub(super) fn new(requests_max: usize) -> Self {
        let window = WINDOW.min(requests_max.div_ceil(2));
        Self {
            window: Pending::new(window, WINDOW_BYTES),
            waiting: FairQueue::new(requests_max - window, WAITING_BYTES_MAX),
        }
    }

    /// Adds a request. On overflow, returns the callback of the rejected request.
    #[must_use]
    pub(super) fn push(
        &mut self,
        conversation: ConversationId,
        request: OwnerRequest,
        reply: Reply,
        deadline: Instant,
    ) -> Option<Reply> {
        if self.waiting.is_empty() && !self.window.is_full() {
            let frame = |rid| request.frame(rid, conversation);
            return self.window.push(conversation, frame, reply, Some(deadline)).err();
        }
        let requester = request.actor().map(requester);
        let request =
            Request::new(conversation, &request.frame(0, conversation), reply, Some(deadline));
        self.enqueue(requester, request)
    }

    fn enqueue(&mut self, requester: Requester, request: Request<Reply>) -> Option<Reply> {
        let bytes = request.frame().len();
        self.waiting.push(requester.unzip(), request, bytes);
        self.waiting.shed(|_| true).map(Request::into_recipient)
    }

    /// Removes the unanswered requests of a conversation, in order.
    pub(super) fn take(&mut self, conversation: &ConversationId) -> Vec<Request<Reply>> {
        let mut taken = self.window.take(conversation);
        taken.extend(self.waiting.extract_if(|request| request.conversation() == conversation));
        taken
    }

    /// Adds a request from the conversation's previous shard. On overflow, returns the callback of
    /// the rejected request.
    #[must_use]
    pub(super) fn requeue(&mut self, request: Request<Reply>) -> Option<Reply> {
        if self.waiting.is_empty() && !self.window.is_full() {
            return self.window.requeue(request).err();
        }
        let requester = match ToOwner::from_bytes(request.frame()) {
            Ok(ToOwner::Command { actor, .. }) => Some(requester(&actor)),
            Ok(ToOwner::Query { actor, .. }) => actor.as_ref().map(requester),
            Ok(_) | Err(_) => None,
        };
        self.enqueue(requester, request)
    }

    /// Marks all requests in flight for resending on a new stream.
    pub(super) fn begin_stream(&mut self) {
        self.window.begin_stream();
    }

    /// Returns up to `max` frames to send, and the requests that need a feature which the owner
    /// does not support.
    pub(super) fn unsent(
        &mut self,
        max: usize,
        missing_feature: impl Fn(Option<Feature>) -> Option<Feature>,
    ) -> (Vec<Bytes>, Vec<(Reply, Feature)>) {
        while !self.window.is_full()
            && let Some(request) = self.waiting.pop()
        {
            // This cannot fail: the window has space, and the queue contains only requests.
            let pushed = self.window.requeue(request);
            debug_assert!(pushed.is_ok());
        }
        let refused = self.window.take_unsupported(max, missing_feature);
        (self.window.take_unsent(max), refused)
    }

    /// Returns whether any request can be sent now.
    pub(super) fn has_unsent(&self) -> bool {
        self.window.has_unsent() || (!self.waiting.is_empty() && !self.window.is_full())
    }

    /// Returns the conversation of a request in flight.
    pub(super) fn conversation(&self, rid: u64) -> Option<ConversationId> {
        self.window.conversation(rid)
    }

    /// Removes an answered request. Returns its callback, if it is still pending, and whether other
    /// requests are queued.
    pub(super) fn complete(&mut self, rid: u64) -> (Option<Reply>, bool) {
        (self.window.complete(rid), !self.waiting.is_empty())
    }

    /// Removes the requests whose deadline has passed.
    pub(super) fn take_expired(&mut self, now: Instant) -> Vec<Reply> {
        let mut expired = self.window.take_expired(now);
        let waiting = self.waiting.extract_if(|request| request.is_expired(now));
        expired.extend(waiting.into_iter().map(Request::into_recipient));
        expired
    }

    /// Returns the approximate number of requests.
    pub(super) fn len(&self) -> usize {
        self.window.len() + self.waiting.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.window.is_empty() && self.waiting.is_empty()
    }
}

fn requester(actor: &Actor) -> (TenantId, UserId) {
    (actor.tenant.clone(), actor.user.clone())
}
