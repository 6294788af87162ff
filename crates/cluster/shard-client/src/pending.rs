//! The outstanding requests to one shard, kept in send order so that they can be resent to the next
//! owner. This module does no I/O and reads no clock.

use std::collections::VecDeque;
use std::time::Instant;

use bytes::Bytes;
use wire::ConversationId;
use wire::stream::ToOwner;

/// Bounds the queue length at this multiple of the request limit. Completed entries stay in the
/// queue while an earlier request is outstanding.
const COMPLETED_FACTOR: usize = 16;

/// A queued request. `T` is the recipient of the response.
struct Entry<T> {
    conversation: ConversationId,
    frame: Bytes,
    /// `None` if the request never times out.
    deadline: Option<Instant>,
    /// `None` if the request is complete but an earlier request is still outstanding.
    recipient: Option<T>,
}

/// A request that is not in a queue, because it is waiting for capacity or moving between queues.
pub struct Request<T> {
    conversation: ConversationId,
    frame: Bytes,
    deadline: Option<Instant>,
    recipient: T,
}

impl<T> Request<T> {
    /// Creates a request without a request id. The frame is encoded again when an id is assigned.
    #[must_use]
    pub fn new(
        conversation: ConversationId,
        frame: &ToOwner,
        recipient: T,
        deadline: Option<Instant>,
    ) -> Self {
        Self { conversation, frame: frame.to_bytes(), deadline, recipient }
    }

    /// Returns the conversation that the request addresses.
    #[must_use]
    pub fn conversation(&self) -> &ConversationId {
        &self.conversation
    }

    /// Returns the encoded frame.
    #[must_use]
    pub fn frame(&self) -> &Bytes {
        &self.frame
    }

    /// Returns whether the deadline has passed.
    #[must_use]
    pub fn is_expired(&self, now: Instant) -> bool {
        self.deadline.is_some_and(|deadline| deadline <= now)
    }

    /// Returns the recipient of the response.
    #[must_use]
    pub fn into_recipient(self) -> T {
        self.recipient
    }
}

/// The queue of outstanding requests. Requests are numbered consecutively, and the request id on
/// the stream is twice that number. The caller may use odd ids for its own frames.
pub struct Pending<T> {
    /// Number of the first entry.
    first: u64,
    entries: VecDeque<Entry<T>>,
    bytes: usize,
    /// Number of entries still waiting for a response.
    outstanding: usize,
    /// Number of entries, counted from the front, that were sent on the current stream.
    sent: usize,
    requests_max: usize,
    bytes_max: usize,
}

impl<T> Pending<T> {
    /// Creates a queue with limits on the number and total size of requests. The last accepted
    /// request may exceed the size limit.
    #[must_use]
    pub fn new(requests_max: usize, bytes_max: usize) -> Self {
        let entries = VecDeque::new();
        Self { first: 0, entries, bytes: 0, outstanding: 0, sent: 0, requests_max, bytes_max }
    }

    /// Appends a request. `frame` is called with the request id.
    ///
    /// # Errors
    /// Returns `recipient` if the queue is full.
    pub fn push(
        &mut self,
        conversation: ConversationId,
        frame: impl FnOnce(u64) -> ToOwner,
        recipient: T,
        deadline: Option<Instant>,
    ) -> Result<(), T> {
        if self.is_full() {
            return Err(recipient);
        }
        let frame = frame(self.next_rid());
        self.push_frame(Request { conversation, frame: frame.to_bytes(), deadline, recipient });
        Ok(())
    }

    /// Removes the outstanding requests for a conversation and returns them in order.
    #[must_use]
    pub fn take(&mut self, conversation: &ConversationId) -> Vec<Request<T>> {
        let mut taken = Vec::new();
        for entry in self.entries.iter_mut().filter(|entry| entry.conversation == *conversation) {
            if let Some(recipient) = entry.recipient.take() {
                let frame = std::mem::take(&mut entry.frame);
                self.bytes -= frame.len();
                self.outstanding -= 1;
                taken.push(Request {
                    conversation: *conversation,
                    frame,
                    deadline: entry.deadline,
                    recipient,
                });
            }
        }
        self.drop_completed();
        taken
    }

