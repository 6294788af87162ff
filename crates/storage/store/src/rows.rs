//! Implements every projection read of the contract on top of generic rows, once for all stores.
//!
//! A store holds [`StampedRow`]s without knowing their types, and only implements writing and
//! looking them up ([`Rows`]). This module and [`conversation::projection`] interpret them.

mod floor;
mod followers;
mod inbox;
mod notes;
mod raw;
mod reactors;
mod receipts;
pub(crate) mod segments;
mod threads;
mod unread;

use std::collections::BTreeMap;

use boxed_async::boxed_async;
use conversation::dedupe::DedupeEntry;
pub(crate) use conversation::projection::Kind;
use conversation::projection::{
    ChangeEntry, ChangeRow, ClusteringKey, DedupeRow, InboxRow, MemberRow, MessageRow, Partition,
    Projection, ReplyRow, RowId, ScrubMarkRow, StampedRow,
};
use conversation::scrub::RowQuery;
use conversation::sequencer::{LoadedConversation, LoadedMessage, LoadedSegment, RequiredMessage};
use futures_util::stream::{self, StreamExt, TryStreamExt};
use wire::change::{Recorded, ThreadState};
use wire::command::{InboxPreview, MessageAnnotations, ThreadItem};
use wire::receipt::Receipt;
use wire::{ClientMsgId, ConversationId, ConversationKind, Position, ShardId, UserId};

use crate::contract::{
    ConversationRef, Followers, InboxLine, Projections, ReactionKey, ReactorPage, ScanPage,
    StoreError,
};
pub(crate) use crate::contract::{ROWS_MAX, Rows};

/// Number of message bytes to decode before yielding to other tasks.
const SLICE_BYTES: usize = 64 * 1024;

/// Maximum number of keys in one request. Database servers reject long lists.
const KEYS_PER_READ: usize = 64;
/// Number of conversations per scan page.
const SCAN_PAGE: usize = 1_000;
/// Maximum number of concurrent reads for one query.
const CONCURRENT_READS_MAX: usize = 32;
/// Maximum number of inbox lines that are read concurrently, so that a default page takes one round
/// trip.
const CONCURRENT_LINES_MAX: usize = 64;

/// Returns the error for an undecodable row. Its checksum was valid, so an incompatible version
/// must have written it.
fn decode_error(rows: &impl Rows, kind: Kind) -> StoreError {
    StoreError::Corrupt {
        region: rows.region(),
        detail: format!("a {kind:?} row that this version cannot read"),
    }
}

fn decode<T: Projection>(rows: &impl Rows, value: &[u8]) -> Result<T::Read, StoreError> {
    T::read(value).ok_or_else(|| decode_error(rows, T::KIND))
}

async fn read_one<T: Projection>(
    rows: &impl Rows,
    partition: Partition,
    key: ClusteringKey,
) -> Result<Option<T::Read>, StoreError> {
    let found = rows.row(&RowId { partition, kind: T::KIND, key }).await?;
    found.map(|value| decode::<T>(rows, &value)).transpose()
}

/// Reads a message for a result that must not depend on cold history. Returns `None` while its
/// object is unavailable, as for an expired message.
async fn message_if_available(
    rows: &impl Rows,
    id: ConversationId,
    seq: u64,
) -> Result<Option<Recorded>, StoreError> {
    let read = read_one::<MessageRow>(rows, Partition::bucket(id, seq), ClusteringKey::Number(seq));
    read.await.or_else(StoreError::default_if_cold)
}

/// Reads scattered rows in any order, with few requests for each partition.
async fn read_many<T: Projection>(
    rows: &impl Rows,
    ids: Vec<(Partition, ClusteringKey)>,
) -> Result<Vec<T::Read>, StoreError> {
    let mut by_partition: BTreeMap<Partition, Vec<(Kind, ClusteringKey)>> = BTreeMap::new();
    for (partition, key) in ids {
        by_partition.entry(partition).or_default().push((T::KIND, key));
    }
    let mut reads = Vec::new();
    for (partition, keys) in &by_partition {
        for keys in keys.chunks(KEYS_PER_READ) {
            reads.push(rows.rows_at(partition, keys));
        }
    }
    let found = stream::iter(reads).buffered(CONCURRENT_READS_MAX).try_concat().await?;
    found.iter().map(|(_, value)| decode::<T>(rows, value)).collect()
}

