//! A cache of verified signatures. A client sends the same token with every request, and verifying
//! its signature costs more than most requests do.
//!
//! Only the cryptographic result is cached. The claims, and whether the key is still trusted, are
//! checked every time.

use std::num::NonZeroUsize;
use std::sync::Arc;

use jsonwebtoken::errors::Error;
use jsonwebtoken::{Algorithm, Validation};
use lru::LruCache;
use parking_lot::Mutex;
use serde::de::IgnoredAny;
use sha2::{Digest, Sha256};

use crate::jwks::Key;

/// Capacity of the cache. An entry takes about 100 bytes, and the least recently used one is
/// evicted first.
const SIGNATURES_MAX: NonZeroUsize = NonZeroUsize::new(32_768).expect("the value is non-zero");

/// A hash of a key and a token.
type CacheKey = [u8; 32];

/// An LRU cache of verified signatures, shared between clones.
#[derive(Clone, Debug)]
pub(crate) struct SignatureCache(Arc<Mutex<LruCache<CacheKey, ()>>>);

impl Default for SignatureCache {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(LruCache::sparse(SIGNATURES_MAX))))
    }
}

impl SignatureCache {
    /// Verifies that `token` was signed with `key`.
    pub(crate) fn check(&self, token: &str, key: &Key) -> Result<(), Error> {
        let cache_key =
            Sha256::new_with_prefix(key.fingerprint).chain_update(token).finalize().into();
        if self.0.lock().get::<CacheKey>(&cache_key).is_none() {
            jsonwebtoken::decode::<IgnoredAny>(token, &key.key, &signature_only(key.algorithm))?;
            self.0.lock().put(cache_key, ());
        }
        Ok(())
    }
}

/// Configures `jsonwebtoken` to check only the signature, with the pinned algorithm. Its claim
/// validation is disabled because it reads the system clock.
pub(crate) fn signature_only(algorithm: Algorithm) -> Validation {
    let mut validation = Validation::new(algorithm);
    validation.required_spec_claims.clear();
    validation.validate_exp = false;
    validation.validate_nbf = false;
    validation.validate_aud = false;
    validation
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{DevIssuer, Jwks};

    #[test]
    fn a_cached_signature_applies_only_to_the_same_token_and_key() {
        let [signer, other] = [1, 2].map(|seed| DevIssuer::from_seed([seed; 32]));
        let check = {
            let signatures = SignatureCache::default();
            move |token: &str, issuer: &DevIssuer| {
                let keys = Jwks::single(issuer.public_key());
                let key = keys.find(Some(&issuer.public_key().kid())).unwrap();
                (signatures.check(token, key).is_ok(), signatures.0.lock().len())
            }
        };
        let tenant = "demo".parse().unwrap();
        let [ann, bob] =
            ["ann", "bob"].map(|user| signer.issue(&tenant, &user.parse().unwrap(), None, 60, 0));
        assert_eq!([check(&ann, &signer), check(&ann, &signer)], [(true, 1); 2]);
        assert_eq!(check(&ann, &other), (false, 1));
        let (claims, signature) =
            (bob.rsplit_once('.').unwrap().0, ann.rsplit_once('.').unwrap().1);
        assert_eq!(check(&format!("{claims}.{signature}"), &signer), (false, 1));
    }
}
