//! The accounting of a pool: who holds what, who is admitted and who is evicted.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use event_listener::Event;
use parking_lot::Mutex;

use super::{Capacity, Exhausted, Usage};

/// In a reserving pool, a holder may grow to this multiple of what it leaves for the others.
pub(super) const HELD_PER_FREE: usize = 8;

#[derive(Clone, Copy)]
pub(super) enum WhenFull {
    Evict,
    Reject,
}

pub(super) type Callback = Box<dyn FnOnce() + Send>;

/// The part of a permit that the ledger shares.
pub(super) struct Ticket<T, U> {
    tenant: T,
    user: U,
    /// Orders the tickets by age.
    number: u64,
    /// Only changes under the ledger's lock.
    units: AtomicUsize,
    pub(super) is_evicted: AtomicBool,
    pub(super) evicted: Event,
    pub(super) on_evicted: Mutex<Option<Callback>>,
}

impl<T, U> Ticket<T, U> {
    pub(super) fn units(&self) -> usize {
        self.units.load(Ordering::Relaxed)
    }
}

/// The tickets of a user, oldest first.
type Tickets<T, U> = VecDeque<Arc<Ticket<T, U>>>;

pub(super) struct Ledger<T, U> {
    capacity: Capacity,
    when_full: WhenFull,
    tenants: Holders<T, Holders<U, Tickets<T, U>>>,
    held: usize,
    issued: u64,
    evictions: u64,
    pub(super) rejections: u64,
    /// The callbacks of evicted permits, which must run after the ledger is unlocked.
    pub(super) callbacks: Vec<Callback>,
}

impl<T: Ord + Clone, U: Ord + Clone> Ledger<T, U> {
    pub(super) fn new(capacity: Capacity, when_full: WhenFull) -> Self {
        let (tenants, callbacks) = (Holders::default(), Vec::new());
        Self {
            capacity,
            when_full,
            tenants,
            held: 0,
            issued: 0,
            evictions: 0,
            rejections: 0,
            callbacks,
        }
    }

    pub(super) fn acquire(
        &mut self,
        tenant: T,
        user: U,
        units: usize,
        per_user: usize,
    ) -> Result<Arc<Ticket<T, U>>, Exhausted> {
        self.admit(&tenant, &user, units, per_user)?;
        self.issued += 1;
        let ticket = Arc::new(Ticket {
            tenant,
            user,
            number: self.issued,
            units: AtomicUsize::new(units),
            is_evicted: AtomicBool::new(false),
            evicted: Event::new(),
            on_evicted: Mutex::new(None),
        });
        self.insert(&ticket);
        Ok(ticket)
    }

    pub(super) fn resize(
        &mut self,
        ticket: &Arc<Ticket<T, U>>,
        units: usize,
        per_user: usize,
    ) -> Result<(), Exhausted> {
        let growth = units.saturating_sub(ticket.units());
        if ticket.is_evicted.load(Ordering::SeqCst) {
            return if growth == 0 { Ok(()) } else { Err(Exhausted::Total) };
        }
        self.admit(&ticket.tenant, &ticket.user, growth, per_user)?;
        self.remove(ticket);
        ticket.units.store(units, Ordering::Relaxed);
        self.insert(ticket);
        Ok(())
    }

    /// Returns the units of the tenant and of the user.
    pub(super) fn held_by(&self, tenant: &T, user: &U) -> (usize, usize) {
        let Some((held, users)) = self.tenants.members.get(tenant) else { return (0, 0) };
        (*held, users.members.get(user).map_or(0, |(held, _)| *held))
    }

    pub(super) fn held_by_tenants(&self) -> Vec<(T, usize)> {
        self.tenants.members.iter().map(|(tenant, (held, _))| (tenant.clone(), *held)).collect()
    }

    pub(super) fn usage(&self) -> Usage {
        Usage {
            held: self.held,
            total: self.capacity.total,
            largest_tenant: self.tenants.largest().map_or(0, |(held, _)| *held),
            evictions: self.evictions,
            rejections: self.rejections,
        }
    }

    pub(super) fn check_one(&self, tenant: &T, user: &U, per_user: usize) -> Result<(), Exhausted> {
        let (tenant_held, user_held) = self.held_by(tenant, user);
        if user_held >= per_user {
            return Err(Exhausted::User);
        }
        match self.when_full {
            WhenFull::Evict => self
                .check_fit(tenant_held, 1)
                .or_else(|bound| self.victim(tenant, user, 1, bound).map(drop).ok_or(bound)),
            WhenFull::Reject => self.check_reserve(tenant, user, 1),
        }
    }

    /// Ensures that the user may hold `units` more.
    fn admit(
        &mut self,
        tenant: &T,
        user: &U,
        units: usize,
        per_user: usize,
    ) -> Result<(), Exhausted> {
        if units == 0 {
            return Ok(());
        }
        if units > per_user.saturating_sub(self.held_by(tenant, user).1) {
            return Err(Exhausted::User);
        }
        match self.when_full {
            WhenFull::Evict => self.make_room(tenant, user, units),
            WhenFull::Reject => self.check_reserve(tenant, user, units),
        }
    }

