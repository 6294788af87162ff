//! Reads the reactions and thread replies of messages.

use std::collections::BTreeMap;

use conversation::projection::{
    ClusteringKey, DeletedReplyRow, MessageRow, Partition, Projection, ReactionRow, ReactorRow,
    ThreadRow,
};
use conversation::sequencer::{LoadedMessage, RequiredMessage};
use futures_util::future::try_join3;
use wire::command::{MessageAnnotations, Reaction};
use wire::{ConversationId, UserId};

use super::{Kind, ROWS_MAX, Rows, decode, read_one};
use crate::contract::{Projections as _, StoreError};

pub(super) async fn message(
    rows: &impl Rows,
    id: ConversationId,
    RequiredMessage { seq, user }: &RequiredMessage,
) -> Result<LoadedMessage, StoreError> {
    let bucket = Partition::bucket(id, *seq);
    let reactions = async {
        // Load reactions even for an edit: the message stays cached, and later reactions are
        // counted from this state.
        let reactions = reactions(rows, &bucket, (*seq, *seq)).await?;
        let Some(user) = user else { return Ok((reactions, Vec::new())) };
        let own = reactions_of(rows, &bucket, user, (*seq, *seq)).await?;
        Ok((reactions, own))
    };
    let (change, thread, (reactions, own)) = try_join3(
        read_one::<MessageRow>(rows, bucket.clone(), ClusteringKey::Number(*seq)),
        read_one::<ThreadRow>(rows, bucket.clone(), ClusteringKey::Number(*seq)),
        reactions,
    )
    .await?;
    let own = own.into_iter().filter(|own| reactions.iter().any(|row| is_counted_in(own, row)));
    let present = reactions.iter().filter(|row| row.count > 0);
    let cleared = reactions.iter().filter(|row| row.generation > 0);
    Ok(LoadedMessage {
        change,
        reactions: present.map(|row| (row.emoji.clone(), row.count)).collect(),
        generations: cleared.map(|row| (row.emoji.clone(), row.generation)).collect(),
        user_reactions: own.map(|row| row.emoji).collect(),
        replies: thread.map_or(0, |thread| thread.replies),
    })
}

pub(super) async fn page_annotations(
    rows: &impl Rows,
    id: ConversationId,
    (mut from, to): (u64, u64),
    reader: &UserId,
) -> Result<Vec<MessageAnnotations>, StoreError> {
    let mut annotations: BTreeMap<u64, MessageAnnotations> = BTreeMap::new();
    while from <= to {
        let (bucket, end) = (Partition::bucket(id, from), Partition::last_of_bucket(from));
        let seqs = (from, end.min(to));
        for (thread, deleted) in threads(rows, id, seqs).await? {
            let entry = annotations_for(&mut annotations, thread.root);
            (entry.thread_replies, entry.thread_last_seq) = (thread.replies, thread.last_seq);
            entry.deleted_replies = deleted;
        }
        let mut reactions = reactions(rows, &bucket, seqs).await?;
        reactions.retain(|row| row.count > 0);
        if !reactions.is_empty() {
            let own = reactions_of(rows, &bucket, reader, seqs).await?;
            for row in reactions {
                let me = own.iter().any(|own| is_counted_in(own, &row));
                let ReactionRow { seq, emoji, count, .. } = row;
                annotations_for(&mut annotations, seq).reactions.push(Reaction {
                    emoji,
                    count,
                    me,
                });
            }
        }
        from = end.saturating_add(1);
    }
    Ok(annotations.into_values().collect())
}

