//! The send queue of one session. Delivery and the links push frames, and the session's transport
//! takes them.
//!
//! Responses to the client's own frames are sent first. They are bounded because the session is not
//! read while too many are queued. Events wait in [lanes], bounded by count and bytes. A message
//! that does not fit is rejected, and the caller marks the session as behind in that conversation,
//! so no message is lost. All outboxes of an edge share one [memory] budget.

pub(crate) mod encoded;
pub(crate) mod frame;
pub(crate) mod lanes;
pub(crate) mod memory;
mod opening;
mod parked;
pub(crate) mod sent;

use std::collections::VecDeque;
use std::task::{Context, Poll, Waker};

use conversation::delivery::Settling;
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use wire::ConversationId;
use wire::client::request::SyncAfter;

use encoded::Encoded;
pub(crate) use lanes::Bound;
use lanes::Lanes;
use memory::Account;
use sent::{ChangeId, SentEarly};

/// The priority of an event, highest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lane {
    /// Conversation changes and control events.
    Messages,
    Receipts,
    Presence,
    Typing,
}

pub(crate) struct Outbox {
    state: Mutex<State>,
    account: Account,
    /// Wakes the session's task.
    waker: AtomicWaker,
}

#[derive(Default)]
struct State {
    responses: VecDeque<Encoded>,
    /// Whether a ping is due.
    ping: bool,
    events: Lanes,
    /// Holds events back while the client may still sync.
    settling: Settling,
    /// Whether any event has been sent.
    has_sent_event: bool,
    /// Whether the client can send frames and its next `sync` lists its conversations.
    awaits_sync: bool,
    is_sync_announced: bool,
    sent_early: SentEarly,
    /// Whether the session is [parked] between two long polls.
    is_parked: bool,
    closed: bool,
    close: Option<Close>,
    /// The backfill task, while it waits for space or for settling to end.
    backfill_waker: Option<Waker>,
}

/// A queued event.
#[derive(Clone)]
pub(crate) struct Queued {
    /// The event's conversation, so that a `sync` can withdraw the events that it will resend.
    pub(crate) conversation: Option<ConversationId>,
    /// The message's `seq`, or 0 for other events.
    pub(crate) seq: u64,
    pub(crate) frame: Encoded,
}

/// The next item for a transport to write.
pub(crate) enum Outgoing {
    Ping,
    Frame(Encoded),
}

/// A request to close the session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Close {
    /// The WebSocket close code.
    pub(crate) code: u16,
    /// A human-readable reason.
    pub(crate) reason: &'static str,
}

/// The result of queueing an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pushed {
    Queued,
    /// A message did not fit. The session must be notified and caught up by a backfill.
    Full,
    /// A droppable event did not fit.
    Shed,
    /// The session has ended.
    Closed,
}

impl Outbox {
    /// Creates an empty outbox that charges its events to `account`.
    pub(crate) fn new(account: Account) -> Self {
        Self { state: Mutex::default(), account, waker: AtomicWaker::new() }
    }

    /// Modifies the queued events and updates the memory account.
    fn update<T>(&self, state: &mut State, change: impl FnOnce(&mut State) -> T) -> T {
        let before = state.events.load();
        let result = change(state);
        self.account.update(before, state.events.load());
        result
    }

    /// Returns the effective bound, which is a single event once the user has exhausted their
    /// memory share.
    fn effective_bound(&self, bound: Bound) -> Bound {
        if bound.bytes == usize::MAX || self.account.has_room() {
            bound
        } else {
            Bound { bytes: 0, ..bound }
        }
    }

    /// Queues a message within the bound.
    pub(crate) fn push(&self, event: Queued, bound: Bound) -> Pushed {
        self.push_to(Lane::Messages, event, bound)
    }

    /// Queues an event in a lane.
    pub(crate) fn push_to(&self, lane: Lane, event: Queued, bound: Bound) -> Pushed {
        self.enqueue(lane, event, None, bound)
    }

    /// Queues a change in a lane, unless the client received it before a late `resume`.
    pub(crate) fn push_change(
        &self,
        lane: Lane,
        event: Queued,
        id: ChangeId,
        bound: Bound,
    ) -> Pushed {
        self.enqueue(lane, event, Some(id), bound)
    }

