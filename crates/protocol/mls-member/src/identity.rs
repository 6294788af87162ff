//! A device's signature key and its key packages.

use std::time::Duration;

use mls_rs::client_builder::{
    BaseConfig, PaddingMode, WithCryptoProvider, WithIdentityProvider, WithMlsRules,
};
use mls_rs::group::proposal::AddProposal;
use mls_rs::identity::SigningIdentity;
use mls_rs::identity::basic::{BasicCredential, BasicIdentityProvider};
use mls_rs::mls_rs_codec::MlsEncode as _;
use mls_rs::mls_rules::{CommitOptions, DefaultMlsRules, EncryptionOptions};
use mls_rs::time::MlsTime;
use mls_rs::{Client, Extension, ExtensionList, MlsMessage};
use mls_rs_crypto_rustcrypto::RustCryptoProvider;

use crate::certificate::CERTIFICATE;
use crate::crypto::SUITE;
use crate::{Error, IdentityKey, Leaf};

/// Less than the 90 days that the server accepts, and the 84 days that openmls accepts.
const LIFETIME: Duration = Duration::from_secs(80 * 24 * 3600);
/// A lifetime starts this early, so that it is valid for peers with a slow clock.
const CLOCK_SKEW_S: u64 = 3600;

pub(crate) type Config = WithMlsRules<
    DefaultMlsRules,
    WithIdentityProvider<BasicIdentityProvider, WithCryptoProvider<RustCryptoProvider, BaseConfig>>,
>;

/// A credential and the signature key that it uses in every group.
#[derive(Clone)]
pub struct Identity {
    /// The identity in the basic credential.
    pub credential: Vec<u8>,
    /// The Ed25519 public key.
    pub public_key: Vec<u8>,
    /// The Ed25519 secret key.
    pub secret_key: Vec<u8>,
    /// The result of [`IdentityKey::certify`]. Empty if the device has no certificate.
    pub certificate: Vec<u8>,
}

/// A new key package.
pub struct KeyPackage {
    /// The `MLSMessage` to publish.
    pub message: Vec<u8>,
    /// The hash by which a Welcome refers to it.
    pub reference: Vec<u8>,
    /// The private keys, for [`Group::join`](crate::Group::join).
    pub secret: Vec<u8>,
}

impl Identity {
    /// Generates a signature key.
    #[must_use]
    pub fn generate(credential: Vec<u8>) -> Self {
        let IdentityKey { public, secret } = IdentityKey::generate();
        Self { credential, public_key: public, secret_key: secret, certificate: Vec::new() }
    }

    /// Generates a key package that is valid for 80 days. `now_ms` is the Unix time.
    ///
    /// # Errors
    /// Fails if the signature key is malformed.
    pub fn key_package(&self, now_ms: u64) -> Result<KeyPackage, Error> {
        let client = self.client();
        let message = client.generate_key_package_message(
            ExtensionList::new(),
            self.leaf_extensions(),
            Some(not_before(now_ms)),
        )?;
        let stored = client.key_package_store().key_packages().pop();
        let (reference, secret) = stored.expect("mls-rs stores the key package that it generates");
        Ok(KeyPackage {
            message: message.to_bytes()?,
            reference,
            secret: secret.mls_encode_to_vec()?,
        })
    }

    pub(crate) fn leaf_extensions(&self) -> ExtensionList {
        let mut extensions = ExtensionList::new();
        if !self.certificate.is_empty() {
            extensions.set(Extension::new(CERTIFICATE, self.certificate.clone()));
        }
        extensions
    }

    /// Returns a client with empty in-memory storage.
    pub(crate) fn client(&self) -> Client<Config> {
        let credential = BasicCredential::new(self.credential.clone()).into_credential();
        let identity = SigningIdentity::new(credential, self.public_key.clone().into());
        let rules = DefaultMlsRules::new()
            .with_commit_options(CommitOptions::new().with_path_required(true))
            .with_encryption_options(EncryptionOptions::new(false, PaddingMode::StepFunction));
        Client::builder()
            .crypto_provider(RustCryptoProvider::new())
            .identity_provider(BasicIdentityProvider)
            .mls_rules(rules)
            .extension_type(CERTIFICATE)
            .key_package_lifetime(LIFETIME)
            .signing_identity(identity, self.secret_key.clone().into(), SUITE)
            .build()
    }
}

impl KeyPackage {
    /// Returns the leaf of an encoded key package, without validating it.
    #[must_use]
    pub fn leaf(message: &[u8]) -> Option<Leaf> {
        let add = AddProposal::try_from(MlsMessage::from_bytes(message).ok()?).ok()?;
        Some(Leaf::new(0, add.signing_identity(), &add.leaf_node_extensions()))
    }
}

/// Returns the start of a new leaf's lifetime.
pub(crate) fn not_before(now_ms: u64) -> MlsTime {
    MlsTime::from((now_ms / 1_000).saturating_sub(CLOCK_SKEW_S))
}
