//! Counts the unread mentions of an inbox line, and the unread messages that do not count.
//!
//! Nothing is read if the line shows that there are none. Otherwise the search starts at the newest
//! candidate and is bounded. Messages beyond the bounds count as unread, but not as mentions.

use std::collections::HashSet;

use conversation::projection::{ClusteringKey, Kind, MentionRow, Partition};
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use wire::limits::MENTIONS_COUNTED;
use wire::message::Message;
use wire::{ConversationId, UserId};

use super::{CONCURRENT_READS_MAX, ROWS_MAX, Rows, decode};
use crate::contract::{InboxLine, Projections as _, StoreError};

/// Maximum number of messages searched for those that do not count.
const SCAN_MESSAGES_MAX: u64 = 2_048;
/// That search also ends once it has read this many bytes.
const SCAN_BYTES_MAX: usize = 1024 * 1024;
/// Number of messages per read of that search.
const SCAN_PAGE: u64 = 128;
/// Number of buckets searched for mentions.
const BUCKETS_MAX: usize = 4;
/// Maximum number of reads that check whether messages still mention the user. Consecutive messages
/// share a read.
const MENTION_READS_MAX: usize = 256;
/// Those checks also end once they have read this many bytes.
const MENTION_BYTES_MAX: usize = 4 * 1024 * 1024;

/// See the fields of [`wire::command::InboxPreview`].
pub(super) struct Counts {
    pub(super) mentions: u32,
    pub(super) uncounted: u32,
}

/// The user for whom messages are counted.
struct Reader<'a> {
    user: &'a UserId,
    /// Ordered by id.
    blocked: &'a [UserId],
}

impl Reader<'_> {
    fn has_blocked(&self, user: &UserId) -> bool {
        self.blocked.binary_search(user).is_ok()
    }

    fn is_mentioned(&self, message: &Message) -> bool {
        self.counts(message) && self.user.is_mentioned_in(&message.draft.mentions)
    }

    fn counts(&self, message: &Message) -> bool {
        !message.is_deleted() && message.sender != *self.user && !self.has_blocked(&message.sender)
    }
}

pub(super) async fn count(
    rows: &impl Rows,
    user: &UserId,
    blocked: &[UserId],
    line: &InboxLine,
) -> Result<Counts, StoreError> {
    let reader = Reader { user, blocked };
    let uncounted = find_uncounted(rows, &reader, line).await?;
    let mentions = count_mentions(rows, &reader, line, &uncounted).await?;
    let narrow = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
    Ok(Counts { mentions: narrow(mentions), uncounted: narrow(uncounted.len()) })
}

/// Returns the seqs after the read cursor that do not count as unread.
async fn find_uncounted(
    rows: &impl Rows,
    reader: &Reader<'_>,
    line: &InboxLine,
) -> Result<HashSet<u64>, StoreError> {
    let may_have_blocked = match &line.counterpart {
        Some(counterpart) => reader.has_blocked(counterpart),
        None => !reader.blocked.is_empty(),
    };
    let last_seq = if may_have_blocked { u64::MAX } else { line.last_uncounted_seq };
    let mut to = last_seq.min(line.head_seq());
    let after_seq = line.read_seq.max(to.saturating_sub(SCAN_MESSAGES_MAX));
    let (mut uncounted, mut bytes) = (HashSet::new(), 0);
    while to > after_seq && bytes < SCAN_BYTES_MAX {
        let from = to.saturating_sub(SCAN_PAGE).max(after_seq) + 1;
        for change in rows.messages(line.conversation, from, to).await? {
            bytes += change.bytes().len();
            let message = change.event.message().filter(|message| !reader.counts(message));
            uncounted.extend(message.map(|message| message.seq));
        }
        to = from - 1;
    }
    Ok(uncounted)
}

/// Counts the unread messages that currently mention the user. An edit or deletion may have removed
/// a mention.
async fn count_mentions(
    rows: &impl Rows,
    reader: &Reader<'_>,
    line: &InboxLine,
    uncounted: &HashSet<u64>,
) -> Result<usize, StoreError> {
    let (id, after_seq) = (line.conversation, line.read_seq);
    let mut to = line.head_seq().min(line.last_mention_seq.max(line.last_mention_all_seq));
    let (mut count, mut reads, mut bytes) = (0, 0, 0);
    for _ in 0..BUCKETS_MAX {
        if to <= after_seq {
            break;
        }
        let from = Partition::first_of_bucket(to).max(after_seq + 1);
        let mut seqs = mentioning_seqs(rows, id, reader.user, (from, to)).await?;
        if line.last_mention_all_seq >= from {
            seqs.extend(mentioning_seqs(rows, id, &UserId::everyone(), (from, to)).await?);
            seqs.sort_unstable();
            seqs.dedup();
        }
        seqs.retain(|seq| !uncounted.contains(seq));
        for batch in seqs.rchunks(MENTIONS_COUNTED) {
            let runs = batch.chunk_by(|seq, next| seq + 1 == *next);
            let pages: Vec<_> =
                runs.map(|run| rows.messages(id, run[0], run[run.len() - 1])).collect();
            reads += pages.len();
            for change in stream::iter(pages).buffered(CONCURRENT_READS_MAX).try_concat().await? {
                bytes += change.bytes().len();
                count +=
                    usize::from(change.event.message().is_some_and(|it| reader.is_mentioned(it)));
            }
            if count >= MENTIONS_COUNTED || reads >= MENTION_READS_MAX || bytes >= MENTION_BYTES_MAX
            {
                return Ok(count.min(MENTIONS_COUNTED));
            }
        }
        to = from - 1;
    }
    Ok(count)
}

/// Returns the seqs in a range of one bucket that have ever mentioned the user, in ascending order.
async fn mentioning_seqs(
    rows: &impl Rows,
    id: ConversationId,
    user: &UserId,
    (from, to): (u64, u64),
) -> Result<Vec<u64>, StoreError> {
    let [from_key, mut to_key] =
        [from, to].map(|seq| ClusteringKey::Mention(user.clone(), seq).to_bytes());
    // Makes the upper bound exclusive.
    to_key.push(0);
    let bucket = Partition::bucket(id, to);
    let found = rows.range_by_key(Kind::Mention, &bucket, [from_key, to_key], ROWS_MAX).await?;
    found.iter().map(|value| Ok(decode::<MentionRow>(rows, value)?.seq)).collect()
}
