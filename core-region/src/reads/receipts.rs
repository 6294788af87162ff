//! Reads how far the members of a conversation are.

use conversation::receipts;
use store::StoreError;
use wire::command::Answer;
use wire::limits::SIGNAL_MEMBERS;
use wire::{ConversationId, ConversationKind, UserId};

use super::{Pages, READ_TIMEOUT};
use consumer::retry::retry_within;

impl Pages {
    /// Of a large conversation the reader alone; how many have read `seq` in any.
    pub(super) async fn receipts(
        &self,
        id: ConversationId,
        reader: &UserId,
        members: &[UserId],
        seq: Option<u64>,
    ) -> Result<Answer, StoreError> {
        let is_large = id.kind == ConversationKind::Channel || members.len() > SIGNAL_MEMBERS;
        let alone = is_large.then(|| reader.clone());
        let readers = alone.clone().filter(|_| seq.is_none());
        let reads = retry_within(READ_TIMEOUT, || self.store.reads(id, readers.clone()));
        let delivered = retry_within(READ_TIMEOUT, || self.store.delivered(id, alone.clone()));
        let (mut told, delivered) = tokio::try_join!(reads, delivered)?;
        told.extend(delivered);
        let mut members = receipts::of_members(members, told, reader);
        let read_count = seq.map(|seq| {
            let have = members.iter().filter(|of| of.read_seq.is_some_and(|read| read >= seq));
            u32::try_from(have.count()).unwrap_or(u32::MAX)
        });
        if alone.is_some() {
            members.retain(|member| member.user_id == *reader);
        }
        Ok(Answer::Receipts { members, read_count })
    }
}
