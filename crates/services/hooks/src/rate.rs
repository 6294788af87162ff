//! A rate limit with a fixed one-minute window, which starts with a key's first use.
//!
//! A token bucket with the same burst would admit twice the limit in the first minute. `governor`
//! also can neither check a key without charging it, nor charge it beyond the limit.

use std::num::NonZeroUsize;
use std::time::Duration;

use lru::LruCache;
use tokio::time::Instant;
use wire::ErrorCode;
use wire::command::Refusal;

const WINDOW: Duration = Duration::from_secs(60);
/// Maximum number of tracked keys. The least recently used one is evicted first.
const KEYS_MAX: NonZeroUsize = NonZeroUsize::new(4_096).expect("the value is non-zero");

pub(crate) struct RateLimiter {
    max: u32,
    /// The name of the counted items, for the error message.
    unit: &'static str,
    /// For each key, the end of its window and the count in it.
    windows: LruCache<String, (Instant, u32)>,
}

impl RateLimiter {
    pub(crate) fn new(max: u32, unit: &'static str) -> Self {
        Self { max, unit, windows: LruCache::sparse(KEYS_MAX) }
    }

    /// Returns `rate_limited` if the key has reached its limit in the current window.
    pub(crate) fn check(&self, key: &str, now: Instant) -> Result<(), Refusal> {
        let (end, count) = self.window(key, now);
        if count < self.max {
            return Ok(());
        }
        let message = format!("the limit is {} {} per minute", self.max, self.unit);
        let retry_after_ms = u64::try_from((end - now).as_millis().max(1)).ok();
        Err(Refusal { retry_after_ms, ..Refusal::new(ErrorCode::RateLimited, message) })
    }

    pub(crate) fn acquire(&mut self, key: &str, now: Instant) -> Result<(), Refusal> {
        self.check(key, now)?;
        self.charge(key, now);
        Ok(())
    }

    /// Counts one use, even beyond the limit.
    pub(crate) fn charge(&mut self, key: &str, now: Instant) {
        let (end, count) = self.window(key, now);
        self.windows.put(key.to_owned(), (end, count + 1));
    }

    fn window(&self, key: &str, now: Instant) -> (Instant, u32) {
        self.windows.peek(key).copied().filter(|(end, _)| *end > now).unwrap_or((now + WINDOW, 0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_limited_hook_waits_for_the_next_window_without_affecting_others() {
        let (mut rates, start) = (RateLimiter::new(100, "messages"), Instant::now());
        assert_eq!((0..150).filter(|_| rates.acquire("a", start).is_ok()).count(), 100);
        let error = rates.acquire("a", start + Duration::from_secs(45)).unwrap_err();
        assert_eq!(error.retry_after_ms, Some(15_000));
        rates.acquire("b", start).unwrap();
        rates.acquire("a", start + WINDOW).unwrap();
    }
}
