//! Limits the memory and the per-user byte rate of history pages. The [API](crate::api) and the
//! [backfill](crate::backfill) reserve memory here before they query a shard owner.
//!
//! A reservation lasts from the query until the client has received the page. A query waits when
//! the edge's budget or the share of its tenant or user is exhausted. It also waits when its user
//! has exceeded the byte rate,
//! whether or not they read the pages, because a large page is the most expensive thing
//! a user can request. Even within a burst, a user's pages are fetched one at a time, so that acks
//! on the same link are not delayed.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use limits::ExpiringMap;
use parking_lot::Mutex;
use telemetry::queue;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};
use wire::command::Actor;
use wire::{TenantId, UserId};

/// Bytes per semaphore permit.
const UNIT_BYTES: usize = 1_024;
/// One user may hold `1 / SHARES` of the budget.
const SHARES: usize = 16;
/// One tenant must leave `1 / TENANT_RESERVE` of the budget to the others.
const TENANT_RESERVE: u32 = 8;
/// How far a user may run ahead of the sustained byte rate.
const BURST: Duration = Duration::from_secs(4);
/// The ratio of the peak rate within a burst to the sustained rate.
const PEAK_RATIO: u32 = 8;
/// How long a query waits for the user's previous page, whose home may be distant or down.
const PREVIOUS_PAGE_WAIT: Duration = Duration::from_millis(15);

pub(crate) struct PageBudget {
    total: Arc<Semaphore>,
    total_units: u32,
    share_units: u32,
    /// Waiters are served in order, which a `limits::Pool` does not offer.
    tenants: ExpiringMap<TenantId, Arc<Semaphore>>,
    users: ExpiringMap<(TenantId, UserId), Arc<UserBudget>>,
}

struct UserBudget {
    memory: Arc<Semaphore>,
    schedule: Mutex<Schedule>,
    /// Locked by the next query in line. The token is cancelled when the previous page has arrived.
    last_page: tokio::sync::Mutex<Option<CancellationToken>>,
}

/// The theoretical arrival times (GCRA) at the sustained and at the peak rate.
struct Schedule {
    sustained: Instant,
    peak: Instant,
}

/// Memory reserved for a page, released on drop.
pub(crate) struct Reservation {
    share: OwnedSemaphorePermit,
    tenant: OwnedSemaphorePermit,
    total: OwnedSemaphorePermit,
    user: Arc<UserBudget>,
    bytes_per_second: u32,
    /// Dropped when the page arrives.
    in_flight: Option<DropGuard>,
}

fn units(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(UNIT_BYTES)).unwrap_or(u32::MAX)
}

impl PageBudget {
    pub(crate) fn new(bytes: usize) -> Self {
        let total_units = units(bytes).min(Semaphore::MAX_PERMITS as u32).max(1);
        Self {
            total: queue::semaphore("edge_page_memory", total_units as usize),
            total_units,
            share_units: units(bytes / SHARES).clamp(1, total_units),
            tenants: ExpiringMap::new(usize::MAX),
            users: ExpiringMap::new(usize::MAX),
        }
    }

    /// Waits for `bytes` of memory, capped at the user's share. Cancel safe.
    pub(crate) async fn reserve(
        &self,
        actor: &Actor,
        bytes: usize,
        bytes_per_second: u32,
    ) -> Option<Reservation> {
        let units = units(bytes).clamp(1, self.share_units);
        let user = self.user_budget(actor)?;
        // Acquire the user's share first, so that waiting for it does not block other users.
        let share = user.memory.clone().acquire_many_owned(units).await.ok()?;
        let in_flight = Some(user.wait_until_allowed().await);
        let tenant_units = self.total_units - self.total_units / TENANT_RESERVE;
        let new = || Arc::new(Semaphore::new(tenant_units as usize));
        let tenant = self.tenants.update(actor.tenant.clone(), new, |memory| memory.clone())?;
        let tenant = tenant.acquire_many_owned(units).await.ok()?;
        let total = self.total.clone().acquire_many_owned(units).await.ok()?;
        Some(Reservation { share, tenant, total, user, bytes_per_second, in_flight })
    }

