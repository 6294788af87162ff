//! The state of an outbox between two long polls. It keeps only the events that the next poll cannot
//! recover from its cursor or from a presence snapshot.

use super::Lane;
use super::Outbox;
use super::encoded::Encoded;

pub(super) const RECOVERABLE: [Lane; 2] = [Lane::Messages, Lane::Presence];

impl Outbox {
    /// Discards the recoverable events, now and in future.
    pub(crate) fn park(&self) {
        let mut state = self.state.lock();
        state.is_parked = true;
        state.responses.clear();
        self.update(&mut state, |state| {
            for lane in RECOVERABLE {
                state.events.clear(lane);
            }
        });
        if let Some(backfill_waker) = state.backfill_waker.take() {
            backfill_waker.wake();
        }
    }

    pub(crate) fn is_parked(&self) -> bool {
        self.state.lock().is_parked
    }

    /// Removes and returns the collected events.
    pub(crate) fn take_parked(&self, with_typing: bool) -> Vec<Encoded> {
        self.update(&mut self.state.lock(), |state| {
            if !with_typing {
                state.events.clear(Lane::Typing);
            }
            std::iter::from_fn(|| state.events.pop()).map(|event| event.frame).collect()
        })
    }
}
