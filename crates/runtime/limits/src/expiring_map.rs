use std::collections::HashMap;
use std::hash::Hash;

use parking_lot::Mutex;

/// A concurrent map of per-key state. Its owner calls [`evict`](Self::evict) periodically.
///
/// A full map rejects new keys and never drops a live entry, so it is safe for replay protection.
pub struct ExpiringMap<K, V> {
    entries: Mutex<HashMap<K, V>>,
    capacity: usize,
}

impl<K: Hash + Eq, V> ExpiringMap<K, V> {
    /// Creates a map that holds at most `capacity` keys.
    #[must_use]
    pub fn new(capacity: usize) -> Self {
        Self { entries: Mutex::default(), capacity }
    }

    /// Calls `update` on the entry of `key`, inserting `init()` first if there is none. Returns
    /// `None` if the key is new and the map is full. Both closures run under the map's lock.
    pub fn update<T>(
        &self,
        key: K,
        init: impl FnOnce() -> V,
        update: impl FnOnce(&mut V) -> T,
    ) -> Option<T> {
        let mut entries = self.entries.lock();
        if entries.len() >= self.capacity && !entries.contains_key(&key) {
            return None;
        }
        Some(update(entries.entry(key).or_insert_with(init)))
    }

    /// Removes the entries for which `is_expired` returns true. Shrinks the map if that leaves it
    /// mostly empty.
    pub fn evict(&self, mut is_expired: impl FnMut(&mut V) -> bool) {
        let mut entries = self.entries.lock();
        entries.retain(|_, value| !is_expired(value));
        // Shrinking rehashes every entry under the lock, so do it only when it frees most of the
        // table, and leave room for the map to grow again.
        let len = entries.len();
        if len <= entries.capacity() / 4 {
            entries.shrink_to(len * 2);
        }
    }

    /// The number of keys, including expired ones that have not been evicted yet.
    pub fn len(&self) -> usize {
        self.entries.lock().len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_map_rejects_new_keys_until_entries_are_evicted() {
        let map = ExpiringMap::new(2);
        let touch = |key, deadline: u64| map.update(key, || deadline, |deadline| *deadline);
        assert_eq!([touch("a", 1), touch("b", 2), touch("c", 3)], [Some(1), Some(2), None]);
        assert_eq!(touch("a", 9), Some(1), "existing keys stay accessible");
        map.evict(|deadline| *deadline <= 1);
        assert_eq!([touch("c", 3), touch("b", 9)], [Some(3), Some(2)]);
    }

    #[test]
    fn eviction_shrinks_only_a_mostly_empty_map() {
        let map = ExpiringMap::new(usize::MAX);
        for key in 0..1_000 {
            map.update(key, || key, |_| ());
        }
        map.evict(|value| *value >= 800);
        assert!(map.entries.lock().capacity() >= 1_000);
        map.evict(|value| *value >= 10);
        assert!(map.entries.lock().capacity() < 100);
    }
}
