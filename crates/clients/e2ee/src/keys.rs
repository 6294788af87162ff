//! The long-term secrets of a device.

use mls_member::crypto::hmac;
use mls_member::{Identity, IdentityKey};
use serde::{Deserialize, Serialize};

use crate::bytes::Bytes;
use crate::context::Context;
use crate::host::Error;

/// The storage key, and the name of the lock that writers hold.
pub(crate) const KEYS: &str = "keys";

/// Whether a device may take part in encrypted conversations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    /// It has the user's identity key.
    Approved,
    /// It needs the approval of another device, the recovery code, or a new identity.
    #[default]
    Unapproved,
    /// It was approved, but another device has since started a new identity. If that was not the
    /// user, somebody else has access to the account.
    Replaced,
    /// It was deleted, and its id cannot be used again.
    Deleted,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct KeyPair {
    pub(crate) public: Bytes,
    secret: Bytes,
}

impl KeyPair {
    pub(crate) fn signer(&self) -> IdentityKey {
        IdentityKey { public: self.public.to_vec(), secret: self.secret.to_vec() }
    }

    /// Returns the key of an identity's backup.
    pub(crate) fn backup_key(&self) -> Bytes {
        Bytes(hmac(&self.secret, b"hearth backup key v1"))
    }

    pub(crate) fn generate() -> Self {
        let IdentityKey { public, secret } = IdentityKey::generate();
        Self { public: Bytes(public), secret: Bytes(secret) }
    }
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Keys {
    credential: String,
    /// The storage in which the keys were created. In any other, a Welcome may have been used.
    pub(crate) storage_id: String,
    pub(crate) status: Status,
    /// The user's identity key.
    pub(crate) identity: Option<KeyPair>,
    /// The key that signs this device's leaves. It changes with the identity.
    pub(crate) signature: KeyPair,
    certificate: Bytes,
    /// An identity to publish. It is saved first, so that a crash cannot lose a published one.
    pub(crate) proposal: Option<Proposal>,
    /// The secrets of this device's request for approval.
    pub(crate) request: Option<RequestSecrets>,
    /// When the server last accepted key packages, by its own clock.
    pub(crate) published_ms: u64,
    /// The last devices that the user has deleted from this one, newest first.
    #[serde(default)]
    pub(crate) deleted_devices: Vec<String>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Proposal {
    pub(crate) identity: KeyPair,
    pub(crate) replaces: Option<Bytes>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct RequestSecrets {
    pub(crate) code: Bytes,
    /// The seed of the HPKE key.
    pub(crate) seed: Bytes,
}

impl Keys {
    pub(crate) async fn load(context: &Context) -> Result<Self, Error> {
        let keys: Self = context.load(KEYS).await?;
        let credential = format!("{}\0{}", context.user(), context.options.device);
        if keys.credential.is_empty() {
            return Ok(Self { credential, storage_id: context.options.storage_id.clone(), ..keys });
        }
        if keys.credential != credential {
            return Err(Error::invalid("the key store belongs to another user or device"));
        }
        Ok(keys)
    }

    /// Certifies a new signature key, which also invalidates the published key packages.
    pub(crate) fn adopt(&mut self, identity: KeyPair) -> Result<(), Error> {
        let key = identity.signer();
        self.signature = KeyPair::generate();
        self.certificate = Bytes(key.certify(self.credential.as_bytes(), &self.signature.public)?);
        self.identity = Some(identity);
        self.proposal = None;
        self.request = None;
        self.published_ms = 0;
        Ok(())
    }

    pub(crate) fn identity_key(&self) -> Option<&Bytes> {
        self.identity.as_ref().map(|identity| &identity.public)
    }

    /// Returns the identity key if the device may use it.
    pub(crate) fn approved(&self) -> Result<&KeyPair, Error> {
        let message = match (self.status, &self.identity) {
            (Status::Approved, Some(identity)) => return Ok(identity),
            (Status::Approved | Status::Unapproved, _) => "this device has not been approved",
            (Status::Replaced, _) => "another device has replaced this user's identity",
            (Status::Deleted, _) => "this device was deleted",
        };
        Err(Error::new("forbidden", message))
    }

    pub(crate) fn member(&self) -> Identity {
        Identity {
            credential: self.credential.clone().into_bytes(),
            public_key: self.signature.public.to_vec(),
            secret_key: self.signature.secret.to_vec(),
            certificate: self.certificate.to_vec(),
        }
    }
}