    /// Appends a request that was removed from another queue.
    ///
    /// # Errors
    /// Returns the recipient of the response if the queue is full.
    pub fn requeue(&mut self, mut request: Request<T>) -> Result<(), T> {
        if self.is_full() {
            return Err(request.recipient);
        }
        let rid = self.next_rid();
        let frame = match ToOwner::from_bytes(&request.frame) {
            Ok(ToOwner::Command { actor, conversation, command, trace, .. }) => {
                ToOwner::Command { rid, actor, conversation, command, trace }
            }
            Ok(ToOwner::Query { actor, conversation, query, .. }) => {
                ToOwner::Query { rid, actor, conversation, query }
            }
            // Only commands and queries are ever queued.
            Ok(_) | Err(_) => return Err(request.recipient),
        };
        request.frame = frame.to_bytes();
        self.push_frame(request);
        Ok(())
    }

    /// Returns whether the queue is full.
    #[must_use]
    pub fn is_full(&self) -> bool {
        // A completed entry behind an outstanding one still uses a little memory.
        let is_long = self.entries.len() >= self.requests_max.saturating_mul(COMPLETED_FACTOR);
        self.outstanding >= self.requests_max || self.bytes >= self.bytes_max || is_long
    }

    fn next_rid(&self) -> u64 {
        (self.first + self.entries.len() as u64) * 2
    }

    fn push_frame(&mut self, request: Request<T>) {
        let Request { conversation, frame, deadline, recipient } = request;
        self.bytes += frame.len();
        self.outstanding += 1;
        self.entries.push_back(Entry { conversation, frame, deadline, recipient: Some(recipient) });
    }

    /// Marks all requests as unsent, for a new stream.
    pub fn begin_stream(&mut self) {
        self.sent = 0;
    }

    /// Returns up to `max` unsent frames in order, and marks them as sent.
    pub fn take_unsent(&mut self, max: usize) -> Vec<Bytes> {
        let unsent: Vec<Bytes> = self
            .entries
            .iter()
            .skip(self.sent)
            .take(max)
            .filter(|entry| entry.recipient.is_some())
            .map(|entry| entry.frame.clone())
            .collect();
        self.sent = self.entries.len().min(self.sent + max);
        unsent
    }

    /// Returns whether there are unsent requests.
    #[must_use]
    pub fn has_unsent(&self) -> bool {
        self.sent < self.entries.len()
    }

    /// Returns whether the request with this id is waiting for a response.
    #[must_use]
    pub fn is_pending(&self, rid: u64) -> bool {
        let entry = self.index(rid).and_then(|index| self.entries.get(index));
        entry.is_some_and(|entry| entry.recipient.is_some())
    }

    fn index(&self, rid: u64) -> Option<usize> {
        usize::try_from((rid / 2).checked_sub(self.first)?).ok()
    }

    /// Returns the conversation of the queued request with this id.
    #[must_use]
    pub fn conversation(&self, rid: u64) -> Option<ConversationId> {
        Some(self.entries.get(self.index(rid)?)?.conversation)
    }

    /// Returns the id, conversation and recipient of each outstanding request, in send order.
    pub fn outstanding(&self) -> impl Iterator<Item = (u64, ConversationId, &T)> {
        let numbered = (self.first..).zip(&self.entries);
        numbered
            .filter_map(|(number, it)| Some((number * 2, it.conversation, it.recipient.as_ref()?)))
    }

    /// Completes the request with this id and returns its recipient, if the request was still
    /// outstanding.
    pub fn complete(&mut self, rid: u64) -> Option<T> {
        let index = self.index(rid)?;
        let entry = self.entries.get_mut(index)?;
        let recipient = entry.recipient.take();
        self.outstanding -= usize::from(recipient.is_some());
        self.bytes -= std::mem::take(&mut entry.frame).len();
        self.drop_completed();
        recipient
    }

    /// Removes the requests whose deadline has passed and returns their recipients.
    #[must_use]
    pub fn take_expired(&mut self, now: Instant) -> Vec<T> {
        let mut expired = Vec::new();
        for entry in &mut self.entries {
            if entry.deadline.is_some_and(|deadline| deadline <= now)
                && let Some(recipient) = entry.recipient.take()
            {
                self.bytes -= std::mem::take(&mut entry.frame).len();
                self.outstanding -= 1;
                expired.push(recipient);
            }
        }
        self.drop_completed();
        expired
    }

