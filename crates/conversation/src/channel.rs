//! What is different in a channel: a group of up to a million members who do not see each other.
//!
//! A message must reach all of them. The act of one reader must not, or the work grows with the
//! square of their number. These rules look at the change alone, so every edge decides the same,
//! live and from history. `docs/decisions/0020-channels.md` has the whole design.

use wire::UserId;
use wire::change::{MembersChanged, Reacted};
use wire::limits::{CHANNEL_SEGMENTS, GROUP_MEMBERS};
use xxhash_rust::xxh3::xxh3_64;

/// The segment that holds a member's rows. It is part of stored keys, and never changes.
#[must_use]
pub fn segment_of(user: &UserId) -> u8 {
    let [byte, ..] = xxh3_64(user.as_str().as_bytes()).to_le_bytes();
    byte % CHANNEL_SEGMENTS
}

/// Whether all readers are told the new number of members. The users concerned are always told.
#[must_use]
pub fn announces_members(changed: &MembersChanged) -> bool {
    changed.member_count as usize <= GROUP_MEMBERS
}

/// Whether all readers are told of a reaction: when its count has two significant digits at most.
/// The user who reacts is always told.
#[must_use]
pub fn announces_reaction(reacted: &Reacted) -> bool {
    is_round(reacted.count)
}

fn is_round(count: u32) -> bool {
    let zeros = count.checked_ilog10().unwrap_or(0).saturating_sub(1);
    count.is_multiple_of(10_u32.pow(zeros))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_million_reactions_are_a_few_hundred_events() {
        assert!((0..=100).all(is_round));
        assert_eq!([101, 110, 1_010, 1_100].map(is_round), [false, true, false, true]);
        assert_eq!((1..=1_000_000).filter(|count| is_round(*count)).count(), 460);
    }

    #[test]
    fn members_spread_evenly_over_the_segments() {
        let mut sizes = [0; CHANNEL_SEGMENTS as usize];
        for n in 0..64_000 {
            sizes[usize::from(segment_of(&UserId::new(format!("reader-{n}")).unwrap()))] += 1;
        }
        assert!(sizes.iter().all(|size| (850..1_150).contains(size)), "{sizes:?}");
    }
}
