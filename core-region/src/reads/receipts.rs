//! Reads the delivery and read receipts of a conversation's members.

use conversation::receipts;
use store::StoreError;
use wire::command::Answer;
use wire::limits::SIGNAL_MEMBERS;
use wire::{ConversationId, ConversationKind, UserId};

use super::{Pages, READ_TIMEOUT};
use consumer::retry::retry_within;

impl Pages {
    /// Returns the receipts of all members or, in a large conversation, only those of the reader.
    /// If `seq` is set, also counts the members who have read it, whatever the size of the
    /// conversation.
    pub(super) async fn receipts(
        &self,
        id: ConversationId,
        reader: &UserId,
        members: &[UserId],
        seq: Option<u64>,
    ) -> Result<Answer, StoreError> {
        let is_large = id.kind == ConversationKind::Channel || members.len() > SIGNAL_MEMBERS;
        let only_user =
            (is_large || members.iter().all(|user| user == reader)).then(|| reader.clone());
        let readers = only_user.clone().filter(|_| seq.is_none());
        let reads = retry_within(READ_TIMEOUT, || self.store.reads(id, readers.clone()));
        let delivered = retry_within(READ_TIMEOUT, || self.store.delivered(id, only_user.clone()));
        let (mut receipt_rows, delivered) = tokio::try_join!(reads, delivered)?;
        receipt_rows.extend(delivered);
        let mut members = receipts::member_receipts(members, receipt_rows, reader);
        let read_count = seq.map(|seq| {
            let have_read = members.iter().filter(|it| it.read_seq.is_some_and(|read| read >= seq));
            u32::try_from(have_read.count()).unwrap_or(u32::MAX)
        });
        if only_user.is_some() {
            members.retain(|member| member.user_id == *reader);
        }
        Ok(Answer::Receipts { members, read_count })
    }
}
