//! Recognises the secret URLs that this mesh has issued, without a read.
//!
//! Verifying a URL takes a read at a shard owner, during which the call holds its slots. Calls to
//! all other URLs therefore share one bound, so that guesses cannot take a tenant's slots. Being
//! recognised grants no access.
//!
//! A URL carries an HMAC under the mesh ID, which clients never see. Stored hooks may have a URL
//! without one, which a node remembers once it has served it.

use std::hash::{BuildHasher as _, RandomState};
use std::num::NonZeroUsize;

use data_encoding::HEXLOWER;
use lru::LruCache;
use parking_lot::Mutex;
use ring::hmac;
use topology::MeshId;
use wire::service::{tag_locator, untag_locator};

/// Beyond this number, the least recently used URL without a tag is forgotten.
const URLS_MAX: NonZeroUsize = NonZeroUsize::new(65_536).expect("the value is non-zero");
const TAG_BYTES: usize = 8;

/// Tags and recognises [locators](wire::service::locator).
pub struct KnownUrls {
    key: hmac::Key,
    hasher: RandomState,
    served: Mutex<LruCache<u64, ()>>,
}

impl KnownUrls {
    pub(crate) fn new(mesh_id: MeshId) -> Self {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &mesh_id.0.to_be_bytes());
        Self { key, hasher: RandomState::new(), served: Mutex::new(LruCache::sparse(URLS_MAX)) }
    }

    /// Returns the form of a valid locator that every node recognises.
    #[must_use]
    pub fn issue(&self, locator: &str) -> String {
        tag_locator(locator, &self.tag(locator))
    }

    /// Records that a call with this locator has succeeded.
    pub(crate) fn on_served(&self, locator: &str) {
        if untag_locator(locator).is_none() {
            self.served.lock().put(self.hasher.hash_one(locator), ());
        }
    }

    pub(crate) fn contains(&self, locator: &str) -> bool {
        match untag_locator(locator) {
            Some((untagged, tag)) => self.tag(&untagged) == tag,
            None => self.served.lock().contains(&self.hasher.hash_one(locator)),
        }
    }

    fn tag(&self, locator: &str) -> String {
        HEXLOWER.encode(&hmac::sign(&self.key, locator.as_bytes()).as_ref()[..TAG_BYTES])
    }
}
