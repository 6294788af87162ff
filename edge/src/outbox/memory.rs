//! The memory budget of all outboxes of an edge, shared fairly among tenants and their users.
//!
//! A user may hold one sixteenth of the free memory. Shares therefore shrink as the budget fills,
//! and the sessions of the heaviest users fall `behind` first (Choudhury and Hahne, "Dynamic queue
//! length thresholds for shared-memory packet switches", 1998). An event that is queued for many
//! sessions counts once against the budget, and once against the user of each session.
//!
//! A tenant [leaves room](limits::leaves_room) for the others by the same method. Queueing an event
//! only updates atomic counters.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use limits::overload::Work;
use parking_lot::Mutex;
use wire::TenantId;
use wire::command::Actor;

use super::Lane;
use super::Queued;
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
    /// Has one counter for each configured tenant that has had a session.
    tenants: Mutex<HashMap<TenantId, Arc<AtomicUsize>>>,
    /// Determines which lanes are dropped regardless of memory.
    shedding: Arc<Shedding>,
}

/// Charges a session's queued events to its user and tenant.
pub(crate) struct Account {
    memory: Arc<Memory>,
    tenant: Arc<AtomicUsize>,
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
        let memory = Arc::new(Self {
            max,
            used: AtomicUsize::new(0),
            users,
            tenants: Mutex::default(),
            shedding,
        });
        telemetry::queue::track("edge_outbox_bytes", &memory, |it| (it.used(), it.max));
        memory
    }

    pub(crate) fn account(self: &Arc<Self>, actor: &Actor) -> Account {
        let mut hasher = DefaultHasher::new();
        (&actor.tenant, &actor.user).hash(&mut hasher);
        let tenant = self.tenants.lock().entry(actor.tenant.clone()).or_default().clone();
        Account { memory: self.clone(), tenant, user: hasher.finish() as u16 }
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

    /// Returns whether the user and the tenant are below their shares.
    pub(super) fn has_room(&self) -> bool {
        let used = self.memory.used();
        let free = self.memory.max.saturating_sub(used);
        // The counter includes an event once per session, so a large channel can exceed the total.
        let tenant = self.tenant.load(Ordering::Relaxed).min(used);
        self.user().load(Ordering::Relaxed) < free / SHARES && limits::leaves_room(tenant, free)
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
        for counter in [self.user(), &*self.tenant] {
            counter.fetch_add(total(after).wrapping_sub(total(before)), Ordering::Relaxed);
        }
    }

    fn user(&self) -> &AtomicUsize {
        &self.memory.users[usize::from(self.user)]
    }
}

#[cfg(test)]
impl Account {
    /// Creates the account of the only user of a new budget.
    pub(crate) fn standalone(max: usize) -> Self {
        let (tenant, user) = (TenantId::new("t").unwrap(), wire::UserId::new("ann").unwrap());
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
            let (tenant, user) = (TenantId::new("t").unwrap(), wire::UserId::new(user).unwrap());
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

    #[test]
    fn the_users_of_one_tenant_leave_room_for_other_tenants() {
        let memory = Memory::new(90_000, Arc::default());
        let account = |tenant: &str, n: usize| {
            let user = wire::UserId::new(format!("u{n}")).unwrap();
            memory.account(&Actor { tenant: TenantId::new(tenant).unwrap(), user, device: None })
        };
        let queue = |account: Account| {
            account.update(Load { events: 0, bytes: 0 }, Load { events: 0, bytes: 1_000 });
            memory.track(vec![0; 1_000])
        };
        let slow = (0..200).map(|n| account("slow", n));
        let events: Vec<_> = slow.filter(Account::has_room).map(queue).collect();
        assert_eq!(events.len(), 80);
        assert!(account("other", 0).has_room());
    }
}
