use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;

use parking_lot::Mutex;

/// Limits how many permits each key holds at once. It only stores keys that hold a permit. Keys
/// that compete for a total need a [`Pool`](crate::Pool) instead.
pub struct KeyedSemaphore<K>(Arc<Mutex<HashMap<K, u32>>>);

/// A permit of a [`KeyedSemaphore`], released on drop.
pub struct Permit<K: Hash + Eq> {
    semaphore: KeyedSemaphore<K>,
    key: K,
}

impl<K> Default for KeyedSemaphore<K> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<K: Hash + Eq + Clone> KeyedSemaphore<K> {
    /// Acquires a permit if `key` holds fewer than `max`.
    pub fn try_acquire(&self, key: K, max: u32) -> Option<Permit<K>> {
        let mut counts = self.0.lock();
        let count = counts.get(&key).copied().unwrap_or(0);
        if count >= max {
            return None;
        }
        counts.insert(key.clone(), count + 1);
        drop(counts);
        Some(Permit { semaphore: Self(self.0.clone()), key })
    }
}

impl<K: Hash + Eq> KeyedSemaphore<K> {
    /// Returns whether a permit is available for `key`, without acquiring it.
    pub fn is_available(&self, key: &K, max: u32) -> bool {
        self.0.lock().get(key).is_none_or(|count| *count < max)
    }

    fn release(&self, key: &K) {
        let mut counts = self.0.lock();
        if let Some(count) = counts.get_mut(key) {
            *count -= 1;
            if *count == 0 {
                counts.remove(key);
            }
        }
    }
}

impl<K: Hash + Eq> Drop for Permit<K> {
    fn drop(&mut self) {
        self.semaphore.release(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permits_are_limited_per_key_and_released() {
        let semaphore = KeyedSemaphore::default();
        let permit = semaphore.try_acquire("ann", 2).unwrap();
        let second = semaphore.try_acquire("ann", 2).unwrap();
        assert!(semaphore.try_acquire("ann", 2).is_none() && !semaphore.is_available(&"ann", 2));
        assert!(semaphore.try_acquire("bob", 2).is_some());
        drop(permit);
        assert!(semaphore.is_available(&"ann", 2));
        drop(second);
        assert!(semaphore.try_acquire("ann", 0).is_none());
        assert!(semaphore.0.lock().is_empty());
    }
}
