//! Reads a conversation's retention floor, and its changes without the content below it.

use conversation::projection::{
    ChangeEntry, ClusteringKey, FloorRow, Partition, with_unexpired_messages,
};
use futures_util::future::try_join;
use wire::change::Recorded;
use wire::{ConversationId, Position};

use super::{Rows, read_one};
use crate::contract::{Projections as _, StoreError};

pub(super) async fn first_seq(rows: &impl Rows, id: ConversationId) -> Result<u64, StoreError> {
    if !id.kind.is_chat() {
        return Ok(1);
    }
    let floor = read_one::<FloorRow>(rows, Partition::Conversation(id), ClusteringKey::Only);
    Ok(floor.await?.map_or(1, |row| row.first_seq))
}

pub(super) async fn placed_changes(
    rows: &impl Rows,
    id: ConversationId,
    after_ver: u64,
    limit: usize,
) -> Result<Vec<(Position, Recorded)>, StoreError> {
    let entries = rows.change_entries(id, after_ver, limit).await?;
    if entries.is_empty() {
        return Ok(Vec::new());
    }
    let mut seqs: Vec<u64> = entries.iter().filter_map(ChangeEntry::seq).collect();
    seqs.sort_unstable();
    let (messages, first_seq) = try_join(rows.messages_at(id, &seqs), first_seq(rows, id)).await?;
    Ok(with_unexpired_messages(entries, messages, first_seq))
}
