//! Lets the connections of a reconnect storm start in batches.
//!
//! New connections normally advance one per scheduler round, so that a flood cannot starve
//! sessions. In a storm, that would give every session its own packets to the shard owners and its
//! own wake-ups there. Each admitted session therefore earns a credit, with which one more
//! connection skips the wait. Rejected requests earn nothing, so a flood stays at the slow pace.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

/// Maximum number of unspent credits, which bounds the batch that established sessions wait for.
const CREDITS_MAX: u32 = 32;

#[derive(Default)]
pub(crate) struct Credits(AtomicU32);

impl Credits {
    pub(super) fn earn(&self) {
        _ = self.0.fetch_update(Relaxed, Relaxed, |n| (n < CREDITS_MAX).then_some(n + 1));
    }

    /// Takes a credit. Returns `false` if there is none.
    pub(crate) fn spend(&self) -> bool {
        self.0.fetch_update(Relaxed, Relaxed, |n| n.checked_sub(1)).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credits_cannot_be_saved_up_for_a_flood() {
        let credits = Credits::default();
        (0..1_000).for_each(|_| credits.earn());
        assert_eq!((0..1_000).filter(|_| credits.spend()).count(), CREDITS_MAX as usize);
    }
}
