//! Reads the delivery and read receipts of a conversation's members.

use std::sync::Arc;

use conversation::projection::{ClusteringKey, Kind, Partition, ProfileRow, RowId};
use conversation::receipts;
use conversation::scrub::RowQuery;
use conversation::sequencer::Conversation;
use futures_util::future::try_join_all;
use store::{Store, StoreError};
use topology::World;
use wire::command::{Actor, Answer};
use wire::limits::SIGNAL_MEMBERS;
use wire::{ConversationId, ConversationKind, UserId};

use super::{Pages, READ_TIMEOUT};
use consumer::retry::retry_within;

/// Maximum number of members whose settings are read concurrently.
const CONCURRENT_READS_MAX: usize = 64;

/// See [`wire::command::Query::Receipts`].
pub(crate) struct ReceiptsRead {
    conversation: ConversationId,
    pub(crate) reader: Actor,
    pub(crate) members: Vec<UserId>,
    pub(crate) seq: Option<u64>,
    world: Arc<World>,
}

impl ReceiptsRead {
    /// In a channel the read covers only the reader's own receipts, and has no read count.
    pub(crate) fn new(
        state: &Conversation,
        reader: Actor,
        seq: Option<u64>,
        world: Arc<World>,
    ) -> Self {
        let conversation = state.id();
        if conversation.kind == ConversationKind::Channel {
            let members = Vec::from_iter((!reader.is_app()).then(|| reader.user.clone()));
            return Self { conversation, reader, members, seq: None, world };
        }
        let members = state.members().keys().cloned().collect();
        Self { conversation, reader, members, seq, world }
    }

    /// Returns whether a member now hides their read position from the reader. Their stored receipt
    /// may be older than that setting.
    async fn is_hidden(&self, store: &dyn Store, member: &UserId) -> Result<bool, StoreError> {
        let stream = self.world.user_stream_id(&self.reader.tenant, member);
        let Some(stream) = stream.filter(|_| *member != self.reader.user) else { return Ok(false) };
        let partition = Partition::Conversation(stream);
        let query =
            RowQuery::One(RowId { partition, kind: Kind::Profile, key: ClusteringKey::Only });
        let rows = retry_within(READ_TIMEOUT, || store.raw_rows(&query)).await?;
        let profile = rows.first().and_then(|row| row.read::<ProfileRow>());
        Ok(profile.is_some_and(|profile| !profile.settings.read_receipts))
    }
}

impl Pages {
    /// Returns the receipts of all members or, in a large conversation, only those of the reader.
    /// If `seq` is set, also counts the members who have read it, whatever the size of the
    /// conversation.
    pub(super) async fn receipts(&self, read: &ReceiptsRead) -> Result<Answer, StoreError> {
        let (id, seq) = (read.conversation, read.seq);
        let (reader, members) = (&read.reader.user, &read.members);
        let is_large = id.kind == ConversationKind::Channel || members.len() > SIGNAL_MEMBERS;
        let only_user =
            (is_large || members.iter().all(|user| user == reader)).then(|| reader.clone());
        let readers = only_user.clone().filter(|_| seq.is_none());
        let reads = retry_within(READ_TIMEOUT, || self.store.reads(id, readers.clone()));
        let delivered = retry_within(READ_TIMEOUT, || self.store.delivered(id, only_user.clone()));
        let (mut receipt_rows, delivered) = tokio::try_join!(reads, delivered)?;
        receipt_rows.extend(delivered);
        let mut members = receipts::member_receipts(members, receipt_rows, reader);
        let have_read = members.iter().filter(|it| seq.is_some() && it.read_seq >= seq);
        let have_read: Vec<UserId> = have_read.map(|it| it.user_id.clone()).collect();
        let mut count = have_read.len();
        // In a smaller conversation, the edge checks the members that it lists.
        if is_large {
            let local = self.store.local();
            for batch in have_read.chunks(CONCURRENT_READS_MAX) {
                let checks: Vec<_> = batch.iter().map(|it| read.is_hidden(&*local, it)).collect();
                count -= try_join_all(checks).await?.into_iter().filter(|hidden| *hidden).count();
            }
        }
        let read_count = seq.map(|_| u32::try_from(count).unwrap_or(u32::MAX));
        if only_user.is_some() {
            members.retain(|member| member.user_id == *reader);
        }
        Ok(Answer::Receipts { members, read_count })
    }
}
