//! Reads inbox lines from this region's rows where those are known to be current.

use std::num::NonZeroUsize;
use std::sync::Arc;

use store::{InboxLine, Store, StoreError};
use tokio::time::Instant;
use wire::stream::StoredHead;
use wire::{ConversationId, Durability, UserId};

use super::lookup::Lookup;
use super::{Heads, POLL_INTERVAL};

/// Maximum number of lines that a core keeps for badges.
pub(super) const CACHED_LINES_MAX: NonZeroUsize =
    NonZeroUsize::new(32_768).expect("the value is non-zero");

impl Heads {
    /// Returns the view of the store that reads at the shards' quorum, or only in this region.
    pub(crate) fn store(&self, needs_quorum: bool) -> &Arc<dyn Store> {
        if needs_quorum { &self.shared.store } else { &self.shared.local }
    }
}

impl Lookup {
    /// Returns a user's inbox lines in any order. Waits briefly for announced changes, and reads
    /// the lines that are not provably current at their shard's quorum. Also returns whether there
    /// were such lines.
    ///
    /// Every push needs the badge of a whole inbox. Read cursors only advance, so with `is_badge` a
    /// line without unread messages is not read again until its conversation changes.
    pub(crate) async fn inbox_lines(
        &mut self,
        user: &UserId,
        ids: &[ConversationId],
        is_badge: bool,
    ) -> Result<(Vec<InboxLine>, bool), StoreError> {
        self.add(ids).await;
        if !is_badge {
            return self.read_lines(user, ids.to_vec()).await;
        }
        let shared = self.heads.shared.clone();
        let (mut cached, mut missing) = (Vec::new(), Vec::new());
        for &id in ids {
            let line = shared.read_lines.lock().get(&(id, user.clone())).cloned();
            match line.filter(|line| self.is_current(line)) {
                Some(line) => cached.push(line),
                None => missing.push(id),
            }
        }
        let (lines, needs_quorum) = self.read_lines(user, missing).await?;
        // A single-region conversation can lose changes, and reuse their `ver`.
        let is_durable = |id: ConversationId| id.shard.durability == Durability::MultiRegion;
        for line in lines.iter().filter(|it| is_durable(it.conversation)) {
            if line.read_seq >= line.head_seq() {
                shared.read_lines.lock().put((line.conversation, user.clone()), line.clone());
            }
        }
        cached.extend(lines);
        Ok((cached, needs_quorum))
    }

    async fn read_lines(
        &mut self,
        user: &UserId,
        ids: Vec<ConversationId>,
    ) -> Result<(Vec<InboxLine>, bool), StoreError> {
        let mut lines = Vec::with_capacity(ids.len());
        let (mut expected, mut remote): (Vec<_>, Vec<_>) =
            ids.into_iter().partition(|id| self.vers(id).is_some());
        while !expected.is_empty() {
            let wanted = std::mem::take(&mut expected);
            let Ok(found) = self.heads.shared.local.inbox_lines(user, &wanted).await else {
                remote.extend(wanted);
                break;
            };
            for (id, line) in wanted.into_iter().zip(found) {
                if self.is_current(&line) {
                    lines.push(line);
                } else if self.vers(&id).is_some_and(|(_, arrival)| Instant::now() < arrival) {
                    expected.push(id);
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
        let found = self.heads.shared.store.inbox_lines(user, &remote).await?;
        self.report(found.iter().filter_map(stored_head).collect()).await;
        lines.extend(found);
        Ok((lines, true))
    }

    /// The preview is checked separately, because a region can miss one change and receive the next.
    fn is_current(&self, line: &InboxLine) -> bool {
        let Some(((ver, preview_ver), _)) = self.vers(&line.conversation) else { return false };
        line.heads.as_ref().is_some_and(|heads| heads.head.head_ver >= ver)
            && line.preview_ver >= preview_ver
    }
}

/// Returns the head of a line that was read at its quorum. For a single-region shard that is this
/// region, which may lag.
fn stored_head(line: &InboxLine) -> Option<StoredHead> {
    let (conversation, heads) = (line.conversation, line.heads.as_ref()?);
    let shard = heads.shard.filter(|shard| shard.durability == Durability::MultiRegion)?;
    Some(StoredHead { conversation, shard, vers: (heads.head.head_ver, line.preview_ver) })
}

fn count_lines(from: &'static str, lines: usize) {
    metrics::counter!("hearth_inbox_entries_read_total", "source" => from).increment(lines as u64);
}
