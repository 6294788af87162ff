//! Builds a conversation's inbox preview: last message, mention count and counterpart.

use bytes::Bytes;
use conversation::projection::{ClusteringKey, Kind, MemberRow, MentionRow, MessageRow, Partition};
use futures_util::future::try_join4;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use wire::change::Recorded;
use wire::command::{InboxPreview, LastMessage};
use wire::limits::{MENTIONS_COUNTED, PREVIEW_CHARS};
use wire::{ConversationId, ConversationKind, UserId};

use super::{CONCURRENT_READS_MAX, Rows, decode, load, read_one};
use crate::contract::{StoreError, Unread};

/// Number of buckets searched for mentions, starting at the newest message. For a user who is
/// thousands of messages behind, only the latest mentions are counted.
const BUCKETS_MAX: usize = 4;

pub(super) async fn inbox_preview(
    rows: &impl Rows,
    user: &UserId,
    unread: Unread,
) -> Result<InboxPreview, StoreError> {
    let Unread { conversation: id, head_seq, .. } = unread;
    let key = ClusteringKey::User(user.clone());
    let (last, mentions, counterpart, member) = try_join4(
        message(rows, id, head_seq),
        count_mentions(rows, user, unread),
        other(rows, user, id),
        read_one::<MemberRow>(rows, Partition::Conversation(id), key),
    )
    .await?;
    // The user's own stream may not reflect yet that the user has left.
    if member.is_some_and(|row| row.gone) {
        return Ok(InboxPreview::default());
    }
    let last = last.as_ref().and_then(|change| {
        let message = change.event.message()?;
        let text = message.draft.body.text().filter(|_| !message.is_deleted());
        Some(LastMessage {
            seq: message.seq,
            sender: message.sender.clone(),
            preview: text.unwrap_or_default().chars().take(PREVIEW_CHARS).collect(),
            ts_ms: change.ts_ms,
        })
    });
    Ok(InboxPreview { last, mentions, counterpart })
}

async fn message(
    rows: &impl Rows,
    id: ConversationId,
    seq: u64,
) -> Result<Option<Recorded>, StoreError> {
    if seq == 0 {
        return Ok(None);
    }
    read_one::<MessageRow>(rows, Partition::bucket(id, seq), ClusteringKey::Number(seq)).await
}

/// Returns the other member of a direct conversation.
async fn other(
    rows: &impl Rows,
    user: &UserId,
    id: ConversationId,
) -> Result<Option<UserId>, StoreError> {
    if id.kind != ConversationKind::Direct {
        return Ok(None);
    }
    let members = load(rows, id, &[Kind::Member]).await?.members;
    Ok(members.into_iter().map(|row| row.user).find(|member| member != user))
}

async fn still_mentions(
    rows: &impl Rows,
    id: ConversationId,
    user: &UserId,
    mention: Bytes,
) -> Result<bool, StoreError> {
    let MentionRow { seq, .. } = decode::<MentionRow>(rows, &mention)?;
    let change = message(rows, id, seq).await?;
    let message = change.as_ref().and_then(|change| change.event.message());
    Ok(message.is_some_and(|it| it.draft.mentions.contains(user)))
}

/// Counts the unread messages that currently mention the user. An edit or deletion may have removed
/// a mention.
async fn count_mentions(
    rows: &impl Rows,
    user: &UserId,
    unread: Unread,
) -> Result<u32, StoreError> {
    let Unread { conversation: id, after_seq, head_seq } = unread;
    let (mut to, mut count) = (head_seq, 0);
    for _ in 0..BUCKETS_MAX {
        let remaining = MENTIONS_COUNTED - count;
        if to <= after_seq || remaining == 0 {
            break;
        }
        let from = Partition::first_of_bucket(to).max(after_seq + 1);
        let [from_key, mut to_key] =
            [from, to].map(|seq| ClusteringKey::Mention(user.clone(), seq).to_bytes());
        // Makes the upper bound exclusive.
        to_key.push(0);
        let bucket = Partition::bucket(id, to);
        let found =
            rows.range_by_key(Kind::Mention, &bucket, [from_key, to_key], remaining).await?;
        let checks = found.into_iter().map(|value| still_mentions(rows, id, user, value));
        let checks: Vec<bool> =
            stream::iter(checks).buffered(CONCURRENT_READS_MAX).try_collect().await?;
        count += checks.into_iter().filter(|is_mentioned| *is_mentioned).count();
        to = from - 1;
    }
    Ok(u32::try_from(count).unwrap_or(u32::MAX))
}
