//! A reorder buffer for one session's commands to one conversation.
//!
//! A failed check leaves a gap for its retry. Later commands wait behind the gap, because the client
//! may have sent them before it received the error. A client need not retry, so gaps expire.
//! The buffer is a pure state machine: it has no clock and performs no I/O.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;
use wire::command::Refusal;
use wire::{ClientMsgId, ErrorCode};

/// Covers the error's retry delay and a slow round trip.
const RETRY_WINDOW: Duration = Duration::from_secs(3);
/// Further failures leave no gap. The session's limit on pending requests bounds the commands.
const SLOTS_MAX: usize = 256;

/// The way in which the next queued command is handled.
#[derive(Debug, PartialEq)]
pub(super) enum State {
    /// Nothing is outstanding. The command is submitted once it has passed its checks.
    Open,
    /// An earlier command may be retried. The command is checked, and then held behind that gap.
    Holding,
    /// An earlier command has just failed with this retryable error. The command fails too, or it
    /// would overtake the retry.
    Failing(Refusal),
}

pub(super) struct ReorderBuffer<T> {
    slots: VecDeque<Slot<T>>,
    /// Set until the commands that were queued behind the failed one have been handled.
    failure: Option<Refusal>,
}

struct Slot<T> {
    id: Option<ClientMsgId>,
    /// `None` in a gap.
    command: Option<T>,
    expires: Instant,
}

impl<T> ReorderBuffer<T> {
    pub(super) fn new() -> Self {
        Self { slots: VecDeque::new(), failure: None }
    }

    pub(super) fn state(&self) -> State {
        match &self.failure {
            Some(refusal) => State::Failing(refusal.clone()),
            None if self.slots.is_empty() => State::Open,
            None => State::Holding,
        }
    }

    /// Holds a command that has passed its checks, in its gap if it has one.
    pub(super) fn hold(&mut self, id: Option<ClientMsgId>, command: T, now: Instant) {
        match self.renew_from(id.as_ref(), now) {
            Some(gap) => self.slots[gap].command = Some(command),
            None => self.append(id, Some(command), now),
        }
    }

    /// Records that a command was rejected. Returns the held commands that must fail with it, so
    /// that they do not wait for a whole outage.
    pub(super) fn on_error(
        &mut self,
        id: Option<ClientMsgId>,
        error: &Refusal,
        now: Instant,
    ) -> Vec<T> {
        self.failure = error.code.is_retryable().then(|| error.clone());
        // Only a failed check opens the first gap. Behind it, every retry keeps its place.
        let keeps_gap = error.code == ErrorCode::CheckUnavailable || !self.slots.is_empty();
        if self.failure.is_some() && keeps_gap {
            return self.expect_retry(id, now);
        }
        self.on_final_result(id.as_ref(), now);
        Vec::new()
    }

    /// Stops waiting for a command that will not be retried.
    pub(super) fn on_final_result(&mut self, id: Option<&ClientMsgId>, now: Instant) {
        if let Some(gap) = self.renew_from(id, now) {
            self.slots.remove(gap);
        }
    }

    /// Records that no command is queued. The next one may be the retry, so it is checked again.
    pub(super) fn on_queue_empty(&mut self) {
        self.failure = None;
    }

    /// Takes the next command to submit. A gap does not expire once its retry `has_arrived`.
    pub(super) fn pop(
        &mut self,
        now: Instant,
        has_arrived: impl Fn(&ClientMsgId) -> bool,
    ) -> Option<T> {
        loop {
            let Slot { id, command, expires } = self.slots.front()?;
            if command.is_some() {
                return self.slots.pop_front()?.command;
            }
            if now < *expires || id.as_ref().is_some_and(&has_arrived) {
                return None;
            }
            self.slots.pop_front();
        }
    }

    /// Returns when to call [`Self::pop`] again, or `None` if the buffer is empty.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.slots.front().map(|slot| slot.expires)
    }

    /// Keeps a gap for a failed command, and takes the commands behind it.
    fn expect_retry(&mut self, id: Option<ClientMsgId>, now: Instant) -> Vec<T> {
        let Some(gap) = self.renew_from(id.as_ref(), now) else {
            if self.slots.len() < SLOTS_MAX {
                self.append(id, None, now);
            }
            return Vec::new();
        };
        let failed = self.slots.range_mut(gap..).filter_map(|slot| slot.command.take()).collect();
        self.slots.truncate(SLOTS_MAX.max(gap));
        failed
    }

    fn append(&mut self, id: Option<ClientMsgId>, command: Option<T>, now: Instant) {
        self.slots.push_back(Slot { id, command, expires: now + RETRY_WINDOW });
    }

    /// Finds a command's gap. Renews it and the later ones, since a client may retry one at a time.
    fn renew_from(&mut self, id: Option<&ClientMsgId>, now: Instant) -> Option<usize> {
        let gap = self.slots.iter().position(|it| it.command.is_none() && it.id.as_ref() == id)?;
        for slot in self.slots.range_mut(gap..) {
            slot.expires = now + RETRY_WINDOW;
        }
        Some(gap)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(n: usize) -> Option<ClientMsgId> {
        ClientMsgId::new(n.to_string()).ok()
    }

    fn ready(buffer: &mut ReorderBuffer<usize>, now: Instant) -> Vec<usize> {
        std::iter::from_fn(|| buffer.pop(now, |_| false)).collect()
    }

    #[test]
    fn a_retryable_error_fails_the_queued_commands_and_only_a_failed_check_opens_a_gap() {
        for (code, fails_the_queue, later) in [
            (ErrorCode::Forbidden, false, State::Open),
            (ErrorCode::HomeUnavailable, true, State::Open),
            (ErrorCode::CheckUnavailable, true, State::Holding),
        ] {
            let mut buffer = ReorderBuffer::<usize>::new();
            let error = Refusal::new(code, "");
            buffer.on_error(id(1), &error, Instant::now());
            assert_eq!(buffer.state() == State::Failing(error), fails_the_queue, "{code}");
            buffer.on_queue_empty();
            assert_eq!(buffer.state(), later, "{code}");
        }
    }

    #[test]
    fn retries_keep_their_places_through_repeated_failures() {
        let mut buffer = ReorderBuffer::new();
        let mut now = Instant::now();
        buffer.expect_retry(id(1), now);
        buffer.hold(id(2), 2, now);
        buffer.expect_retry(id(3), now);
        now += RETRY_WINDOW / 2;
        assert_eq!(buffer.expect_retry(id(1), now), [2]);
        now += RETRY_WINDOW / 2;
        buffer.hold(id(4), 4, now);
        buffer.hold(id(2), 2, now);
        assert!(ready(&mut buffer, now).is_empty());
        buffer.hold(id(1), 1, now);
        assert_eq!(ready(&mut buffer, now), [1, 2]);
        buffer.on_final_result(id(3).as_ref(), now);
        assert_eq!(ready(&mut buffer, now), [4]);
        assert_eq!(buffer.deadline(), None);
    }

    #[test]
    fn gaps_are_bounded_and_expire_unless_the_retry_has_arrived() {
        let mut buffer = ReorderBuffer::new();
        let now = Instant::now();
        for n in 1..2 * SLOTS_MAX {
            buffer.expect_retry(id(n), now);
        }
        assert_eq!(buffer.slots.len(), SLOTS_MAX);
        buffer.hold(id(0), 0, now);
        assert_eq!(buffer.pop(now + RETRY_WINDOW, |_| true), None);
        assert_eq!(ready(&mut buffer, now + RETRY_WINDOW), [0]);
    }
}
