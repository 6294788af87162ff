use std::hash::Hash;
use std::time::{Duration, Instant};

use crate::expiring_map::ExpiringMap;

/// Spreads the work of each key over time by virtual scheduling (GCRA, ITU-T I.371). It never
/// rejects work: each reservation is given a start time, in order of arrival.
pub struct Pacer<K> {
    /// When the last reservation of each key ends.
    reserved_until: ExpiringMap<K, Instant>,
    burst: Duration,
    delay_max: Duration,
}

impl<K: Hash + Eq> Pacer<K> {
    /// Creates a pacer that lets each key run ahead of its rate by `burst`.
    #[must_use]
    pub fn new(burst: Duration) -> Self {
        Self { reserved_until: ExpiringMap::new(usize::MAX), burst, delay_max: Duration::MAX }
    }

    /// Bounds the backlog of a key. Work beyond it waits for `delay_max` and reserves nothing. Use
    /// this if nothing else bounds the number of waiters.
    #[must_use]
    pub fn with_delay_max(self, delay_max: Duration) -> Self {
        Self { delay_max, ..self }
    }

    /// Reserves time for `units` of work, such as bytes or requests. Returns how long the work must
    /// wait, or `None` if it may start now. `per_second` must not be zero.
    pub fn reserve(&self, key: K, units: usize, per_second: u64, now: Instant) -> Option<Duration> {
        let reserve = |until: &mut Instant| {
            let delay = until.saturating_duration_since(now + self.burst);
            if delay <= self.delay_max {
                let cost = Duration::from_secs_f64(units as f64 / per_second as f64);
                *until = (*until).max(now) + cost;
            }
            delay.min(self.delay_max)
        };
        self.reserved_until.update(key, || now, reserve).filter(|delay| !delay.is_zero())
    }

    /// Removes the keys whose reservations have ended.
    pub fn evict_expired(&self, now: Instant) {
        self.reserved_until.evict(|until| *until <= now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn after_a_burst_a_key_waits_in_order_without_delaying_other_keys() {
        let (pacer, now) = (Pacer::new(8 * MS), Instant::now());
        let reserve = |key| pacer.reserve(key, 1_000, 1_000_000, now);
        assert!((0..9).all(|_| reserve("ann").is_none()));
        assert_eq!(["ann", "ann", "bob"].map(reserve), [Some(MS), Some(2 * MS), None]);

        pacer.evict_expired(now + 11 * MS);
        assert!(pacer.reserved_until.is_empty());
    }

    #[test]
    fn work_beyond_the_longest_delay_leaves_no_backlog() {
        let (pacer, now) = (Pacer::new(Duration::ZERO).with_delay_max(5 * MS), Instant::now());
        let longest = (0..100).filter_map(|_| pacer.reserve("ann", 1, 1_000, now)).max();
        assert_eq!(longest, Some(5 * MS));
        assert_eq!(pacer.reserve("ann", 1, 1_000, now + 6 * MS), None);
    }
}
