//! Reads inbox lines from this region's rows where those are known to be current.

use std::sync::Arc;

use conversation::known_heads::KnownHead;
use store::{InboxLine, Store, StoreError};
use wire::{ConversationId, Durability, UserId};

use super::{Heads, POLL_INTERVAL};

impl Heads {
    /// Returns the view of the store that reads at the shards' quorum, or only in this region.
    pub(crate) fn store(&self, needs_quorum: bool) -> &Arc<dyn Store> {
        if needs_quorum { &self.shared.store } else { &self.shared.local }
    }

    /// Returns a user's inbox lines in any order. Waits briefly for announced changes, and reads
    /// the lines that are not provably current at their shard's quorum. Also returns whether there
    /// were such lines.
    pub(crate) async fn inbox_lines(
        &self,
        user: &UserId,
        ids: &[ConversationId],
    ) -> Result<(Vec<InboxLine>, bool), StoreError> {
        let started = self.now();
        let (mut expected, mut remote) = (Vec::new(), Vec::new());
        for &id in ids {
            match self.get(&id).filter(|head| head.preview_ver.is_some()) {
                Some(head) => expected.push((id, head)),
                None => remote.push(id),
            }
        }
        let mut lines = Vec::with_capacity(ids.len());
        while !expected.is_empty() {
            let wanted: Vec<_> = expected.iter().map(|(id, _)| *id).collect();
            let Ok(found) = self.shared.local.inbox_lines(user, &wanted).await else {
                remote.extend(wanted);
                break;
            };
            for ((id, head), line) in std::mem::take(&mut expected).into_iter().zip(found) {
                if is_current(&line, &head) {
                    lines.push(line);
                } else if self.is_arriving(&head) {
                    expected.push((id, head));
                } else {
                    remote.push(id);
                }
            }
            if !expected.is_empty() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        count_lines("local", lines.len());
        if remote.is_empty() {
            return Ok((lines, false));
        }
        count_lines("quorum", remote.len());
        for line in self.shared.store.inbox_lines(user, &remote).await? {
            let id = line.conversation;
            // The quorum of a single-region shard is this region, which may lag.
            if id.shard.durability == Durability::MultiRegion
                && let Some(heads) = &line.heads
                && let Some(shard) = heads.shard
            {
                self.learn((id, shard), (heads.head.head_ver, Some(line.preview_ver)), started);
            }
            lines.push(line);
        }
        Ok((lines, true))
    }
}

/// The preview is checked separately, because a region can miss one change and receive the next.
fn is_current(line: &InboxLine, head: &KnownHead) -> bool {
    line.heads.as_ref().is_some_and(|heads| heads.head.head_ver >= head.ver)
        && Some(line.preview_ver) >= head.preview_ver
}

fn count_lines(from: &'static str, lines: usize) {
    metrics::counter!("hearth_inbox_entries_read_total", "source" => from).increment(lines as u64);
}
