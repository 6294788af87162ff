//! The primitives of cipher suite 1, for the data that Hearth protects outside of an MLS group.

use mls_rs::crypto::HpkeCiphertext;
use mls_rs::mls_rs_codec::{MlsDecode as _, MlsEncode as _};
use mls_rs::{CipherSuite, CipherSuiteProvider, CryptoProvider as _};
use mls_rs_core::crypto::HpkePsk;
use mls_rs_crypto_rustcrypto::RustCryptoProvider;

use crate::Error;

pub(crate) const SUITE: CipherSuite = CipherSuite::CURVE25519_AES128;

pub(crate) fn suite() -> impl CipherSuiteProvider<Error: std::fmt::Debug> {
    let suite = RustCryptoProvider::new().cipher_suite_provider(SUITE);
    suite.expect("the provider implements the mandatory cipher suite")
}

/// Returns bytes from the operating system's random number generator.
#[must_use]
pub fn random(length: usize) -> Vec<u8> {
    suite().random_bytes_vec(length).expect("the operating system provides random numbers")
}

/// Returns the SHA-256 hash.
#[must_use]
pub fn sha256(data: &[u8]) -> Vec<u8> {
    suite().hash(data).expect("SHA-256 accepts any input")
}

/// Returns the HMAC-SHA256 tag.
#[must_use]
pub fn hmac(key: &[u8], data: &[u8]) -> Vec<u8> {
    suite().mac(key, data).expect("HMAC accepts any key")
}

/// Verifies an HMAC-SHA256 tag. Both sides are hashed again under the key, so the time of the
/// comparison reveals nothing about the correct tag.
#[must_use]
pub fn verify_hmac(key: &[u8], data: &[u8], tag: &[u8]) -> bool {
    hmac(key, &hmac(key, data)) == hmac(key, tag)
}

/// An X25519 key pair for HPKE ([RFC 9180](https://www.rfc-editor.org/rfc/rfc9180)).
pub struct HpkeKey {
    /// The public key.
    pub public: Vec<u8>,
    secret: mls_rs::crypto::HpkeSecretKey,
}

impl HpkeKey {
    /// Runs `DeriveKeyPair`.
    #[must_use]
    pub fn derive(seed: &[u8]) -> Self {
        let (secret, public) = suite().kem_derive(seed).expect("X25519 accepts any seed");
        Self { public: public.to_vec(), secret }
    }

    /// Decrypts the result of [`hpke_seal`]. Returns `None` if it is not authentic.
    #[must_use]
    pub fn open(&self, info: &[u8], psk: Option<&[u8]>, mut sealed: &[u8]) -> Option<Vec<u8>> {
        let sealed = HpkeCiphertext::mls_decode(&mut sealed).ok()?;
        let public = self.public.clone().into();
        let opened = match psk.map(|psk| HpkePsk::new(info, psk)) {
            Some(psk) => suite().hpke_open_psk(&sealed, &self.secret, &public, info, None, psk),
            None => suite().hpke_open(&sealed, &self.secret, &public, info, None),
        };
        Some(opened.ok()?.to_vec())
    }
}

/// Returns the length of the result of [`hpke_seal`] with which `data` starts, or 0 if there is none.
#[must_use]
pub fn hpke_length(data: &[u8]) -> usize {
    let mut rest = data;
    HpkeCiphertext::mls_decode(&mut rest).map_or(0, |_| data.len() - rest.len())
}

/// Encrypts to a public key, and returns an encoded `HPKECiphertext`. A pre-shared key of at least
/// 32 bytes also authenticates the sender. Its id is `info`.
///
/// # Errors
/// Fails if the public key is malformed.
pub fn hpke_seal(
    public: &[u8],
    info: &[u8],
    psk: Option<&[u8]>,
    data: &[u8],
) -> Result<Vec<u8>, Error> {
    let public = public.to_vec().into();
    let sealed = match psk.map(|psk| HpkePsk::new(info, psk)) {
        Some(psk) => suite().hpke_seal_psk(&public, info, None, data, psk),
        None => suite().hpke_seal(&public, info, None, data),
    };
    Ok(sealed.map_err(|_| Error::new("the HPKE key is malformed"))?.mls_encode_to_vec()?)
}