    /// Calls `mark` for each queued change of a conversation. It must not change the frame's size.
    pub(crate) fn mark_changes(&self, conversation: ConversationId, mark: impl Fn(&mut Encoded)) {
        let mut state = self.state.lock();
        for event in state.events.changes_mut().filter(|it| it.conversation == Some(conversation)) {
            mark(&mut event.frame);
        }
    }

    fn enqueue(&self, lane: Lane, event: Queued, id: Option<ChangeId>, bound: Bound) -> Pushed {
        let mut state = self.state.lock();
        if state.closed {
            return Pushed::Closed;
        }
        if state.is_parked && parked::RECOVERABLE.contains(&lane) {
            return Pushed::Queued;
        }
        let change = event.conversation.zip(id).filter(|_| lane == Lane::Messages);
        if change.is_some_and(|(conversation, id)| state.sent_early.skips(&conversation, id)) {
            return Pushed::Queued;
        }
        if self.account.sheds(lane) {
            return state.events.reject(lane);
        }
        let bound = self.effective_bound(bound);
        let pushed = self.update(&mut state, |state| state.events.push(lane, event, bound));
        if let Some((conversation, id)) = change.filter(|_| pushed == Pushed::Queued) {
            state.sent_early.record(conversation, id);
        }
        let is_held_back = state.settling.holds_events();
        drop(state);
        if pushed == Pushed::Queued && !is_held_back {
            self.waker.wake();
        }
        pushed
    }

    /// Queues an event regardless of the bound. Only for rare control events, such as `behind` and
    /// `sync.done`.
    pub(crate) fn push_always(&self, event: Queued) {
        self.push(event, Bound { events: usize::MAX, bytes: usize::MAX });
    }

    /// Queues a response to a client frame.
    pub(crate) fn respond(&self, frame: Encoded) {
        let mut state = self.state.lock();
        if !state.closed {
            state.responses.push_back(frame);
            drop(state);
            self.waker.wake();
        }
    }

    /// Queues `hello` ahead of the responses that were queued while the session was starting. The
    /// transport takes nothing before that.
    pub(crate) fn greet(&self, hello: Encoded) {
        let mut state = self.state.lock();
        if !state.closed {
            state.responses.push_front(hello);
        }
    }

    /// Queues a ping.
    pub(crate) fn ping(&self) {
        let mut state = self.state.lock();
        // A client that was going to resume has done so by the first heartbeat.
        (state.ping, state.sent_early) = (true, SentEarly::Off);
        drop(state);
        self.waker.wake();
    }

    /// Closes the session after the queued responses are written. Only the first reason is kept.
    pub(crate) fn close(&self, close: Close) {
        self.state.lock().close.get_or_insert(close);
        self.waker.wake();
    }

