//! A reorder buffer for one session's commands to one conversation.
//!
//! A failed check leaves a gap for its retry. Later commands wait behind the gap, because the client
//! may have sent them before it received the error. A client need not retry, so gaps expire.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;
use wire::ClientMsgId;

/// Covers the error's retry delay and a slow round trip.
const RETRY_WINDOW: Duration = Duration::from_secs(3);
/// Further failures leave no gap. The session's limit on pending requests bounds the commands.
const SLOTS_MAX: usize = 256;

pub(super) struct ReorderBuffer<T>(VecDeque<Slot<T>>);

struct Slot<T> {
    id: Option<ClientMsgId>,
    /// `None` in a gap.
    command: Option<T>,
    expires: Instant,
}

impl<T> ReorderBuffer<T> {
    pub(super) fn new() -> Self {
        Self(VecDeque::new())
    }

    /// Adds a command that may be submitted, in its gap if it has one.
    pub(super) fn push(&mut self, id: Option<ClientMsgId>, command: T) {
        match self.renew_from(id.as_ref()) {
            Some(gap) => self.0[gap].command = Some(command),
            None => self.append(id, Some(command)),
        }
    }

    /// Keeps a gap for a failed command. Returns the commands behind it, which must fail too so that
    /// they do not wait for a whole outage.
    pub(super) fn expect_retry(&mut self, id: Option<ClientMsgId>) -> Vec<T> {
        let Some(gap) = self.renew_from(id.as_ref()) else {
            if self.0.len() < SLOTS_MAX {
                self.append(id, None);
            }
            return Vec::new();
        };
        let failed = self.0.range_mut(gap..).filter_map(|slot| slot.command.take()).collect();
        self.0.truncate(SLOTS_MAX.max(gap));
        failed
    }

    /// Stops waiting for a command that has its final result.
    pub(super) fn remove_gap(&mut self, id: Option<&ClientMsgId>) {
        if let Some(gap) = self.renew_from(id) {
            self.0.remove(gap);
        }
    }

    /// Takes the next command to submit. A gap does not expire once its retry `has_arrived`.
    pub(super) fn pop(&mut self, has_arrived: impl Fn(&ClientMsgId) -> bool) -> Option<T> {
        loop {
            let Slot { id, command, expires } = self.0.front()?;
            if command.is_some() {
                return self.0.pop_front()?.command;
            }
            if Instant::now() < *expires || id.as_ref().is_some_and(&has_arrived) {
                return None;
            }
            self.0.pop_front();
        }
    }

    /// Returns when to call [`Self::pop`] again, or `None` if the buffer is empty.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.0.front().map(|slot| slot.expires)
    }

    fn append(&mut self, id: Option<ClientMsgId>, command: Option<T>) {
        self.0.push_back(Slot { id, command, expires: Instant::now() + RETRY_WINDOW });
    }

    /// Finds a command's gap. Renews it and the later ones, since a client may retry one at a time.
    fn renew_from(&mut self, id: Option<&ClientMsgId>) -> Option<usize> {
        let gap = self.0.iter().position(|it| it.command.is_none() && it.id.as_ref() == id)?;
        for slot in self.0.range_mut(gap..) {
            slot.expires = Instant::now() + RETRY_WINDOW;
        }
        Some(gap)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    fn id(n: usize) -> Option<ClientMsgId> {
        ClientMsgId::new(n.to_string()).ok()
    }

    fn ready(buffer: &mut ReorderBuffer<usize>) -> Vec<usize> {
        std::iter::from_fn(|| buffer.pop(|_| false)).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn retries_keep_their_places_through_repeated_failures() {
        let mut buffer = ReorderBuffer::new();
        buffer.expect_retry(id(1));
        buffer.push(id(2), 2);
        buffer.expect_retry(id(3));
        advance(RETRY_WINDOW / 2).await;
        assert_eq!(buffer.expect_retry(id(1)), [2]);
        advance(RETRY_WINDOW / 2).await;
        buffer.push(id(4), 4);
        buffer.push(id(2), 2);
        assert!(ready(&mut buffer).is_empty());
        buffer.push(id(1), 1);
        assert_eq!(ready(&mut buffer), [1, 2]);
        buffer.remove_gap(id(3).as_ref());
        assert_eq!(ready(&mut buffer), [4]);
        assert_eq!(buffer.deadline(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn gaps_are_bounded_and_expire_unless_the_retry_has_arrived() {
        let mut buffer = ReorderBuffer::new();
        for n in 1..2 * SLOTS_MAX {
            buffer.expect_retry(id(n));
        }
        assert_eq!(buffer.0.len(), SLOTS_MAX);
        buffer.push(id(0), 0);
        advance(RETRY_WINDOW).await;
        assert_eq!(buffer.pop(|_| true), None);
        assert_eq!(ready(&mut buffer), [0]);
    }
}