    fn user_budget(&self, actor: &Actor) -> Option<Arc<UserBudget>> {
        let key = (actor.tenant.clone(), actor.user.clone());
        let new = || {
            let memory = Arc::new(Semaphore::new(self.share_units as usize));
            let schedule = Mutex::new(Schedule { sustained: Instant::now(), peak: Instant::now() });
            Arc::new(UserBudget { memory, schedule, last_page: tokio::sync::Mutex::default() })
        };
        self.users.update(key, new, |user_budget| user_budget.clone())
    }

    /// Evicts users without reservations or rate debt. Returns the number of reserved bytes.
    pub(crate) fn evict_expired(&self) -> usize {
        let now = Instant::now();
        self.users.evict(|user_budget| {
            Arc::strong_count(user_budget) == 1 && user_budget.schedule.lock().sustained <= now
        });
        self.tenants.evict(|memory| Arc::strong_count(memory) == 1);
        let free = self.total.available_permits();
        (self.total_units as usize).saturating_sub(free) * UNIT_BYTES
    }
}

impl UserBudget {
    /// Waits until the user may request the next page.
    async fn wait_until_allowed(&self) -> DropGuard {
        let mut last_page = self.last_page.lock().await;
        if let Some(page) = &*last_page {
            _ = tokio::time::timeout(PREVIOUS_PAGE_WAIT, page.cancelled()).await;
        }
        while let Some(until) = self.blocked_until() {
            tokio::time::sleep_until(until).await;
        }
        last_page.insert(CancellationToken::new()).clone().drop_guard()
    }

    /// Returns when the user may request the next page, or `None` if that is now.
    fn blocked_until(&self) -> Option<Instant> {
        let schedule = self.schedule.lock();
        // Small pages are not spaced, because timers are too coarse for that.
        let until = schedule
            .sustained
            .checked_sub(BURST)
            .max(schedule.peak.checked_sub(PREVIOUS_PAGE_WAIT));
        until.filter(|at| *at > Instant::now())
    }

    fn charge(&self, bytes: usize, bytes_per_second: u32) {
        let seconds = bytes as f64 / f64::from(bytes_per_second.max(1));
        let (cost, now) = (Duration::from_secs_f64(seconds), Instant::now());
        let mut schedule = self.schedule.lock();
        schedule.sustained = schedule.sustained.max(now) + cost;
        schedule.peak = schedule.peak.max(now) + cost / PEAK_RATIO;
    }
}

impl Reservation {
    /// Charges `bytes` against the user's byte rate.
    pub(crate) fn charge(&self, bytes: usize) {
        self.user.charge(bytes, self.bytes_per_second);
    }

    /// Charges the user for a page of `bytes` that has arrived, and releases the surplus memory.
    /// The reservation never grows.
    pub(crate) fn shrink_to(&mut self, bytes: usize) {
        self.charge(bytes);
        self.in_flight = None;
        for permit in [&mut self.share, &mut self.tenant, &mut self.total] {
            let surplus = permit.num_permits().saturating_sub(units(bytes) as usize);
            drop(permit.split(surplus));
        }
    }

