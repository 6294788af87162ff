//! Hides a recovered message from the members who joined between its first commit and its salvage.
//!
//! Its new seq is above their `joined_seq`, so the message lists them in a
//! [Bloom filter](https://en.wikipedia.org/wiki/Bloom_filter), which has a bounded size and contains
//! no id to erase. They receive a deleted message instead, because seqs have no gaps.

use wire::UserId;
use wire::message::Message;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// These give a false positive rate below 10⁻⁷ for up to 1,024 users, and 0.2 % for 5,000.
const BYTES_PER_USER: usize = 16;
const BYTES_MAX: usize = 8 * 1024;
const HASHES: u64 = 8;

/// Adds users to the filter of a message, which has one already if it is recovered a second time.
pub(crate) fn add(filter: Option<&[u8]>, users: &[&UserId]) -> Option<Box<[u8]>> {
    if users.is_empty() {
        return filter.map(Box::from);
    }
    // Sizes are powers of two, so a filter grows by repetition.
    let old = filter.unwrap_or(&[0]);
    let size = (users.len() * BYTES_PER_USER).next_power_of_two().min(BYTES_MAX).max(old.len());
    let mut filter: Box<[u8]> = old.iter().copied().cycle().take(size).collect();
    for (index, mask) in users.iter().flat_map(|user| bits(user, size)) {
        filter[index] |= mask;
    }
    Some(filter)
}

fn bits(user: &UserId, size: usize) -> impl Iterator<Item = (usize, u8)> {
    let hashes = (0..HASHES).map(|seed| xxh3_64_with_seed(user.as_str().as_bytes(), seed));
    hashes.map(move |hash| ((hash / 8 % size as u64) as usize, 1 << (hash % 8)))
}

/// Returns whether a message is withheld from the reader.
pub(crate) fn applies(message: &Message, reader: &UserId) -> bool {
    let filter = message.withheld_from.as_deref().unwrap_or_default();
    !filter.is_empty()
        && message.sender != *reader
        && bits(reader, filter.len()).all(|(index, mask)| filter[index] & mask != 0)
}
