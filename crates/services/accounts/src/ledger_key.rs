//! Decrypts the password hashes that releases 0.2.0 and 0.3.0 wrote to the ledger, with
//! ChaCha20-Poly1305 (RFC 8439). Each account of those releases has its own key.

use data_encoding::BASE64;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct LedgerKey([u8; 32]);

impl LedgerKey {
    /// Returns `None` if the text was altered, or belongs to another account or version.
    pub(crate) fn decrypt(&self, text: &str, version: u64) -> Option<String> {
        let mut bytes = BASE64.decode(text.as_bytes()).ok()?;
        let (random, ciphertext) = bytes.split_first_chunk_mut::<NONCE_LEN>()?;
        let nonce = Nonce::assume_unique_for_key(*random);
        let cipher = LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, &self.0).ok()?);
        let hash =
            cipher.open_in_place(nonce, Aad::from(version.to_be_bytes()), ciphertext).ok()?;
        String::from_utf8(hash.to_vec()).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hash_decrypts_only_for_its_account_and_version() {
        let (key, text) = (LedgerKey([7; 32]), "AAAAAAAAAAAAAAAAX+VaZLwuW66SLIOR8qmkslQ7/d0=");
        assert_eq!(key.decrypt(text, 1).as_deref(), Some("hash"));
        assert_eq!(key.decrypt(text, 2), None);
        assert_eq!(key.decrypt("", 1), None);
        assert_eq!(LedgerKey([8; 32]).decrypt(text, 1), None);
    }
}
