//! Tracks how much of a shard log has been written to the projections.

use std::sync::Arc;

use tokio::sync::watch;
use wire::Slot;

/// Tracks the slot before which everything is projected. Cheap to clone.
#[derive(Clone)]
pub struct Projected {
    slot: watch::Receiver<Slot>,
    wanted: Arc<watch::Sender<Slot>>,
}

impl Projected {
    /// Creates a tracker, with the projector's sender for the projected slot and its receiver for
    /// the slot that readers are waiting for.
    pub fn channel(start: Slot) -> (Self, watch::Sender<Slot>, watch::Receiver<Slot>) {
        let (projected, slot) = watch::channel(start);
        let (wanted, wanted_rx) = watch::channel(start);
        (Self { slot, wanted: Arc::new(wanted) }, projected, wanted_rx)
    }

    pub fn slot(&self) -> Slot {
        *self.slot.borrow()
    }

    /// Requests that all slots before `slot` be projected without the batching delay.
    pub fn request(&self, slot: Slot) {
        if self.slot() < slot {
            self.wanted.send_if_modified(|wanted| {
                let advanced = *wanted < slot;
                *wanted = slot.max(*wanted);
                advanced
            });
        }
    }

    /// Requests that all slots before `slot` be projected without the batching delay, and waits
    /// until they are. Returns an error if the term ends.
    pub async fn wait_for(&mut self, slot: Slot) -> Result<(), watch::error::RecvError> {
        self.request(slot);
        self.slot.wait_for(|projected| *projected >= slot).await.map(|_| ())
    }

    /// Returns a receiver that observes progress without speeding up the projector.
    pub fn watch(&self) -> watch::Receiver<Slot> {
        self.slot.clone()
    }
}
