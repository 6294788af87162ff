//! Decides which messages cause an activity note to the user streams of a conversation's members.
//!
//! One note per message and member would cost more than the message itself. Notes are therefore
//! sent for a conversation's first two messages, and then for the first message of each day. Each
//! note states the time until which further messages may follow without a note.
//!
//! The only state that the rule needs is the time of the previous message, so a consumer makes the
//! same decisions after a restart or in another shard.
//!
//! Channels have too many members for notes. An inbox reads a channel's head for every page
//! instead.

use wire::change::{Activity, Joined};
use wire::{ConversationId, ConversationKind};

use crate::dates;

/// Number of initial messages in a conversation that always cause a note. If a user has thousands
/// of conversations, most of them are short, so their position in the inbox is known without a
/// read. Each note costs a commit for every member, so the number is small.
pub const FIRST_MESSAGES: u64 = 2;

const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

/// Returns the last millisecond of the conversation's day that contains `ts_ms`. Each
/// conversation's day starts at a different time, so that notes are not all sent at midnight.
fn end_of_day(id: &ConversationId, ts_ms: u64) -> u64 {
    let unique =
        u64::from_be_bytes(*id.unique.first_chunk().expect("the ID is longer than eight bytes"));
    let shift = unique % DAY_MS;
    let day = (ts_ms + shift) / DAY_MS;
    ((day + 1) * DAY_MS).saturating_sub(shift + 1)
}

/// Returns the time until which messages after this one cause no note ([`Activity::until_ms`]).
#[must_use]
pub fn no_note_until(id: &ConversationId, seq: u64, ts_ms: u64) -> u64 {
    if id.kind == ConversationKind::Channel {
        return u64::MAX;
    }
    if seq < FIRST_MESSAGES { ts_ms } else { end_of_day(id, ts_ms) }
}

/// Returns whether this message causes a note. `previous_ms` is the time at which the previous
/// message was sequenced, and is ignored for the [`FIRST_MESSAGES`].
#[must_use]
pub fn should_notify(id: &ConversationId, seq: u64, ts_ms: u64, previous_ms: u64) -> bool {
    seq <= FIRST_MESSAGES
        || end_of_day(id, previous_ms) < ts_ms
        || dates::is_future(previous_ms, ts_ms)
}

/// Returns the activity note for a message.
#[must_use]
pub fn note_for(id: ConversationId, seq: u64, ts_ms: u64) -> Activity {
    Activity { conversation: id, seq, ts_ms, until_ms: no_note_until(&id, seq, ts_ms) }
}

/// Returns the note implied by a join: the conversation's last message at that point, with the time
/// of the join.
#[must_use]
pub fn note_on_joining(joined: &Joined, joined_ms: u64) -> Activity {
    note_for(joined.conversation, joined.joined_seq.saturating_sub(1), joined_ms)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use wire::{Durability, RegionId, ShardId, ZoneId};

    use super::*;

    fn id(unique: [u8; 16]) -> ConversationId {
        let shard =
            ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::Region, n: 0 };
        ConversationId { kind: ConversationKind::Group, shard, unique }
    }

    proptest! {
        /// User streams rely on two properties: a message after `until_ms` causes a note, and there
        /// is at most one note per day.
        #[test]
        fn a_message_without_a_note_is_within_until_ms_of_the_last_note(
            unique: [u8; 16],
            gaps in proptest::collection::vec(0..2 * DAY_MS, 1..60),
        ) {
            let id = id(unique);
            let (mut ts_ms, mut last, mut notes) = (1_700_000_000_000, None::<Activity>, 0);
            for (seq, gap) in (1..).zip(gaps) {
                let previous_ms = ts_ms;
                ts_ms += gap / 10;
                if should_notify(&id, seq, ts_ms, previous_ms) {
                    last = Some(note_for(id, seq, ts_ms));
                    notes += 1;
                } else {
                    let last = last.as_ref().unwrap();
                    prop_assert!(ts_ms <= last.until_ms && last.ts_ms <= ts_ms);
                }
            }
            let days = (ts_ms - 1_700_000_000_000) / DAY_MS + 2;
            prop_assert!(notes <= FIRST_MESSAGES + days, "{notes} notes in {days} days");
        }
    }
}
