//! A token bucket (GCRA) that can go into debt.
//!
//! An edge cannot verify the URL of an incoming webhook. It therefore checks the tenant's bucket
//! before it forwards a post and charges it only on success, so that invalid posts cost nothing.
//! `governor` supports neither step.

use std::time::{Duration, Instant};

use governor::Quota;
use parking_lot::Mutex;

pub(crate) struct TokenBucket {
    interval: Duration,
    burst: u32,
    /// When the bucket is full again.
    full_at: Mutex<Instant>,
}

impl TokenBucket {
    pub(crate) fn new(quota: Quota) -> Self {
        let (interval, burst) = (quota.replenish_interval(), quota.burst_size().get());
        Self { interval, burst, full_at: Mutex::new(Instant::now()) }
    }

    /// Takes a token, or returns the time until there is one.
    pub(crate) fn acquire(&self, now: Instant) -> Result<(), Duration> {
        let mut full_at = self.full_at.lock();
        self.shortfall(*full_at, 1, now)?;
        *full_at = now.max(*full_at) + self.interval;
        Ok(())
    }

    /// Checks for `count` tokens without taking them.
    pub(crate) fn check(&self, count: u32, now: Instant) -> Result<(), Duration> {
        self.shortfall(*self.full_at.lock(), count, now)
    }

    /// Takes a token even if there is none.
    pub(crate) fn charge(&self, now: Instant) {
        let mut full_at = self.full_at.lock();
        *full_at = now.max(*full_at) + self.interval;
    }

    fn shortfall(&self, full_at: Instant, count: u32, now: Instant) -> Result<(), Duration> {
        let needed = full_at.saturating_duration_since(now) + self.interval * count;
        let wait = needed.saturating_sub(self.interval * self.burst);
        if wait.is_zero() { Ok(()) } else { Err(wait) }
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use super::*;

    #[test]
    fn a_debt_is_repaid_before_the_next_send() {
        let rate = TokenBucket::new(Quota::per_second(NonZeroU32::new(5).unwrap()));
        let now = Instant::now();
        assert!(rate.check(5, now).is_ok() && rate.check(6, now).is_err());
        assert_eq!((0..9).filter(|_| rate.acquire(now).is_ok()).count(), 5);
        (0..5).for_each(|_| rate.charge(now));
        assert_eq!(rate.acquire(now), Err(Duration::from_millis(1_200)));
        assert!(rate.acquire(now + Duration::from_millis(1_200)).is_ok());
    }
}
