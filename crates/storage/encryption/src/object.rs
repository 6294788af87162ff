//! Encrypts files in segments, with the STREAM construction (<https://eprint.iacr.org/2015/189>).
//!
//! ```text
//! object  := key version 2, salt 16, segment...
//! segment := ciphertext, tag 16
//! ```
//!
//! Every segment holds 64 KiB except the last, which holds less and may be empty. A nonce contains
//! the segment's index and whether it is the last, so reordering and truncation are detected. The
//! object's name is authenticated too.

use std::ops::Range;

use crate::keys::{self, DecryptError, Subkey, TAG_BYTES, ZoneKeys};

const PURPOSE: &[u8] = b"hearth object 1";

pub const HEADER_BYTES: usize = keys::HEADER_BYTES;
/// The plaintext size of a full segment.
pub const SEGMENT_BYTES: usize = 64 << 10;
pub const STORED_SEGMENT_BYTES: usize = SEGMENT_BYTES + TAG_BYTES;

/// Returns the plaintext size of an object that occupies `stored` bytes.
#[must_use]
pub fn plain_size(stored: u64) -> u64 {
    let body = stored.saturating_sub(HEADER_BYTES as u64);
    body.saturating_sub(body.div_ceil(STORED_SEGMENT_BYTES as u64) * TAG_BYTES as u64)
}

/// Returns the stored bytes of the segments that contain a plaintext range. The result may extend
/// past the end of the object.
#[must_use]
pub fn stored_range(plain: &Range<u64>) -> Range<u64> {
    let offset = |index: u64| {
        index.saturating_mul(STORED_SEGMENT_BYTES as u64).saturating_add(HEADER_BYTES as u64)
    };
    offset(plain.start / SEGMENT_BYTES as u64)..offset(plain.end.div_ceil(SEGMENT_BYTES as u64))
}

/// Encrypts one object under a new subkey.
pub struct Encryptor(Segments);

impl Encryptor {
    #[must_use]
    pub fn new(keys: &ZoneKeys, name: &str) -> Self {
        Self(Segments { subkey: keys.new_subkey(PURPOSE), name: name.to_owned(), index: 0 })
    }

    /// Encrypts the next segment of at most [`SEGMENT_BYTES`]. A shorter one ends the object. The
    /// first result includes the header.
    pub fn encrypt(&mut self, plain: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(HEADER_BYTES + plain.len() + TAG_BYTES);
        if self.0.index == 0 {
            out.extend_from_slice(&self.0.subkey.header);
        }
        let counter = self.0.next_counter(plain.len() < SEGMENT_BYTES);
        self.0.subkey.encrypt(counter, self.0.name.as_bytes(), plain, &mut out);
        out
    }
}

/// Decrypts consecutive segments of one object.
pub struct Decryptor(Segments);

impl Decryptor {
    /// Starts at the segment that contains the plaintext byte `offset`.
    ///
    /// # Errors
    /// See [`DecryptError`].
    pub async fn new(
        keys: &ZoneKeys,
        name: &str,
        header: &[u8],
        offset: u64,
    ) -> Result<Self, DecryptError> {
        let header = header.try_into().map_err(|_| DecryptError::Invalid)?;
        keys.load_for(header).await?;
        let subkey = keys.subkey(PURPOSE, header)?;
        Ok(Self(Segments { subkey, name: name.to_owned(), index: offset / SEGMENT_BYTES as u64 }))
    }

    /// Decrypts the next segment.
    ///
    /// # Errors
    /// Fails if the segment was changed, moved or truncated.
    pub fn decrypt(&mut self, segment: &[u8]) -> Result<Vec<u8>, DecryptError> {
        let counter = self.0.next_counter(segment.len() < STORED_SEGMENT_BYTES);
        self.0.subkey.decrypt(counter, self.0.name.as_bytes(), segment)
    }
}

struct Segments {
    subkey: Subkey,
    name: String,
    index: u64,
}

impl Segments {
    fn next_counter(&mut self, is_last: bool) -> u64 {
        let counter = self.index * 2 + u64::from(is_last);
        self.index += 1;
        counter
    }
}
