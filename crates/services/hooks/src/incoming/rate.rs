//! The rate limit for incoming hooks: a fixed one-minute window that starts with the hook's first
//! post.

use std::num::NonZeroUsize;
use std::time::Duration;

use lru::LruCache;
use tokio::time::Instant;
use wire::ErrorCode;
use wire::command::Refusal;

const WINDOW: Duration = Duration::from_secs(60);
/// Maximum number of tracked hooks. The least recently used one is evicted first.
const HOOKS_MAX: NonZeroUsize = NonZeroUsize::new(4_096).expect("the value is non-zero");

pub(super) struct RateLimiter {
    posts_max: u32,
    /// For each hook, the end of its window and the number of posts in it.
    windows: LruCache<String, (Instant, u32)>,
}

impl RateLimiter {
    pub(super) fn new(posts_max: u32) -> Self {
        Self { posts_max, windows: LruCache::new(HOOKS_MAX) }
    }

    /// Returns `rate_limited` if the hook has reached its limit in the current window. Does not
    /// count a post.
    pub(super) fn check(&self, hook: &str, now: Instant) -> Result<(), Refusal> {
        let (end, posts) = self.window(hook, now);
        if posts < self.posts_max {
            return Ok(());
        }
        let message = format!("a hook may post at most {} times per minute", self.posts_max);
        let retry_after_ms = u64::try_from((end - now).as_millis().max(1)).ok();
        Err(Refusal { retry_after_ms, ..Refusal::new(ErrorCode::RateLimited, message) })
    }

    pub(super) fn acquire(&mut self, hook: &str, now: Instant) -> Result<(), Refusal> {
        self.check(hook, now)?;
        let (end, posts) = self.window(hook, now);
        self.windows.put(hook.to_owned(), (end, posts + 1));
        Ok(())
    }

    fn window(&self, hook: &str, now: Instant) -> (Instant, u32) {
        self.windows.peek(hook).copied().filter(|(end, _)| *end > now).unwrap_or((now + WINDOW, 0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_limited_hook_waits_for_the_next_window_without_affecting_others() {
        let (mut rates, start) = (RateLimiter::new(100), Instant::now());
        assert_eq!((0..150).filter(|_| rates.acquire("a", start).is_ok()).count(), 100);
        let error = rates.acquire("a", start + Duration::from_secs(45)).unwrap_err();
        assert_eq!(error.retry_after_ms, Some(15_000));
        rates.acquire("b", start).unwrap();
        rates.acquire("a", start + WINDOW).unwrap();
    }
}
