//! How often a hook may post: a fixed window of one minute, which its first post opens.

use std::num::NonZeroUsize;
use std::time::Duration;

use lru::LruCache;
use tokio::time::Instant;
use wire::ErrorCode;
use wire::command::Refusal;

const WINDOW: Duration = Duration::from_secs(60);
/// Hooks counted at once. When full, the one that has been silent longest is forgotten.
const HOOKS_MAX: NonZeroUsize = NonZeroUsize::new(4_096).expect("it is not zero");

pub(super) struct Rates {
    posts_max: u32,
    /// When each hook's window ends, and its posts so far.
    windows: LruCache<String, (Instant, u32)>,
}

impl Rates {
    pub(super) fn new(posts_max: u32) -> Self {
        Self { posts_max, windows: LruCache::new(HOOKS_MAX) }
    }

    /// Refuses a hook that has used up its window. Counts nothing.
    pub(super) fn check(&self, hook: &str, now: Instant) -> Result<(), Refusal> {
        let (end, posts) = self.window(hook, now);
        if posts < self.posts_max {
            return Ok(());
        }
        let message = format!("a hook posts at most {} times a minute", self.posts_max);
        let retry_after_ms = u64::try_from((end - now).as_millis().max(1)).ok();
        Err(Refusal { retry_after_ms, ..Refusal::new(ErrorCode::RateLimited, message) })
    }

    pub(super) fn take(&mut self, hook: &str, now: Instant) -> Result<(), Refusal> {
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
    fn a_hook_over_its_rate_waits_for_the_next_minute_and_alone() {
        let (mut rates, start) = (Rates::new(100), Instant::now());
        assert_eq!((0..150).filter(|_| rates.take("a", start).is_ok()).count(), 100);
        let refused = rates.take("a", start + Duration::from_secs(45)).unwrap_err();
        assert_eq!(refused.retry_after_ms, Some(15_000));
        rates.take("b", start).unwrap();
        rates.take("a", start + WINDOW).unwrap();
    }
}
