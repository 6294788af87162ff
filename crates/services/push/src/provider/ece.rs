//! Encrypts a Web Push payload for one browser according to RFC 8291, as a single RFC 8188 record.

use ring::aead::{AES_128_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::agreement::{ECDH_P256, EphemeralPrivateKey, UnparsedPublicKey, agree_ephemeral};
use ring::error::Unspecified;
use ring::hkdf::{HKDF_SHA256, KeyType, Salt};
use ring::rand::{SystemRandom, generate};

const RECORD_BYTES: u32 = 4_096;
const PUBLIC_KEY_BYTES: u8 = 65;
const LAST_RECORD: u8 = 2;

/// Encrypts `plaintext`. Fails if `browser_key` is not a point on the curve.
pub(super) fn seal(
    browser_key: &[u8],
    auth: &[u8],
    plaintext: &[u8],
) -> Result<Vec<u8>, Unspecified> {
    let random = SystemRandom::new();
    let private = EphemeralPrivateKey::generate(&ECDH_P256, &random)?;
    let public = private.compute_public_key()?;
    let browser = UnparsedPublicKey::new(&ECDH_P256, browser_key);
    let secret: [u8; 32] = agree_ephemeral(private, &browser, |shared| {
        hkdf(auth, shared, &[b"WebPush: info\0", browser_key, public.as_ref()])
    })??;
    let salt: [u8; 16] = generate(&random)?.expose();
    let key: [u8; 16] = hkdf(&salt, &secret, &[b"Content-Encoding: aes128gcm\0"])?;
    let nonce =
        Nonce::assume_unique_for_key(hkdf(&salt, &secret, &[b"Content-Encoding: nonce\0"])?);
    let mut record = [plaintext, &[LAST_RECORD]].concat();
    let key = LessSafeKey::new(UnboundKey::new(&AES_128_GCM, &key)?);
    key.seal_in_place_append_tag(nonce, Aad::empty(), &mut record)?;
    Ok([&salt[..], &RECORD_BYTES.to_be_bytes(), &[PUBLIC_KEY_BYTES], public.as_ref(), &record]
        .concat())
}

fn hkdf<const N: usize>(
    salt: &[u8],
    secret: &[u8],
    info: &[&[u8]],
) -> Result<[u8; N], Unspecified> {
    let mut output = [0; N];
    Salt::new(HKDF_SHA256, salt).extract(secret).expand(info, Length(N))?.fill(&mut output)?;
    Ok(output)
}

struct Length(usize);

impl KeyType for Length {
    fn len(&self) -> usize {
        self.0
    }
}
