//! The mesh's own Ed25519 signing keys. Each is stored in a file that only its owner can read.

mod app;

use std::io;
use std::path::Path;

use data_encoding::HEXLOWER;
use ed25519_dalek::SigningKey;
use ed25519_dalek::pkcs8::spki::der::pem::LineEnding;
use ed25519_dalek::pkcs8::{DecodePrivateKey, EncodePrivateKey, KeypairBytes};
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use serde::Serialize;
use sha2::{Digest, Sha256};
use wire::{DeviceId, TenantId, UserId};

use crate::error::KeyError;
use crate::{AUDIENCE, DEV_ISSUER, private};
pub use app::AppKey;

const DEV_FILE: &str = "dev.pem";
const STREAM_FILE: &str = "stream.pem";

/// An Ed25519 public key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PublicKey(pub [u8; 32]);

impl PublicKey {
    /// Returns the `kid` of tokens signed with this key, which is a hash of the public key.
    #[must_use]
    pub fn kid(&self) -> String {
        HEXLOWER.encode(&Sha256::digest(self.0)[..8])
    }
}

/// Signs identity tokens for development. They are valid for every tenant of the local mesh, and on
/// no other mesh.
#[derive(Clone, Debug)]
pub struct DevIssuer(Signer);

impl DevIssuer {
    /// Loads the key from a directory, creating the directory (mode 0700) and the key (mode 0600)
    /// if they are missing. Processes that call this concurrently get the same key.
    ///
    /// # Errors
    /// Fails if the file cannot be read, written or parsed, or is readable by other users.
    pub fn load_or_create(dir: &Path) -> Result<Self, KeyError> {
        Signer::load_or_create(&dir.join(DEV_FILE)).map(Self)
    }

    /// Loads an existing key from a directory.
    ///
    /// # Errors
    /// Fails if the key is missing, cannot be read or parsed, or is readable by other users.
    pub fn load(dir: &Path) -> Result<Self, KeyError> {
        Signer::load(&dir.join(DEV_FILE)).map(Self)
    }

    /// Derives an in-memory key from 32 random bytes.
    #[must_use]
    pub fn from_seed(seed: [u8; 32]) -> Self {
        Self(Signer::from_seed(seed))
    }

    #[must_use]
    pub fn public_key(&self) -> PublicKey {
        self.0.public
    }

    /// Issues an identity token that is valid for `ttl_s` seconds from `now_ms`.
    #[must_use]
    pub fn issue(
        &self,
        tenant: &TenantId,
        user: &UserId,
        device: Option<&DeviceId>,
        ttl_s: u64,
        now_ms: u64,
    ) -> String {
        self.issue_with_roles(tenant, user, device, &[], ttl_s, now_ms)
    }

    /// Like [`DevIssuer::issue`], but grants the user these tenant roles.
    #[must_use]
    pub fn issue_with_roles(
        &self,
        tenant: &TenantId,
        user: &UserId,
        device: Option<&DeviceId>,
        roles: &[String],
        ttl_s: u64,
        now_ms: u64,
    ) -> String {
        self.issue_with(tenant, user, DevClaims { device, roles, email: None }, ttl_s, now_ms)
    }

    /// Like [`DevIssuer::issue`], with any of the optional claims.
    #[must_use]
    pub fn issue_with(
        &self,
        tenant: &TenantId,
        user: &UserId,
        optional: DevClaims<'_>,
        ttl_s: u64,
        now_ms: u64,
    ) -> String {
        #[derive(Serialize)]
        struct Payload<'a> {
            iss: &'a str,
            aud: &'a str,
            sub: &'a UserId,
            tenant: &'a TenantId,
            iat: u64,
            exp: u64,
            #[serde(flatten)]
            optional: DevClaims<'a>,
        }
        let iat = now_ms / 1000;
        let exp = iat.saturating_add(ttl_s);
        self.0.sign(
            "JWT",
            &Payload { iss: DEV_ISSUER, aud: AUDIENCE, sub: user, tenant, iat, exp, optional },
        )
    }
}