    /// Converts a response into a buffer that holds the reservation until its last slice is
    /// dropped.
    pub(crate) fn into_bytes(mut self, response: Vec<u8>) -> Bytes {
        struct Body(Vec<u8>, #[expect(dead_code, reason = "held, not read")] Reservation);
        impl AsRef<[u8]> for Body {
            fn as_ref(&self) -> &[u8] {
                &self.0
            }
        }
        self.shrink_to(response.len());
        Bytes::from_owner(Body(response, self))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    const MIB: usize = 1_024 * 1_024;

    fn actor(user: &str) -> Actor {
        let (tenant, user) = user.split_once('/').unwrap_or(("t", user));
        let (tenant, user) = (TenantId::new(tenant).unwrap(), UserId::new(user).unwrap());
        Actor { tenant, user, device: None }
    }

    #[tokio::test(start_paused = true)]
    async fn reservations_wait_for_the_user_share_and_for_the_total_budget() {
        let budget = PageBudget::new(16 * MIB);
        let reserve = |user: &str, bytes| {
            budget.reserve(&actor(user), bytes, u32::MAX).now_or_never().flatten()
        };
        let mut page = reserve("ann", MIB).unwrap();
        assert!(reserve("ann", 1).is_none(), "the user's share is exhausted");
        page.shrink_to(MIB / 2);
        let half = reserve("ann", MIB / 2).unwrap();
        let mut others: Vec<Reservation> =
            (0..13).map(|n| reserve(&format!("u{n}"), 9 * MIB).unwrap()).collect();
        assert!(reserve("late", 1).is_none(), "the tenant's share is exhausted");
        others.extend(["other/ann", "other/bob"].map(|user| reserve(user, MIB).unwrap()));
        assert!(reserve("other/late", 1).is_none(), "the total budget is exhausted");
        assert_eq!(budget.evict_expired(), 16 * MIB);
        drop(half);
        assert!(reserve("late", MIB / 2).is_some());
        drop((page, others));
        tokio::time::advance(BURST).await;
        assert_eq!((budget.evict_expired(), budget.users.len()), (0, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn the_byte_rate_delays_only_the_user_who_exceeds_it() {
        let budget = PageBudget::new(1_024 * MIB);
        let reserve =
            |user: &str| budget.reserve(&actor(user), MIB, MIB as u32).now_or_never().flatten();
        // Keep this small: tokio's cooperative budget makes a task yield after many acquisitions.
        for _ in 0..10 {
            let mut small = reserve("ann").expect("only received bytes are charged");
            small.shrink_to(1_024);
            drop(reserve("ann").expect("a page that never arrived is not charged"));
        }
        let burst = async || {
            let mut pages = 0;
            while let Some(mut page) = reserve("ann") {
                page.shrink_to(MIB);
                pages += 1;
                assert!(reserve("ann").is_none(), "large pages are spaced");
                tokio::time::advance(Duration::from_secs(1) / PEAK_RATIO).await;
            }
            pages
        };
        assert_eq!(burst().await, 5, "a four-second burst plus the refill during it");
        assert!(reserve("bob").is_some());
        budget.evict_expired();
        assert!(reserve("ann").is_none(), "the rate debt survives eviction");
        tokio::time::advance(Duration::from_secs(2)).await;
        assert_eq!(burst().await, 2);
        tokio::time::advance(BURST * 2).await;
        budget.evict_expired();
        assert!(budget.users.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_page_waits_for_the_previous_one_only_briefly() {
        let (budget, ann) = (PageBudget::new(1_024 * MIB), actor("ann"));
        let reserve = || budget.reserve(&ann, MIB, u32::MAX);
        let _lost = reserve().await.unwrap();
        assert!(reserve().now_or_never().is_none());
        reserve().await.unwrap().shrink_to(1);
        assert!(reserve().now_or_never().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_response_holds_its_memory_until_its_last_slice_is_dropped() {
        let budget = PageBudget::new(16 * MIB);
        let page = budget.reserve(&actor("ann"), MIB, u32::MAX).now_or_never().flatten().unwrap();
        let mut bytes = page.into_bytes(vec![7; MIB / 4]);
        assert_eq!(budget.evict_expired(), MIB / 4);
        let last = bytes.split_off(MIB / 4 - 1);
        drop(bytes);
        assert_eq!((budget.evict_expired(), last[0]), (MIB / 4, 7));
        drop(last);
        assert_eq!(budget.evict_expired(), 0);
    }
}
