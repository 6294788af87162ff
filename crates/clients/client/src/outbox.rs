//! Unacknowledged messages, in order per conversation. Performs no I/O; the caller passes in `now`.
//!
//! An entry stays until it is acknowledged or permanently rejected. Its frame is encoded once and
//! resent unchanged, so the shard owner can deduplicate it and return its original `seq`.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::time::Duration;

use tokio::time::Instant;
use wire::ConversationId;

/// Maximum retries after errors that are not retryable by code but may still be transient:
/// `internal` means that the outcome is unknown, and `token_expired` is followed by a session with
/// a fresh token.
const AMBIGUOUS_RETRIES_MAX: u32 = 8;
/// Initial delay before retrying a rejected send if the edge specifies none. Doubles with each
/// retry.
const RETRY_MIN: Duration = Duration::from_millis(50);
/// Maximum backoff delay.
const RETRY_MAX: Duration = Duration::from_secs(2);

/// An unacknowledged message.
pub(crate) struct Entry<F, T> {
    /// The `id` of its frame.
    pub(crate) id: u64,
    /// The encoded frame.
    pub(crate) frame: F,
    /// The handle through which the outcome is reported.
    pub(crate) waiter: T,
    sent: bool,
}

struct Queue<F, T> {
    entries: VecDeque<Entry<F, T>>,
    not_before: Option<Instant>,
    rejections: u32,
    /// See [`Outbox::make_flight`].
    is_flight: bool,
}

/// All unacknowledged messages. `F` is the frame type, and `T` is the handle through which a
/// message's outcome is reported.
pub(crate) struct Outbox<F, T> {
    window: usize,
    queues: BTreeMap<ConversationId, Queue<F, T>>,
    conversations: HashMap<u64, ConversationId>,
}

/// The outbox's reaction to a rejected message.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum RejectOutcome<T> {
    /// The message will be resent.
    Retrying,
    /// The message failed permanently and was removed.
    Failed(T),
    /// The message is no longer in the outbox.
    Unknown,
}

impl<F: Clone, T> Outbox<F, T> {
    /// Creates an outbox that allows at most `window` messages in flight per conversation.
    pub(crate) fn new(window: usize) -> Self {
        Self { window: window.max(1), queues: BTreeMap::new(), conversations: HashMap::new() }
    }

    /// Appends a message to its conversation's queue.
    pub(crate) fn push(&mut self, conversation: ConversationId, id: u64, frame: F, waiter: T) {
        let queue = self.queues.entry(conversation).or_insert_with(|| Queue {
            entries: VecDeque::new(),
            not_before: None,
            rejections: 0,
            is_flight: false,
        });
        queue.entries.push_back(Entry { id, frame, waiter, sent: false });
        self.conversations.insert(id, conversation);
    }

    /// Sends a conversation's queued messages regardless of the window, but only once, because
    /// their sender repeats them together. Any rejection or disconnect returns their handles.
    pub(crate) fn make_flight(&mut self, conversation: ConversationId) {
        self.queues.entry(conversation).and_modify(|queue| queue.is_flight = true);
    }

    /// Returns the next frame that may be sent now, and marks it as sent.
    pub(crate) fn next(&mut self, now: Instant) -> Option<F> {
        for queue in self.queues.values_mut() {
            let window = if queue.is_flight { usize::MAX } else { self.window };
            if queue.not_before.is_some_and(|at| at > now) {
                continue;
            }
            if let Some(entry) = queue.entries.iter_mut().take(window).find(|entry| !entry.sent) {
                entry.sent = true;
                return Some(entry.frame.clone());
            }
        }
        None
    }

