//! The requests to one shard: a window of requests in flight, and a fair queue behind it.
//!
//! The owner processes requests in arrival order. Limiting the window keeps a heavy user from
//! delaying the others.

use std::collections::{BTreeMap, HashSet};
use std::time::Instant;

use bytes::Bytes;
use conversation::shard::votes::confirms;
use limits::fair_queue::FairQueue;
use shard_client::Pending;
use shard_client::pending::Request;
use wire::command::{Ack, Actor};
use wire::stream::ToOwner;
use wire::{ConversationId, Position, TenantId, UserId};

use super::{OwnerRequest, Reply};
use crate::mutants;

/// Maximum number of requests in flight.
const WINDOW: usize = 1_024;
/// Maximum total size of the requests in flight.
const WINDOW_BYTES: usize = 4 * 1024 * 1024;
/// Maximum total size of the queued requests. On overflow, the newest request of the heaviest user
/// in the heaviest tenant is rejected.
const WAITING_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The sender of a request. `None` is the edge itself, which counts as one user of one tenant.
type Requester = Option<(TenantId, UserId)>;

/// The recipient of a response.
pub(super) struct Waiter {
    reply: Reply,
    /// The user of a command, whose responses stay in order within a conversation.
    writer: Option<UserId>,
}

pub(super) struct Requests {
    window: Pending<Waiter>,
    /// The [provisional acks](super::early_acks) of requests in the window, by request id.
    provisional: BTreeMap<u64, (Position, Ack)>,
    waiting: FairQueue<Option<TenantId>, Option<UserId>, Request<Waiter>>,
}

