//! One generation of a zone's index, as queries and its indexer share it.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};
use wire::command::Refusal;
use wire::{ErrorCode, ShardId, Slot};

use crate::engine::{EngineError, Rank, Reader, Request};

/// A query does not wait for documents that arrived so shortly before it.
const STALE_AFTER: Duration = Duration::from_millis(250);
/// A query waits this long for a current index, then answers `complete: false`.
pub(crate) const REFRESH_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Index {
    pub(crate) generation: u64,
    reader: Arc<dyn Reader>,
    /// Closed when the indexer has ended.
    pub(crate) progress: watch::Receiver<Progress>,
    /// Asks the indexer to commit soon.
    pub(crate) asked: Notify,
    /// Tells the indexer that a query has met damage.
    pub(crate) damaged: Notify,
}

#[derive(Default)]
pub(crate) struct Progress {
    /// The next slot of each shard, committed or not.
    pub(crate) followed: HashMap<ShardId, Slot>,
    /// When the oldest uncommitted document arrived.
    pub(crate) pending_since: Option<Instant>,
    /// It has once reached the end of every log.
    pub(crate) has_caught_up: bool,
    /// Until then it counts as behind: it has filled a batch with old frames.
    pub(crate) behind_until: Option<Instant>,
    /// The generation that must replace it.
    pub(crate) successor: Option<u64>,
}

impl Index {
    pub(crate) fn new(
        generation: u64,
        reader: Arc<dyn Reader>,
        progress: watch::Receiver<Progress>,
    ) -> Self {
        Self { generation, reader, progress, asked: Notify::new(), damaged: Notify::new() }
    }

    /// Waits a moment for pending documents. Returns whether the index is current.
    pub(crate) async fn refresh(&self) -> bool {
        let current = async {
            self.until(|progress| progress.has_caught_up).await && self.flush(STALE_AFTER).await
        };
        timeout(REFRESH_TIMEOUT, current).await == Ok(true)
            && self.progress.borrow().behind_until.is_none_or(|until| until < Instant::now())
    }

    /// Waits until the documents are committed that have waited for `age` by now.
    pub(crate) async fn flush(&self, age: Duration) -> bool {
        let now = Instant::now();
        self.asked.notify_one();
        self.until(|progress| progress.pending_since.is_none_or(|since| since + age > now)).await
    }

    /// False when the indexer has ended.
    pub(crate) async fn until(&self, holds: impl FnMut(&Progress) -> bool) -> bool {
        self.progress.has_changed().is_ok() && self.progress.clone().wait_for(holds).await.is_ok()
    }

    pub(crate) async fn search(&self, request: Arc<Request>) -> Result<Vec<Rank>, Refusal> {
        self.reader.search(request).await.map_err(|error| {
            tracing::warn!(%error, generation = self.generation, "search failed");
            if let EngineError::Damaged(_) = error {
                self.damaged.notify_one();
            }
            not_now()
        })
    }
}

pub(crate) fn not_now() -> Refusal {
    let refusal = Refusal::new(ErrorCode::HomeUnavailable, "search is unavailable now");
    Refusal { retry_after_ms: Some(1_000), ..refusal }
}
