//! The record that ends every batch in fjall's journal. It holds the commit's number and the number
//! of the last commit synced before it. Commit numbers are consecutive, so a gap in the journal is
//! detectable.

use xxhash_rust::xxh3::xxh3_64;

/// The record's key, the only one in its keyspace. It is long and unusual enough to be found in raw
/// bytes.
pub(super) const KEY: &[u8; 16] = b"\x00hearth\xc0mmit\xff\x01\x00\x00";

const BYTES: usize = 24;

/// A commit record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Commit {
    /// The commit's number, starting at 1.
    pub(super) number: u64,
    /// Number of the last commit that was synced when this one was written.
    pub(super) synced_before: u64,
}

impl Commit {
    pub(super) fn to_bytes(self) -> [u8; BYTES] {
        let mut out = [0; BYTES];
        out[..8].copy_from_slice(&self.number.to_be_bytes());
        out[8..16].copy_from_slice(&self.synced_before.to_be_bytes());
        let sum = xxh3_64(&out[..16]);
        out[16..].copy_from_slice(&sum.to_be_bytes());
        out
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let bytes: &[u8; BYTES] = bytes.try_into().ok()?;
        let word = |offset: usize| {
            u64::from_be_bytes(bytes[offset..offset + 8].try_into().expect("eight bytes"))
        };
        (xxh3_64(&bytes[..16]) == word(16))
            .then(|| Self { number: word(0), synced_before: word(8) })
    }
}
