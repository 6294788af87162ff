//! JSON Web Key Sets (RFC 7517): the public keys of an identity provider, each pinned to a single
//! algorithm.

use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED, ParsedPublicKey};
use data_encoding::BASE64URL_NOPAD;
use ed25519_dalek::VerifyingKey;
use jsonwebtoken::{Algorithm, DecodingKey};
use serde::Deserialize;
use sha2::{Digest, Sha256};

use crate::error::KeyError;
use crate::keys::PublicKey;

/// Maximum number of signing keys in a set.
const KEYS_MAX: usize = 32;

/// The keys that verify the tokens of one issuer.
#[derive(Clone, Debug)]
pub struct Jwks(Vec<Key>);

/// A public key and the algorithm that it is pinned to.
#[derive(Clone, Debug)]
pub(crate) struct Key {
    kid: Option<String>,
    pub(crate) algorithm: Algorithm,
    pub(crate) key: DecodingKey,
    pub(crate) fingerprint: Fingerprint,
}

/// A hash of a public key.
pub(crate) type Fingerprint = [u8; 32];

#[derive(Deserialize)]
struct RawSet {
    keys: Vec<serde_json::Value>,
}

#[derive(Deserialize)]
struct RawKey {
    kty: String,
    kid: Option<String>,
    alg: Option<String>,
    #[serde(rename = "use")]
    usage: Option<String>,
    crv: Option<String>,
    x: Option<String>,
    y: Option<String>,
    n: Option<String>,
    e: Option<String>,
    d: Option<serde::de::IgnoredAny>,
}

impl Jwks {
    /// Parses a key set. Ignores keys that are not for signing and keys for algorithms other than
    /// EdDSA, ES256 and RS256, including symmetric keys, because a provider may publish those too.
    ///
    /// # Errors
    /// Fails if the JSON is not a key set, or if the set contains a private, malformed or weak key,
    /// a duplicate `kid`, or no usable key.
    pub fn parse(json: &str) -> Result<Self, KeyError> {
        let (keys, mut skipped) = Self::parse_published(json)?;
        if !skipped.is_empty() {
            return Err(skipped.swap_remove(0));
        }
        if keys.is_empty() {
            return Err(KeyError::Jwks("contains no EdDSA, ES256 or RS256 signing key".into()));
        }
        Ok(keys)
    }

    /// Parses a key set fetched from a provider. The operator cannot fix such a set, so invalid
    /// keys are skipped and their errors are returned with the valid keys.
    ///
    /// # Errors
    /// Fails if the JSON is not a key set.
    pub fn parse_published(json: &str) -> Result<(Self, Vec<KeyError>), KeyError> {
        let raw: RawSet = serde_json::from_str(json)
            .map_err(|error| KeyError::Jwks(format!("not JWKS: {error}")))?;
        let (mut keys, mut skipped) = (Self(Vec::new()), Vec::new());
        for (n, raw) in raw.keys.into_iter().enumerate() {
            if let Err(reason) = keys.add(raw) {
                skipped.push(KeyError::Jwks(format!("key {}: {reason}", n + 1)));
            }
        }
        Ok((keys, skipped))
    }

    fn add(&mut self, raw: serde_json::Value) -> Result<(), &'static str> {
        let raw: RawKey = serde_json::from_value(raw).map_err(|_| "not JWKS")?;
        if raw.d.is_some() {
            return Err("is a private key; publish only the public half");
        }
        let Some((algorithm, key, fingerprint)) = decode_key(&raw)? else { return Ok(()) };
        if self.0.iter().any(|earlier| earlier.kid == raw.kid) {
            return Err("has the same kid as an earlier key");
        }
        if self.0.len() == KEYS_MAX {
            return Err("exceeds the maximum number of keys");
        }
        self.0.push(Key { kid: raw.kid, algorithm, key, fingerprint });
        Ok(())
    }

    /// Returns whether the set has no usable key.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Creates a set from one of the mesh's own Ed25519 keys.
    pub(crate) fn single(public: PublicKey) -> Self {
        let key = DecodingKey::from_ed_der(&public.0);
        let fingerprint = Sha256::digest(public.0).into();
        let kid = Some(public.kid());
        Self(vec![Key { kid, algorithm: Algorithm::EdDSA, key, fingerprint }])
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Key> {
        self.0.iter()
    }

    /// Returns the fingerprints of all keys in the set.
    pub(crate) fn fingerprints(&self) -> impl Iterator<Item = &Fingerprint> {
        self.0.iter().map(|key| &key.fingerprint)
    }

    /// Returns the key with this `kid`. Without a `kid`, returns a key only if the set has exactly
    /// one.
    pub(crate) fn find(&self, kid: Option<&str>) -> Option<&Key> {
        match (kid, self.0.as_slice()) {
            (Some(kid), keys) => keys.iter().find(|key| key.kid.as_deref() == Some(kid)),
            (None, [only]) => Some(only),
            (None, _) => None,
        }
    }
}

