//! The memory budget of all outboxes of an edge, shared fairly among users.
//!
//! A user may hold one sixteenth of the free memory. Shares therefore shrink as the budget fills,
//! and the sessions of the heaviest users fall `behind` first (Choudhury and Hahne, "Dynamic queue
//! length thresholds for shared-memory packet switches", 1998). An event that is queued for many
//! sessions counts once against the budget, and once against the user of each session.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use limits::overload::Work;
use wire::command::Actor;

use super::Queued;
use super::lanes::Lane;
use crate::admission::shedding::Shedding;

/// One user may hold `1 / SHARES` of the free memory.
const SHARES: usize = 16;
/// Users are mapped to counters by hash. Users that collide fall `behind` earlier, but lose
/// nothing.
const COUNTERS: usize = 1 << 16;

pub(crate) struct Memory {
    max: usize,
    used: AtomicUsize,
    users: Box<[AtomicUsize]>,
    /// Determines which lanes are dropped regardless of memory.
    shedding: Arc<Shedding>,
}

/// Charges a session's queued events to its user.
pub(crate) struct Account {
    memory: Arc<Memory>,
    user: u16,
}

/// The size of an outbox's contents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Load {
    pub(super) events: usize,
    pub(super) bytes: usize,
}

impl Memory {
    /// Creates a budget of `max` bytes.
    pub(crate) fn new(max: usize, shedding: Arc<Shedding>) -> Arc<Self> {
        let users = (0..COUNTERS).map(|_| AtomicUsize::new(0)).collect();
        Arc::new(Self { max, used: AtomicUsize::new(0), users, shedding })
    }

    pub(crate) fn account(self: &Arc<Self>, actor: &Actor) -> Account {
        let mut hasher = DefaultHasher::new();
        (&actor.tenant, &actor.user).hash(&mut hasher);
        Account { memory: self.clone(), user: hasher.finish() as u16 }
    }

    /// Wraps an encoded event, which is counted until the last outbox drops it.
    pub(crate) fn track(self: &Arc<Self>, event: Vec<u8>) -> Bytes {
        struct TrackedBytes(Vec<u8>, Arc<Memory>);
        impl AsRef<[u8]> for TrackedBytes {
            fn as_ref(&self) -> &[u8] {
                &self.0
            }
        }
        impl Drop for TrackedBytes {
            fn drop(&mut self) {
                self.1.used.fetch_sub(self.0.len(), Ordering::Relaxed);
            }
        }
        self.used.fetch_add(event.len(), Ordering::Relaxed);
        Bytes::from_owner(TrackedBytes(event, self.clone()))
    }

    /// Returns the number of bytes in use.
    pub(crate) fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }
}

impl Account {
    /// Returns whether events of this lane are being shed.
    pub(super) fn sheds(&self, lane: Lane) -> bool {
        let sheds = |work| self.memory.shedding.sheds(work);
        match lane {
            Lane::Messages => false,
            Lane::Receipts => sheds(Work::Receipts),
            Lane::Presence => sheds(Work::Presence),
            Lane::Typing => sheds(Work::Typing),
        }
    }

    /// Returns whether the user is below their share.
    pub(super) fn has_room(&self) -> bool {
        let free = self.memory.max.saturating_sub(self.memory.used());
        self.user().load(Ordering::Relaxed) < free / SHARES
    }

    /// Records a change in an outbox's contents.
    pub(super) fn update(&self, before: Load, after: Load) {
        if before == after {
            return;
        }
        let overhead = |load: Load| load.events * size_of::<Queued>();
        let total = |load: Load| load.bytes + overhead(load);
        // Wrapping addition also subtracts. The counters cannot underflow, because every amount was
        // added before.
        self.memory
            .used
            .fetch_add(overhead(after).wrapping_sub(overhead(before)), Ordering::Relaxed);
        self.user().fetch_add(total(after).wrapping_sub(total(before)), Ordering::Relaxed);
    }

    fn user(&self) -> &AtomicUsize {
        &self.memory.users[usize::from(self.user)]
    }
}

#[cfg(test)]
impl Account {
    /// Creates the account of the only user of a new budget.
    pub(crate) fn standalone(max: usize) -> Self {
        let (tenant, user) = (wire::TenantId::new("t").unwrap(), wire::UserId::new("ann").unwrap());
        Memory::new(max, Arc::default()).account(&Actor { tenant, user, device: None })
    }

    pub(super) fn memory(&self) -> &Memory {
        &self.memory
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_share_shrinks_as_the_budget_fills() {
        let memory = Memory::new(160_000, Arc::default());
        let account = |user: &str| {
            let (tenant, user) =
                (wire::TenantId::new("t").unwrap(), wire::UserId::new(user).unwrap());
            memory.account(&Actor { tenant, user, device: None })
        };
        let (ann, bob) = (account("ann"), account("bob"));
        let empty = Load { events: 0, bytes: 0 };
        let loaded = Load { events: 0, bytes: 9_000 };
        ann.update(empty, loaded);
        assert!(ann.has_room() && bob.has_room());
        let event = memory.track(vec![0; 80_000]);
        assert!(!ann.has_room() && bob.has_room(), "the heaviest user is limited first");
        let rest = memory.track(vec![0; 80_000]);
        assert!(!bob.has_room(), "the budget is exhausted");
        drop((event.clone(), rest));
        assert!(!ann.has_room(), "one reference to the event remains");
        drop(event);
        assert!(ann.has_room());
        ann.update(loaded, empty);
        assert_eq!((memory.used(), ann.user().load(Ordering::Relaxed)), (0, 0));
    }
}
