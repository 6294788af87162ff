//! The key with which an application's backend signs its own tokens and those of its users.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use data_encoding::BASE64URL_NOPAD;
use serde_json::json;
use wire::UserId;

use super::Signer;
use crate::error::KeyError;
use crate::{AUDIENCE, private};

/// An application's signing key. Edges need only its [key set](AppKey::jwks).
#[derive(Clone, Debug)]
pub struct AppKey(Signer);

impl AppKey {
    /// The name of the file with the private key.
    pub const PEM_FILE: &str = "app.pem";
    /// The name of the file with the public key.
    pub const JWKS_FILE: &str = "app.jwks";

    /// Loads the key from a directory, and creates the files that are missing.
    ///
    /// # Errors
    /// Fails if a file cannot be read, written or parsed, if other users can read the private key,
    /// or if an existing key set lacks this key.
    pub fn load_or_create(dir: &Path) -> Result<Self, KeyError> {
        let (pem, jwks) = (dir.join(Self::PEM_FILE), dir.join(Self::JWKS_FILE));
        let io = |source| KeyError::Io { path: jwks.clone(), source };
        let mismatch =
            || KeyError::Jwks(format!("{} belongs to another key; move it away", jwks.display()));
        if jwks.exists() && !pem.exists() {
            return Err(mismatch());
        }
        let key = Self(Signer::load_or_create(&pem)?);
        if !jwks.exists() && private::create(&jwks, key.jwks().as_bytes()).map_err(io)? {
            fs::set_permissions(&jwks, Permissions::from_mode(0o644)).map_err(io)?;
        }
        let is_listed = fs::read_to_string(&jwks).map_err(io)?.contains(&key.encoded_public_key());
        if is_listed { Ok(key) } else { Err(mismatch()) }
    }

    /// Loads an existing key from a directory.
    ///
    /// # Errors
    /// Fails if the key is missing, cannot be read or parsed, or is readable by other users.
    pub fn load(dir: &Path) -> Result<Self, KeyError> {
        Signer::load(&dir.join(Self::PEM_FILE)).map(Self)
    }

    /// Derives an in-memory key from 32 random bytes.
    #[must_use]
    pub fn from_seed(seed: [u8; 32]) -> Self {
        Self(Signer::from_seed(seed))
    }

    /// Returns the public key as a JWK Set (RFC 8037).
    #[must_use]
    pub fn jwks(&self) -> String {
        let key = json!({
            "kty": "OKP", "crv": "Ed25519", "alg": "EdDSA", "use": "sig",
            "kid": self.0.public.kid(), "x": self.encoded_public_key(),
        });
        json!({"keys": [key]}).to_string()
    }

    /// Issues a token for `app:` or a user that is valid for `ttl_s` seconds from `now_ms`.
    #[must_use]
    pub fn issue(&self, issuer: &str, user: &UserId, ttl_s: u64, now_ms: u64) -> String {
        let iat = now_ms / 1000;
        let exp = iat.saturating_add(ttl_s);
        let claims = json!({"iss": issuer, "aud": AUDIENCE, "sub": user, "iat": iat, "exp": exp});
        self.0.sign("JWT", &claims)
    }

    fn encoded_public_key(&self) -> String {
        BASE64URL_NOPAD.encode(&self.0.public.0)
    }
}