/// Decodes a key. Returns `None` if it is for another purpose or an unsupported algorithm.
fn decode_key(raw: &RawKey) -> Result<Option<(Algorithm, DecodingKey, Fingerprint)>, &'static str> {
    if raw.usage.as_deref().is_some_and(|usage| usage != "sig") {
        return Ok(None);
    }
    let algorithm = match (raw.kty.as_str(), raw.crv.as_deref()) {
        ("OKP", Some("Ed25519")) => Algorithm::EdDSA,
        ("EC", Some("P-256")) => Algorithm::ES256,
        ("RSA", _) => Algorithm::RS256,
        _ => return Ok(None),
    };
    let alg_name = match algorithm {
        Algorithm::EdDSA => "EdDSA",
        Algorithm::ES256 => "ES256",
        _ => "RS256",
    };
    if raw
        .alg
        .as_deref()
        .is_some_and(|alg| alg != alg_name && !(alg == "Ed25519" && alg_name == "EdDSA"))
    {
        return Ok(None);
    }
    let (key, public) = match algorithm {
        Algorithm::EdDSA => ed25519(raw)?,
        Algorithm::ES256 => p256(raw)?,
        _ => rsa(raw)?,
    };
    Ok(Some((algorithm, key, Sha256::digest(public).into())))
}

fn ed25519(raw: &RawKey) -> Result<(DecodingKey, Vec<u8>), &'static str> {
    let x: [u8; 32] = bytes(&raw.x)?.try_into().map_err(|_| "x is not 32 bytes")?;
    let key = VerifyingKey::from_bytes(&x).map_err(|_| "x is not a point on the curve")?;
    if key.is_weak() {
        return Err("is a weak key");
    }
    Ok((DecodingKey::from_ed_der(&x), x.to_vec()))
}

fn p256(raw: &RawKey) -> Result<(DecodingKey, Vec<u8>), &'static str> {
    let (x, y) = (bytes(&raw.x)?, bytes(&raw.y)?);
    if x.len() != 32 || y.len() != 32 {
        return Err("x and y are not 32 bytes each");
    }
    let point = [&[4][..], &x, &y].concat();
    ParsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, &point)
        .map_err(|_| "x and y are not a point on P-256")?;
    Ok((DecodingKey::from_ec_der(&point), point))
}

/// Decodes an RSA key with a modulus of 2048 to 4096 bits and an odd exponent from 3 to 2^32.
fn rsa(raw: &RawKey) -> Result<(DecodingKey, Vec<u8>), &'static str> {
    let (n, e) = (bytes(&raw.n)?, bytes(&raw.e)?);
    let modulus = without_leading_zeros(&n);
    let bits = modulus.first().map_or(0, |byte| modulus.len() * 8 - byte.leading_zeros() as usize);
    if !(2048..=4096).contains(&bits) {
        return Err("n is not 2048 to 4096 bits long");
    }
    let exponent = without_leading_zeros(&e);
    if e.len() > 4 || exponent.last().is_none_or(|last| last % 2 == 0) || exponent == [1] {
        return Err("e is not an odd number from 3 to 2^32");
    }
    Ok((DecodingKey::from_rsa_raw_components(modulus, exponent), [n, e].concat()))
}

/// Some providers prefix a sign byte (RFC 7518, section 6.3.1.1), which AWS-LC rejects.
fn without_leading_zeros(number: &[u8]) -> &[u8] {
    &number[number.iter().take_while(|byte| **byte == 0).count()..]
}

fn bytes(field: &Option<String>) -> Result<Vec<u8>, &'static str> {
    let text = field.as_deref().ok_or("is missing a required parameter")?;
    BASE64URL_NOPAD
        .decode(text.trim_end_matches('=').as_bytes())
        .map_err(|_| "a parameter is not base64url")
}

#[cfg(test)]
mod tests;
