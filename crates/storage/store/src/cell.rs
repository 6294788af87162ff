//! The cell, in which a replica stores all data: a key, a stamp and bytes.
//!
//! If two cells have the same key, the one with the higher stamp wins. With equal stamps the
//! greater bytes win, so replicas that received the same writes in different orders converge.
//! Reads, late writes and repair all rely on this merge rule alone.
//!
//! ## Keys
//! All integers are big endian, so keys sort numerically. Every key starts with the zone. A zone is
//! therefore one contiguous range of each table, which is all that repair and data residency need
//! to examine. The numbers below are field sizes in bytes, or constant tag bytes where they have no
//! field name.
//!
//! | table | key | stamp | value |
//! |---|---|---|---|
//! | log | shard, slot 8, epoch 8 | (epoch, slot) | the frame |
//! | lease | shard | (boot, count): the version of the conditional write | [`Lease`](conversation::shard::Lease) |
//! | lease | zone 2, region 2, 2, incarnation 16 | as above | [`CoreLease`](conversation::shard::CoreLease) |
//! | lease | zone 2, 0, 0, 4 | as above | the wrapped encryption keys |
//! | fence | shard | (epoch, 0) | empty |
//! | mark | shard, kind 1, consumer name or region | the mark itself | empty |
//! | mark | shard, 4, region 2 | (0, Unix time in milliseconds) | the same time 8 |
//! | mark | shard, 5 | (0, the slot before which the log is trimmed) | empty |
//! | projection | zone 2, kind 1, conversation 23, rest (`quorum::rows`) | [`stamp`](conversation::moving::stamp) of the change | the row |
//!
//! Here *shard* is zone 2, home 2, durability 1, number 2.
//!
//! ## Values
//! A value consists of checksum 8 (XXH3-64 over the key and the rest of the value), epoch 8, slot
//! 8, and the bytes. Because the checksum covers the key, it detects a value stored under the wrong
//! key as well as a flipped bit.

use bytes::Bytes;
use conversation::shard::Nonce;
use wire::{Durability, Epoch, Position, RegionId, ShardId, Slot, ZoneId};
use xxhash_rust::xxh3::Xxh3;

use crate::contract::{CoreKey, Mark};

/// The tables of a replica. Each is a separate keyspace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Table {
    Log,
    Lease,
    Fence,
    Mark,
    Projection,
}

impl Table {
    pub(crate) const ALL: [Self; 5] =
        [Self::Log, Self::Lease, Self::Fence, Self::Mark, Self::Projection];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Log => "log",
            Self::Lease => "lease",
            Self::Fence => "fence",
            Self::Mark => "mark",
            Self::Projection => "projection",
        }
    }

    /// Returns whether each key of this table is only ever written with the same content, so that a
    /// write need not read the existing value.
    pub(crate) fn is_write_once(self) -> bool {
        self == Self::Log
    }
}

/// A cell to be written. It is encoded once and shared by all replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Cell {
    pub(crate) table: Table,
    pub(crate) key: Bytes,
    /// The value in its on-disk encoding.
    pub(crate) value: Bytes,
}

impl Cell {
    pub(crate) fn new(table: Table, key: Vec<u8>, stamp: Position, bytes: &[u8]) -> Self {
        let value = seal(&key, stamp, bytes).into();
        Self { table, key: key.into(), value }
    }

    /// Creates a cell that deletes a key. Only valid for rows of a trimmed log, which no replica
    /// accepts again.
    pub(crate) fn removal(table: Table, key: Bytes) -> Self {
        Self { table, key, value: Bytes::new() }
    }

    pub(crate) fn is_removal(&self) -> bool {
        self.value.is_empty()
    }
}

/// The decoded value of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Stored {
    pub(crate) stamp: Position,
    pub(crate) bytes: Bytes,
}

impl Stored {
    /// Returns whether this value wins the merge with `other`.
    pub(crate) fn beats(&self, other: &Self) -> bool {
        beats((self.stamp, &self.bytes), (other.stamp, &other.bytes))
    }
}