impl Requests {
    /// `requests_max` covers both the window and the queue.
    pub(super) fn new(requests_max: usize) -> Self {
        let window = WINDOW.min(requests_max.div_ceil(2));
        Self {
            window: Pending::new(window, WINDOW_BYTES),
            provisional: BTreeMap::new(),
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
        let writer = request.actor().filter(|_| matches!(request, OwnerRequest::Command(..)));
        let waiter = Waiter { reply, writer: writer.map(|actor| actor.user.clone()) };
        if self.waiting.is_empty() && !self.window.is_full() {
            let frame = |rid| request.frame(rid, conversation);
            return self
                .window
                .push(conversation, frame, waiter, Some(deadline))
                .err()
                .map(|it| it.reply);
        }
        let requester = request.actor().map(requester);
        let request =
            Request::new(conversation, &request.frame(0, conversation), waiter, Some(deadline));
        self.enqueue(requester, request)
    }

    fn enqueue(&mut self, requester: Requester, request: Request<Waiter>) -> Option<Reply> {
        let bytes = request.frame().len();
        self.waiting.push(requester.unzip(), request, bytes);
        self.waiting.shed(|_| true).map(|it| it.into_recipient().reply)
    }

    /// Removes the unanswered requests of a conversation, in order.
    pub(super) fn take(&mut self, conversation: &ConversationId) -> Vec<Request<Waiter>> {
        let mut taken = self.window.take(conversation);
        taken.extend(self.waiting.extract_if(|request| request.conversation() == conversation));
        taken
    }

    /// Adds a request from the conversation's previous shard. On overflow, returns the callback of
    /// the rejected request.
    #[must_use]
    pub(super) fn requeue(&mut self, request: Request<Waiter>) -> Option<Reply> {
        if self.waiting.is_empty() && !self.window.is_full() {
            return self.window.requeue(request).err().map(|it| it.reply);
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
        self.provisional.clear();
    }

    /// Keeps an ack until the frame at `at` is confirmed or the owner replies.
    pub(super) fn on_provisional(&mut self, rid: u64, at: Position, ack: Ack) {
        if self.window.is_pending(rid) && self.provisional.len() < WINDOW {
            self.provisional.insert(rid, (at, ack));
        }
    }

    pub(super) fn has_provisional(&self) -> bool {
        !self.provisional.is_empty()
    }

    /// Returns the last frame that a provisional ack waits for.
    pub(super) fn awaited(&self) -> Option<Position> {
        self.provisional.values().map(|(at, _)| *at).max()
    }

    /// Returns the acks that a voter's mark confirms, in send order. It omits those that would
    /// overtake the response to a command of their user and conversation.
    pub(super) fn confirmed(&self, mark: Position) -> Vec<(u64, Ack)> {
        let is_confirmed = |(at, _): &&(Position, Ack)| {
            confirms(mark, *at) || mutants::is_active("provisional-ack-released")
        };
        let last = self.provisional.iter().rfind(|(_, it)| is_confirmed(it)).map(|(rid, _)| *rid);
        let mut acks = Vec::new();
        let mut blocked = HashSet::new();
        let requests = self.window.outstanding().take_while(|(rid, ..)| Some(*rid) <= last);
        for (rid, conversation, Waiter { writer, .. }) in requests {
            match self.provisional.get(&rid).filter(is_confirmed) {
                Some((_, ack)) if !blocked.contains(&(conversation, writer)) => {
                    acks.push((rid, ack.clone()))
                }
                Some(_) | None => _ = blocked.insert((conversation, writer)),
            }
        }
        acks
    }

    /// Returns up to `max` frames to send.
    pub(super) fn unsent(&mut self, max: usize) -> Vec<Bytes> {
        while !self.window.is_full()
            && let Some(request) = self.waiting.pop()
        {
            // This cannot fail: the window has space, and the queue contains only requests.
            let pushed = self.window.requeue(request);
            debug_assert!(pushed.is_ok());
        }
        self.window.take_unsent(max)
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
        self.provisional.remove(&rid);
        (self.window.complete(rid).map(|it| it.reply), !self.waiting.is_empty())
    }

    /// Removes the requests whose deadline has passed.
    pub(super) fn take_expired(&mut self, now: Instant) -> Vec<Reply> {
        let mut expired = self.window.take_expired(now);
        let waiting = self.waiting.extract_if(|request| request.is_expired(now));
        expired.extend(waiting.into_iter().map(Request::into_recipient));
        expired.into_iter().map(|it| it.reply).collect()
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

#[cfg(test)]
mod tests {
    use wire::command::{Draft, UserCommand};
    use wire::{ClientMsgId, Epoch, Slot};

    use super::*;

    fn at(epoch: u64, slot: u64) -> Position {
        Position { epoch: Epoch(epoch), slot: Slot(slot) }
    }

    fn confirmed(requests: &Requests, mark: Position) -> Vec<u64> {
        requests.confirmed(mark).into_iter().map(|(rid, _)| rid).collect()
    }

    #[test]
    fn an_early_ack_needs_its_own_terms_commit_and_keeps_the_order_of_its_user() {
        let group: ConversationId = "cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6".parse().unwrap();
        let mut requests = Requests::new(16);
        for user in ["ann", "ann", "bob", "bob"] {
            let (tenant, user) = (TenantId::new("demo").unwrap(), UserId::new(user).unwrap());
            let send = UserCommand::Send(Draft::text(ClientMsgId::new("m").unwrap(), "x"));
            let request = OwnerRequest::Command(Actor { tenant, user, device: None }, send, None);
            assert!(requests.push(group, request, Box::new(drop), Instant::now()).is_none());
        }
        for (rid, slot) in [(2, 5), (4, 5), (6, 6), (8, 7)] {
            let ack = Ack { seq: 1, epoch: Epoch(1), ts_ms: 1, duplicate: false, ver: 2 };
            requests.on_provisional(rid, at(1, slot), ack);
        }
        assert_eq!(requests.awaited(), Some(at(1, 6)), "there is no request 8");
        assert!(confirmed(&requests, at(2, 9)).is_empty());
        assert_eq!(confirmed(&requests, at(1, 6)), [4]);
        assert!(requests.complete(0).0.is_some());
        assert_eq!(confirmed(&requests, at(1, 7)), [2, 4, 6]);
        requests.begin_stream();
        assert!(confirmed(&requests, at(1, 7)).is_empty());
    }
}
