//! A bounded resource that the users of several tenants compete for.
//!
//! A [`Pool`] counts units, such as slots or bytes, against a bound per user, a bound per tenant
//! and a total. Fixed bounds alone would let a few users take everything, so each kind of pool
//! also keeps the resource available to those who hold little:
//!
//! - An [evicting](Pool::evicting) pool fills completely. It then revokes the oldest permit of the
//!   largest user of the largest tenant in favour of a smaller holder, which converges to max-min
//!   fair shares.
//! - A [reserving](Pool::reserving) pool is for work that cannot be cancelled. It keeps part of the
//!   capacity for newcomers by dynamic thresholds (Choudhury and Hahne, "Dynamic queue length
//!   thresholds for shared-memory packet switches", 1998): a tenant or user that already holds
//!   something may grow to at most eight times what it leaves for the others.
//!
//! A single tenant can use all of an evicting pool, and eight ninths of a reserving one.

mod ledger;
#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use event_listener::Event;
use parking_lot::Mutex;

use ledger::{HELD_PER_FREE, Ledger, Ticket, WhenFull};

/// Returns whether a holder of `held` units may grow while `free` units remain. This is the threshold
/// of a [reserving](Pool::reserving) pool, for resources that cannot afford a permit per item.
pub const fn leaves_room(held: usize, free: usize) -> bool {
    held < free.saturating_mul(HELD_PER_FREE)
}

/// The bounds of a [`Pool`], in its units.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capacity {
    /// What all holders may hold together.
    pub total: usize,
    /// What one tenant may hold even if no other tenant competes.
    pub per_tenant: usize,
    /// What one user may hold, unless the call overrides it.
    pub per_user: usize,
}

impl Capacity {
    /// Returns a capacity whose only fixed bound is the total.
    pub const fn new(total: usize) -> Self {
        Self { total, per_tenant: total, per_user: total }
    }

    /// Sets the bound per tenant.
    #[must_use]
    pub const fn per_tenant(self, per_tenant: usize) -> Self {
        Self { per_tenant, ..self }
    }

    /// Sets the bound per user.
    #[must_use]
    pub const fn per_user(self, per_user: usize) -> Self {
        Self { per_user, ..self }
    }
}

/// The bound that rejected a request. Nothing was acquired and nobody was evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exhausted {
    /// The user holds too much.
    User,
    /// The tenant has used up its share.
    Tenant,
    /// The pool is full.
    Total,
}

impl Exhausted {
    /// Returns the name of the bound, for a metric label.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::User => "user",
            Self::Tenant => "tenant",
            Self::Total => "total",
        }
    }
}

impl fmt::Display for Exhausted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the {} limit is reached", self.as_str())
    }
}

impl std::error::Error for Exhausted {}

/// A snapshot of a [`Pool`], for metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    /// The units in use.
    pub held: usize,
    /// The units that exist.
    pub total: usize,
    /// The units of the tenant that holds the most.
    pub largest_tenant: usize,
    /// The permits evicted since the pool was created.
    pub evictions: u64,
    /// The acquisitions rejected since the pool was created.
    pub rejections: u64,
}

/// Shares a resource between tenants `T` and their users `U`. Clones refer to the same pool, which
/// only stores the keys that hold a permit.
pub struct Pool<T, U>(Arc<Shared<T, U>>);

struct Shared<T, U> {
    capacity: Capacity,
    ledger: Mutex<Ledger<T, U>>,
    released: Event,
}

/// Units of a [`Pool`], released on drop.
#[must_use = "the units are released when the permit is dropped"]
pub struct PoolPermit<T: Ord + Clone, U: Ord + Clone> {
    pool: Pool<T, U>,
    ticket: Arc<Ticket<T, U>>,
}

impl<T, U> Clone for Pool<T, U> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T: Ord + Clone, U: Ord + Clone> Pool<T, U> {
    /// Creates a pool that evicts the largest holder when it is full. The units of an evicted
    /// permit are reassigned at once, so every holder must use [`PoolPermit::evicted`] or
    /// [`PoolPermit::on_evicted`].
    pub fn evicting(capacity: Capacity) -> Self {
        Self::new(capacity, WhenFull::Evict)
    }

    /// Creates a pool that never evicts, and instead keeps room for newcomers.
    pub fn reserving(capacity: Capacity) -> Self {
        Self::new(capacity, WhenFull::Reject)
    }

    fn new(capacity: Capacity, when_full: WhenFull) -> Self {
        let ledger = Mutex::new(Ledger::new(capacity, when_full));
        Self(Arc::new(Shared { capacity, ledger, released: Event::new() }))
    }

    /// Acquires `units` for a user.
    pub fn try_acquire(
        &self,
        tenant: T,
        user: U,
        units: usize,
    ) -> Result<PoolPermit<T, U>, Exhausted> {
        self.try_acquire_within(tenant, user, units, self.0.capacity.per_user)
    }