    fn check_fit(&self, tenant_held: usize, units: usize) -> Result<(), Exhausted> {
        let Capacity { total, per_tenant, .. } = self.capacity;
        if per_tenant < total && units > per_tenant - tenant_held {
            Err(Exhausted::Tenant)
        } else if units > total - self.held {
            Err(Exhausted::Total)
        } else {
            Ok(())
        }
    }

    fn check_reserve(&self, tenant: &T, user: &U, units: usize) -> Result<(), Exhausted> {
        let (tenant_held, user_held) = self.held_by(tenant, user);
        self.check_fit(tenant_held, units)?;
        if tenant_held == 0 {
            return Ok(());
        }
        // The largest `room` with `tenant_held + room <= HELD_PER_FREE * (free - room)`.
        let free = self.capacity.total - self.held;
        let room = free.saturating_mul(HELD_PER_FREE).saturating_sub(tenant_held);
        let room = (room / (HELD_PER_FREE + 1)).min(self.capacity.per_tenant - tenant_held);
        let left = room.checked_sub(units).ok_or(Exhausted::Tenant)?;
        if user_held > 0 && user_held + units > left.saturating_mul(HELD_PER_FREE) {
            return Err(Exhausted::User);
        }
        Ok(())
    }

    /// Evicts larger holders until `units` fit, or nobody if that would not free enough.
    fn make_room(&mut self, tenant: &T, user: &U, units: usize) -> Result<(), Exhausted> {
        let mut victims: Vec<Arc<Ticket<T, U>>> = Vec::new();
        while let Err(bound) = self.check_fit(self.held_by(tenant, user).0, units) {
            let Some(victim) = self.victim(tenant, user, units, bound) else {
                for victim in &victims {
                    self.insert(victim);
                }
                return Err(bound);
            };
            self.remove(&victim);
            victims.push(victim);
        }
        for victim in victims {
            self.evictions += 1;
            victim.is_evicted.store(true, Ordering::SeqCst);
            victim.evicted.notify(usize::MAX);
            self.callbacks.extend(victim.on_evicted.lock().take());
        }
        Ok(())
    }

    /// Selects a ticket of a holder that has more than the requester would have. Equal holders
    /// therefore never evict each other.
    fn victim(
        &self,
        tenant: &T,
        user: &U,
        units: usize,
        bound: Exhausted,
    ) -> Option<Arc<Ticket<T, U>>> {
        let (tenant_held, user_held) = self.held_by(tenant, user);
        let (largest_held, largest) = self.tenants.largest()?;
        let from_other_tenant =
            bound == Exhausted::Total && *largest_held > tenant_held.saturating_add(units);
        let (_, users) =
            self.tenants.members.get(if from_other_tenant { largest } else { tenant })?;
        let (victim_held, victim) = users.largest()?;
        if !from_other_tenant && *victim_held <= user_held.saturating_add(units) {
            return None;
        }
        let (_, tickets) = users.members.get(victim)?;
        tickets.iter().find(|ticket| ticket.units() > 0).cloned()
    }

    fn insert(&mut self, ticket: &Arc<Ticket<T, U>>) {
        let units = ticket.units();
        self.held += units;
        let users = self.tenants.add(&ticket.tenant, units);
        let tickets = users.add(&ticket.user, units);
        let position = tickets.partition_point(|other| other.number < ticket.number);
        tickets.insert(position, ticket.clone());
    }

    /// Removes a ticket, unless it was evicted.
    pub(super) fn remove(&mut self, ticket: &Ticket<T, U>) {
        if ticket.is_evicted.load(Ordering::SeqCst) {
            return;
        }
        let units = ticket.units();
        self.held -= units;
        self.tenants.subtract(&ticket.tenant, units, |users| {
            users.subtract(&ticket.user, units, |tickets| {
                let position = tickets.partition_point(|other| other.number < ticket.number);
                tickets.remove(position);
                !tickets.is_empty()
            });
            !users.members.is_empty()
        });
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.held == 0 && self.tenants.members.is_empty() && self.tenants.by_size.is_empty()
    }
}

/// The tenants of a pool or the users of a tenant, each with its units.
struct Holders<K, V> {
    members: BTreeMap<K, (usize, V)>,
    by_size: BTreeSet<(usize, K)>,
}

impl<K, V> Default for Holders<K, V> {
    fn default() -> Self {
        Self { members: BTreeMap::new(), by_size: BTreeSet::new() }
    }
}

impl<K: Ord + Clone, V: Default> Holders<K, V> {
    fn largest(&self) -> Option<&(usize, K)> {
        self.by_size.last()
    }

    fn add(&mut self, key: &K, units: usize) -> &mut V {
        let (held, value) = self.members.entry(key.clone()).or_default();
        let mut rank = (*held, key.clone());
        self.by_size.remove(&rank);
        *held += units;
        rank.0 = *held;
        self.by_size.insert(rank);
        value
    }

    /// Subtracts units from a member, and removes the member unless `update` returns true.
    fn subtract(&mut self, key: &K, units: usize, update: impl FnOnce(&mut V) -> bool) {
        let Some((held, value)) = self.members.get_mut(key) else { return };
        let mut rank = (*held, key.clone());
        self.by_size.remove(&rank);
        *held -= units;
        if update(value) {
            rank.0 = *held;
            self.by_size.insert(rank);
        } else {
            self.members.remove(key);
        }
    }
}
