//! The request queue of one conversation at its shard owner. Requests are served in order,
//! so a request that has to wait blocks the later ones. Each request has a ticket, which matches
//! the result of a store read to the request that needs it.

use std::collections::VecDeque;

/// A FIFO queue of waiting requests.
#[derive(Clone, Debug)]
pub struct RequestQueue<T> {
    waiting: VecDeque<T>,
    /// Ticket of the first request. Incremented each time a request is served.
    head_ticket: u64,
    /// Whether the queue is in the owner's list of queues to process.
    is_listed: bool,
}

impl<T> RequestQueue<T> {
    /// Creates an empty queue. `incarnation` distinguishes it from earlier and later queues of the
    /// same conversation, so that their tickets never collide.
    #[must_use]
    pub fn new(incarnation: u32) -> Self {
        Self {
            waiting: VecDeque::new(),
            head_ticket: u64::from(incarnation) << 32,
            is_listed: false,
        }
    }

    /// Returns whether no request is waiting.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Returns the number of waiting requests.
    #[must_use]
    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Returns the ticket of the first request, or of the next one to arrive if the queue is empty.
    #[must_use]
    pub fn head_ticket(&self) -> u64 {
        self.head_ticket
    }

    /// Returns the tickets of all waiting requests.
    #[must_use]
    pub fn tickets(&self) -> std::ops::Range<u64> {
        self.head_ticket..self.head_ticket + self.waiting.len() as u64
    }

    /// Returns whether the ticket belongs to this queue rather than to another queue of the same
    /// conversation.
    #[must_use]
    pub fn has_issued(&self, ticket: u64) -> bool {
        ticket >> 32 == self.head_ticket >> 32
    }

    /// Returns the request that blocks the others, if any.
    #[must_use]
    pub fn first(&self) -> Option<&T> {
        self.waiting.front()
    }

    /// Returns the request with this ticket if it is still waiting.
    pub fn get_mut(&mut self, ticket: u64) -> Option<&mut T> {
        let index = usize::try_from(ticket.checked_sub(self.head_ticket)?).ok()?;
        self.waiting.get_mut(index)
    }

    /// Serves a new request immediately if the queue is empty, and otherwise appends it. `serve`
    /// returns the request as an error if it has to wait. Returns whether the request was queued.
    pub fn submit(&mut self, request: T, serve: Option<impl FnOnce(T) -> Result<(), T>>) -> bool {
        let request = match serve {
            Some(serve) if self.waiting.is_empty() => match serve(request) {
                Ok(()) => {
                    self.head_ticket += 1;
                    return false;
                }
                Err(request) => request,
            },
            Some(_) | None => request,
        };
        if self.waiting.capacity() == 0 {
            // There is usually only one waiting request, and requests are large.
            self.waiting.reserve_exact(1);
        }
        self.waiting.push_back(request);
        true
    }

    /// Tries to serve the first request. Returns whether it was served; if not, it stays at the
    /// front.
    pub fn serve_first(&mut self, serve: impl FnOnce(T) -> Result<(), T>) -> bool {
        let Some(request) = self.waiting.pop_front() else { return false };
        match serve(request) {
            Ok(()) => {
                self.head_ticket += 1;
                if self.waiting.is_empty() {
                    // Free the buffer, because a conversation stays in memory long after its last
                    // request.
                    self.waiting = VecDeque::new();
                }
                true
            }
            Err(request) => {
                self.waiting.push_front(request);
                false
            }
        }
    }

    /// Tries to serve each request, out of order. Returns how many were served. The others get new
    /// tickets.
    pub fn serve_any(&mut self, mut serve: impl FnMut(T) -> Result<(), T>) -> usize {
        let count = self.waiting.len();
        self.head_ticket += count as u64;
        self.waiting = self.drain().filter_map(|request| serve(request).err()).collect();
        count - self.waiting.len()
    }

    /// Takes over the requests of an earlier queue of the same conversation.
    pub fn adopt(&mut self, earlier: Self, renew: impl FnMut(T) -> T) {
        self.waiting = earlier.waiting.into_iter().map(renew).collect();
    }

    /// Removes and returns all requests.
    pub fn drain(&mut self) -> impl Iterator<Item = T> + use<T> {
        std::mem::take(&mut self.waiting).into_iter()
    }

    /// Returns whether the caller must add the queue to the list of queues to process, which is the
    /// case if it is non-empty and not listed yet. If so, marks it as listed.
    pub fn mark_listed(&mut self) -> bool {
        let needs_listing = !self.is_listed && !self.waiting.is_empty();
        self.is_listed |= needs_listing;
        needs_listing
    }

    /// Records that the queue was removed from the list of queues to process.
    pub fn mark_unlisted(&mut self) {
        self.is_listed = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type ServeFn = fn(u8) -> Result<(), u8>;

    #[test]
    fn a_request_is_served_immediately_only_if_the_queue_is_empty() {
        let mut queue = RequestQueue::new(0);
        assert!(!queue.submit(1, Some(|_| Ok(()))));
        assert!(queue.submit(2, Some(Err)));
        assert!(queue.submit(3, Some(|_| -> Result<(), u8> { unreachable!("2 is first") })));
        assert!(queue.submit(4, None::<ServeFn>));
        assert_eq!(queue.tickets(), 1..4);
        assert!(!queue.serve_first(Err));
        let mut order = Vec::new();
        while queue.serve_first(|request| {
            order.push(request);
            Ok(())
        }) {}
        assert_eq!(order, [2, 3, 4]);
        assert_eq!(queue.head_ticket(), 4);
    }

    #[test]
    fn a_ticket_matches_only_its_own_waiting_request() {
        let mut queue = RequestQueue::new(0);
        queue.submit('a', None::<fn(char) -> Result<(), char>>);
        queue.submit('b', None::<fn(char) -> Result<(), char>>);
        assert_eq!(queue.get_mut(1), Some(&mut 'b'));
        queue.serve_first(|_| Ok(()));
        assert_eq!(queue.get_mut(0), None, "served");
        let mut later = RequestQueue::new(1);
        later.adopt(queue, |request| request);
        assert_eq!(later.len(), 1);
        assert_eq!(later.get_mut(1), None, "a ticket of the earlier queue");
    }

    #[test]
    fn a_queue_is_listed_once_and_only_while_non_empty() {
        let mut queue = RequestQueue::new(0);
        assert!(!queue.mark_listed());
        queue.submit(1, None::<ServeFn>);
        assert!(queue.mark_listed());
        assert!(!queue.mark_listed());
        queue.mark_unlisted();
        assert!(queue.mark_listed());
    }
}
