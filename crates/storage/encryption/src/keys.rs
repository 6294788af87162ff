//! The data keys of a zone, and the subkeys derived from them.

use std::collections::BTreeMap;
use std::sync::Arc;

use boxed_async::boxed_async;
use parking_lot::RwLock;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce};
use ring::hkdf::{HKDF_SHA256, Prk};
use ring::rand::{SecureRandom as _, SystemRandom};
use wire::ZoneId;

pub(crate) const TAG_BYTES: usize = 16;
pub(crate) const HEADER_BYTES: usize = 18;

/// Identifies a subkey: the data key's version (2 bytes, big endian) and the salt (16 bytes).
pub(crate) type Header = [u8; HEADER_BYTES];

/// An unwrapped data key.
pub type DataKey = [u8; 32];

/// The keys of those zones of a region that are encrypted.
pub type Keyring = BTreeMap<ZoneId, Arc<ZoneKeys>>;

/// Provides the data keys that rotations have added.
#[boxed_async]
pub trait KeySource: Send + Sync {
    /// Returns the keys after the first `known` ones, oldest first.
    async fn keys_after(&self, known: usize) -> Result<Vec<DataKey>, String>;
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecryptError {
    /// The data was written after a rotation. A retry may succeed.
    #[error("cannot load version {version} of the zone's key: {reason}")]
    KeyUnavailable { version: u16, reason: String },
    #[error("the data needs version {0} of the zone's key, which the store does not have")]
    UnknownVersion(u16),
    #[error("the data is damaged, or was not encrypted with the zone's key")]
    Invalid,
}

/// All versions of a zone's data key. Versions start at 1, and the newest encrypts.
pub struct ZoneKeys {
    versions: RwLock<Vec<Prk>>,
    /// Locked during a refresh, so that concurrent readers do not all call the KMS.
    source: tokio::sync::Mutex<Box<dyn KeySource>>,
}

impl ZoneKeys {
    /// # Panics
    /// Panics if `keys` is empty.
    #[must_use]
    pub fn new(keys: &[DataKey], source: Box<dyn KeySource>) -> Self {
        assert!(!keys.is_empty(), "an encrypted zone has a key");
        Self { versions: RwLock::new(keys.iter().map(prk).collect()), source: source.into() }
    }

    /// Returns a single version that is never rotated, for tests.
    #[must_use]
    pub fn fixed(key: DataKey) -> Self {
        Self::new(&[key], Box::new(NoRotation))
    }

    /// Returns the version that encrypts new data.
    #[must_use]
    pub fn version(&self) -> u16 {
        u16::try_from(self.versions.read().len()).unwrap_or(u16::MAX)
    }

    /// Loads the versions that were added since the last call. Cancel safe.
    ///
    /// # Errors
    /// Returns the source's error. The known versions stay in use.
    pub async fn refresh(&self) -> Result<(), String> {
        self.load_unless_known(u16::MAX).await
    }

    async fn load_unless_known(&self, version: u16) -> Result<(), String> {
        let source = self.source.lock().await;
        if self.version() < version {
            let added = source.keys_after(self.version().into()).await?;
            self.versions.write().extend(added.iter().map(prk));
        }
        Ok(())
    }

    /// Returns a subkey that has never been used.
    pub(crate) fn new_subkey(&self, purpose: &[u8]) -> Subkey {
        let mut header: Header = random();
        header[..2].copy_from_slice(&self.version().to_be_bytes());
        self.subkey(purpose, header).expect("versions are never removed")
    }

    /// Loads the key version of existing data, if it is not known yet.
    pub(crate) async fn load_for(&self, header: Header) -> Result<(), DecryptError> {
        let version = version_of(header);
        if self.version() >= version {
            return Ok(());
        }
        let loaded = self.load_unless_known(version).await;
        loaded.map_err(|reason| DecryptError::KeyUnavailable { version, reason })
    }

    pub(crate) fn subkey(&self, purpose: &[u8], header: Header) -> Result<Subkey, DecryptError> {
        let (versions, version) = (self.versions.read(), version_of(header));
        let data_key = version.checked_sub(1).and_then(|index| versions.get(usize::from(index)));
        let info = [purpose, &header[..]];
        let key =
            data_key.ok_or(DecryptError::UnknownVersion(version))?.expand(&info, &AES_256_GCM);
        Ok(Subkey { header, key: LessSafeKey::new(key.expect("HKDF can produce 32 bytes").into()) })
    }
}

struct NoRotation;

#[boxed_async]
impl KeySource for NoRotation {
    async fn keys_after(&self, _known: usize) -> Result<Vec<DataKey>, String> {
        Ok(Vec::new())
    }
}

pub(crate) struct Subkey {
    pub(crate) header: Header,
    key: LessSafeKey,
}

impl Subkey {
    /// Appends the ciphertext and its tag to `out`. The caller must not repeat `counter`.
    pub(crate) fn encrypt(&self, counter: u64, context: &[u8], plain: &[u8], out: &mut Vec<u8>) {
        let start = out.len();
        out.extend_from_slice(plain);
        let tag = self
            .key
            .seal_in_place_separate_tag(nonce(counter), Aad::from(context), &mut out[start..])
            .expect("the input is far below the 64 GiB limit of GCM");
        out.extend_from_slice(tag.as_ref());
    }

    pub(crate) fn decrypt(
        &self,
        counter: u64,
        context: &[u8],
        encrypted: &[u8],
    ) -> Result<Vec<u8>, DecryptError> {
        let mut bytes = encrypted.to_vec();
        let plain = self.key.open_in_place(nonce(counter), Aad::from(context), &mut bytes);
        let length = plain.map_err(|_| DecryptError::Invalid)?.len();
        bytes.truncate(length);
        Ok(bytes)
    }
}

/// Returns bytes from the operating system's random number generator.
///
/// # Panics
/// Panics if there is no such generator.
#[must_use]
pub fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).expect("the operating system provides random bytes");
    bytes
}

/// Data keys are uniformly random, so HKDF's extract step is not needed (RFC 5869, section 3.3).
fn prk(key: &DataKey) -> Prk {
    Prk::new_less_safe(HKDF_SHA256, key)
}

fn version_of(header: Header) -> u16 {
    u16::from_be_bytes([header[0], header[1]])
}

fn nonce(counter: u64) -> Nonce {
    let mut bytes = [0; 12];
    bytes[4..].copy_from_slice(&counter.to_be_bytes());
    Nonce::assume_unique_for_key(bytes)
}
