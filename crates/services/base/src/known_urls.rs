//! The secret URLs that this node has recently issued or served.
//!
//! Verifying a URL takes a read at a shard owner, during which the call holds its slots. Calls to
//! all other URLs therefore share one bound, so that guesses cannot take a tenant's slots. Being
//! listed here grants no access.

use std::hash::{BuildHasher as _, RandomState};
use std::num::NonZeroUsize;

use lru::LruCache;
use parking_lot::Mutex;

/// Beyond this number, the least recently used URL is forgotten.
const URLS_MAX: NonZeroUsize = NonZeroUsize::new(65_536).expect("the value is non-zero");

/// Stores keyed hashes of [locators](wire::service::locator).
pub struct KnownUrls {
    hasher: RandomState,
    hashes: Mutex<LruCache<u64, ()>>,
}

impl Default for KnownUrls {
    fn default() -> Self {
        Self { hasher: RandomState::new(), hashes: Mutex::new(LruCache::sparse(URLS_MAX)) }
    }
}

impl KnownUrls {
    /// Records a valid locator.
    pub fn insert(&self, locator: &str) {
        self.hashes.lock().put(self.hasher.hash_one(locator), ());
    }

    pub(crate) fn contains(&self, locator: &str) -> bool {
        self.hashes.lock().contains(&self.hasher.hash_one(locator))
    }
}
