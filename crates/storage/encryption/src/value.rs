//! Encrypts values that fit in memory. The numbers are sizes in bytes:
//!
//! ```text
//! value := key version 2, salt 16, counter 2, ciphertext, tag 16
//! ```
//!
//! The *context* of a value describes where it is stored. It is authenticated but not stored, so a
//! value that is copied to another context fails to decrypt.

use crate::keys::{DecryptError, HEADER_BYTES, Subkey, TAG_BYTES, ZoneKeys};

const PURPOSE: &[u8] = b"hearth value 1";

/// The number of bytes that encryption adds to a value.
pub const OVERHEAD_BYTES: usize = HEADER_BYTES + 2 + TAG_BYTES;

/// Encrypts one batch of values under a new subkey.
pub struct Encryptor<'a> {
    keys: &'a ZoneKeys,
    subkey: Subkey,
    counter: u16,
}

impl<'a> Encryptor<'a> {
    #[must_use]
    pub fn new(keys: &'a ZoneKeys) -> Self {
        Self { keys, subkey: keys.new_subkey(PURPOSE), counter: 0 }
    }

    /// Returns `prefix` followed by the encrypted value.
    pub fn encrypt(&mut self, prefix: &[u8], context: &[u8], plain: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(prefix.len() + plain.len() + OVERHEAD_BYTES);
        out.extend_from_slice(prefix);
        out.extend_from_slice(&self.subkey.header);
        out.extend_from_slice(&self.counter.to_be_bytes());
        self.subkey.encrypt(self.counter.into(), context, plain, &mut out);
        match self.counter.checked_add(1) {
            Some(next) => self.counter = next,
            None => *self = Self::new(self.keys),
        }
        out
    }
}

/// Decrypts values of any batch and key version.
pub struct Decryptor<'a> {
    keys: &'a ZoneKeys,
    /// Adjacent rows often come from the same batch.
    last: Option<Box<Subkey>>,
}

impl<'a> Decryptor<'a> {
    #[must_use]
    pub fn new(keys: &'a ZoneKeys) -> Self {
        Self { keys, last: None }
    }

    /// Decrypts a value without its prefix. Waits only if the key version has to be loaded.
    ///
    /// # Errors
    /// See [`DecryptError`].
    pub async fn decrypt(&mut self, context: &[u8], value: &[u8]) -> Result<Vec<u8>, DecryptError> {
        self.keys.load_for(*value.first_chunk().ok_or(DecryptError::Invalid)?).await?;
        self.try_decrypt(context, value)
    }

    /// Like [`Decryptor::decrypt`], but uses only the key versions that are already loaded.
    pub fn try_decrypt(&mut self, context: &[u8], value: &[u8]) -> Result<Vec<u8>, DecryptError> {
        let (header, rest) = value.split_first_chunk().ok_or(DecryptError::Invalid)?;
        let (counter, encrypted) = rest.split_first_chunk().ok_or(DecryptError::Invalid)?;
        let subkey = match &mut self.last {
            Some(last) if last.header == *header => last,
            other => other.insert(Box::new(self.keys.subkey(PURPOSE, *header)?)),
        };
        subkey.decrypt(u16::from_be_bytes(*counter).into(), context, encrypted)
    }
}