    /// Ready with true when the outbox is at most half full, or with false when the session has
    /// ended.
    pub(crate) fn poll_capacity(&self, cx: &mut Context<'_>, bound: Bound) -> Poll<bool> {
        let mut state = self.state.lock();
        if state.closed {
            return Poll::Ready(false);
        }
        if state.events.is_half_empty(self.effective_bound(bound)) {
            return Poll::Ready(true);
        }
        state.backfill_waker = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Removes the queued events that a `sync` from `after` will resend.
    ///
    /// Before the first event is sent, this also removes messages that the client already has,
    /// because its previous session may have been ahead of this edge. Later such a message is kept,
    /// because it replaces one that was lost with a region.
    pub(crate) fn withdraw(&self, conversation: &ConversationId, after: SyncAfter) {
        let mut state = self.state.lock();
        let after = match after {
            SyncAfter::Seq(_) if !state.has_sent_event => SyncAfter::Seq(0),
            SyncAfter::Seq(_) | SyncAfter::Ver(_) => after,
        };
        self.update(&mut state, |state| state.events.withdraw(conversation, after));
    }

    /// Removes an event, if it is still queued.
    pub(crate) fn discard(&self, lane: Lane, frame: &Encoded) {
        self.update(&mut self.state.lock(), |state| state.events.discard(lane, frame));
    }

    /// Updates the settling state, and releases the events if nothing holds them back any more.
    pub(crate) fn settle(&self, change: impl FnOnce(&mut Settling)) {
        let mut state = self.state.lock();
        let was_held_back = state.settling.holds_events();
        change(&mut state.settling);
        let is_released = was_held_back && !state.settling.holds_events();
        if is_released && state.awaits_sync {
            // The client did not begin with a `sync`.
            state.events.release();
        }
        let backfill_waker = if is_released { state.backfill_waker.take() } else { None };
        drop(state);
        if is_released {
            self.waker.wake();
        }
        if let Some(backfill_waker) = backfill_waker {
            backfill_waker.wake();
        }
    }

    /// Ready when events are not held back, or the session has ended.
    pub(crate) fn poll_settled(&self, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.state.lock();
        if !state.settling.holds_events() || state.closed {
            return Poll::Ready(());
        }
        state.backfill_waker = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Registers the session's task to be woken by later pushes.
    pub(crate) fn register(&self, cx: &Context<'_>) {
        self.waker.register(cx.waker());
    }

    /// Wakes the session's task.
    pub(crate) fn wake(&self) {
        self.waker.wake();
    }

    /// Passes the next frames to `write`: at least one, and more while their total size is at most
    /// `max` bytes.
    pub(crate) fn take(&self, bound: Bound, max: usize, mut write: impl FnMut(Outgoing)) {
        let mut state = self.state.lock();
        self.update(&mut state, |state| {
            let mut bytes = 0;
            while let Some(len) = state.peek_len() {
                if bytes > 0 && bytes + len > max {
                    break;
                }
                bytes += len;
                let Some(next) = state.pop() else { break };
                write(next);
            }
        });
        self.on_taken(&mut state, bound);
    }

    /// Removes the next event, for a transport that takes responses separately.
    pub(crate) fn take_event(&self, bound: Bound) -> Option<Encoded> {
        let mut state = self.state.lock();
        let event = self.update(&mut state, State::pop_event);
        self.on_taken(&mut state, bound);
        event
    }

    /// Frees memory, and wakes the backfill if there is room for it.
    fn on_taken(&self, state: &mut State, bound: Bound) {
        state.shrink();
        if let Some(backfill_waker) = state.backfill_waker.take() {
            if state.events.is_half_empty(self.effective_bound(bound)) {
                backfill_waker.wake();
            } else {
                state.backfill_waker = Some(backfill_waker);
            }
        }
    }

    /// Removes the next response, for a transport that must hold events back.
    pub(crate) fn take_response(&self) -> Option<Encoded> {
        let mut state = self.state.lock();
        let response = state.responses.pop_front();
        state.shrink();
        response
    }

    /// Returns true once if presence events were dropped and the queue has since drained, so that
    /// they can be resent.
    pub(crate) fn take_lost_presence(&self) -> bool {
        self.state.lock().events.take_lost_presence()
    }

    /// Returns the number of queued responses.
    pub(crate) fn responses(&self) -> usize {
        self.state.lock().responses.len()
    }

    /// Returns the pending close request, if any.
    pub(crate) fn closing(&self) -> Option<Close> {
        self.state.lock().close
    }

    /// Discards all queued frames and rejects further ones.
    pub(crate) fn end(&self) {
        let mut state = self.state.lock();
        let backfill_waker = state.backfill_waker.take();
        self.update(&mut state, |state| {
            *state = State { closed: true, close: state.close, ..State::default() };
        });
        drop(state);
        if let Some(backfill_waker) = backfill_waker {
            backfill_waker.wake();
        }
    }

    /// Returns whether the session has ended.
    pub(crate) fn is_closed(&self) -> bool {
        self.state.lock().closed
    }
}

impl State {
    fn pop(&mut self) -> Option<Outgoing> {
        if std::mem::take(&mut self.ping) {
            return Some(Outgoing::Ping);
        }
        if let Some(response) = self.responses.pop_front() {
            return Some(Outgoing::Frame(response));
        }
        self.pop_event().map(Outgoing::Frame)
    }

    fn pop_event(&mut self) -> Option<Encoded> {
        let event = if self.settling.holds_events() { None } else { self.events.pop() };
        self.has_sent_event |= event.is_some();
        event.map(|event| event.frame)
    }

    fn peek_len(&self) -> Option<usize> {
        if self.ping {
            return Some(1);
        }
        let event = || if self.settling.holds_events() { None } else { self.events.peek_len() };
        self.responses.front().map(Encoded::len).or_else(event)
    }

    /// Frees empty queues, so that an idle session holds no memory.
    fn shrink(&mut self) {
        if self.responses.is_empty() {
            self.responses = VecDeque::new();
        }
        self.events.shrink();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOUND: Bound = Bound { events: 4, bytes: 100 };

    fn conversation(n: u8) -> ConversationId {
        let mut bytes = [0; 23];
        bytes[0] = 0x10;
        bytes[22] = n;
        ConversationId::from_bytes(&bytes).unwrap()
    }

    fn event(n: u8, seq: u64, len: usize) -> Queued {
        Queued { conversation: Some(conversation(n)), seq, frame: Encoded::dummy(n, len) }
    }

    /// Returns the first byte of each frame in the next batch.
    fn take(outbox: &Outbox, max: usize) -> Vec<u8> {
        let mut taken = Vec::new();
        outbox.take(BOUND, max, |next| {
            taken.push(match next {
                Outgoing::Ping => b'p',
                Outgoing::Frame(frame) => frame.websocket()[0],
            });
        });
        taken
    }

    #[test]
    fn a_full_outbox_rejects_new_events_and_keeps_the_queued_ones() {
        let outbox = Outbox::new(Account::standalone(usize::MAX));
        for seq in 1..=4 {
            assert_eq!(outbox.push(event(1, seq, 10), BOUND), Pushed::Queued);
        }
        assert_eq!(outbox.push(event(1, 5, 10), BOUND), Pushed::Full);
        assert_eq!(take(&outbox, 30).len(), 3);
        assert_eq!(take(&outbox, 30).len(), 1);
        assert_eq!(outbox.push(event(1, 5, 1_000), BOUND), Pushed::Queued, "one event always fits");
        assert_eq!(outbox.push(event(1, 6, 1), BOUND), Pushed::Full);
        assert_eq!(take(&outbox, 30).len(), 1, "an oversized event is still written");
        outbox.end();
        assert_eq!(outbox.push(event(1, 7, 1), BOUND), Pushed::Closed);
        assert!(take(&outbox, 30).is_empty());
    }

    #[test]
    fn an_outbox_accepts_only_one_event_when_the_memory_budget_is_exhausted() {
        let outbox = Outbox::new(Account::standalone(0));
        assert_eq!(outbox.push(event(1, 1, 50), BOUND), Pushed::Queued);
        assert_eq!(outbox.push(event(1, 2, 1), BOUND), Pushed::Full);
        outbox.push_always(event(1, 0, 1));
        assert_eq!(take(&outbox, 1_000).len(), 2);
        assert_eq!(outbox.push(event(1, 2, 1), BOUND), Pushed::Queued);
        outbox.end();
        assert_eq!(outbox.account.memory().used(), 0);
    }

    #[test]
    fn responses_overtake_events_and_settling_holds_only_events() {
        let outbox = Outbox::new(Account::standalone(usize::MAX));
        outbox.settle(|settling| *settling = Settling::begin());
        outbox.push(event(1, 1, 3), BOUND);
        outbox.respond(Encoded::dummy(b'a', 6));
        outbox.ping();
        assert_eq!(take(&outbox, 100), [b'p', b'a']);
        assert!(take(&outbox, 100).is_empty());
        outbox.settle(Settling::stop_waiting);
        assert_eq!(take(&outbox, 100), [1]);
    }

    #[test]
    fn a_sync_before_the_first_event_also_withdraws_messages_the_client_has() {
        let outbox = Outbox::new(Account::standalone(usize::MAX));
        for queued in [event(1, 270, 1), event(1, 272, 1), event(1, 0, 1), event(2, 9, 1)] {
            outbox.push(queued, BOUND);
        }
        outbox.withdraw(&conversation(1), SyncAfter::Seq(271));
        assert_eq!(take(&outbox, 100), [1, 2]);
    }

    #[test]
    fn a_later_sync_withdraws_only_newer_messages_of_its_conversation() {
        let outbox = Outbox::new(Account::standalone(usize::MAX));
        outbox.push(event(2, 8, 1), BOUND);
        assert_eq!(take(&outbox, 100), [2]);
        for queued in [event(1, 1, 1), event(1, 2, 1), event(1, 0, 1), event(2, 9, 1)] {
            outbox.push(queued, BOUND);
        }
        outbox.withdraw(&conversation(1), SyncAfter::Seq(1));
        assert_eq!(take(&outbox, 100), [1, 1, 2]);
    }
}
