//! Finds the conversations that were active just before a term, so that the owner can load them
//! before their next message. Otherwise a sender without a session would wait for a quorum read.
//! Conversations with a connected member are loaded by their watches.

use std::collections::BTreeSet;
use std::sync::Arc;

use conversation::log::LogFrame;
use store::Store;
use wire::{ConversationId, ConversationKind, ShardId, Slot};

use super::load::Fetched;
use crate::votes::{Phase, VoteCollector};

const FRAMES_MAX: usize = 128;
const CONVERSATIONS_MAX: usize = 64;

/// Waits until the takeover has finished. Finds nothing if the other regions are near.
pub(super) async fn recently_active(
    store: Arc<dyn Store>,
    collector: Arc<VoteCollector>,
    shard: ShardId,
    start: Slot,
) -> Fetched {
    collector.reached(Phase::Recorded).await;
    let mut ids = BTreeSet::<ConversationId>::new();
    if start == Slot(0) || !collector.is_distant().await {
        return Fetched::RecentlyActive(ids);
    }
    // The result is only a hint, so missing and void rows are harmless.
    let from = Slot(start.0.saturating_sub(FRAMES_MAX as u64));
    let rows = store.local().read_log(shard, from, FRAMES_MAX).await.unwrap_or_default();
    for change in rows.iter().rev().flat_map(LogFrame::from_row).flat_map(|frame| frame.changes) {
        // A channel can have a million members.
        if matches!(change.conversation.kind, ConversationKind::Group | ConversationKind::Direct) {
            ids.insert(change.conversation);
        }
        if ids.len() == CONVERSATIONS_MAX {
            break;
        }
    }
    Fetched::RecentlyActive(ids)
}