/// Reads the threads whose roots are in a range of one bucket. Deleted replies do not count, and are
/// returned with each thread in ascending order.
async fn threads(
    rows: &impl Rows,
    id: ConversationId,
    (from, to): (u64, u64),
) -> Result<Vec<(ThreadRow, Vec<u64>)>, StoreError> {
    let bucket = Partition::bucket(id, from);
    let mut threads = Vec::new();
    for (_, value) in rows.range_by_number(Kind::Thread, &bucket, from..=to, ROWS_MAX).await? {
        threads.push((decode::<ThreadRow>(rows, &value)?, Vec::new()));
    }
    if threads.is_empty() {
        return Ok(threads);
    }
    let keys = [from, to.saturating_add(1)].map(|root| ClusteringKey::Pair(root, 0).to_bytes());
    let mut by_root: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
    for value in rows.range_by_key(Kind::DeletedReply, &bucket, keys, ROWS_MAX).await? {
        let DeletedReplyRow { root, seq, .. } = decode::<DeletedReplyRow>(rows, &value)?;
        by_root.entry(root).or_default().push(seq);
    }
    for (thread, deleted) in &mut threads {
        *deleted = by_root.remove(&thread.root).unwrap_or_default();
        // A reply may have been sent and deleted between the two reads.
        deleted.retain(|seq| *seq <= thread.last_seq);
        let count = u32::try_from(deleted.len()).unwrap_or(u32::MAX);
        thread.replies = thread.replies.saturating_sub(count);
        if thread.replies > 0 && deleted.last() == Some(&thread.last_seq) {
            let replies = rows.replies(id, thread.root, 0, thread.last_seq, ROWS_MAX).await?;
            let last = replies.into_iter().rfind(|seq| deleted.binary_search(seq).is_err());
            thread.last_seq = last.unwrap_or(thread.last_seq);
        }
    }
    Ok(threads)
}

fn annotations_for(
    annotations: &mut BTreeMap<u64, MessageAnnotations>,
    seq: u64,
) -> &mut MessageAnnotations {
    annotations
        .entry(seq)
        .or_insert_with(|| MessageAnnotations { seq, ..MessageAnnotations::default() })
}

/// Returns whether a user's active reaction is one of those that `row` counts.
fn is_counted_in(own: &ReactorRow, row: &ReactionRow) -> bool {
    (own.seq, &own.emoji, own.generation) == (row.seq, &row.emoji, row.generation)
}

/// Reads the reactions, including those whose count has dropped to 0.
async fn reactions(
    rows: &impl Rows,
    bucket: &Partition,
    (from, to): (u64, u64),
) -> Result<Vec<ReactionRow>, StoreError> {
    let keys = [from, to.saturating_add(1)].map(|seq| ClusteringKey::Number(seq).to_bytes());
    scan(rows, bucket, keys, |_| true).await
}

/// Reads the active reactions of one user.
async fn reactions_of(
    rows: &impl Rows,
    bucket: &Partition,
    user: &UserId,
    (from, to): (u64, u64),
) -> Result<Vec<ReactorRow>, StoreError> {
    let key = |seq| ClusteringKey::Reactor(user.clone(), seq, "".into()).to_bytes();
    let keys = [key(from), key(to.saturating_add(1))];
    scan(rows, bucket, keys, |row: &ReactorRow| row.active).await
}

/// Reads the rows in a range of keys that satisfy `is_wanted`. Withdrawn reactions keep their rows,
/// so the range can exceed the limit of one read.
async fn scan<T: Projection<Read = T>>(
    rows: &impl Rows,
    bucket: &Partition,
    [mut from, to]: [Vec<u8>; 2],
    is_wanted: impl Fn(&T) -> bool,
) -> Result<Vec<T>, StoreError> {
    let mut wanted = Vec::new();
    loop {
        let keys = [from.clone(), to.clone()];
        let found = rows.range_by_key(T::KIND, bucket, keys, ROWS_MAX).await?;
        for value in &found {
            wanted.extend(Some(decode::<T>(rows, value)?).filter(&is_wanted));
        }
        let Some(last) = found.last().filter(|_| found.len() == ROWS_MAX) else {
            return Ok(wanted);
        };
        from = decode::<T>(rows, last)?.key().to_bytes();
        from.push(0);
    }
}