/// Reads messages in any order, without those between them.
async fn scattered_messages(
    rows: &impl Rows,
    id: ConversationId,
    seqs: &[u64],
) -> Result<Vec<Recorded>, StoreError> {
    let ids =
        seqs.iter().map(|seq| (Partition::bucket(id, *seq), ClusteringKey::Number(*seq))).collect();
    read_many::<MessageRow>(rows, ids).await
}

async fn load(
    rows: &impl Rows,
    id: ConversationId,
    kinds: &[Kind],
) -> Result<LoadedConversation, StoreError> {
    let mut loaded = LoadedConversation::default();
    for (kind, value) in rows.rows_of(id, kinds).await? {
        loaded.add(kind, &value).ok_or_else(|| decode_error(rows, kind))?;
    }
    Ok(loaded)
}

/// Groups ascending seqs into few ranges, allowing small gaps within a range. Several ranges are
/// needed because an edit may refer to a message far from the others.
fn group_into_ranges(seqs: &[u64]) -> Vec<(u64, u64)> {
    const GAP_MAX: u64 = 64;
    let mut ranges: Vec<(u64, u64)> = Vec::new();
    for &seq in seqs {
        match ranges.last_mut() {
            Some((_, last)) if seq - *last <= GAP_MAX => *last = seq,
            Some(_) | None => ranges.push((seq, seq)),
        }
    }
    ranges
}

#[allow(private_bounds, reason = "only the stores in this crate implement `Rows`")]
#[boxed_async]
impl<S: Rows> Projections for S {
    async fn project(&self, shard: ShardId, rows: Vec<StampedRow>) -> Result<(), StoreError> {
        if rows.is_empty() {
            return Ok(());
        }
        self.write_rows(shard, rows).await
    }

    async fn conversation(
        &self,
        id: ConversationId,
    ) -> Result<Option<LoadedConversation>, StoreError> {
        let mut kinds =
            vec![Kind::Facts, Kind::Head, Kind::LastMessage, Kind::Member, Kind::Role, Kind::Home];
        match id.kind {
            ConversationKind::Group => {
                kinds.extend([Kind::Setting, Kind::Pins, Kind::Invite, Kind::Restriction])
            }
            ConversationKind::Channel => {
                kinds.retain(|kind| ![Kind::Member, Kind::Role].contains(kind));
                kinds.extend([Kind::Setting, Kind::Pins, Kind::Invite, Kind::Restriction]);
            }
            // A direct conversation can have rows before it is opened, if one user has blocked the
            // other. An entry names the conversation if that was placed in another shard.
            ConversationKind::Direct => {
                kinds.extend([Kind::Setting, Kind::Pins, Kind::Block, Kind::Entry])
            }
            ConversationKind::People => kinds.extend([Kind::Listed, Kind::Split]),
            ConversationKind::Registry => kinds.extend([Kind::Entry, Kind::Split]),
            ConversationKind::User => kinds.extend([
                Kind::Inbox,
                Kind::Activity,
                Kind::Consent,
                Kind::UserThread,
                Kind::UserMention,
                Kind::Profile,
                Kind::Block,
                Kind::Configured,
                Kind::Entry,
            ]),
        }
        kinds.extend(id.kind.is_chat().then_some(Kind::Floor));
        if id.is_encrypted() {
            kinds.extend([Kind::MlsGroup, Kind::MlsDevice]);
        }
        kinds.push(Kind::Closed);
        let loaded = load(self, id, &kinds).await?;
        Ok(loaded.head.is_some().then_some(loaded))
    }

    async fn raw_rows(&self, query: &RowQuery) -> Result<Vec<StampedRow>, StoreError> {
        raw::read(self, query).await
    }

    async fn segment(&self, id: ConversationId, segment: u8) -> Result<LoadedSegment, StoreError> {
        segments::load(self, id, segment).await
    }

    async fn scrub_mark(&self, id: ConversationId) -> Result<Option<ScrubMarkRow>, StoreError> {
        read_one::<ScrubMarkRow>(self, Partition::Conversation(id), ClusteringKey::Only).await
    }

    async fn outline(&self, id: ConversationId) -> Result<LoadedConversation, StoreError> {
        load(self, id, &[Kind::Facts, Kind::Head, Kind::Home]).await
    }

    async fn last_activity(&self, id: ConversationId) -> Result<LoadedConversation, StoreError> {
        load(self, id, &[Kind::LastMessage, Kind::Home]).await
    }

