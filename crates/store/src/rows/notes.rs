//! Reads the reactions and thread replies of messages.

use std::collections::BTreeMap;

use conversation::projection::{
    ClusteringKey, MessageRow, Partition, Projection, ReactionRow, ReactorRow, ThreadRow,
};
use conversation::sequencer::{LoadedMessage, RequiredMessage};
use futures_util::future::try_join3;
use wire::command::{MessageAnnotations, Reaction};
use wire::{ConversationId, UserId};

use super::{Kind, ROWS_MAX, Rows, decode, read_one};
use crate::contract::StoreError;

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
        let threads =
            rows.range_by_number(Kind::Thread, &bucket, seqs.0..=seqs.1, ROWS_MAX).await?;
        for (seq, value) in threads {
            let ThreadRow { replies, last_seq, .. } = decode::<ThreadRow>(rows, &value)?;
            let entry = annotations_for(&mut annotations, seq);
            (entry.thread_replies, entry.thread_last_seq) = (replies, last_seq);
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