    /// Acquires `units` for a user whose bound is `per_user` instead of the pool's.
    pub fn try_acquire_within(
        &self,
        tenant: T,
        user: U,
        units: usize,
        per_user: usize,
    ) -> Result<PoolPermit<T, U>, Exhausted> {
        self.issue(tenant, user, units, per_user)
            .inspect_err(|_| self.0.ledger.lock().rejections += 1)
    }

    fn issue(
        &self,
        tenant: T,
        user: U,
        units: usize,
        per_user: usize,
    ) -> Result<PoolPermit<T, U>, Exhausted> {
        let ticket = self.update(|ledger| ledger.acquire(tenant, user, units, per_user))?;
        Ok(PoolPermit { pool: self.clone(), ticket })
    }

    /// Checks whether one unit could be acquired now, without acquiring it or evicting anyone.
    pub fn check_one(&self, tenant: &T, user: &U, per_user: usize) -> Result<(), Exhausted> {
        self.0.ledger.lock().check_one(tenant, user, per_user)
    }

    /// Changes the ledger, and then runs the callbacks of the permits that the change evicted.
    fn update<R>(&self, change: impl FnOnce(&mut Ledger<T, U>) -> R) -> R {
        let mut ledger = self.0.ledger.lock();
        let result = change(&mut ledger);
        let callbacks = std::mem::take(&mut ledger.callbacks);
        drop(ledger);
        for callback in callbacks {
            callback();
        }
        result
    }

    /// Waits until `units` can be acquired. Cancel safe. Every release wakes all waiters, so the
    /// caller must bound their number, for example with a second pool.
    ///
    /// # Errors
    /// Fails only if `units` exceeds a bound by itself.
    pub async fn acquire(
        &self,
        tenant: T,
        user: U,
        units: usize,
    ) -> Result<PoolPermit<T, U>, Exhausted> {
        let Capacity { total, per_tenant, per_user } = self.0.capacity;
        let can_fit = units <= total.min(per_tenant).min(per_user);
        loop {
            let released = self.0.released.listen();
            match self.issue(tenant.clone(), user.clone(), units, per_user) {
                Err(_) if can_fit => {}
                result => return result,
            }
            released.await;
        }
    }

    /// Returns the units that a user holds.
    pub fn held_by(&self, tenant: &T, user: &U) -> usize {
        self.0.ledger.lock().held_by(tenant, user).1
    }

    /// Returns the units of each tenant that holds any.
    pub fn held_by_tenants(&self) -> Vec<(T, usize)> {
        self.0.ledger.lock().held_by_tenants()
    }

    /// Returns a function that reads the usage without keeping the pool alive.
    pub fn probe(&self) -> impl Fn() -> Option<Usage> + use<T, U> {
        let shared = Arc::downgrade(&self.0);
        move || Some(Self(shared.upgrade()?).usage())
    }

    /// Returns the current usage.
    pub fn usage(&self) -> Usage {
        self.0.ledger.lock().usage()
    }
}

impl<T: Ord + Clone, U: Ord + Clone> PoolPermit<T, U> {
    /// Returns the number of units.
    pub fn units(&self) -> usize {
        self.ticket.units()
    }

    /// Changes the number of units. Shrinking always succeeds, and an evicted permit cannot grow.
    pub fn try_resize(&self, units: usize) -> Result<(), Exhausted> {
        self.try_resize_within(units, self.pool.0.capacity.per_user)
    }

    /// Like [`Self::try_resize`], for a user whose bound is `per_user` instead of the pool's.
    pub fn try_resize_within(&self, units: usize, per_user: usize) -> Result<(), Exhausted> {
        let shrinks = units < self.units();
        self.pool.update(|ledger| ledger.resize(&self.ticket, units, per_user))?;
        if shrinks {
            self.pool.0.released.notify(usize::MAX);
        }
        Ok(())
    }

    /// Returns whether the units were reassigned to a smaller holder.
    pub fn is_evicted(&self) -> bool {
        self.ticket.is_evicted.load(Ordering::SeqCst)
    }

    /// Sets a function to call when the permit is evicted, for holders without a task to wait in.
    /// It runs within the call that evicts the permit, or at once if that has already happened.
    pub fn on_evicted(&self, callback: impl FnOnce() + Send + 'static) {
        let mut stored = self.ticket.on_evicted.lock();
        if self.is_evicted() {
            drop(stored);
            callback();
        } else {
            *stored = Some(Box::new(callback));
        }
    }

    /// Resolves when the permit is evicted. The holder must then free the resource. Cancel safe.
    pub async fn evicted(&self) {
        let listener = self.ticket.evicted.listen();
        if !self.is_evicted() {
            listener.await;
        }
    }
}

impl<T: Ord + Clone, U: Ord + Clone> fmt::Debug for PoolPermit<T, U> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PoolPermit").field("units", &self.units()).finish_non_exhaustive()
    }
}

impl<T: Ord + Clone, U: Ord + Clone> Drop for PoolPermit<T, U> {
    fn drop(&mut self) {
        self.pool.0.ledger.lock().remove(&self.ticket);
        self.pool.0.released.notify(usize::MAX);
    }
}
