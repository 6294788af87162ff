use std::time::{Duration, Instant};

/// A token bucket (GCRA, ITU-T I.371) that can go into debt.
///
/// Use it if the cost of work is known only afterwards: [`check`](Self::check) before the work, and
/// [`charge`](Self::charge) after it. The limiters of `governor` support neither step.
#[derive(Clone, Debug)]
pub struct TokenBucket {
    interval: Duration,
    burst: u32,
    /// When the bucket is full again.
    full_at: Instant,
}

impl TokenBucket {
    /// Creates a full bucket that holds `burst` tokens and gains one per `interval`.
    #[must_use]
    pub fn new(interval: Duration, burst: u32, now: Instant) -> Self {
        Self { interval, burst, full_at: now }
    }

    /// Takes `count` tokens. If there are fewer, takes none and returns the time until there are
    /// enough.
    pub fn acquire(&mut self, count: u32, now: Instant) -> Result<(), Duration> {
        self.check(count, now)?;
        self.charge(count, now);
        Ok(())
    }

    /// Checks for `count` tokens without taking them, and returns the time until there are enough.
    /// More than `burst` tokens are never available.
    pub fn check(&self, count: u32, now: Instant) -> Result<(), Duration> {
        let needed = self.full_at.saturating_duration_since(now) + self.interval * count;
        let wait = needed.saturating_sub(self.interval * self.burst);
        if wait.is_zero() { Ok(()) } else { Err(wait) }
    }

    /// Takes `count` tokens even if there are fewer.
    pub fn charge(&mut self, count: u32, now: Instant) {
        self.full_at = now.max(self.full_at) + self.interval * count;
    }

    #[must_use]
    pub fn is_full(&self, now: Instant) -> bool {
        self.full_at <= now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_debt_is_repaid_before_the_next_token_is_available() {
        let now = Instant::now();
        let mut bucket = TokenBucket::new(Duration::from_millis(200), 5, now);
        assert!(bucket.check(5, now).is_ok() && bucket.check(6, now).is_err());
        assert_eq!((0..9).filter(|_| bucket.acquire(1, now).is_ok()).count(), 5);
        bucket.charge(5, now);
        assert_eq!(bucket.acquire(1, now), Err(Duration::from_millis(1_200)));
        assert!(bucket.acquire(1, now + Duration::from_millis(1_200)).is_ok());
        assert!(!bucket.is_full(now + Duration::from_millis(2_199)));
        assert!(bucket.is_full(now + Duration::from_millis(2_200)));
    }
}
