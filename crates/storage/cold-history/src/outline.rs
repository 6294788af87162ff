//! Reads changes from the store alone. Sends wait while an owner replays, recounts or salvages, so
//! those must not depend on an object.

use std::collections::HashSet;
use std::sync::Arc;

use boxed_async::boxed_async;
use conversation::projection::{ChangeContent, ChangeEntry, Partition, with_unexpired_messages};
use store::{Store, StoreError};
use wire::change::{Change, Event, Recorded};
use wire::{ConversationId, Epoch, Position};

use crate::catalogue;

/// Like [`placed_changes`](store::Projections::placed_changes), but a cold message appears as an
/// expired one, with neither an epoch nor a time. It precedes every open fork, and a message that
/// every region has follows it.
///
/// # Errors
/// Fails if the store is unavailable.
#[boxed_async]
pub async fn outline(
    store: &Arc<dyn Store>,
    id: ConversationId,
    after_ver: u64,
    limit: usize,
) -> Result<Vec<(Position, Recorded)>, StoreError> {
    let Some(live) = store.without_cold() else {
        return store.placed_changes(id, after_ver, limit).await;
    };
    let mut entries = live.change_entries(id, after_ver, limit).await?;
    let mut seqs: Vec<u64> = entries.iter().filter_map(ChangeEntry::seq).collect();
    seqs.sort_unstable();
    seqs.dedup();
    let (mut messages, mut cold) = (Vec::new(), HashSet::new());
    let buckets: Vec<_> = seqs.chunk_by(|a, b| Partition::last_of_bucket(*a) >= *b).collect();
    for seqs in buckets {
        let found = live.messages_at(id, seqs).await?;
        if found.len() < seqs.len() {
            let rows = live.clone().stored_rows().0;
            let range = seqs[0]..=seqs[seqs.len() - 1];
            for object in catalogue::overlapping(&*rows, id, &range).await? {
                cold.extend(
                    seqs.iter().copied().filter(|seq| (object.first..=object.last).contains(seq)),
                );
            }
        }
        messages.extend(found);
    }
    for (ver, entry) in (after_ver + 1..).zip(&mut entries) {
        let change = match &entry.content {
            ChangeContent::Message(seq) if cold.contains(seq) => {
                let event = Event::expired_message(*seq);
                Box::new(Change { conversation: id, ver, epoch: Epoch(0), ts_ms: 0, event }.into())
            }
            ChangeContent::Revised(seq, change) if cold.contains(seq) => change.clone(),
            ChangeContent::Message(_) | ChangeContent::Revised(..) | ChangeContent::Change(_) => {
                continue;
            }
        };
        entry.content = ChangeContent::Change(change);
    }
    Ok(with_unexpired_messages(entries, messages, live.first_seq(id).await?))
}
