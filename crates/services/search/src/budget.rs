//! Charges searches by their cost, with a token bucket for each user.
//!
//! A search pays its [estimated cost](crate::query::Query::cost) in advance. If it then occupies
//! the index for longer, it pays the difference, which delays the user's later searches.

use std::num::NonZeroU32;
use std::time::Duration;

use limits::{Exhausted, TenantMap, TokenBucket};
use parking_lot::Mutex;
use service::pools;
use tokio::time::Instant;
use wire::command::{Actor, Refusal};
use wire::{ErrorCode, TenantId, UserId};

/// The time in the index that one unit of cost pays for.
const TIME_PER_UNIT: Duration = Duration::from_millis(10);
/// A full bucket holds the budget of this period.
const PERIOD: Duration = Duration::from_secs(60);
const USERS_MAX: usize = 65_536;
/// How often full buckets are removed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Budgets {
    /// The cost that a full bucket covers.
    burst: u32,
    buckets: TenantMap<TenantId, UserId, TokenBucket>,
    swept_at: Mutex<Instant>,
}

impl Budgets {
    pub(crate) fn new(cost_per_minute: NonZeroU32) -> Self {
        Self {
            burst: cost_per_minute.get(),
            buckets: TenantMap::new(USERS_MAX),
            swept_at: Mutex::new(Instant::now()),
        }
    }

    /// Charges the estimated cost, or returns `rate_limited` and charges nothing. A full bucket
    /// admits a search of any cost. Returns `overloaded` if the tenant has no room for a bucket.
    pub(crate) fn admit(&self, actor: &Actor, cost: u32, now: Instant) -> Result<(), Refusal> {
        if actor.is_backend() {
            return Ok(());
        }
        self.sweep(now);
        let now = now.into_std();
        let charge = |bucket: &mut TokenBucket| {
            bucket.check(cost.min(self.burst), now).map(|()| bucket.charge(cost, now))
        };
        let charged = self.buckets.update(key(actor), || self.full_bucket(now), charge);
        let charged = charged.ok_or_else(|| pools::rejected("searchers", Exhausted::Tenant))?;
        let Err(wait) = charged else { return Ok(()) };
        metrics::counter!("hearth_search_queries_total", "outcome" => "rate_limited").increment(1);
        let message = "too many searches, or too expensive ones; use fewer prefixes";
        let retry_after_ms = u64::try_from(wait.as_millis() + 1).ok();
        Err(Refusal { retry_after_ms, ..Refusal::new(ErrorCode::RateLimited, message) })
    }

    fn sweep(&self, now: Instant) {
        let mut swept_at = self.swept_at.lock();
        if now >= *swept_at + SWEEP_INTERVAL {
            *swept_at = now;
            self.buckets.evict(|bucket| bucket.is_full(now.into_std()));
        }
    }

    /// Charges the part of a search's time in the index that its estimated cost did not cover.
    pub(crate) fn settle(&self, actor: &Actor, paid: u32, busy: Duration, now: Instant) {
        if actor.is_backend() {
            return;
        }
        let cost = u32::try_from(busy.as_micros() / TIME_PER_UNIT.as_micros()).unwrap_or(u32::MAX);
        let unpaid = cost.saturating_sub(paid).min(self.burst);
        let now = now.into_std();
        self.buckets.update(key(actor), || self.full_bucket(now), |it| it.charge(unpaid, now));
    }

    fn full_bucket(&self, now: std::time::Instant) -> TokenBucket {
        TokenBucket::new(PERIOD / self.burst, self.burst, now)
    }
}

fn key(actor: &Actor) -> (TenantId, UserId) {
    (actor.tenant.clone(), actor.user.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expensive_and_slow_searches_use_up_only_their_users_budget() {
        let (budgets, now) = (Budgets::new(NonZeroU32::new(600).unwrap()), Instant::now());
        let [ann, bob, eve] = ["ann", "bob", "eve"].map(|name| Actor {
            tenant: TenantId::new("demo").unwrap(),
            user: UserId::new(name).unwrap(),
            device: None,
        });
        let admitted =
            |actor, cost, at| (0..999).filter(|_| budgets.admit(actor, cost, at).is_ok()).count();
        assert_eq!([admitted(&eve, 60, now), admitted(&ann, 1, now)], [10, 600]);
        assert_eq!(budgets.admit(&eve, 60, now).unwrap_err().retry_after_ms, Some(6_001));
        assert_eq!(admitted(&eve, 60, now + Duration::from_secs(6)), 1);
        budgets.admit(&bob, 1, now).unwrap();
        budgets.settle(&bob, 1, Duration::from_secs(5), now);
        assert_eq!(admitted(&bob, 1, now), 100);
    }

    #[test]
    fn a_full_table_rejects_only_new_users_of_the_tenant_that_filled_it() {
        let budgets = Budgets { buckets: TenantMap::new(90), ..Budgets::new(NonZeroU32::MIN) };
        let admit = |tenant: &str, n: usize, at| {
            let user = UserId::new(format!("u{n}")).unwrap();
            let actor = Actor { tenant: TenantId::new(tenant).unwrap(), user, device: None };
            budgets.admit(&actor, 1, at).map_err(|refusal| refusal.code)
        };
        let now = Instant::now();
        assert_eq!((0..100).filter(|n| admit("busy", *n, now).is_ok()).count(), 80);
        assert_eq!(admit("busy", 100, now), Err(ErrorCode::Overloaded));
        assert_eq!([admit("other", 0, now), admit("busy", 100, now + PERIOD)], [Ok(()); 2]);
    }
}