    /// Returns when a retry delay next expires, so that [`Outbox::next`] can return another frame.
    pub(crate) fn wakes_at(&self) -> Option<Instant> {
        let waiting =
            |queue: &&Queue<F, T>| queue.entries.iter().take(self.window).any(|entry| !entry.sent);
        self.queues.values().filter(waiting).filter_map(|queue| queue.not_before).min()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    /// Returns whether any message has been sent but not acknowledged.
    pub(crate) fn has_in_flight(&self) -> bool {
        self.queues.values().any(|queue| queue.entries.front().is_some_and(|entry| entry.sent))
    }

    /// Removes an acknowledged message and returns its handle.
    pub(crate) fn on_ack(&mut self, id: u64) -> Option<T> {
        let (conversation, mut queue) = self.take_queue(id)?;
        let index = queue.entries.iter().position(|entry| entry.id == id)?;
        let entry = queue.entries.remove(index);
        queue.rejections = 0;
        self.put_back(conversation, queue, id);
        entry.map(|entry| entry.waiter)
    }

    /// Handles a rejection. A retryable code leaves the outcome unknown, so the message and all
    /// later ones in its conversation are resent in order.
    pub(crate) fn on_rejected(
        &mut self,
        id: u64,
        code: wire::ErrorCode,
        retry_after: Option<Duration>,
        now: Instant,
    ) -> RejectOutcome<T> {
        let Some((conversation, mut queue)) = self.take_queue(id) else {
            return RejectOutcome::Unknown;
        };
        let Some(index) = queue.entries.iter().position(|entry| entry.id == id) else {
            return RejectOutcome::Unknown;
        };
        let ambiguous = matches!(code, wire::ErrorCode::Internal | wire::ErrorCode::TokenExpired);
        let is_transient =
            code.is_retryable() || (ambiguous && queue.rejections < AMBIGUOUS_RETRIES_MAX);
        if is_transient && !queue.is_flight {
            let backoff = RETRY_MIN.saturating_mul(1 << queue.rejections.min(8)).min(RETRY_MAX);
            queue.rejections += 1;
            queue.not_before = Some(now + retry_after.unwrap_or(backoff));
            queue.entries.iter_mut().skip(index).for_each(|entry| entry.sent = false);
            self.queues.insert(conversation, queue);
            return RejectOutcome::Retrying;
        }
        let entry = queue.entries.remove(index);
        queue.rejections = 0;
        self.put_back(conversation, queue, id);
        entry.map_or(RejectOutcome::Unknown, |entry| RejectOutcome::Failed(entry.waiter))
    }

    /// Marks all messages for immediate resending after a disconnect. Removes those of flights, and
    /// returns their handles.
    pub(crate) fn on_disconnect(&mut self) -> Vec<T> {
        let mut interrupted = Vec::new();
        for (_, flight) in self.queues.extract_if(.., |_, queue| queue.is_flight) {
            for entry in flight.entries {
                self.conversations.remove(&entry.id);
                interrupted.push(entry.waiter);
            }
        }
        for queue in self.queues.values_mut() {
            queue.not_before = None;
            queue.rejections = 0;
            queue.entries.iter_mut().for_each(|entry| entry.sent = false);
        }
        interrupted
    }

    /// Removes all messages and returns their handles.
    pub(crate) fn drain(&mut self) -> impl Iterator<Item = T> + use<F, T> {
        self.conversations.clear();
        std::mem::take(&mut self.queues)
            .into_values()
            .flat_map(|queue| queue.entries)
            .map(|entry| entry.waiter)
    }

    fn take_queue(&mut self, id: u64) -> Option<(ConversationId, Queue<F, T>)> {
        let conversation = *self.conversations.get(&id)?;
        self.queues.remove(&conversation).map(|queue| (conversation, queue))
    }

    fn put_back(&mut self, conversation: ConversationId, queue: Queue<F, T>, removed_id: u64) {
        self.conversations.remove(&removed_id);
        if !queue.entries.is_empty() {
            self.queues.insert(conversation, queue);
        }
    }
}

#[cfg(test)]
mod tests {
    use wire::ErrorCode;

    use super::*;

    fn conversation(n: u8) -> ConversationId {
        let mut bytes = [0; 23];
        (bytes[0], bytes[22]) = (0x11, n);
        ConversationId::from_bytes(&bytes).unwrap()
    }

