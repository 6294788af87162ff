//! Signatures that were found good. A client shows the same token with every request, and checking
//! its signature costs more than most requests do.
//!
//! Only the arithmetic is remembered. Whether the key is still trusted, and what the claims say, is
//! decided each time.

use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use jsonwebtoken::errors::Error;
use jsonwebtoken::{Algorithm, Validation};
use lru::LruCache;
use serde::de::IgnoredAny;
use sha2::{Digest, Sha256};

use crate::jwks::Key;

/// About 100 bytes each. When it is full, the one that was shown longest ago goes.
const SIGNATURES_MAX: NonZeroUsize = NonZeroUsize::new(32_768).expect("it is not zero");

/// A hash of a key and a token.
type Signed = [u8; 32];

/// See the module. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Signatures(Arc<Mutex<LruCache<Signed, ()>>>);

impl Default for Signatures {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(LruCache::new(SIGNATURES_MAX))))
    }
}

impl Signatures {
    /// Checks that this key has signed this token.
    pub(crate) fn check(&self, token: &str, key: &Key) -> Result<(), Error> {
        let signed = Sha256::new_with_prefix(key.fingerprint).chain_update(token).finalize().into();
        if self.lock().get::<Signed>(&signed).is_none() {
            jsonwebtoken::decode::<IgnoredAny>(token, &key.key, &signature_only(key.algorithm))?;
            self.lock().put(signed, ());
        }
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, LruCache<Signed, ()>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// `jsonwebtoken` checks the signature with the pinned algorithm and nothing else, because it reads
/// a clock of its own.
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
    fn a_good_signature_vouches_for_no_other_token_and_no_other_key() {
        let [ours, theirs] = [1, 2].map(|seed| DevIssuer::from_seed([seed; 32]));
        let check = {
            let signatures = Signatures::default();
            move |token: &str, issuer: &DevIssuer| {
                let keys = Jwks::single(issuer.public_key());
                let key = keys.find(Some(&issuer.public_key().kid())).unwrap();
                (signatures.check(token, key).is_ok(), signatures.lock().len())
            }
        };
        let tenant = "demo".parse().unwrap();
        let [ann, bob] =
            ["ann", "bob"].map(|user| ours.issue(&tenant, &user.parse().unwrap(), None, 60, 0));
        assert_eq!([check(&ann, &ours), check(&ann, &ours)], [(true, 1); 2]);
        assert_eq!(check(&ann, &theirs), (false, 1));
        let (claims, signature) =
            (bob.rsplit_once('.').unwrap().0, ann.rsplit_once('.').unwrap().1);
        assert_eq!(check(&format!("{claims}.{signature}"), &ours), (false, 1));
    }
}
