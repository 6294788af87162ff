//! Reads the reactions and thread replies of messages.
//!
//! After a single-region failover, a seq may be assigned to a second message while rows about the
//! first one remain. Such rows are older than the message and are ignored ([`is_from_before`]).

use std::collections::BTreeMap;

use conversation::projection::{
    ClusteringKey, DeletedReplyRow, MessageRow, Partition, Projection, ReactionRow, ReactorRow,
    ReplyRow, ThreadRow, is_from_before,
};
use conversation::sequencer::{LoadedMessage, RequiredMessage};
use futures_util::future::try_join3;
use wire::command::{MessageAnnotations, Reaction};
use wire::{ConversationId, Durability, Epoch, Position, UserId};

use super::{Kind, ROWS_MAX, Rows, decode, read_one};
use crate::contract::{Projections as _, StoreError};
use crate::mutants;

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
    let (change, thread, (mut reactions, mut own)) = try_join3(
        read_one::<MessageRow>(rows, bucket.clone(), ClusteringKey::Number(*seq)),
        read_one::<ThreadRow>(rows, bucket.clone(), ClusteringKey::Number(*seq)),
        reactions,
    )
    .await?;
    let is_current = |at| change.as_ref().is_none_or(|sent| !is_from_before(at, sent.epoch));
    let thread = thread.filter(|row| is_current(row.at));
    reactions.retain(|row| is_current(row.at));
    own.retain(|row| is_current(row.at));
    let stamps = reactions.iter().map(|row| row.at).chain(own.iter().map(|row| row.at));
    let stamps = stamps.chain(thread.map(|row| row.at)).collect();
    let user_withdrawn =
        own.iter().filter(|row| !row.active).map(|row| row.emoji.clone()).collect();
    let own = own.into_iter().filter(|own| reactions.iter().any(|row| is_counted_in(own, row)));
    let present = reactions.iter().filter(|row| row.count > 0);
    let cleared = reactions.iter().filter(|row| row.generation > 0);
    Ok(LoadedMessage {
        change,
        reactions: present.map(|row| (row.emoji.clone(), row.count)).collect(),
        generations: cleared.map(|row| (row.emoji.clone(), row.generation)).collect(),
        user_reactions: own.map(|row| row.emoji).collect(),
        user_withdrawn,
        replies: thread.map_or(0, |thread| thread.replies),
        last_reply_seq: thread.map_or(0, |thread| thread.last_seq),
        stamps,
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
        let mut threads = threads(rows, id, seqs).await?;
        let mut reactions = reactions(rows, &bucket, seqs).await?;
        let roots = threads.iter().map(|(thread, _)| thread.root);
        let annotated = roots.chain(reactions.iter().map(|row| row.seq)).collect();
        let sent = SentEpochs::read(rows, id, annotated).await?;
        threads.retain(|(thread, _)| sent.is_current(thread.root, thread.at));
        reactions.retain(|row| sent.is_current(row.seq, row.at));
        for (thread, deleted) in threads {
            let entry = annotations_for(&mut annotations, thread.root);
            (entry.thread_replies, entry.thread_last_seq) = (thread.replies, thread.last_seq);
            (entry.deleted_replies, entry.written) = (deleted, thread.at);
        }
        if !reactions.is_empty() {
            let mut own = reactions_of(rows, &bucket, reader, seqs).await?;
            own.retain(|row| sent.is_current(row.seq, row.at));
            for row in reactions {
                let me = own.iter().any(|own| is_counted_in(own, &row));
                let ReactionRow { seq, emoji, count, at, .. } = row;
                let entry = annotations_for(&mut annotations, seq);
                entry.written = entry.written.max(at);
                entry.reactions.extend((count > 0).then_some(Reaction { emoji, count, me }));
            }
            for row in own {
                let entry = annotations_for(&mut annotations, row.seq);
                entry.written = entry.written.max(row.at);
            }
        }
        from = end.saturating_add(1);
    }
    Ok(annotations.into_values().collect())
}

/// The epochs in which messages were sent, by seq.
pub(super) struct SentEpochs(BTreeMap<u64, Epoch>);

impl SentEpochs {
    /// Reads nothing for multi-region durability, where a seq is never reassigned.
    pub(super) async fn read(
        rows: &impl Rows,
        id: ConversationId,
        mut seqs: Vec<u64>,
    ) -> Result<Self, StoreError> {
        if id.shard.durability == Durability::MultiRegion {
            return Ok(Self(BTreeMap::new()));
        }
        seqs.sort_unstable();
        let messages = rows.messages_at(id, &seqs).await?;
        let epochs = messages.iter().filter_map(|it| Some((it.event.message()?.seq, it.epoch)));
        Ok(Self(epochs.collect()))
    }

    /// Returns whether a row with this stamp describes the message that now has this seq.
    pub(super) fn is_current(&self, seq: u64, stamp: Position) -> bool {
        if mutants::is_active("reused-seq-inherits") {
            return true;
        }
        self.0.get(&seq).is_none_or(|sent_epoch| !is_from_before(stamp, *sent_epoch))
    }
}

