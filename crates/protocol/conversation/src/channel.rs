//! Rules specific to channels: groups of up to a million members who cannot see each other.
//!
//! A message must reach every member. An action by a single reader must not, or the work would grow
//! quadratically with the number of members. These rules depend only on the change itself, so every
//! edge makes the same decision for live events and for history. See
//! `docs/internals/decisions/0020-channels.md` for the full design.

use wire::UserId;
use wire::change::{MembersChanged, Reacted};
use wire::limits::{CHANNEL_SEGMENTS, GROUP_MEMBERS};
use xxhash_rust::xxh3::xxh3_64;

/// Returns the segment that stores a member's rows. The segment is part of stored keys, so this
/// mapping must never change.
#[must_use]
pub fn segment_of(user: &UserId) -> u8 {
    let [byte, ..] = xxh3_64(user.as_str().as_bytes()).to_le_bytes();
    byte % CHANNEL_SEGMENTS
}

/// Returns whether the new member count is sent to all readers. The affected users are always
/// notified.
pub(crate) fn announces_members(changed: &MembersChanged) -> bool {
    changed.member_count as usize <= GROUP_MEMBERS
}

/// Returns whether a reaction is sent to all readers, which is the case if its count has at most
/// two significant digits. The reacting user is always notified.
pub(crate) fn announces_reaction(reacted: &Reacted) -> bool {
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
    fn a_million_reactions_produce_a_few_hundred_events() {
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
