//! The secret URLs that this node has recently issued or served.
//!
//! Verifying a URL takes a read at a shard owner, during which the call holds its slots. Calls to
//! all other URLs therefore share one bound, so that guesses cannot take a tenant's slots. Being
//! listed here grants no access.

use std::hash::{BuildHasher as _, RandomState};

use lru::LruCache;
use parking_lot::Mutex;

/// Beyond this number, the least recently used URL is forgotten.
const URLS_MAX: usize = 65_536;

/// Stores keyed hashes of [locators](wire::service::locator).
pub struct KnownUrls {
    hasher: RandomState,
    hashes: Mutex<LruCache<u64, ()>>,
}

impl Default for KnownUrls {
    fn default() -> Self {
        Self { hasher: RandomState::new(), hashes: Mutex::new(LruCache::unbounded()) }
    }
}

impl KnownUrls {
    /// Records a valid locator.
    pub fn insert(&self, locator: &str) {
        let mut hashes = self.hashes.lock();
        hashes.put(self.hasher.hash_one(locator), ());
        if hashes.len() > URLS_MAX {
            hashes.pop_lru();
        }
    }

    pub(crate) fn contains(&self, locator: &str) -> bool {
        self.hashes.lock().contains(&self.hasher.hash_one(locator))
    }
}