/// Returns whether `a` wins the merge of two values of the same key. As in CQL, the empty value of
/// a removed row wins a tie.
pub(crate) fn beats(a: (Position, &[u8]), b: (Position, &[u8])) -> bool {
    (a.0, a.1.is_empty(), a.1) > (b.0, b.1.is_empty(), b.1)
}

/// A stored value is corrupt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("row checksum mismatch")]
pub(crate) struct BadChecksum;

const HEADER_BYTES: usize = 24;

/// Encoded size of the stamp (epoch and slot) in a value.
pub(crate) const STAMP_BYTES: usize = 16;

/// Returns the encoded stamp of a freshly encoded value. Unlike [`peek`], this does not verify the
/// checksum.
pub(crate) fn stamp_bytes(value: &[u8]) -> Option<&[u8]> {
    value.get(HEADER_BYTES - STAMP_BYTES..HEADER_BYTES)
}

/// Encodes a value for storage on disk.
fn seal(key: &[u8], stamp: Position, bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(HEADER_BYTES + bytes.len());
    out.extend_from_slice(&[0; 8]);
    out.extend_from_slice(&stamp.epoch.0.to_be_bytes());
    out.extend_from_slice(&stamp.slot.0.to_be_bytes());
    out.extend_from_slice(bytes);
    let sum = checksum(key, &out[8..]);
    out[..8].copy_from_slice(&sum.to_be_bytes());
    out
}

/// Verifies and decodes a value produced by [`seal`].
pub(crate) fn unseal(key: &[u8], value: &[u8]) -> Result<Stored, BadChecksum> {
    let (stamp, bytes) = peek(key, value)?;
    Ok(Stored { stamp, bytes: Bytes::copy_from_slice(bytes) })
}

/// Like [`unseal`], but without copying the bytes.
pub(crate) fn peek<'a>(key: &[u8], value: &'a [u8]) -> Result<(Position, &'a [u8]), BadChecksum> {
    let (sum, rest) = value.split_first_chunk::<8>().ok_or(BadChecksum)?;
    if checksum(key, rest) != u64::from_be_bytes(*sum) {
        return Err(BadChecksum);
    }
    split_stamp(rest).ok_or(BadChecksum)
}

fn split_stamp(rest: &[u8]) -> Option<(Position, &[u8])> {
    let (epoch, rest) = rest.split_first_chunk::<8>()?;
    let (slot, bytes) = rest.split_first_chunk::<8>()?;
    Some((
        Position {
            epoch: Epoch(u64::from_be_bytes(*epoch)),
            slot: Slot(u64::from_be_bytes(*slot)),
        },
        bytes,
    ))
}

fn checksum(key: &[u8], rest: &[u8]) -> u64 {
    let mut hash = Xxh3::new();
    hash.update(key);
    hash.update(rest);
    hash.digest()
}

/// Returns the zone that a key belongs to.
pub(crate) fn zone_of(key: &[u8]) -> Option<ZoneId> {
    Some(ZoneId(u16::from_be_bytes(*key.first_chunk::<2>()?)))
}

/// Returns the half-open key range of a zone.
pub(crate) fn zone_range(zone: ZoneId) -> (Vec<u8>, Vec<u8>) {
    let from = zone.0.to_be_bytes().to_vec();
    let to = match zone.0.checked_add(1) {
        Some(next) => next.to_be_bytes().to_vec(),
        None => vec![0xff; 3],
    };
    (from, to)
}

/// The result of [`shard_key`], as the prefix of a longer key.
pub(crate) type ShardPrefix = [u8; 7];

/// Returns the key of a shard's lease and fence, which is also the prefix of its log and progress
/// mark keys.
pub(crate) fn shard_key(shard: ShardId) -> Vec<u8> {
    let mut key = Vec::with_capacity(24);
    key.extend_from_slice(&shard.zone.0.to_be_bytes());
    key.extend_from_slice(&shard.home.0.to_be_bytes());
    key.push(match shard.durability {
        Durability::Region => 0,
        Durability::MultiRegion => 1,
    });
    key.extend_from_slice(&shard.n.to_be_bytes());
    key
}

