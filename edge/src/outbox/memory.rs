//! The memory of all outboxes of an edge: bounded in sum, and fair to its users.
//!
//! A user may have a sixteenth of what is free. So the more waits, the less each may have, and the
//! sessions of whoever has most are `behind` first. (Choudhury and Hahne, "Dynamic queue length
//! thresholds for shared-memory packet switches", 1998.) An event that waits for many sessions is
//! counted once for the edge, and for each of its users.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use limits::overload::Work;
use wire::command::Actor;

use super::Queued;
use super::lanes::Lane;
use crate::admission::shedding::Shedding;

/// A user may have one of so many parts of what is free.
const SHARES: usize = 16;
/// Users are told apart by a hash. Two that share a counter are `behind` earlier, and lose nothing.
const COUNTERS: usize = 1 << 16;

/// See the module.
pub(crate) struct Memory {
    max: usize,
    used: AtomicUsize,
    users: Box<[AtomicUsize]>,
    /// What is not to wait at all.
    shedding: Arc<Shedding>,
}

/// What one session puts there, in its user's name.
pub(crate) struct Account {
    memory: Arc<Memory>,
    user: u16,
}

/// What waits in an outbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Load {
    pub(super) events: usize,
    pub(super) bytes: usize,
}

impl Memory {
    /// Of so many bytes.
    pub(crate) fn new(max: usize, shedding: Arc<Shedding>) -> Arc<Self> {
        let users = (0..COUNTERS).map(|_| AtomicUsize::new(0)).collect();
        Arc::new(Self { max, used: AtomicUsize::new(0), users, shedding })
    }

    /// That of a user.
    pub(crate) fn account(self: &Arc<Self>, actor: &Actor) -> Account {
        let mut hasher = DefaultHasher::new();
        (&actor.tenant, &actor.user).hash(&mut hasher);
        Account { memory: self.clone(), user: hasher.finish() as u16 }
    }

    /// An encoded event, counted until the last outbox has let go of it.
    pub(crate) fn keep(self: &Arc<Self>, event: Vec<u8>) -> Bytes {
        struct Kept(Vec<u8>, Arc<Memory>);
        impl AsRef<[u8]> for Kept {
            fn as_ref(&self) -> &[u8] {
                &self.0
            }
        }
        impl Drop for Kept {
            fn drop(&mut self) {
                self.1.used.fetch_sub(self.0.len(), Ordering::Relaxed);
            }
        }
        self.used.fetch_add(event.len(), Ordering::Relaxed);
        Bytes::from_owner(Kept(event, self.clone()))
    }

    /// Bytes that are used now.
    pub(crate) fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }
}

impl Account {
    /// Whether events of this lane are shed.
    pub(super) fn sheds(&self, lane: Lane) -> bool {
        let sheds = |work| self.memory.shedding.sheds(work);
        match lane {
            Lane::Messages => false,
            Lane::Receipts => sheds(Work::Receipts),
            Lane::Presence => sheds(Work::Presence),
            Lane::Typing => sheds(Work::Typing),
        }
    }

    /// Whether the user has less than their share.
    pub(super) fn has_room(&self) -> bool {
        let free = self.memory.max.saturating_sub(self.memory.used());
        self.user().load(Ordering::Relaxed) < free / SHARES
    }

    /// What waits has changed.
    pub(super) fn change(&self, before: Load, now: Load) {
        if before == now {
            return;
        }
        let places = |load: Load| load.events * size_of::<Queued>();
        let all = |load: Load| load.bytes + places(load);
        // Added modulo 2^64: what is taken away was added before.
        self.memory.used.fetch_add(places(now).wrapping_sub(places(before)), Ordering::Relaxed);
        self.user().fetch_add(all(now).wrapping_sub(all(before)), Ordering::Relaxed);
    }

    fn user(&self) -> &AtomicUsize {
        &self.memory.users[usize::from(self.user)]
    }
}

#[cfg(test)]
impl Account {
    /// Of a user alone at an edge.
    pub(crate) fn alone(max: usize) -> Self {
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
    fn the_more_waits_the_less_a_user_may_have() {
        let memory = Memory::new(160_000, Arc::default());
        let account = |user: &str| {
            let (tenant, user) =
                (wire::TenantId::new("t").unwrap(), wire::UserId::new(user).unwrap());
            memory.account(&Actor { tenant, user, device: None })
        };
        let (ann, bob) = (account("ann"), account("bob"));
        let nothing = Load { events: 0, bytes: 0 };
        let some = Load { events: 0, bytes: 9_000 };
        ann.change(nothing, some);
        assert!(ann.has_room() && bob.has_room());
        let event = memory.keep(vec![0; 80_000]);
        assert!(!ann.has_room() && bob.has_room(), "whoever has most is first");
        let rest = memory.keep(vec![0; 80_000]);
        assert!(!bob.has_room(), "nothing is free");
        drop((event.clone(), rest));
        assert!(!ann.has_room(), "one still holds the event");
        drop(event);
        assert!(ann.has_room());
        ann.change(some, nothing);
        assert_eq!((memory.used(), ann.user().load(Ordering::Relaxed)), (0, 0));
    }
}
