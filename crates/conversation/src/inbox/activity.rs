//! Of which messages the own streams of a conversation's members are told.
//!
//! A note for each message and member would cost more than the message. So a conversation's first
//! messages are told, and then the first one of each day. Between two notes a stream knows up to
//! when there may be more.
//!
//! The rule needs no memory but the time of the message before. A consumer that starts anew, or in
//! another shard, decides the same.
//!
//! A channel has too many members for any note. An inbox reads its head for every page.

use wire::change::{Activity, Joined};
use wire::{ConversationId, ConversationKind};

/// So many first messages of a conversation are all told. Most conversations of a user with
/// thousands of them are short, and their place in the inbox is then known without a read.
pub const FIRST_MESSAGES: u64 = 4;

const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

/// The last millisecond of the conversation's day. Days begin at a time of its own, so that the
/// notes of all conversations do not come at midnight.
fn end_of_day(id: &ConversationId, ts_ms: u64) -> u64 {
    let unique = u64::from_be_bytes(*id.unique.first_chunk().expect("longer than eight bytes"));
    let shift = unique % DAY_MS;
    let day = (ts_ms + shift) / DAY_MS;
    ((day + 1) * DAY_MS).saturating_sub(shift + 1)
}

/// Up to when no message is told after this one ([`Activity::until_ms`]).
#[must_use]
pub fn untold_until(id: &ConversationId, seq: u64, ts_ms: u64) -> u64 {
    if id.kind == ConversationKind::Channel {
        return u64::MAX;
    }
    if seq < FIRST_MESSAGES { ts_ms } else { end_of_day(id, ts_ms) }
}

/// Whether this message is told. `previous_ms`: when the one before it was ordered; not needed for
/// the [`FIRST_MESSAGES`].
#[must_use]
pub fn is_told(id: &ConversationId, seq: u64, ts_ms: u64, previous_ms: u64) -> bool {
    seq <= FIRST_MESSAGES || end_of_day(id, previous_ms) < ts_ms
}

/// The note about a message.
#[must_use]
pub fn told(id: ConversationId, seq: u64, ts_ms: u64) -> Activity {
    Activity { conversation: id, seq, ts_ms, until_ms: untold_until(&id, seq, ts_ms) }
}

/// What a stream knows of a conversation that its user joins: its last message then, as of that
/// time.
#[must_use]
pub fn told_on_joining(joined: &Joined, joined_ms: u64) -> Activity {
    told(joined.conversation, joined.joined_seq.saturating_sub(1), joined_ms)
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
        /// What a stream relies on: a message after `until_ms` is told, and there is no more than
        /// one note a day.
        #[test]
        fn a_message_that_is_not_told_comes_before_the_time_that_the_last_note_named(
            unique: [u8; 16],
            gaps in proptest::collection::vec(0..2 * DAY_MS, 1..60),
        ) {
            let id = id(unique);
            let (mut ts_ms, mut last, mut notes) = (1_700_000_000_000, None::<Activity>, 0);
            for (seq, gap) in (1..).zip(gaps) {
                let previous_ms = ts_ms;
                ts_ms += gap / 10;
                if is_told(&id, seq, ts_ms, previous_ms) {
                    last = Some(told(id, seq, ts_ms));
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
