//! Reads a conversation's retention floor, and its changes without the content below it.

use conversation::projection::{
    ChangeContent, ClusteringKey, FloorRow, Partition, with_unexpired_messages,
};
use futures_util::future::try_join3;
use wire::change::Recorded;
use wire::{ConversationId, Position};

use super::{Rows, read_one, scattered_messages};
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
    let (mut sent, mut revised) = (Vec::new(), Vec::new());
    for entry in &entries {
        match entry.content {
            ChangeContent::Message(seq) => sent.push(seq),
            ChangeContent::Revised(seq, _) => revised.push(seq),
            ChangeContent::Change(_) => {}
        }
    }
    sent.sort_unstable();
    revised.sort_unstable();
    revised.dedup();
    revised.retain(|seq| sent.binary_search(seq).is_err());
    // A revised message is never in cold history, but those between two of them may be.
    let revised = Box::pin(scattered_messages(rows, id, &revised));
    let (mut messages, revised, first_seq) =
        try_join3(rows.messages_at(id, &sent), revised, first_seq(rows, id)).await?;
    messages.extend(revised);
    Ok(with_unexpired_messages(entries, messages, first_seq))
}