    fn outbox(window: usize) -> Outbox<&'static str, char> {
        let mut outbox = Outbox::new(window);
        outbox.push(conversation(1), 1, "one", 'a');
        outbox.push(conversation(1), 2, "two", 'b');
        outbox.push(conversation(1), 3, "three", 'c');
        outbox
    }

    #[tokio::test]
    async fn a_flight_is_sent_at_once_and_never_repeated() {
        let now = Instant::now();
        let mut outbox = outbox(1);
        outbox.make_flight(conversation(1));
        assert!(std::iter::from_fn(|| outbox.next(now)).eq(["one", "two", "three"]));
        assert_eq!(
            outbox.on_rejected(1, ErrorCode::Overloaded, None, now),
            RejectOutcome::Failed('a')
        );
        assert_eq!(outbox.on_disconnect(), ['b', 'c']);
        assert!(outbox.is_empty());
    }

    #[tokio::test]
    async fn a_window_of_one_waits_for_the_ack() {
        let now = Instant::now();
        let mut outbox = outbox(1);
        assert!(!outbox.has_in_flight());
        assert_eq!((outbox.next(now), outbox.next(now)), (Some("one"), None));
        assert!(outbox.has_in_flight());
        assert_eq!(outbox.on_ack(1), Some('a'));
        assert_eq!(outbox.on_ack(1), None, "a duplicate ack");
        assert_eq!((outbox.next(now), outbox.next(now)), (Some("two"), None));
        outbox.push(conversation(2), 4, "elsewhere", 'd');
        assert_eq!(outbox.next(now), Some("elsewhere"), "conversations do not wait for each other");
    }

    #[tokio::test]
    async fn all_messages_are_resent_in_order_after_a_disconnect() {
        let now = Instant::now();
        let mut outbox = outbox(2);
        assert_eq!(
            (outbox.next(now), outbox.next(now), outbox.next(now)),
            (Some("one"), Some("two"), None)
        );
        outbox.on_disconnect();
        assert_eq!((outbox.next(now), outbox.next(now)), (Some("one"), Some("two")));
        assert_eq!(outbox.on_ack(2), Some('b'), "acks may come in any order");
        assert_eq!(outbox.next(now), Some("three"));
        assert_eq!(outbox.drain().collect::<String>(), "ac");
    }

    #[tokio::test]
    async fn a_retryable_rejection_is_retried_after_a_delay_and_a_permanent_one_fails() {
        let now = Instant::now();
        let mut outbox = outbox(1);
        outbox.next(now);
        let later = Duration::from_millis(700);
        assert_eq!(
            outbox.on_rejected(1, ErrorCode::HomeUnavailable, Some(later), now),
            RejectOutcome::Retrying
        );
        assert_eq!((outbox.next(now), outbox.wakes_at()), (None, Some(now + later)));
        assert_eq!(outbox.next(now + later), Some("one"), "the same frame again");
        assert_eq!(
            outbox.on_rejected(1, ErrorCode::NotAMember, None, now),
            RejectOutcome::Failed('a')
        );
        assert_eq!(outbox.on_rejected(1, ErrorCode::NotAMember, None, now), RejectOutcome::Unknown);
        assert_eq!(outbox.next(now + later), Some("two"));
    }

    #[tokio::test]
    async fn an_internal_error_is_retried_a_limited_number_of_times() {
        let mut now = Instant::now();
        let mut outbox = outbox(1);
        for _ in 0..AMBIGUOUS_RETRIES_MAX {
            assert_eq!(outbox.next(now), Some("one"));
            assert_eq!(
                outbox.on_rejected(1, ErrorCode::Internal, None, now),
                RejectOutcome::Retrying
            );
            now += RETRY_MAX;
        }
        assert_eq!(outbox.next(now), Some("one"));
        assert_eq!(
            outbox.on_rejected(1, ErrorCode::Internal, None, now),
            RejectOutcome::Failed('a')
        );
    }
}