/// Reads the threads whose roots are in a range of one bucket. Deleted replies do not count, and are
/// returned with each thread in ascending order.
pub(super) async fn threads(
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
    let mut by_root: BTreeMap<u64, Vec<DeletedReplyRow>> = BTreeMap::new();
    for value in rows.range_by_key(Kind::DeletedReply, &bucket, keys, ROWS_MAX).await? {
        let row = decode::<DeletedReplyRow>(rows, &value)?;
        by_root.entry(row.root).or_default().push(row);
    }
    for (thread, deleted) in &mut threads {
        let found = by_root.remove(&thread.root).unwrap_or_default();
        // Only a deletion from before the thread's latest epoch can concern a reassigned seq.
        let older = found.iter().filter(|row| is_from_before(row.at, thread.at.epoch));
        let older = older.map(|row| row.seq).collect();
        let sent = SentEpochs::read(rows, id, older).await?;
        deleted
            .extend(found.iter().filter(|row| sent.is_current(row.seq, row.at)).map(|row| row.seq));
        // A reply may have been sent and deleted between the two reads.
        deleted.retain(|seq| *seq <= thread.last_seq);
        let count = u32::try_from(deleted.len()).unwrap_or(u32::MAX);
        thread.replies = thread.replies.saturating_sub(count);
        if thread.replies > 0 && deleted.last() == Some(&thread.last_seq) {
            let last = last_remaining_reply(rows, thread, deleted).await?;
            // The other replies may have expired, and the count still includes them.
            thread.last_seq = last.unwrap_or(thread.root);
        }
        // A later epoch would make the thread of a lost root look current.
        let deletions = found.iter().map(|row| row.at).filter(|at| at.epoch == thread.at.epoch);
        thread.at = deletions.fold(thread.at, Ord::max);
    }
    Ok(threads)
}

/// Returns the seq of a thread's last reply that was neither deleted nor lost in a failover.
async fn last_remaining_reply(
    rows: &impl Rows,
    thread: &ThreadRow,
    deleted: &[u64],
) -> Result<Option<u64>, StoreError> {
    let (id, root) = (thread.conversation, thread.root);
    let keys = [0, thread.last_seq].map(|seq| ClusteringKey::Pair(root, seq).to_bytes());
    let bucket = Partition::bucket(id, root);
    for value in rows.range_by_key(Kind::Reply, &bucket, keys, ROWS_MAX).await?.iter().rev() {
        let ReplyRow { seq, at, .. } = decode::<ReplyRow>(rows, value)?;
        if deleted.binary_search(&seq).is_ok() {
            continue;
        }
        if !is_from_before(at, thread.at.epoch)
            || SentEpochs::read(rows, id, vec![seq]).await?.is_current(seq, at)
        {
            return Ok(Some(seq));
        }
    }
    Ok(None)
}

fn annotations_for(
    annotations: &mut BTreeMap<u64, MessageAnnotations>,
    seq: u64,
) -> &mut MessageAnnotations {
    annotations
        .entry(seq)
        .or_insert_with(|| MessageAnnotations { seq, ..MessageAnnotations::default() })
}

/// Returns whether a user's reaction is one of those that `row` counts.
fn is_counted_in(own: &ReactorRow, row: &ReactionRow) -> bool {
    own.active && (own.seq, &own.emoji, own.generation) == (row.seq, &row.emoji, row.generation)
}

/// Reads the reactions, including those whose count has dropped to 0.
async fn reactions(
    rows: &impl Rows,
    bucket: &Partition,
    (from, to): (u64, u64),
) -> Result<Vec<ReactionRow>, StoreError> {
    let keys = [from, to.saturating_add(1)].map(|seq| ClusteringKey::Number(seq).to_bytes());
    scan(rows, bucket, keys).await
}

/// Reads the reactions of one user, including withdrawn ones.
async fn reactions_of(
    rows: &impl Rows,
    bucket: &Partition,
    user: &UserId,
    (from, to): (u64, u64),
) -> Result<Vec<ReactorRow>, StoreError> {
    let key = |seq| ClusteringKey::Reactor(user.clone(), seq, "".into()).to_bytes();
    let keys = [key(from), key(to.saturating_add(1))];
    scan(rows, bucket, keys).await
}

/// Reads the rows in a range of keys. Withdrawn reactions keep their rows, so the range can exceed
/// the limit of one read.
async fn scan<T: Projection<Read = T>>(
    rows: &impl Rows,
    bucket: &Partition,
    [mut from, to]: [Vec<u8>; 2],
) -> Result<Vec<T>, StoreError> {
    let mut all = Vec::new();
    loop {
        let keys = [from.clone(), to.clone()];
        let found = rows.range_by_key(T::KIND, bucket, keys, ROWS_MAX).await?;
        for value in &found {
            all.push(decode::<T>(rows, value)?);
        }
        let Some(last) = found.last().filter(|_| found.len() == ROWS_MAX) else {
            return Ok(all);
        };
        from = decode::<T>(rows, last)?.key().to_bytes();
        from.push(0);
    }
}
