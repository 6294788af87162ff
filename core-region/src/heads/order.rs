//! Orders an inbox by the announced times of last messages, so that a page reads only its own lines.

use std::collections::BTreeMap;
use std::time::Duration;

use conversation::inbox::search::Search;
use futures_util::future::try_join_all;
use store::StoreError;
use wire::{ConversationId, Durability, RegionId, ShardId};

use super::Heads;

/// Number of times that are read concurrently.
const TIMES_PER_READ: usize = 128;
/// After this time, the search continues with whole lines, which may not need the owner's region.
const TIMES_TIMEOUT: Duration = Duration::from_secs(1);

impl Heads {
    /// Calls [`Search::heads_to_read`] with the times that are known.
    pub(crate) fn heads_to_read(&self, search: &mut Search) -> Vec<ConversationId> {
        let state = self.shared.state.lock();
        let mut covered = BTreeMap::new();
        search.heads_to_read(|id| {
            let (ts_ms, shard) = state.known.last_message_ms(id)?;
            let is_covered = || self.shared.is_covered(&state, &shard);
            covered.entry(shard).or_insert_with(is_covered).then_some(ts_ms)
        })
    }

    /// Returns the time of a conversation's last message, if it is known.
    pub(crate) fn last_message_ms(&self, id: &ConversationId) -> Option<u64> {
        let (ts_ms, shard) = self.shared.state.lock().known.last_message_ms(id)?;
        self.covers(&shard).then_some(ts_ms)
    }

    /// Reads the times that are unknown, which announcements then keep current. Returns whether all
    /// reads succeeded.
    pub(crate) async fn learn_times(&self, mut ids: Vec<ConversationId>) -> bool {
        ids.retain(|id| self.last_message_ms(id).is_none());
        for ids in ids.chunks(TIMES_PER_READ) {
            let reads: Vec<_> = ids.iter().map(|id| self.learn_time(*id)).collect();
            if !matches!(tokio::time::timeout(TIMES_TIMEOUT, try_join_all(reads)).await, Ok(Ok(_)))
            {
                return false;
            }
            // The embedded store reads without yielding, which would delay the lease renewals.
            tokio::task::yield_now().await;
        }
        true
    }

    async fn learn_time(&self, id: ConversationId) -> Result<(), StoreError> {
        let started = self.now();
        let mut shard = id.shard;
        // The second read follows a move.
        for _ in 0..2 {
            let Some(region) = self.serving_region(&shard) else { break };
            let loaded = self.shared.store.at(region).last_activity(id).await?;
            let location = loaded.location(id);
            shard = location.placement.shard;
            // The rows of a single-region shard are current only in the region that serves it.
            let is_current = shard.durability == Durability::MultiRegion
                || self.serving_region(&shard) == Some(region);
            if location.arrived && is_current {
                let ts_ms = loaded.last_message.map_or(0, |last| last.ts_ms);
                self.shared.state.lock().known.learn_time(id, shard, ts_ms, started);
                break;
            }
        }
        Ok(())
    }

    fn serving_region(&self, shard: &ShardId) -> Option<RegionId> {
        let region = self.shared.state.lock().known.source(shard)?.region;
        self.covers(shard).then_some(region)
    }
}
