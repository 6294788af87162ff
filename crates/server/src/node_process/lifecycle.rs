//! The lifecycle state of a node. Admin commands and signals change it, and `/readyz` reports it.

use parking_lot::Mutex;

pub(crate) use admin::console::State;
use tokio_util::sync::CancellationToken;

/// The state, and the token that cancels a drain.
pub(crate) struct Lifecycle {
    now: Mutex<(State, CancellationToken)>,
}

impl Default for Lifecycle {
    fn default() -> Self {
        Self { now: Mutex::new((State::Starting, CancellationToken::new())) }
    }
}

impl Lifecycle {
    pub(crate) fn state(&self) -> State {
        self.now.lock().0
    }

    /// Marks startup as complete.
    pub(crate) fn begin(&self) {
        self.now.lock().0 = State::Serving;
    }

    /// Enters the draining state. Returns a token that cancels the drain, which the caller must
    /// run, or `None` if the node is already draining or drained.
    ///
    /// # Errors
    /// Fails if the node is starting or shutting down.
    pub(crate) fn drain(&self) -> Result<Option<CancellationToken>, String> {
        let mut now = self.now.lock();
        match now.0 {
            State::Serving => {
                *now = (State::Draining, CancellationToken::new());
                Ok(Some(now.1.clone()))
            }
            State::Draining | State::Drained => Ok(None),
            State::Starting => Err("the node is still starting; see /readyz".into()),
            State::Ending => Err("the node is shutting down".into()),
        }
    }

    /// Marks the drain as complete, unless its token was cancelled.
    pub(crate) fn drained(&self, drain: &CancellationToken) {
        let mut now = self.now.lock();
        if !drain.is_cancelled() && now.0 == State::Draining {
            now.0 = State::Drained;
        }
    }

    /// Cancels any drain, returns to the serving state and calls `change`. Does nothing if the node
    /// is already serving.
    ///
    /// # Errors
    /// Fails if the node is starting or shutting down.
    pub(crate) fn undrain(&self, change: impl FnOnce()) -> Result<(), String> {
        let mut now = self.now.lock();
        match now.0 {
            State::Serving => Ok(()),
            State::Draining | State::Drained => {
                now.1.cancel();
                now.0 = State::Serving;
                change();
                Ok(())
            }
            State::Starting => Err("the node is still starting; see /readyz".into()),
            State::Ending => Err("the node is shutting down".into()),
        }
    }

    /// Enters the shutdown state, which is final.
    pub(crate) fn end(&self) {
        let mut now = self.now.lock();
        now.1.cancel();
        now.0 = State::Ending;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drain_is_idempotent_and_a_cancelled_drain_cannot_complete() {
        let lifecycle = Lifecycle::default();
        assert!(lifecycle.drain().unwrap_err().contains("starting"));
        lifecycle.begin();
        let first = lifecycle.drain().unwrap().unwrap();
        assert!(lifecycle.drain().unwrap().is_none());
        let mut undrained = 0;
        lifecycle.undrain(|| undrained += 1).unwrap();
        lifecycle.undrain(|| undrained += 1).unwrap();
        assert_eq!((undrained, first.is_cancelled()), (1, true));
        let second = lifecycle.drain().unwrap().unwrap();
        lifecycle.drained(&first);
        assert_eq!(lifecycle.state(), State::Draining, "the first drain was cancelled");
        lifecycle.drained(&second);
        assert_eq!(lifecycle.state(), State::Drained);
        assert!(lifecycle.drain().unwrap().is_none());
    }

    #[test]
    fn drain_and_undrain_are_rejected_during_shutdown() {
        let lifecycle = Lifecycle::default();
        lifecycle.begin();
        lifecycle.end();
        assert!(lifecycle.drain().is_err() && lifecycle.undrain(|| panic!("it ends")).is_err());
        assert_eq!(lifecycle.state(), State::Ending);
    }
}
