//! A bounded LRU cache with a time to live. Concurrent requests for the same key share a single
//! load.

use std::hash::Hash;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use lru::LruCache;
use parking_lot::Mutex;
use tokio::time::Instant;
use wire::command::Refusal;

/// A cached value and the time at which its load started.
type Entry<V> = Arc<tokio::sync::Mutex<Option<(Instant, V)>>>;

/// A cache that evicts the least recently used entry when it is full.
pub struct Cache<K, V> {
    entries: Mutex<LruCache<K, Entry<V>>>,
    ttl: Duration,
}

impl<K: Hash + Eq, V: Clone> Cache<K, V> {
    #[must_use]
    pub fn new(capacity: usize, ttl: Duration) -> Self {
        let entries = LruCache::sparse(NonZeroUsize::new(capacity).unwrap_or(NonZeroUsize::MIN));
        Self { entries: Mutex::new(entries), ttl }
    }

    /// Returns the cached value if it is younger than the TTL, and runs `load` otherwise. Cancel
    /// safe.
    ///
    /// # Errors
    /// Returns the error of `load`. Errors are not cached.
    pub async fn get(
        &self,
        key: K,
        load: impl Future<Output = Result<V, Refusal>>,
    ) -> Result<V, Refusal> {
        let requested = Instant::now();
        self.get_if(key, |loaded, _| requested.duration_since(loaded) < self.ttl, load).await
    }

    /// Like [`Cache::get`], but also reloads a cached value for which `matches` returns `false`.
    pub async fn get_matching(
        &self,
        key: K,
        matches: impl Fn(&V) -> bool,
        load: impl Future<Output = Result<V, Refusal>>,
    ) -> Result<V, Refusal> {
        let requested = Instant::now();
        let is_fresh =
            |loaded, value: &V| requested.duration_since(loaded) < self.ttl && matches(value);
        self.get_if(key, is_fresh, load).await
    }

    /// Returns a value whose load started at or after `since`, running `load` if necessary. Cancel
    /// safe.
    ///
    /// # Errors
    /// Same as [`Cache::get`].
    pub async fn get_since(
        &self,
        key: K,
        since: impl Into<Instant>,
        load: impl Future<Output = Result<V, Refusal>>,
    ) -> Result<V, Refusal> {
        let since = since.into();
        self.get_if(key, |loaded, _| loaded >= since, load).await
    }

    async fn get_if(
        &self,
        key: K,
        is_fresh: impl Fn(Instant, &V) -> bool,
        load: impl Future<Output = Result<V, Refusal>>,
    ) -> Result<V, Refusal> {
        let entry = self.entries.lock().get_or_insert(key, Arc::default).clone();
        let mut entry = entry.lock().await;
        if let Some((_, value)) = entry.as_ref().filter(|(loaded, value)| is_fresh(*loaded, value))
        {
            return Ok(value.clone());
        }
        let started = Instant::now();
        let value = load.await?;
        *entry = Some((started, value.clone()));
        Ok(value)
    }
}
