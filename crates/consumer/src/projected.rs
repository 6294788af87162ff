//! Tracks how much of a shard log has been written to the projections.

use std::sync::Arc;

use tokio::sync::watch;
use wire::Slot;

/// The slot before which everything is projected. Cheap to clone.
#[derive(Clone)]
pub struct Projected {
    slot: watch::Receiver<Slot>,
    wanted: Arc<watch::Sender<Slot>>,
}

impl Projected {
    /// With its other ends: how far the log is projected, and how far somebody wants it.
    pub fn channel(start: Slot) -> (Self, watch::Sender<Slot>, watch::Receiver<Slot>) {
        let (projected, slot) = watch::channel(start);
        let (wanted, wanted_in) = watch::channel(start);
        (Self { slot, wanted: Arc::new(wanted) }, projected, wanted_in)
    }

    pub fn slot(&self) -> Slot {
        *self.slot.borrow()
    }

    /// Hurries the projector: somebody waits for everything before this slot.
    pub fn want(&self, slot: Slot) {
        if self.slot() < slot {
            self.wanted.send_if_modified(|wanted| {
                let is_more = *wanted < slot;
                *wanted = slot.max(*wanted);
                is_more
            });
        }
    }

    /// Hurries the projector, and waits until everything before this slot is projected. An error
    /// when the term is over.
    pub async fn reach(&mut self, slot: Slot) -> Result<(), watch::error::RecvError> {
        self.want(slot);
        self.slot.wait_for(|projected| *projected >= slot).await.map(|_| ())
    }

    /// For those who hurry nothing.
    pub fn watch(&self) -> watch::Receiver<Slot> {
        self.slot.clone()
    }
}