/// Returns the key prefix of a region's core leases. It cannot collide with a shard key, whose
/// durability byte is 0 or 1.
pub(crate) fn cores_key(zone: ZoneId, region: RegionId) -> Vec<u8> {
    let mut key = Vec::with_capacity(21);
    key.extend_from_slice(&zone.0.to_be_bytes());
    key.extend_from_slice(&region.0.to_be_bytes());
    key.push(2);
    key
}

pub(crate) fn core_key(core: CoreKey) -> Vec<u8> {
    let mut key = cores_key(core.zone, core.region);
    key.extend_from_slice(&core.incarnation.0.to_be_bytes());
    key
}

/// Returns the key of a region's failover flag. It collides with no shard or core key.
pub(crate) fn failed_over_key(zone: ZoneId, region: RegionId) -> Vec<u8> {
    let mut key = Vec::with_capacity(5);
    key.extend_from_slice(&zone.0.to_be_bytes());
    key.extend_from_slice(&region.0.to_be_bytes());
    key.push(3);
    key
}

/// Returns the key of the record with a zone's wrapped encryption keys.
pub(crate) fn key_record_key(zone: ZoneId) -> Vec<u8> {
    [&zone.0.to_be_bytes()[..], &[0, 0, 4]].concat()
}

/// Returns whether a key or key prefix belongs to a core lease or a freshness time.
pub(crate) fn is_heartbeat(table: Table, key: &[u8]) -> bool {
    match table {
        Table::Lease => key.get(4) == Some(&2),
        Table::Mark => key.get(size_of::<ShardPrefix>()) == Some(&4),
        Table::Log | Table::Fence | Table::Projection => false,
    }
}

/// Extracts the incarnation from the key of a core lease.
pub(crate) fn core_incarnation(key: &[u8]) -> Option<Nonce> {
    Some(Nonce(u128::from_be_bytes(*key.get(5..)?.first_chunk()?)))
}

pub(crate) fn log_key(shard: ShardId, at: Position) -> Vec<u8> {
    let mut key = shard_key(shard);
    key.extend_from_slice(&at.slot.0.to_be_bytes());
    key.extend_from_slice(&at.epoch.0.to_be_bytes());
    key
}

/// Extracts the position from a log key.
pub(crate) fn log_position(key: &[u8]) -> Option<Position> {
    let rest = key.get(7..)?;
    let (slot, rest) = rest.split_first_chunk::<8>()?;
    let epoch = rest.first_chunk::<8>()?;
    Some(Position {
        epoch: Epoch(u64::from_be_bytes(*epoch)),
        slot: Slot(u64::from_be_bytes(*slot)),
    })
}

pub(crate) fn mark_key(shard: ShardId, mark: &Mark) -> Vec<u8> {
    let mut key = shard_key(shard);
    match mark {
        Mark::Checkpoint => key.push(0),
        Mark::Committed => key.push(1),
        Mark::Consumer(name) => {
            key.push(2);
            key.extend_from_slice(name.as_bytes());
        }
        Mark::Follower(region) => {
            key.push(3);
            key.extend_from_slice(&region.0.to_be_bytes());
        }
        Mark::Opening => key.push(6),
        Mark::HighestBid => key.push(7),
        Mark::LowestBid => key.push(8),
    }
    key
}

/// Returns the key of a follower's freshness time. It shares the table with the progress marks,
/// which do not use kind 4.
pub(crate) fn fresh_as_of_key(shard: ShardId, region: RegionId) -> Vec<u8> {
    let mut key = shard_key(shard);
    key.push(4);
    key.extend_from_slice(&region.0.to_be_bytes());
    key
}

/// Returns the key of a shard's trim point. It shares the table with the progress marks, which
/// do not use kind 5.
pub(crate) fn trimmed_key(shard: ShardId) -> Vec<u8> {
    [&shard_key(shard)[..], &[5]].concat()
}

