//! The lifecycle state of a node. Admin commands and signals change it, and `/readyz` reports it.

use parking_lot::Mutex;

pub(crate) use admin::console::State;
use tokio_util::sync::CancellationToken;

/// The state, and the token that cancels a drain.
pub(crate) struct Lifecycle {
    inner: Mutex<(State, CancellationToken)>,
}

impl Default for Lifecycle {
    fn default() -> Self {
        Self { inner: Mutex::new((State::Starting, CancellationToken::new())) }
    }
}

impl Lifecycle {
    pub(crate) fn state(&self) -> State {
        self.inner.lock().0
    }

    /// Marks startup as complete.
    pub(crate) fn mark_serving(&self) {
        self.inner.lock().0 = State::Serving;
    }

    /// Enters the draining state. Returns a token that cancels the drain, which the caller must
    /// run, or `None` if the node is already draining or drained.
    ///
    /// # Errors
    /// Fails if the node is starting or shutting down.
    pub(crate) fn drain(&self) -> Result<Option<CancellationToken>, String> {
        let mut inner = self.inner.lock();
        match inner.0 {
            State::Serving => {
                *inner = (State::Draining, CancellationToken::new());
                Ok(Some(inner.1.clone()))
            }
            State::Draining | State::Drained => Ok(None),
            State::Starting => Err("the node is still starting; see /readyz".into()),
            State::Ending => Err("the node is shutting down".into()),
        }
    }

    /// Marks the drain as complete, unless its token was cancelled.
    pub(crate) fn mark_drained(&self, drain: &CancellationToken) {
        let mut inner = self.inner.lock();
        if !drain.is_cancelled() && inner.0 == State::Draining {
            inner.0 = State::Drained;
        }
    }

    /// Cancels any drain, returns to the serving state and calls `on_undrain`. Does nothing if the
    /// node is already serving.
    ///
    /// # Errors
    /// Fails if the node is starting or shutting down.
    pub(crate) fn undrain(&self, on_undrain: impl FnOnce()) -> Result<(), String> {
        let mut inner = self.inner.lock();
        match inner.0 {
            State::Serving => Ok(()),
            State::Draining | State::Drained => {
                inner.1.cancel();
                inner.0 = State::Serving;
                on_undrain();
                Ok(())
            }
            State::Starting => Err("the node is still starting; see /readyz".into()),
            State::Ending => Err("the node is shutting down".into()),
        }
    }

    /// Enters the shutdown state, which is final.
    pub(crate) fn mark_shutdown(&self) {
        let mut inner = self.inner.lock();
        inner.1.cancel();
        inner.0 = State::Ending;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drain_is_idempotent_and_a_cancelled_drain_cannot_complete() {
        let lifecycle = Lifecycle::default();
        assert!(lifecycle.drain().unwrap_err().contains("starting"));
        lifecycle.mark_serving();
        let first = lifecycle.drain().unwrap().unwrap();
        assert!(lifecycle.drain().unwrap().is_none());
        let mut undrained = 0;
        lifecycle.undrain(|| undrained += 1).unwrap();
        lifecycle.undrain(|| undrained += 1).unwrap();
        assert_eq!((undrained, first.is_cancelled()), (1, true));
        let second = lifecycle.drain().unwrap().unwrap();
        lifecycle.mark_drained(&first);
        assert_eq!(lifecycle.state(), State::Draining, "the first drain was cancelled");
        lifecycle.mark_drained(&second);
        assert_eq!(lifecycle.state(), State::Drained);
        assert!(lifecycle.drain().unwrap().is_none());
    }

    #[test]
    fn drain_and_undrain_are_rejected_during_shutdown() {
        let lifecycle = Lifecycle::default();
        lifecycle.mark_serving();
        lifecycle.mark_shutdown();
        assert!(lifecycle.drain().is_err() && lifecycle.undrain(|| panic!("undrained")).is_err());
        assert_eq!(lifecycle.state(), State::Ending);
    }
}