    fn drop_completed(&mut self) {
        while self.entries.front().is_some_and(|entry| entry.recipient.is_none()) {
            self.entries.pop_front();
            self.first += 1;
            self.sent = self.sent.saturating_sub(1);
        }
    }

    /// Returns the approximate number of outstanding requests. Completed entries behind the oldest
    /// outstanding request are included.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns whether no request is outstanding.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use wire::command::Query;

    use super::*;

    fn conversation() -> ConversationId {
        let mut bytes = [0; 23];
        bytes[0] = 0x10;
        ConversationId::from_bytes(&bytes).unwrap()
    }

    fn queue() -> Pending<u64> {
        Pending::new(4, 1_000)
    }

    /// Pushes a unique query. The request's number serves as the recipient of the response.
    fn push(pending: &mut Pending<u64>, deadline: Option<Instant>) -> Result<(), u64> {
        let n = pending.len() as u64;
        let query = Query::Changes { after_ver: n, limit: 1 };
        let frame = |rid| ToOwner::Query { rid, actor: None, conversation: conversation(), query };
        pending.push(conversation(), frame, n, deadline)
    }

    fn queue_with(requests: u64) -> Pending<u64> {
        let mut pending = queue();
        (0..requests).for_each(|_| push(&mut pending, None).unwrap());
        pending
    }

    #[test]
    fn outstanding_requests_are_resent_in_order_and_unchanged() {
        let mut pending = queue_with(4);
        let first = pending.take_unsent(3);
        assert_eq!(
            (first.len(), pending.take_unsent(3).len(), pending.has_unsent()),
            (3, 1, false)
        );
        assert!(
            pending.is_pending(2)
                && pending.complete(2) == Some(1)
                && !pending.is_pending(2)
                && pending.complete(2).is_none()
                && pending.complete(99).is_none()
        );
        pending.begin_stream();
        assert_eq!(
            pending.take_unsent(2),
            vec![first[0].clone()],
            "the second request is complete"
        );
        assert_eq!(pending.take_unsent(9)[0], first[2]);
        assert!(pending.complete(0).is_some());
        assert_eq!((pending.len(), pending.first), (2, 2));
    }

    #[test]
    fn requests_of_a_conversation_move_to_another_queue_in_order_with_new_ids() {
        let (mut old, mut new) = (queue_with(3), queue_with(1));
        old.take_unsent(9);
        assert!(old.complete(2).is_some());
        let taken = old.take(&conversation());
        assert_eq!((taken.len(), old.len(), old.bytes), (2, 0, 0));
        assert!(old.complete(4).is_none(), "the old queue ignores responses to moved requests");
        for request in taken {
            assert!(new.requeue(request).is_ok());
        }
        let decode = |frame: &Bytes| match ToOwner::from_bytes(frame) {
            Ok(ToOwner::Query { rid, query: Query::Changes { after_ver, .. }, .. }) => {
                (rid, after_ver)
            }
            other => panic!("{other:?}"),
        };
        assert_eq!(
            new.take_unsent(9).iter().map(decode).collect::<Vec<_>>(),
            [(0, 0), (2, 0), (4, 2)]
        );
    }

    #[test]
    fn the_queue_is_bounded_and_removes_expired_requests() {
        let mut pending = queue();
        let now = Instant::now();
        for n in 0..4 {
            push(&mut pending, Some(now + Duration::from_secs(n))).unwrap();
        }
        assert!(pending.is_full());
        assert_eq!(push(&mut pending, None), Err(4));
        assert_eq!(pending.take_expired(now + Duration::from_secs(1)), [0, 1]);
        assert_eq!(pending.len(), 2);
        pending.complete(4);
        pending.complete(6);
        assert!(pending.is_empty());
        assert_eq!(pending.bytes, 0);
        push(&mut pending, None).unwrap();
        let year = Duration::from_secs(31_536_000);
        assert!(pending.take_expired(now + year).is_empty(), "no deadline");
        let mut narrow = Pending::new(100, 1);
        push(&mut narrow, None).unwrap();
        assert_eq!(push(&mut narrow, None), Err(1), "too many bytes");
    }
}
