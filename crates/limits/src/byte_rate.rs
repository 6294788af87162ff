use std::hash::Hash;
use std::time::{Duration, Instant};

use crate::expiring_map::ExpiringMap;

/// Limits bytes per second for each key by virtual scheduling (GCRA, ITU-T I.371). It never rejects
/// work: each reservation is given a start time, in order of arrival.
pub struct ByteRateLimiter<K> {
    /// When the last reservation of each key ends.
    reserved_until: ExpiringMap<K, Instant>,
    burst: Duration,
}

impl<K: Hash + Eq> ByteRateLimiter<K> {
    /// Creates a limiter that lets each key run ahead of its rate by `burst`.
    #[must_use]
    pub fn new(burst: Duration) -> Self {
        Self { reserved_until: ExpiringMap::new(usize::MAX), burst }
    }

    /// Reserves time for `bytes`. Returns when the work may start, or `None` if it may start now.
    pub fn reserve(
        &self,
        key: K,
        bytes: usize,
        bytes_per_second: u64,
        now: Instant,
    ) -> Option<Instant> {
        let reserve = |until: &mut Instant| {
            let start = (*until).max(now);
            *until = start + Duration::from_secs_f64(bytes as f64 / bytes_per_second as f64);
            start
        };
        let start = self.reserved_until.update(key, || now, reserve)?;
        (start > now + self.burst).then(|| start - self.burst)
    }

    /// Removes the keys whose reservations have ended.
    pub fn evict_expired(&self, now: Instant) {
        self.reserved_until.evict(|until| *until <= now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_a_burst_a_key_waits_in_order_without_delaying_other_keys() {
        let (limiter, now) = (ByteRateLimiter::new(Duration::from_millis(8)), Instant::now());
        let reserve = |key| limiter.reserve(key, 1_000, 1_000_000, now);
        let after = |ms| Some(now + Duration::from_millis(ms));
        assert!((0..9).all(|_| reserve("ann").is_none()));
        assert_eq!([reserve("ann"), reserve("ann"), reserve("bob")], [after(1), after(2), None]);

        limiter.evict_expired(now + Duration::from_millis(11));
        assert!(limiter.reserved_until.is_empty());
    }
}