/// The optional claims of a development token.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct DevClaims<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub device: Option<&'a DeviceId>,
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    pub roles: &'a [String],
    #[serde(skip_serializing_if = "Option::is_none")]
    pub email: Option<&'a str>,
}

/// Signs stream, bot and account tokens. All edges of a mesh share the same key.
#[derive(Clone, Debug)]
pub struct StreamKey(Signer);

impl StreamKey {
    /// Loads or creates the key like [`DevIssuer::load_or_create`].
    ///
    /// # Errors
    /// See [`DevIssuer::load_or_create`].
    pub fn load_or_create(dir: &Path) -> Result<Self, KeyError> {
        Signer::load_or_create(&dir.join(STREAM_FILE)).map(Self)
    }

    /// Loads an existing key from a directory. Never creates one, because edges with different keys
    /// would reject each other's tokens.
    ///
    /// # Errors
    /// Fails if the key is missing, cannot be read or parsed, or is readable by other users.
    pub fn load(dir: &Path) -> Result<Self, KeyError> {
        Signer::load(&dir.join(STREAM_FILE)).map(Self)
    }

    /// Derives an in-memory key from 32 random bytes.
    #[must_use]
    pub fn from_seed(seed: [u8; 32]) -> Self {
        Self(Signer::from_seed(seed))
    }

    #[must_use]
    pub fn public_key(&self) -> PublicKey {
        self.0.public
    }

    pub(crate) fn sign(&self, typ: &str, payload: &impl Serialize) -> String {
        self.0.sign(typ, payload)
    }
}

#[derive(Clone)]
struct Signer {
    public: PublicKey,
    private: EncodingKey,
}

impl std::fmt::Debug for Signer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Signer").field("kid", &self.public.kid()).finish_non_exhaustive()
    }
}

impl Signer {
    fn new(key: &SigningKey) -> Self {
        let der = key.to_pkcs8_der().expect("an Ed25519 key always has a PKCS #8 form");
        Self {
            public: PublicKey(key.verifying_key().to_bytes()),
            private: EncodingKey::from_ed_der(der.as_bytes()),
        }
    }

    fn from_seed(seed: [u8; 32]) -> Self {
        Self::new(&SigningKey::from_bytes(&seed))
    }

    fn sign(&self, typ: &str, payload: &impl Serialize) -> String {
        let mut header = Header::new(Algorithm::EdDSA);
        header.typ = Some(typ.into());
        header.kid = Some(self.public.kid());
        jsonwebtoken::encode(&header, payload, &self.private)
            .expect("signing JSON with an Ed25519 key cannot fail")
    }

    fn load(path: &Path) -> Result<Self, KeyError> {
        let io = |source| KeyError::Io { path: path.into(), source };
        if private::is_exposed(path).map_err(io)? {
            return Err(KeyError::Exposed(path.into()));
        }
        let pem = config::text::entries(&[config::text::read(path).map_err(io)?]).join("\n");
        let key = SigningKey::from_pkcs8_pem(&pem).map_err(|_| KeyError::NotAKey(path.into()))?;
        Ok(Self::new(&key))
    }

    fn load_or_create(path: &Path) -> Result<Self, KeyError> {
        match Self::load(path) {
            Err(KeyError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => {}
            loaded => return loaded,
        }
        let mut seed = [0; 32];
        getrandom::fill(&mut seed).map_err(KeyError::Random)?;
        // OpenSSL cannot read version 2 of PKCS #8, which includes the public key.
        let key = KeypairBytes { secret_key: seed, public_key: None };
        let pem = key.to_pkcs8_pem(LineEnding::LF).expect("an Ed25519 key always has a PEM form");
        private::create(path, pem.as_bytes())
            .map_err(|source| KeyError::Io { path: path.into(), source })?;
        // Read the file back, since another process may have created it first.
        Self::load(path)
    }
}

#[cfg(test)]
mod tests;