    async fn first_seq(&self, id: ConversationId) -> Result<u64, StoreError> {
        floor::first_seq(self, id).await
    }

    async fn zone_conversations(
        &self,
        like: ShardId,
        after: Option<ConversationId>,
    ) -> Result<(Vec<ConversationId>, Option<ConversationId>), StoreError> {
        let mut found = self.scan(like, after, SCAN_PAGE).await?;
        let last = found.last().copied().filter(|_| found.len() == SCAN_PAGE);
        found.retain(|id| id.shard.durability == like.durability);
        Ok((found, last))
    }

    async fn messages(
        &self,
        id: ConversationId,
        from_seq: u64,
        to_seq: u64,
    ) -> Result<Vec<Recorded>, StoreError> {
        let (mut out, mut decoded) = (Vec::new(), 0);
        let mut from = from_seq.max(1);
        while from <= to_seq && out.len() < ROWS_MAX {
            let end = Partition::last_of_bucket(from);
            let (bucket, remaining) = (Partition::bucket(id, from), ROWS_MAX - out.len());
            let seqs = from..=end.min(to_seq);
            let found = self.range_by_number(Kind::Message, &bucket, seqs, remaining).await?;
            // Seqs have no gaps above the floor, so nothing follows an empty bucket there. A page of
            // history is still read to its end, because an accepted loss does leave gaps.
            let is_long = to_seq - from >= u64::from(wire::limits::HISTORY_PAGE_MAX);
            if found.is_empty() && (to_seq <= end || (is_long && self.first_seq(id).await? <= end))
            {
                break;
            }
            for (_, value) in found {
                out.push(decode::<MessageRow>(self, &value)?);
                decoded += value.len();
                if decoded >= SLICE_BYTES {
                    decoded = 0;
                    tokio::task::yield_now().await;
                }
            }
            from = end.saturating_add(1);
        }
        Ok(out)
    }

    /// Reads the changes after `after_ver`, stopping at the first gap.
    async fn change_entries(
        &self,
        id: ConversationId,
        after_ver: u64,
        limit: usize,
    ) -> Result<Vec<ChangeEntry>, StoreError> {
        let limit = limit.min(ROWS_MAX);
        let mut entries = Vec::new();
        let mut next = after_ver.saturating_add(1);
        while entries.len() < limit {
            let end = Partition::last_of_bucket(next);
            let bucket = Partition::bucket(id, next);
            let remaining = limit - entries.len();
            for (ver, value) in
                self.range_by_number(Kind::Change, &bucket, next..=end, remaining).await?
            {
                if ver != next {
                    return Ok(entries);
                }
                entries.push(decode::<ChangeRow>(self, &value)?);
                next = next.saturating_add(1);
            }
            if next <= end {
                break;
            }
        }
        Ok(entries)
    }

    async fn placed_changes(
        &self,
        id: ConversationId,
        after_ver: u64,
        limit: usize,
    ) -> Result<Vec<(Position, Recorded)>, StoreError> {
        floor::placed_changes(self, id, after_ver, limit).await
    }

    async fn messages_at(
        &self,
        id: ConversationId,
        seqs: &[u64],
    ) -> Result<Vec<Recorded>, StoreError> {
        let mut messages = Vec::new();
        for (first, last) in group_into_ranges(seqs) {
            messages.extend(self.messages(id, first, last).await?);
        }
        let is_wanted = |change: &Recorded| {
            change.event.message().is_some_and(|it| seqs.binary_search(&it.seq).is_ok())
        };
        messages.retain(is_wanted);
        Ok(messages)
    }

    async fn replies(
        &self,
        id: ConversationId,
        root: u64,
        from_seq: u64,
        to_seq: u64,
        limit: usize,
    ) -> Result<Vec<u64>, StoreError> {
        if from_seq > to_seq {
            return Ok(Vec::new());
        }
        let from = ClusteringKey::Pair(root, from_seq).to_bytes();
        let mut to = ClusteringKey::Pair(root, to_seq).to_bytes();
        to.push(0);
        let bucket = Partition::bucket(id, root);
        let found =
            self.range_by_key(Kind::Reply, &bucket, [from, to], limit.min(ROWS_MAX)).await?;
        found.iter().map(|value| Ok(decode::<ReplyRow>(self, value)?.seq)).collect()
    }