/// Returns the shard if this is the key of a trim point. The stamp under that key holds the slot
/// before which the log is trimmed.
pub(crate) fn trimmed_shard(table: Table, key: &[u8]) -> Option<&ShardPrefix> {
    let (shard, rest) = key.split_first_chunk()?;
    (table == Table::Mark && rest == [5]).then_some(shard)
}

/// Returns the smallest possible log key of a slot.
pub(crate) fn first_log_key(shard: &ShardPrefix, slot: Slot) -> Vec<u8> {
    [&shard[..], &slot.0.to_be_bytes()].concat()
}

/// Returns the smallest key that is greater than all keys starting with `prefix`.
pub(crate) fn after_prefix(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < 0xff {
            end.push(last + 1);
            return end;
        }
    }
    vec![0xff; 32]
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn stored(epoch: u64, slot: u64, bytes: &'static [u8]) -> Stored {
        Stored {
            stamp: Position { epoch: Epoch(epoch), slot: Slot(slot) },
            bytes: Bytes::from_static(bytes),
        }
    }

    #[test]
    fn the_higher_stamp_wins_and_ties_resolve_deterministically() {
        assert!(stored(2, 0, b"a").beats(&stored(1, 9, b"z")));
        assert!(!stored(1, 9, b"z").beats(&stored(2, 0, b"a")));
        let (a, b) = (stored(1, 1, b"a"), stored(1, 1, b"b"));
        assert!(b.beats(&a) && !a.beats(&b) && !a.beats(&a));
    }

    #[test]
    fn every_key_lies_in_its_zone_and_log_keys_sort_by_slot_then_epoch() {
        let shard = ShardId {
            zone: ZoneId(7),
            home: RegionId(1),
            durability: Durability::MultiRegion,
            n: 3,
        };
        let at = |slot, epoch| log_key(shard, Position { epoch: Epoch(epoch), slot: Slot(slot) });
        let keys = [at(0, 1), at(0, 2), at(1, 1), at(255, 1), at(256, 1)];
        assert!(keys.is_sorted());
        let (from, to) = zone_range(ZoneId(7));
        for key in
            keys.iter().chain([&shard_key(shard), &mark_key(shard, &Mark::Consumer("push".into()))])
        {
            assert!(*key >= from && *key < to);
            assert_eq!(zone_of(key), Some(ZoneId(7)));
        }
        assert_eq!(log_position(&at(9, 4)).unwrap(), Position { epoch: Epoch(4), slot: Slot(9) });
        assert!(zone_range(ZoneId(u16::MAX)).1 > vec![0xff, 0xff, 0xff - 1]);
    }

    proptest! {
        #[test]
        fn the_checksum_detects_a_flipped_bit_and_a_value_under_the_wrong_key(
            key in proptest::collection::vec(any::<u8>(), 1..30),
            bytes in proptest::collection::vec(any::<u8>(), 0..60),
            at in any::<prop::sample::Index>(), bit in 0..8u8,
        ) {
            let cell = Stored { stamp: Position { epoch: Epoch(3), slot: Slot(4) }, bytes: bytes.into() };
            let mut value = seal(&key, cell.stamp, &cell.bytes);
            prop_assert_eq!(unseal(&key, &value).unwrap(), cell);
            let mut other = key.clone();
            other.push(0);
            prop_assert!(unseal(&other, &value).is_err());
            let at = at.index(value.len());
            value[at] ^= 1 << bit;
            prop_assert!(unseal(&key, &value).is_err());
        }

        #[test]
        fn all_keys_with_a_prefix_sort_before_its_upper_bound(
            prefix in proptest::collection::vec(any::<u8>(), 1..6), rest in proptest::collection::vec(any::<u8>(), 0..6),
        ) {
            let key = [prefix.clone(), rest].concat();
            prop_assert!(key < after_prefix(&prefix));
        }
    }
}
