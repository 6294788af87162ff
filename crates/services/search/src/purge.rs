//! Removes deleted, edited and expired messages from a zone's index files on demand.
//!
//! The embedded engine rewrites the affected segments. An OpenSearch index is replaced instead,
//! because its merges retain deleted documents for peer recovery.

use std::sync::Arc;
use std::time::Duration;

use tasks::clock::unix_ms;
use tokio::time::{Instant, sleep};
use wire::command::Refusal;
use wire::{ErrorCode, ShardId, Slot};

use crate::feed::REPLACE_KEY;
use crate::index::{Index, search_unavailable};
use crate::zone::Zone;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns when no index file contains anything that was hidden before the call.
pub(crate) async fn run(zone: &Zone) -> Result<(), Refusal> {
    let (context, started_ms) = (&zone.feed.context, unix_ms());
    let ends = context.log_ends(zone.feed.zone).await?;
    let mut replacing = None;
    loop {
        let index = caught_up(zone, &ends).await?;
        let (successor, tainted_since_ms) = {
            let progress = index.progress.borrow();
            (progress.successor, progress.tainted_since_ms)
        };
        if successor.is_some() || has_other_generations(zone, &index).await? {
            sleep(POLL_INTERVAL * 4).await;
        } else if zone.engine.is_local() {
            return rewrite_segments(&index).await;
        } else if tainted_since_ms.is_none_or(|since_ms| since_ms >= started_ms) {
            return Ok(());
        } else if replacing.replace(index.generation) == Some(index.generation) {
            sleep(POLL_INTERVAL).await;
        } else {
            context.zone_table(zone.feed.zone).put(REPLACE_KEY, &index.generation).await?;
        }
    }
}

/// Returns the serving index once its indexer has read the logs up to `ends`.
async fn caught_up(zone: &Zone, ends: &[(ShardId, Slot)]) -> Result<Arc<Index>, Refusal> {
    let deadline = Instant::now() + CATCH_UP_TIMEOUT;
    while Instant::now() < deadline {
        let index = zone.index().await?;
        let has_read = ends.iter().all(|(shard, end)| {
            index.progress.borrow().followed.get(shard).copied().unwrap_or_default() >= *end
        });
        if has_read && index.progress.has_changed().is_ok() {
            return Ok(index);
        }
        sleep(POLL_INTERVAL).await;
    }
    Err(Refusal::new(ErrorCode::HomeUnavailable, "the search index is behind the log"))
}

async fn has_other_generations(zone: &Zone, index: &Index) -> Result<bool, Refusal> {
    let generations = zone.engine.generations().await.map_err(|_| search_unavailable())?;
    let has_others = generations.iter().any(|it| *it != index.generation);
    if has_others && !generations.contains(&index.generation) {
        // Another node has replaced the shared index. The indexer opens the new one on restart.
        index.damaged.notify_one();
    }
    Ok(has_others)
}

async fn rewrite_segments(index: &Index) -> Result<(), Refusal> {
    let requested = Some(Instant::now());
    while index.progress.borrow().purged_as_of < requested {
        index.progress.has_changed().map_err(|_| search_unavailable())?;
        index.purge_requested.notify_one();
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
