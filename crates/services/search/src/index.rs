//! One generation of a zone's index, shared by queries and its indexer.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};
use wire::command::Refusal;
use wire::{ErrorCode, ShardId, Slot};

use crate::engine::{EngineError, Rank, Reader, Request};

/// A query does not wait for documents that arrived less than this long before it.
const STALE_AFTER: Duration = Duration::from_millis(250);
/// Maximum time for which a query waits for an up-to-date index before it responds with
/// `complete: false`.
pub(crate) const REFRESH_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Index {
    pub(crate) generation: u64,
    reader: Arc<dyn Reader>,
    /// The indexer's progress. The channel closes when the indexer ends.
    pub(crate) progress: watch::Receiver<Progress>,
    /// Requests that the indexer commit soon.
    pub(crate) commit_requested: Notify,
    /// Requests that the indexer purge now, if it has anything to purge.
    pub(crate) purge_requested: Notify,
    /// Notifies the indexer that a query found the index damaged.
    pub(crate) damaged: Notify,
}

#[derive(Default)]
pub(crate) struct Progress {
    /// The next slot to read in each shard, including uncommitted progress.
    pub(crate) followed: HashMap<ShardId, Slot>,
    /// The arrival time of the oldest uncommitted document.
    pub(crate) pending_since: Option<Instant>,
    /// Whether the index has reached the end of every log at least once.
    pub(crate) has_caught_up: bool,
    /// The index counts as lagging until this time, because it has filled a batch with old frames.
    pub(crate) behind_until: Option<Instant>,
    /// The generation that must replace this index.
    pub(crate) successor: Option<u64>,
    /// Whether the index was built with other settings, so that queries can miss its terms.
    pub(crate) has_outdated_terms: bool,
    /// The documents that were replaced before this time have been purged.
    pub(crate) purged_as_of: Option<Instant>,
    /// When the index was started, in Unix milliseconds, if it [is
    /// tainted](crate::checkpoint::Checkpoint::is_tainted).
    pub(crate) tainted_since_ms: Option<u64>,
}

impl Index {
    pub(crate) fn new(
        generation: u64,
        reader: Arc<dyn Reader>,
        progress: watch::Receiver<Progress>,
    ) -> Self {
        Self {
            generation,
            reader,
            progress,
            commit_requested: Notify::new(),
            purge_requested: Notify::new(),
            damaged: Notify::new(),
        }
    }

    /// Waits briefly for pending documents to be committed. Returns whether the index is up to
    /// date.
    pub(crate) async fn refresh(&self) -> bool {
        let current = async {
            self.wait_for(|progress| progress.has_caught_up).await && self.flush(STALE_AFTER).await
        };
        timeout(REFRESH_TIMEOUT, current).await == Ok(true)
            && !self.progress.borrow().has_outdated_terms
            && self.progress.borrow().behind_until.is_none_or(|until| until < Instant::now())
    }

    /// Waits until all documents that are currently at least `age` old have been committed.
    pub(crate) async fn flush(&self, age: Duration) -> bool {
        let now = Instant::now();
        self.commit_requested.notify_one();
        self.wait_for(|progress| progress.pending_since.is_none_or(|since| since + age > now)).await
    }

    /// Waits until the condition holds. Returns `false` if the indexer has ended.
    pub(crate) async fn wait_for(&self, condition: impl FnMut(&Progress) -> bool) -> bool {
        self.progress.has_changed().is_ok()
            && self.progress.clone().wait_for(condition).await.is_ok()
    }

    pub(crate) async fn search(&self, request: Arc<Request>) -> Result<Vec<Rank>, Refusal> {
        self.reader.search(request).await.map_err(|error| {
            tracing::warn!(%error, generation = self.generation, "search failed");
            if let EngineError::Damaged(_) = error {
                self.damaged.notify_one();
            }
            search_unavailable()
        })
    }
}

pub(crate) fn search_unavailable() -> Refusal {
    let refusal = Refusal::new(ErrorCode::HomeUnavailable, "search is temporarily unavailable");
    Refusal { retry_after_ms: Some(1_000), ..refusal }
}
