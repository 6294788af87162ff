//! The checksums of an object's blocks. Unlike the hash of a whole file, they verify a range, and
//! each block before any of it is sent.

use std::ops::Range;

use data_encoding::HEXLOWER;
use ring::digest::{Context, Digest, SHA256, digest};
use serde::{Deserialize, Serialize};

const BLOCK_BYTES_MIN: u64 = 256 << 10;
/// Larger files have larger blocks, so that their record stays small.
const BLOCKS_MAX: u64 = 1024;
/// A checksum is the start of a SHA-256 hash. It detects accidental damage only.
const HEX_DIGITS: usize = 8;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Checksums {
    /// The size of the object.
    pub bytes: u64,
    /// The hash of the whole object, in hex.
    pub sha256: String,
    block_bytes: u64,
    /// The concatenated checksums.
    hex: String,
}

impl Checksums {
    #[must_use]
    pub fn of(object: &[u8]) -> Self {
        let mut builder = Builder::new(object.len() as u64);
        builder.update(object);
        builder.finish()
    }

    /// Returns the block that contains an offset.
    pub(crate) fn block_at(&self, offset: u64) -> Range<u64> {
        let start = offset - offset % self.block_bytes;
        start..self.bytes.min(start + self.block_bytes)
    }

    /// Returns whether `block` is the content of the block that contains an offset.
    pub(crate) fn matches(&self, offset: u64, block: &[u8]) -> bool {
        let start = (offset / self.block_bytes) as usize * HEX_DIGITS;
        self.hex.get(start..start + HEX_DIGITS) == Some(&checksum(digest(&SHA256, block)))
    }
}

/// The start of an object's SHA-256. Backups store it without encryption, so it is long enough to
/// detect damage, but too short to identify the content.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShortHash(u16);

impl ShortHash {
    /// Shortens a hexadecimal hash.
    #[must_use]
    pub fn new(sha256: &str) -> Self {
        let start = sha256.get(..4).and_then(|start| u16::from_str_radix(start, 16).ok());
        Self(start.unwrap_or_default())
    }
}

/// Computes the checksums of a stream.
pub(crate) struct Builder {
    checksums: Checksums,
    block: Context,
    whole: Context,
}

impl Builder {
    pub(crate) fn new(estimated_bytes: u64) -> Self {
        let block_bytes = estimated_bytes.div_ceil(BLOCKS_MAX).max(BLOCK_BYTES_MIN);
        let checksums = Checksums { block_bytes, ..Checksums::default() };
        Self { checksums, block: Context::new(&SHA256), whole: Context::new(&SHA256) }
    }

    pub(crate) fn update(&mut self, mut chunk: &[u8]) {
        self.whole.update(chunk);
        while !chunk.is_empty() {
            let Checksums { bytes, block_bytes, .. } = self.checksums;
            let missing = (block_bytes - bytes % block_bytes) as usize;
            let (head, rest) = chunk.split_at(missing.min(chunk.len()));
            self.block.update(head);
            self.checksums.bytes += head.len() as u64;
            if head.len() == missing {
                self.end_block();
            }
            chunk = rest;
        }
    }

    pub(crate) fn finish(mut self) -> Checksums {
        if !self.checksums.bytes.is_multiple_of(self.checksums.block_bytes) {
            self.end_block();
        }
        Checksums { sha256: HEXLOWER.encode(self.whole.finish().as_ref()), ..self.checksums }
    }

    fn end_block(&mut self) {
        let block = std::mem::replace(&mut self.block, Context::new(&SHA256));
        self.checksums.hex += &checksum(block.finish());
    }
}

fn checksum(hash: Digest) -> String {
    HEXLOWER.encode(&hash.as_ref()[..HEX_DIGITS / 2])
}
