use std::borrow::Borrow;
use std::hash::Hash;
use std::num::NonZeroUsize;

use lru::LruCache;

/// An LRU cache that bounds the total weight of its entries, such as their size in bytes. It does
/// not preallocate, and neither eviction nor iteration depends on hash order.
pub struct WeightedLru<K, V> {
    entries: LruCache<K, Entry<V>>,
    weight: usize,
    weight_max: usize,
}

struct Entry<V> {
    value: V,
    weight: usize,
}

impl<K: Hash + Eq, V> WeightedLru<K, V> {
    #[must_use]
    pub fn new(weight_max: usize) -> Self {
        Self::with_len_max(weight_max, NonZeroUsize::MAX)
    }

    /// Creates a cache that also bounds the number of its entries.
    #[must_use]
    pub fn with_len_max(weight_max: usize, len_max: NonZeroUsize) -> Self {
        Self { entries: LruCache::sparse(len_max), weight: 0, weight_max }
    }

    /// Inserts or replaces an entry, then evicts until the cache is within its bounds. An entry
    /// that exceeds the maximum weight by itself therefore empties the cache.
    pub fn put(&mut self, key: K, value: V, weight: usize) {
        if let Some((_, displaced)) = self.entries.push(key, Entry { value, weight }) {
            self.weight -= displaced.weight;
        }
        self.weight += weight;
        while self.weight > self.weight_max {
            self.pop_lru();
        }
    }

    /// Returns a value and marks it as the most recently used.
    pub fn get<Q: Hash + Eq + ?Sized>(&mut self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.entries.get(key).map(|entry| &entry.value)
    }

    pub fn pop(&mut self, key: &K) -> Option<V> {
        let entry = self.entries.pop(key)?;
        self.weight -= entry.weight;
        Some(entry.value)
    }

    #[must_use]
    pub fn peek_lru(&self) -> Option<&V> {
        self.entries.peek_lru().map(|(_, entry)| &entry.value)
    }

    pub fn pop_lru(&mut self) -> Option<V> {
        let (_, entry) = self.entries.pop_lru()?;
        self.weight -= entry.weight;
        Some(entry.value)
    }

    /// Iterates from the most to the least recently used entry.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.entries.iter().map(|(key, entry)| (key, &entry.value))
    }

    /// The total weight of all entries.
    #[must_use]
    pub fn weight(&self) -> usize {
        self.weight
    }

    pub fn clear(&mut self) {
        self.entries.clear();
        self.weight = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(cache: &WeightedLru<char, ()>) -> String {
        cache.iter().map(|(key, ())| key).collect()
    }

    #[test]
    fn the_least_recently_used_entries_are_evicted_until_the_weight_fits() {
        let mut cache = WeightedLru::new(9);
        for key in ['a', 'b', 'c'] {
            cache.put(key, (), 3);
        }
        cache.get(&'a');
        assert_eq!(keys(&cache), "acb");
        cache.put('d', (), 4);
        assert_eq!(keys(&cache), "da");
        cache.put('e', (), 10);
        assert_eq!(keys(&cache), "");
    }

    #[test]
    fn every_removal_releases_the_weight_of_its_entry() {
        let mut cache = WeightedLru::with_len_max(100, NonZeroUsize::new(2).unwrap());
        cache.put('a', (), 1);
        cache.put('a', (), 2);
        assert_eq!(cache.weight(), 2);
        cache.put('b', (), 4);
        cache.put('c', (), 8);
        assert_eq!(cache.weight(), 12);
        cache.pop(&'c');
        assert_eq!(cache.weight(), 4);
        cache.clear();
        assert_eq!(cache.weight(), 0);
    }
}