    async fn members_among(
        &self,
        id: ConversationId,
        users: &[UserId],
    ) -> Result<Vec<MemberRow>, StoreError> {
        followers::members_among(self, id, users).await
    }

    async fn followers(&self, id: ConversationId, root: u64) -> Result<Followers, StoreError> {
        followers::of_thread(self, id, root).await
    }

    async fn threads(
        &self,
        id: ConversationId,
        to_seq: u64,
    ) -> Result<Vec<(u64, u64)>, StoreError> {
        threads::in_bucket(self, id, to_seq).await
    }

    async fn thread_items(
        &self,
        user: &UserId,
        blocked: &[UserId],
        lines: &[InboxLine],
        states: &[ThreadState],
    ) -> Result<Vec<ThreadItem>, StoreError> {
        threads::items(self, user, blocked, lines, states).await
    }

    async fn message(
        &self,
        id: ConversationId,
        required: &RequiredMessage,
    ) -> Result<LoadedMessage, StoreError> {
        notes::message(self, id, required).await
    }

    async fn reactors(
        &self,
        id: ConversationId,
        reaction: &ReactionKey,
        after: Option<UserId>,
        limit: usize,
    ) -> Result<ReactorPage, StoreError> {
        reactors::page(self, id, reaction, after, limit).await
    }

    async fn notes(
        &self,
        id: ConversationId,
        from_seq: u64,
        to_seq: u64,
        reader: &UserId,
    ) -> Result<Vec<MessageAnnotations>, StoreError> {
        notes::page_annotations(self, id, (from_seq, to_seq), reader).await
    }

    async fn dedupe(
        &self,
        id: ConversationId,
        sender: &UserId,
        client_msg_id: &ClientMsgId,
    ) -> Result<Option<DedupeEntry>, StoreError> {
        let partition = Partition::Sender(id, sender.clone());
        read_one::<DedupeRow>(self, partition, ClusteringKey::Send(client_msg_id.clone())).await
    }

    async fn inbox(&self, user_stream: ConversationId) -> Result<Vec<InboxRow>, StoreError> {
        Ok(load(self, user_stream, &[Kind::Inbox]).await?.inbox)
    }

    async fn conversations(
        &self,
        shard: ShardId,
        after: Option<ConversationId>,
    ) -> Result<ScanPage, StoreError> {
        let (ids, next) = self.zone_conversations(shard, after).await?;
        let read_ref = async |id: ConversationId| {
            let loaded = load(self, id, &[Kind::Head, Kind::Home]).await?;
            let moved = loaded.placement.is_some();
            let in_shard = id.shard == shard || moved;
            let conversations =
                loaded.head.filter(|_| in_shard).map(|head| ConversationRef { head, moved });
            Ok::<_, StoreError>(conversations)
        };
        let reads: Vec<_> = ids.into_iter().map(read_ref).collect();
        let conversations: Vec<Option<ConversationRef>> =
            stream::iter(reads).buffered(CONCURRENT_READS_MAX).try_collect().await?;
        Ok(ScanPage { found: conversations.into_iter().flatten().collect(), next })
    }

    async fn reads(
        &self,
        id: ConversationId,
        user: Option<UserId>,
    ) -> Result<Vec<Receipt>, StoreError> {
        receipts::reads(self, id, user).await
    }

    async fn delivered(
        &self,
        id: ConversationId,
        user: Option<UserId>,
    ) -> Result<Vec<Receipt>, StoreError> {
        receipts::delivered(self, id, user).await
    }

    async fn inbox_lines(
        &self,
        user: &UserId,
        ids: &[ConversationId],
    ) -> Result<Vec<InboxLine>, StoreError> {
        let reads: Vec<_> = ids.iter().map(|&id| inbox::line(self, user, id)).collect();
        stream::iter(reads).buffered(CONCURRENT_LINES_MAX).try_collect().await
    }

    async fn inbox_previews(
        &self,
        user: &UserId,
        blocked: &[UserId],
        lines: &[InboxLine],
    ) -> Result<Vec<InboxPreview>, StoreError> {
        let reserve = &unread::Reserve::new();
        let reads: Vec<_> = lines
            .iter()
            .map(|line| inbox::inbox_preview(self, user, blocked, line, reserve))
            .collect();
        stream::iter(reads).buffered(CONCURRENT_LINES_MAX).try_collect().await
    }
}
