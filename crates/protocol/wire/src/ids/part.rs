//! The parts of a table or a directory, which form a hash trie. See
//! `docs/internals/decisions/0043-table-splits.md`.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::conversation::{ConversationId, ConversationKind, derive};

/// The bytes of [`ConversationId::unique`] that hold the number of a part.
const PART_BYTES: Range<usize> = 8..12;
/// Number of bits of a key's hash that select a child. Stored ids depend on it.
const BITS_PER_LEVEL: u32 = 2;
const FANOUT: u32 = 1 << BITS_PER_LEVEL;

/// One conversation of a table or a directory. Parts are numbered breadth first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Part(pub u32);

impl Part {
    /// The part at which every lookup starts.
    pub const ROOT: Self = Self(0);
    /// The deepest level whose numbers fit.
    pub const DEPTH_MAX: u32 = 15;

    /// Returns the number of splits that lead to this part.
    #[must_use]
    pub fn depth(self) -> u32 {
        (u64::from(self.0) * u64::from(FANOUT - 1) + 1).ilog(FANOUT.into())
    }

    /// Returns the parts that take the new keys once this one has split.
    pub fn children(self) -> impl Iterator<Item = Self> {
        (0..FANOUT).map(move |index| self.nth_child(index))
    }

    /// Returns the child that is responsible for a key.
    #[must_use]
    pub fn child(self, key: &str) -> Self {
        let hash = u128::from_be_bytes(derive(&["part", key]));
        self.nth_child((hash >> (self.depth() * BITS_PER_LEVEL)) as u32 % FANOUT)
    }

    fn nth_child(self, index: u32) -> Self {
        Self(self.0.saturating_mul(FANOUT).saturating_add(1 + index))
    }
}

impl ConversationId {
    /// Returns whether this conversation is a part of a table or a directory.
    #[must_use]
    pub fn has_parts(self) -> bool {
        matches!(self.kind, ConversationKind::Registry | ConversationKind::People)
    }

    /// Returns which part this is. Other kinds of conversation have only a root.
    #[must_use]
    pub fn part(self) -> Part {
        let bytes = self.unique[PART_BYTES].try_into().expect("the range has four bytes");
        if self.has_parts() { Part(u32::from_be_bytes(bytes)) } else { Part::ROOT }
    }

    /// Returns the id of another part of the same table or directory. It is in the same shard.
    #[must_use]
    pub fn with_part(mut self, part: Part) -> Self {
        if self.has_parts() {
            self.unique[PART_BYTES].copy_from_slice(&part.0.to_be_bytes());
        }
        self
    }

    /// Returns the id of [`Part::ROOT`].
    #[must_use]
    pub fn root(self) -> Self {
        self.with_part(Part::ROOT)
    }

    /// Returns the id of [`Part::child`].
    #[must_use]
    pub fn child(self, key: &str) -> Self {
        self.with_part(self.part().child(key))
    }

    /// Returns whether a lookup of `key` that starts at `root` can reach this part.
    #[must_use]
    pub fn is_on_path(self, root: Self, key: &str) -> bool {
        (0..self.part().depth()).fold(root, |id, _| id.child(key)) == self
    }
}

/// Turns a hash into the unique bytes of a root.
pub(super) fn root_key(mut hash: [u8; 16]) -> [u8; 16] {
    hash[PART_BYTES].fill(0);
    hash
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_with_a_common_prefix_fill_each_level_evenly() {
        let mut counts = [0; 21];
        for n in 0..3_200 {
            let key = format!("user/auth0|{n:08}");
            counts[Part::ROOT.child(&key).child(&key).0 as usize] += 1;
        }
        assert!(counts[5..].iter().all(|count| (140..260).contains(count)), "{counts:?}");
    }

    #[test]
    fn the_numbers_of_the_levels_neither_overlap_nor_overflow() {
        let (mut first, mut last) = (Part::ROOT, Part::ROOT);
        for depth in 1..=Part::DEPTH_MAX {
            first = first.children().next().unwrap();
            assert_eq!(first.0, last.0 + 1);
            last = last.children().last().unwrap();
            assert_eq!((first.depth(), last.depth()), (depth, depth));
        }
    }
}
