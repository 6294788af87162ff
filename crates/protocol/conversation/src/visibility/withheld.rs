//! Hides a recovered message from the members who joined between its first commit and its salvage.
//!
//! Its new seq is above their `joined_seq`, so the message lists them in a
//! [Bloom filter](https://en.wikipedia.org/wiki/Bloom_filter), which has a bounded size and contains
//! no id to erase. They receive a deleted message instead, because seqs have no gaps.

use wire::UserId;
use wire::change::{Change, Event};
use wire::codec::UnknownFields;
use wire::command::Answer;
use wire::message::{Draft, Message, Revision};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::dedupe::FORGOTTEN;
use crate::redact::send_id;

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
#[must_use]
pub fn applies(message: &Message, reader: &UserId) -> bool {
    let filter = message.withheld_from.as_deref().unwrap_or_default();
    !filter.is_empty()
        && message.sender != *reader
        && bits(reader, filter.len()).all(|(index, mask)| filter[index] & mask != 0)
}

/// Returns the change that the reader receives instead, if this one shows a withheld message.
#[must_use]
pub fn replacement(change: &Change, reader: &UserId) -> Option<Change> {
    if let Event::Revised(revised) = &change.event {
        return applies(&revised.message, reader)
            .then(|| Change { event: Event::hidden(), ..*change });
    }
    let message = change.event.message().filter(|message| applies(message, reader))?;
    let (by, ts_ms) = (UserId::erased(), change.ts_ms);
    let deleted = Message {
        sender: UserId::erased(),
        device: None,
        draft: Draft { thread: message.draft.thread, ..Draft::text(send_id(message.seq), "") },
        revision: Some(Revision { by, ts_ms, deleted: true, sent_fingerprint: FORGOTTEN }),
        withheld_from: None,
        unknown: UnknownFields::default(),
        ..*message
    };
    Some(Change { event: Event::Message(deleted), ..*change })
}

/// Replaces the withheld messages in a page of messages or changes.
pub fn filter_answer(answer: &mut Answer, reader: &UserId) {
    if let Answer::History { messages, notes, .. } = answer {
        for change in messages {
            if let Some(deleted) = replacement(change, reader) {
                notes.retain(|it| Some(it.seq) != deleted.event.message().map(|it| it.seq));
                *change = deleted.into();
            }
        }
    } else if let Answer::Changes { changes, .. } = answer {
        for delivery in changes {
            if let Some(replacement) = replacement(&delivery.change, reader) {
                delivery.change = replacement.into();
            }
        }
    }
}
