//! Pages of history: the memory that they take while they wait for their readers, and the pace at
//! which a user gets them. From the [API](crate::api) and the [backfill](crate::backfill), before
//! they ask a home.
//!
//! The memory is a budget over all of an edge. A page is held from the question until the client
//! has taken it. When the budget is used up, the next question waits; when a user has their share,
//! their next question waits, and nobody else's. So it does when a user has had many bytes in a
//! short time, whether or not they read them: a large page costs cores and edge more than all else
//! that a user may ask. Even within a burst their pages travel one after the other, so that acks on
//! the same link get in between.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use limits::ExpiringMap;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};
use wire::command::Actor;
use wire::{TenantId, UserId};

/// What a semaphore counts.
const UNIT_BYTES: usize = 1_024;
/// A user's share of the budget is one of so many.
const SHARES: usize = 16;
/// How much a user may have at once, as time at their pace.
const BURST: Duration = Duration::from_secs(4);
/// Within a burst, pages come so many times faster than the user's pace.
const PEAK: u32 = 8;
/// How long a question waits for the user's last page. That may be of a home that is far, or lost.
const OVERLAP: Duration = Duration::from_millis(15);

/// See the module.
pub(crate) struct PageBudget {
    total: Arc<Semaphore>,
    total_units: u32,
    share_units: u32,
    users: ExpiringMap<(TenantId, UserId), Arc<UserBudget>>,
}

/// What one user may have.
struct UserBudget {
    memory: Arc<Semaphore>,
    schedule: Mutex<Schedule>,
    /// Held by the question whose turn it is. It names the page before: that has come when this is
    /// cancelled.
    last_page: tokio::sync::Mutex<Option<CancellationToken>>,
}

/// When everything that a user had is paid for.
struct Schedule {
    sustained: Instant,
    peak: Instant,
}

/// Memory that is held. Dropped, it is free again.
pub(crate) struct Reservation {
    share: OwnedSemaphorePermit,
    total: OwnedSemaphorePermit,
    user: Arc<UserBudget>,
    bytes_per_second: u32,
    /// Until the page has come.
    in_flight: Option<DropGuard>,
}

fn units(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(UNIT_BYTES)).unwrap_or(u32::MAX)
}

impl PageBudget {
    /// Of so many bytes.
    pub(crate) fn new(bytes: usize) -> Self {
        let total_units = units(bytes).min(Semaphore::MAX_PERMITS as u32).max(1);
        Self {
            total: Arc::new(Semaphore::new(total_units as usize)),
            total_units,
            share_units: units(bytes / SHARES).clamp(1, total_units),
            users: ExpiringMap::new(usize::MAX),
        }
    }

    /// Waits for so much memory in a user's name; for all of their share if that is less. Cancel
    /// safe.
    pub(crate) async fn reserve(
        &self,
        actor: &Actor,
        bytes: usize,
        bytes_per_second: u32,
    ) -> Option<Reservation> {
        let units = units(bytes).clamp(1, self.share_units);
        let user = self.user_budget(actor)?;
        // What is their own first: whoever waits for that stands in nobody's way.
        let share = user.memory.clone().acquire_many_owned(units).await.ok()?;
        let in_flight = Some(user.wait_turn().await);
        let total = self.total.clone().acquire_many_owned(units).await.ok()?;
        Some(Reservation { share, total, user, bytes_per_second, in_flight })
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

    /// Forgets the shares of those who have nothing and owe nothing, and reports what is held,
    /// bytes.
    pub(crate) fn evict_expired(&self) -> usize {
        let now = Instant::now();
        self.users.evict(|user_budget| {
            Arc::strong_count(user_budget) == 1 && user_budget.schedule().sustained <= now
        });
        let free = self.total.available_permits();
        (self.total_units as usize).saturating_sub(free) * UNIT_BYTES
    }
}

impl UserBudget {
    /// Waits until the user may ask for the next page.
    async fn wait_turn(&self) -> DropGuard {
        let mut last_page = self.last_page.lock().await;
        if let Some(page) = &*last_page {
            _ = tokio::time::timeout(OVERLAP, page.cancelled()).await;
        }
        while let Some(until) = self.blocked_until() {
            tokio::time::sleep_until(until).await;
        }
        last_page.insert(CancellationToken::new()).clone().drop_guard()
    }

