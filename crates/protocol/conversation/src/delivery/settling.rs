//! Decides when live events may be sent to a newly connected client.
//!
//! A connection is live from `hello` on, but the client may be about to report its position with a
//! `sync`. An event written before the response to that `sync` would arrive out of order.
//! Events are therefore held until the client sends a different frame or a short timeout expires,
//! and for as long as any `sync` has not been placed.
//!
//! A `sync` is *placed* once the subscriber is paused in every conversation that the `sync`
//! lists, and the queued events that its response will repeat have been removed from the outbox.
//! After that, the response and the live events cannot overtake each other.

/// Tracks whether the live events of one connection must be held back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Settling {
    /// True while the client has sent no frame yet and may still send a `sync`.
    undecided: bool,
    /// Number of `sync` frames received but not yet placed.
    unplaced: u32,
}

impl Default for Settling {
    /// Returns a state in which events are not held.
    fn default() -> Self {
        Self { undecided: false, unplaced: 0 }
    }
}

impl Settling {
    /// Returns the state of a new connection.
    #[must_use]
    pub fn begin() -> Self {
        Self { undecided: true, unplaced: 0 }
    }

    /// Returns whether events must be held back.
    #[must_use]
    pub fn holds_events(&self) -> bool {
        self.undecided || self.unplaced > 0
    }

    /// Records that the client sent a `sync`. Events are held until it is placed.
    pub fn on_sync(&mut self) {
        self.undecided = false;
        self.unplaced += 1;
    }

    /// Records that a `sync` has been placed.
    pub fn on_placed(&mut self) {
        self.unplaced = self.unplaced.saturating_sub(1);
    }

    /// Withdraws a frame that turned out not to act as a `sync`, and treats the client as newly
    /// connected again.
    pub fn cancel_sync(&mut self) {
        self.on_placed();
        self.undecided = true;
    }

    /// Records that the client sent a different frame, or that the timeout for a `sync` expired.
    /// An earlier `sync` still holds events back, because a later frame gives no information
    /// about the client's position.
    pub fn stop_waiting(&mut self) {
        self.undecided = false;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_first_frame_other_than_sync_or_the_timeout_releases_events() {
        let mut settling = Settling::begin();
        assert!(settling.holds_events());
        settling.stop_waiting();
        assert!(!settling.holds_events());
    }

    #[test]
    fn a_frame_after_a_sync_does_not_release_events_until_the_sync_is_placed() {
        let mut settling = Settling::begin();
        settling.on_sync();
        settling.stop_waiting();
        assert!(settling.holds_events());
        settling.on_placed();
        assert!(!settling.holds_events());
    }

    #[test]
    fn a_client_whose_resume_is_rejected_may_still_send_a_sync() {
        let mut settling = Settling::begin();
        settling.on_sync();
        settling.cancel_sync();
        assert!(settling.holds_events());
        settling.on_sync();
        settling.stop_waiting();
        assert!(settling.holds_events(), "its sync is not placed");
        settling.on_placed();
        assert!(!settling.holds_events());
    }

    proptest! {
        #[test]
        fn events_are_held_exactly_while_a_sync_is_not_placed(frames in proptest::collection::vec(0..3u8, 0..40)) {
            let mut settling = Settling::begin();
            let (mut unplaced, mut decided) = (0u32, false);
            for frame in frames {
                match frame {
                    0 => {
                        settling.on_sync();
                        unplaced += 1;
                        decided = true;
                    }
                    1 if unplaced > 0 => {
                        settling.on_placed();
                        unplaced -= 1;
                    }
                    _ => {
                        settling.stop_waiting();
                        decided = true;
                    }
                }
                prop_assert_eq!(settling.holds_events(), unplaced > 0 || !decided);
            }
        }
    }
}
