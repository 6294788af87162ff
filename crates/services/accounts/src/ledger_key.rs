//! Encrypts password hashes for the ledger with ChaCha20-Poly1305 (RFC 8439), so that a restore can
//! repeat a password change.
//!
//! Each account has its own key, which never changes and is stored only beside its hash. Every backup
//! of the account therefore has it, the ledger alone reveals nothing, and an erasure destroys it.

use data_encoding::BASE64;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct LedgerKey([u8; 32]);

impl LedgerKey {
    pub(crate) fn generate() -> Self {
        Self(rand::random())
    }

    /// The version is authenticated, so that an old password cannot pass for a new one.
    pub(crate) fn encrypt(&self, hash: &str, version: u64) -> String {
        let random: [u8; NONCE_LEN] = rand::random();
        let nonce = Nonce::assume_unique_for_key(random);
        let mut bytes = hash.as_bytes().to_vec();
        self.cipher()
            .seal_in_place_append_tag(nonce, Aad::from(version.to_be_bytes()), &mut bytes)
            .expect("a hash is shorter than the cipher's limit");
        BASE64.encode(&[random.as_slice(), bytes.as_slice()].concat())
    }

    /// Returns `None` if the text was altered, or belongs to another account or version.
    pub(crate) fn decrypt(&self, text: &str, version: u64) -> Option<String> {
        let mut bytes = BASE64.decode(text.as_bytes()).ok()?;
        let (random, ciphertext) = bytes.split_first_chunk_mut::<NONCE_LEN>()?;
        let nonce = Nonce::assume_unique_for_key(*random);
        let aad = Aad::from(version.to_be_bytes());
        let hash = self.cipher().open_in_place(nonce, aad, ciphertext).ok()?;
        String::from_utf8(hash.to_vec()).ok()
    }

    fn cipher(&self) -> LessSafeKey {
        let key = UnboundKey::new(&CHACHA20_POLY1305, &self.0);
        LessSafeKey::new(key.expect("the key has 32 bytes"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hash_decrypts_only_for_its_account_and_version() {
        let key = LedgerKey::generate();
        let text = key.encrypt("hash", 1);
        assert_eq!(key.decrypt(&text, 1).as_deref(), Some("hash"));
        assert_eq!(key.decrypt(&text, 2), None);
        assert_eq!(key.decrypt("", 1), None);
        assert_eq!(LedgerKey::generate().decrypt(&text, 1), None);
    }
}