    /// When the user may have the next page, if not now.
    fn blocked_until(&self) -> Option<Instant> {
        let schedule = self.schedule();
        // Small pages are not spaced: no timer is that fine.
        let until = schedule.sustained.checked_sub(BURST).max(schedule.peak.checked_sub(OVERLAP));
        until.filter(|at| *at > Instant::now())
    }

    fn charge(&self, bytes: usize, bytes_per_second: u32) {
        let seconds = bytes as f64 / f64::from(bytes_per_second.max(1));
        let (cost, now) = (Duration::from_secs_f64(seconds), Instant::now());
        let mut schedule = self.schedule();
        schedule.sustained = schedule.sustained.max(now) + cost;
        schedule.peak = schedule.peak.max(now) + cost / PEAK;
    }

    fn schedule(&self) -> MutexGuard<'_, Schedule> {
        self.schedule.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Reservation {
    /// The user has caused so many bytes to travel.
    pub(crate) fn charge(&self, bytes: usize) {
        self.user.charge(bytes, self.bytes_per_second);
    }

    /// So many bytes came: the user is charged for them, and what was held beyond them is free.
    /// More than was held is not counted.
    pub(crate) fn shrink_to(&mut self, bytes: usize) {
        self.charge(bytes);
        self.in_flight = None;
        for permit in [&mut self.share, &mut self.total] {
            let surplus = permit.num_permits().saturating_sub(units(bytes) as usize);
            drop(permit.split(surplus));
        }
    }

    /// The bytes of a response, which hold the memory until the last of them has left.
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
        let (tenant, user) = (TenantId::new("t").unwrap(), UserId::new(user).unwrap());
        Actor { tenant, user, device: None }
    }

    #[tokio::test(start_paused = true)]
    async fn a_user_waits_for_their_own_share_and_all_for_the_whole() {
        let budget = PageBudget::new(16 * MIB);
        let reserve = |user: &str, bytes| {
            budget.reserve(&actor(user), bytes, u32::MAX).now_or_never().flatten()
        };
        let mut page = reserve("ann", MIB).unwrap();
        assert!(reserve("ann", 1).is_none(), "her share is used up");
        page.shrink_to(MIB / 2);
        let half = reserve("ann", MIB / 2).unwrap();
        let others: Vec<Reservation> =
            (0..15).map(|n| reserve(&format!("u{n}"), 9 * MIB).unwrap()).collect();
        assert!(reserve("late", 1).is_none(), "all is used up");
        assert_eq!(budget.evict_expired(), 16 * MIB);
        drop(half);
        assert!(reserve("late", MIB / 2).is_some());
        drop((page, others));
        tokio::time::advance(BURST).await;
        assert_eq!((budget.evict_expired(), budget.users.len()), (0, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_user_who_has_had_much_waits_whatever_became_of_it_and_nobody_else_does() {
        let budget = PageBudget::new(1_024 * MIB);
        let reserve =
            |user: &str| budget.reserve(&actor(user), MIB, MIB as u32).now_or_never().flatten();
        // Few: a task that takes much at once has to wait for others.
        for _ in 0..10 {
            let mut small = reserve("ann").expect("she pays for what she got");
            small.shrink_to(1_024);
            drop(reserve("ann").expect("and for no page that never came"));
        }
        let burst = async || {
            let mut pages = 0;
            while let Some(mut page) = reserve("ann") {
                page.shrink_to(MIB);
                pages += 1;
                assert!(reserve("ann").is_none(), "large pages are spaced");
                tokio::time::advance(Duration::from_secs(1) / PEAK).await;
            }
            pages
        };
        assert_eq!(burst().await, 5, "a burst of four seconds, and the time that it takes");
        assert!(reserve("bob").is_some());
        budget.evict_expired();
        assert!(reserve("ann").is_none(), "what she owes is remembered");
        tokio::time::advance(Duration::from_secs(2)).await;
        assert_eq!(burst().await, 2);
        tokio::time::advance(BURST * 2).await;
        budget.evict_expired();
        assert!(budget.users.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_page_waits_for_the_one_before_it_but_not_for_a_lost_home() {
        let (budget, ann) = (PageBudget::new(1_024 * MIB), actor("ann"));
        let reserve = || budget.reserve(&ann, MIB, u32::MAX);
        let _lost = reserve().await.unwrap();
        assert!(reserve().now_or_never().is_none());
        reserve().await.unwrap().shrink_to(1);
        assert!(reserve().now_or_never().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_response_holds_its_memory_until_its_last_bytes_are_gone() {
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
