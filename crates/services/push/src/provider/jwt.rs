//! Signs the JSON Web Tokens that the providers require (RFC 7515). This module never verifies
//! tokens.

use std::path::Path;

use data_encoding::BASE64URL_NOPAD;
use ring::rand::SystemRandom;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING as P256, EcdsaKeyPair, KeyPair as _, RSA_PKCS1_SHA256,
    RsaKeyPair,
};
use rustls_pki_types::PrivatePkcs8KeyDer;
use rustls_pki_types::pem::PemObject as _;
use serde_json::{Value, json};

const HAS_RANDOMNESS: &str = "the system's random number generator is available";

pub(super) struct Es256(EcdsaKeyPair);

pub(super) struct Rs256(RsaKeyPair);

impl Es256 {
    pub(super) fn generate_pkcs8() -> Vec<u8> {
        let key = EcdsaKeyPair::generate_pkcs8(&P256, &SystemRandom::new());
        key.expect(HAS_RANDOMNESS).as_ref().to_vec()
    }

    pub(super) fn from_pkcs8(der: &[u8]) -> Option<Self> {
        EcdsaKeyPair::from_pkcs8(&P256, der, &SystemRandom::new()).ok().map(Self)
    }

    pub(super) fn load(file: &Path) -> Result<Self, String> {
        let pem =
            config::text::read(file).map_err(|error| format!("{}: {error}", file.display()))?;
        let der = PrivatePkcs8KeyDer::from_pem_slice(pem.as_bytes()).ok();
        der.and_then(|der| Self::from_pkcs8(der.secret_pkcs8_der())).ok_or_else(|| {
            format!("{} does not contain a P-256 key in PKCS #8 format", file.display())
        })
    }

    /// Returns the public key as an uncompressed point in base64url.
    pub(super) fn public_key(&self) -> String {
        BASE64URL_NOPAD.encode(self.0.public_key().as_ref())
    }

    pub(super) fn sign(&self, key_id: Option<&str>, claims: &Value) -> String {
        token("ES256", key_id, claims, |input| {
            self.0.sign(&SystemRandom::new(), input).expect(HAS_RANDOMNESS).as_ref().to_vec()
        })
    }
}

impl Rs256 {
    pub(super) fn from_pem(pem: &str) -> Option<Self> {
        let der = PrivatePkcs8KeyDer::from_pem_slice(pem.as_bytes()).ok()?;
        RsaKeyPair::from_pkcs8(der.secret_pkcs8_der()).ok().map(Self)
    }

    pub(super) fn sign(&self, key_id: Option<&str>, claims: &Value) -> String {
        token("RS256", key_id, claims, |input| {
            let mut signature = vec![0; self.0.public().modulus_len()];
            let signed =
                self.0.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), input, &mut signature);
            signed.expect("the buffer has the length of the modulus");
            signature
        })
    }
}

fn token(
    algorithm: &str,
    key_id: Option<&str>,
    claims: &Value,
    sign: impl FnOnce(&[u8]) -> Vec<u8>,
) -> String {
    let mut header = json!({"alg": algorithm, "typ": "JWT"});
    if let Some(key_id) = key_id {
        header["kid"] = key_id.into();
    }
    let input =
        [&header, claims].map(|it| BASE64URL_NOPAD.encode(it.to_string().as_bytes())).join(".");
    format!("{input}.{}", BASE64URL_NOPAD.encode(&sign(input.as_bytes())))
}
