//! The hashes of a conversation's requests. A large set becomes a
//! [blocked Bloom filter](https://doi.org/10.1145/1498698.1594230) with blocks of one word.

use std::collections::HashSet;

use super::IdentityHash;

/// One more hash would make the set larger than the filter.
const EXACT_MAX: usize = 448 * 1_024;
/// The filter takes 8 MiB. False positives are 0.5 % at four hashes per word, and 3 % at eight.
const WORDS: usize = 1 << 20;

/// A set that never misses a hash, but may report one that was not inserted.
#[derive(Clone, Debug)]
pub(super) enum KnownHashes {
    Exact(HashSet<u64, IdentityHash>),
    Filter { words: Box<[u64]>, inserted: usize },
}

impl KnownHashes {
    pub(super) fn empty_filter(inserted: usize) -> Self {
        Self::Filter { words: vec![0; WORDS].into(), inserted }
    }

    pub(super) fn len(&self) -> usize {
        match self {
            Self::Exact(hashes) => hashes.len(),
            Self::Filter { inserted, .. } => *inserted,
        }
    }

    pub(super) fn may_contain(&self, hash: u64) -> bool {
        match self {
            Self::Exact(hashes) => hashes.contains(&hash),
            Self::Filter { words, .. } => words[word(hash)] & bits(hash) == bits(hash),
        }
    }

    pub(super) fn insert(&mut self, hash: u64) {
        match self {
            Self::Exact(hashes) if hashes.len() < EXACT_MAX => _ = hashes.insert(hash),
            Self::Exact(hashes) => {
                let mut filter = Self::empty_filter(0);
                hashes.drain().chain([hash]).for_each(|hash| filter.insert(hash));
                *self = filter;
            }
            Self::Filter { words, inserted } => {
                words[word(hash)] |= bits(hash);
                *inserted += 1;
            }
        }
    }

    pub(super) fn estimated_bytes(&self) -> usize {
        match self {
            Self::Exact(hashes) => hashes.capacity() * (size_of::<u64>() + 1) * 8 / 7,
            Self::Filter { words, .. } => size_of_val(&**words),
        }
    }
}

fn word(hash: u64) -> usize {
    (hash >> 32) as usize % WORDS
}

fn bits(hash: u64) -> u64 {
    hash.to_le_bytes()[..4].iter().fold(0, |bits, byte| bits | (1 << (byte % 64)))
}
