//! Cross-signing of devices, after the self-signing key of
//! [Matrix](https://spec.matrix.org/v1.11/client-server-api/#cross-signing).
//!
//! A user's identity key signs the credential and the signature key of each approved device. The
//! certificate is an extension of the device's leaves, so it can be verified without the server.

use mls_rs::extension::ExtensionType;
use mls_rs::identity::SigningIdentity;
use mls_rs::{CipherSuiteProvider as _, ExtensionList};

use crate::Error;
use crate::crypto::suite;

/// The leaf extension with the identity key and its signature. The type is for private use.
pub(crate) const CERTIFICATE: ExtensionType = ExtensionType::new(0xf0e1);
const LABEL: &[u8] = b"hearth device certificate v1";
const BACKUP_LABEL: &[u8] = b"hearth backup signature v1";
const KEY_BYTES: usize = 32;
const SIGNATURE_BYTES: usize = 64;

/// A user's Ed25519 identity key.
#[derive(Clone)]
pub struct IdentityKey {
    /// The public key.
    pub public: Vec<u8>,
    /// The secret key.
    pub secret: Vec<u8>,
}

impl IdentityKey {
    /// Generates a key.
    #[must_use]
    pub fn generate() -> Self {
        let pair = suite().signature_key_generate();
        let (secret, public) = pair.expect("the operating system provides random numbers");
        Self { public: public.to_vec(), secret: secret.to_vec() }
    }

    /// Returns the certificate of a device.
    ///
    /// # Errors
    /// Fails if the secret key is malformed.
    pub fn certify(&self, credential: &[u8], signature_key: &[u8]) -> Result<Vec<u8>, Error> {
        let signature = self.sign(&[LABEL, signature_key, credential].concat())?;
        Ok([&self.public[..], &signature].concat())
    }

    /// Prefixes a backup with its signature, so that a token alone cannot replace it.
    ///
    /// # Errors
    /// Fails if the secret key is malformed.
    pub fn sign_backup(&self, backup: &[u8]) -> Result<Vec<u8>, Error> {
        Ok([&self.sign(&[BACKUP_LABEL, backup].concat())?, backup].concat())
    }

    fn sign(&self, data: &[u8]) -> Result<Vec<u8>, Error> {
        let signature = suite().sign(&self.secret.clone().into(), data);
        signature.map_err(|_| Error::new("the identity key is malformed"))
    }
}

/// Splits the result of [`IdentityKey::sign_backup`]. Returns the backup, and whether this identity
/// key has signed it.
#[must_use]
pub fn verify_backup<'a>(identity_key: &[u8], signed: &'a [u8]) -> (&'a [u8], bool) {
    let (signature, backup) = signed.split_at_checked(SIGNATURE_BYTES).unwrap_or_default();
    let verified =
        suite().verify(&identity_key.to_vec().into(), signature, &[BACKUP_LABEL, backup].concat());
    (backup, verified.is_ok())
}

/// A member of a group, or the owner of a key package.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leaf {
    /// The position in the ratchet tree. It is 0 for a key package.
    pub index: u32,
    /// The identity in the basic credential.
    pub credential: Vec<u8>,
    /// The public signature key.
    pub signature_key: Vec<u8>,
    /// The unverified certificate. Empty if there is none.
    pub certificate: Vec<u8>,
}

impl Leaf {
    /// Extracts the fields of a leaf node.
    #[must_use]
    pub fn new(index: u32, identity: &SigningIdentity, extensions: &ExtensionList) -> Self {
        let credential = identity.credential.as_basic().map(|basic| basic.identifier.clone());
        let certificate = extensions.get(CERTIFICATE).map(|it| it.extension_data);
        Self {
            index,
            credential: credential.unwrap_or_default(),
            signature_key: identity.signature_key.to_vec(),
            certificate: certificate.unwrap_or_default(),
        }
    }

    /// Verifies the certificate, and returns the identity key that has approved this device.
    #[must_use]
    pub fn identity_key(&self) -> Option<&[u8]> {
        let (key, signature) = self.certificate.split_at_checked(KEY_BYTES)?;
        let signed = [LABEL, &self.signature_key, &self.credential].concat();
        let is_valid = self.signature_key.len() == KEY_BYTES
            && suite().verify(&key.to_vec().into(), signature, &signed).is_ok();
        is_valid.then_some(key)
    }
}
