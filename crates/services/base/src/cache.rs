//! A bounded cache whose entries age. One load of a key runs at a time, and its waiters share it.

use std::hash::Hash;
use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use lru::LruCache;
use tokio::time::Instant;
use wire::command::Refusal;

/// A value, and when its load began.
type Entry<V> = Arc<tokio::sync::Mutex<Option<(Instant, V)>>>;

/// Full: it drops the entry that was used least recently.
pub struct Cache<K, V> {
    entries: Mutex<LruCache<K, Entry<V>>>,
    ttl: Duration,
}

impl<K: Hash + Eq, V: Clone> Cache<K, V> {
    #[must_use]
    pub fn new(capacity: usize, ttl: Duration) -> Self {
        // This way it allocates only as it fills.
        let mut entries = LruCache::unbounded();
        entries.resize(NonZeroUsize::new(capacity).unwrap_or(NonZeroUsize::MIN));
        Self { entries: Mutex::new(entries), ttl }
    }

    /// A value within the TTL. Cancel safe.
    ///
    /// # Errors
    /// That of `load`; it is not cached.
    pub async fn get(
        &self,
        key: K,
        load: impl Future<Output = Result<V, Refusal>>,
    ) -> Result<V, Refusal> {
        let asked = Instant::now();
        self.get_if(key, |loaded, _| asked.duration_since(loaded) < self.ttl, load).await
    }

    /// As [`Cache::get`], but it also replaces a value that does not match.
    pub async fn get_matching(
        &self,
        key: K,
        matches: impl Fn(&V) -> bool,
        load: impl Future<Output = Result<V, Refusal>>,
    ) -> Result<V, Refusal> {
        let asked = Instant::now();
        let is_fresh =
            |loaded, value: &V| asked.duration_since(loaded) < self.ttl && matches(value);
        self.get_if(key, is_fresh, load).await
    }

    /// A value whose load began at `since` or later. Cancel safe.
    ///
    /// # Errors
    /// As [`Cache::get`].
    pub async fn get_since(
        &self,
        key: K,
        since: impl Into<Instant>,
        load: impl Future<Output = Result<V, Refusal>>,
    ) -> Result<V, Refusal> {
        let since = since.into();
        self.get_if(key, |loaded, _| loaded >= since, load).await
    }

    pub fn forget(&self, key: &K) {
        self.entries().pop(key);
    }

    async fn get_if(
        &self,
        key: K,
        is_fresh: impl Fn(Instant, &V) -> bool,
        load: impl Future<Output = Result<V, Refusal>>,
    ) -> Result<V, Refusal> {
        let entry = self.entries().get_or_insert(key, Arc::default).clone();
        let mut entry = entry.lock().await;
        if let Some((_, value)) = entry.as_ref().filter(|(loaded, value)| is_fresh(*loaded, value))
        {
            return Ok(value.clone());
        }
        let began = Instant::now();
        let value = load.await?;
        *entry = Some((began, value.clone()));
        Ok(value)
    }

    fn entries(&self) -> MutexGuard<'_, LruCache<K, Entry<V>>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
