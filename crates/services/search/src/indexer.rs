//! Batches the feed's documents and commits them together with their cursors.
//!
//! A commit costs many fsyncs, so commits are infrequent unless a query is waiting, and an idle
//! index makes none.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, OptionFuture, join_all};
use store::Mark;
use tasks::Backoff;
use tasks::clock::unix_ms;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use wire::{ShardId, Slot};

use crate::checkpoint::Checkpoint;
use crate::document::Document;
use crate::engine::{Engine, EngineError, Opened, Purge, Writer, unavailable};
use crate::feed::{Feed, Step};
use crate::index::{Index, Progress};

/// Minimum interval between two commits requested by queries.
const COMMIT_INTERVAL_MIN: Duration = Duration::from_millis(500);
/// Maximum time for which a document stays uncommitted when there are no queries.
const COMMIT_AFTER: Duration = Duration::from_secs(10);
/// Idle time after which an index releases its threads and files.
const RELEASE_AFTER: Duration = Duration::from_secs(15);
/// A batch of this size is committed immediately.
const BATCH_BYTES: usize = 4 << 20;
/// Size charged per document in addition to its text. Each frame is charged the same, which bounds
/// the replay after a restart.
const ITEM_BYTES: usize = 128;
/// An index that lags further behind the logs than this is not up to date.
const LAG_MAX: Duration = Duration::from_secs(3);
const PURGE_RETRY_S_MAX: u32 = 60;

/// A future that feeds an index while it is polled. It completes only with an error.
pub(crate) type Indexing = BoxFuture<'static, EngineError>;

pub(crate) async fn open(
    feed: &Feed,
    engine: &dyn Engine,
    generation: u64,
) -> Result<(Arc<Index>, Indexing), EngineError> {
    let Opened { reader, writer, checkpoint } = engine.open(generation).await?;
    // Commit a rebuilt index even if it has no documents, because it must exist before the old one
    // is removed.
    let pending_since = (checkpoint.is_none() && generation > 0).then(Instant::now);
    let fingerprint = feed.config.fingerprint();
    let mut checkpoint = match checkpoint {
        Some(text) => {
            Checkpoint::check(&text, Some(feed.context.mesh_id))?;
            Checkpoint::parse(&text)?
        }
        None => Checkpoint::new(feed.context.mesh_id, generation, fingerprint.clone(), unix_ms()),
    };
    checkpoint.check_start(unix_ms());
    let has_outdated_terms = !checkpoint.check_fingerprint(&fingerprint);
    let followed = feed.shards.iter().filter_map(|&it| Some((it, checkpoint.cursor(it)?.slot)));
    let (followed, successor) = (followed.collect(), checkpoint.successor);
    let tainted_since_ms = checkpoint.is_tainted.then_some(checkpoint.begun_ms);
    let progress = Progress {
        followed,
        pending_since,
        successor,
        has_outdated_terms,
        tainted_since_ms,
        ..Progress::default()
    };
    let progress = watch::Sender::new(progress);
    let index = Arc::new(Index::new(generation, reader, progress.subscribe()));
    let catching_up = catch_up(feed.clone(), Arc::clone(&index), progress.clone());
    let indexer = Indexer {
        feed: feed.clone(),
        index: Arc::clone(&index),
        progress,
        writer,
        is_local: engine.is_local(),
        checkpoint,
        batch: Batch::default(),
        committed_at: Instant::now(),
        release_at: None,
        purge: None,
        purge_started_at: Instant::now(),
        next_purge_at_ms: None,
    };
    let indexing = async {
        let Err(error) = tokio::try_join!(indexer.run(), catching_up);
        error
    };
    Ok((index, Box::pin(indexing)))
}

struct Indexer {
    feed: Feed,
    index: Arc<Index>,
    progress: watch::Sender<Progress>,
    writer: Box<dyn Writer>,
    is_local: bool,
    /// The checkpoint as of the end of the current batch.
    checkpoint: Checkpoint,
    batch: Batch,
    committed_at: Instant,
    release_at: Option<Instant>,
    purge: Option<Purge>,
    purge_started_at: Instant,
    /// The purge deadline for revisions that arrived after the running purge started.
    next_purge_at_ms: Option<u64>,
}

#[derive(Default)]
struct Batch {
    documents: Vec<Document>,
    bytes: usize,
    /// Whether a query has arrived since the last commit.
    is_commit_requested: bool,
    /// The age of the batch's last frame when it arrived.
    lag: Duration,
}

impl Indexer {
    async fn run(mut self) -> Result<Infallible, EngineError> {
        let mut steps = self.feed.follow(&self.checkpoint);
        loop {
            let (commit_at, purge_at) = (self.commit_at(), self.purge_at());
            let is_purging = self.purge.is_some();
            tokio::select! {
                Some(step) = steps.recv(), if self.batch.bytes < BATCH_BYTES => self.add_to_batch(step),
                () = sleep_until_some(commit_at) => self.commit().await?,
                () = self.index.commit_requested.notified() => {
                    self.batch.is_commit_requested = true;
                    self.release_at = Some(Instant::now() + RELEASE_AFTER);
                }
                () = self.index.purge_requested.notified(), if !is_purging => self.advance_purge().await?,
                () = self.index.damaged.notified() => return Err(unavailable("a query found the index damaged")),
                () = sleep_until_some(purge_at), if !is_purging => {
                    self.commit().await?;
                    (self.next_purge_at_ms, self.purge_started_at) = (None, Instant::now());
                    self.purge = Some(self.writer.purge().await?);
                }
                Some(result) = OptionFuture::from(self.purge.as_mut()) => self.finish_purge(result).await?,
                () = sleep_until_some(self.release_at), if !is_purging => {
                    (self.release_at, self.batch.is_commit_requested) = (None, false);
                    self.writer.release().await?;
                }
            }
        }
    }

    fn commit_at(&self) -> Option<Instant> {
        if self.batch.bytes >= BATCH_BYTES {
            return Some(self.committed_at);
        }
        let since = self.progress.borrow().pending_since?;
        let earliest = self.committed_at + COMMIT_INTERVAL_MIN;
        Some(if self.batch.is_commit_requested { earliest } else { since + COMMIT_AFTER })
    }

    fn purge_at(&self) -> Option<Instant> {
        let remaining_ms = self.checkpoint.purge_at_ms?.checked_sub(unix_ms());
        // A longer wait comes from a clock that was ahead.
        let remaining_ms = remaining_ms.filter(|ms| {
            !conversation::dates::is_future(*ms, u64::from(self.feed.config.purge_after_s) * 1_000)
        });
        Some(
            remaining_ms.map_or(self.committed_at, |ms| Instant::now() + Duration::from_millis(ms)),
        )
    }

    /// Makes a scheduled purge due now.
    async fn advance_purge(&mut self) -> Result<(), EngineError> {
        // The logs have been trimmed, so a restart with older cursors would scan the whole zone.
        if self.batch.bytes > 0 && self.feed.disk_fault().is_none() {
            self.commit().await?;
        }
        match &mut self.checkpoint.purge_at_ms {
            Some(due_ms) => *due_ms = 0,
            None => self.progress.send_modify(|it| it.purged_as_of = Some(Instant::now())),
        }
        Ok(())
    }

    fn add_to_batch(&mut self, step: Step) {
        let now_ms = unix_ms();
        self.checkpoint.check_start(now_ms);
        self.checkpoint.advance(step.shard, step.cursor, step.ts_ms);
        // A request from the future precedes the correction of the clock, and every new index reads it.
        if step.requests_rebuild && !conversation::dates::is_future(step.ts_ms, now_ms) {
            self.checkpoint.request_rebuild(step.ts_ms);
        }
        if !self.is_local && step.replaces == Some(self.index.generation) {
            self.checkpoint.successor.get_or_insert(self.index.generation + 1);
        }
        step.floors.iter().for_each(|floor| self.writer.raise_floor(*floor));
        if step.revises || !step.floors.is_empty() {
            // The cursor stays at 0 while a new index reads a trimmed log from the projections,
            // which contain only the current text.
            self.checkpoint.is_tainted |=
                step.cursor.slot > Slot(0) || step.ts_ms >= self.checkpoint.begun_ms;
            let due_ms = now_ms + u64::from(self.feed.config.purge_after_s) * 1_000;
            self.checkpoint.purge_at_ms.get_or_insert(due_ms);
            self.next_purge_at_ms.get_or_insert(due_ms);
        }
        self.progress.send_if_modified(|progress| {
            progress.followed.insert(step.shard, step.cursor.slot);
            progress.tainted_since_ms =
                self.checkpoint.is_tainted.then_some(self.checkpoint.begun_ms);
            if !step.documents.is_empty() || !step.floors.is_empty() {
                progress.pending_since.get_or_insert_with(Instant::now);
            }
            // Notify watchers only of a new successor. None of them waits for these changes to the
            // fields above.
            let successor = self.checkpoint.successor;
            std::mem::replace(&mut progress.successor, successor) != successor
        });
        self.batch.bytes += ITEM_BYTES * (1 + step.floors.len());
        for document in step.documents {
            self.batch.lag = Duration::from_millis(now_ms.saturating_sub(step.ts_ms));
            self.batch.bytes += ITEM_BYTES + document.text.len();
            self.batch.documents.push(document);
        }
    }

    async fn commit(&mut self) -> Result<(), EngineError> {
        if let Some(reason) = self.feed.disk_fault().filter(|_| self.is_local) {
            return Err(unavailable(reason));
        }
        let Batch { documents, bytes, lag, .. } = std::mem::take(&mut self.batch);
        let count = documents.len() as u64;
        let checkpoint = serde_json::to_string(&self.checkpoint).map_err(unavailable)?;
        self.writer.commit(documents, checkpoint).await?;
        let now = Instant::now();
        (self.committed_at, self.release_at) = (now, Some(now + RELEASE_AFTER));
        self.progress.send_modify(|progress| {
            progress.pending_since = None;
            progress.behind_until = (bytes >= BATCH_BYTES && lag > LAG_MAX).then(|| now + LAG_MAX);
        });
        let zone = self.feed.zone_name.to_string();
        metrics::counter!("hearth_search_documents_total", "zone" => zone.clone()).increment(count);
        metrics::gauge!("hearth_search_lag_seconds", "zone" => zone).set(lag);
        Ok(())
    }

    async fn finish_purge(&mut self, result: Result<(), EngineError>) -> Result<(), EngineError> {
        self.purge = None;
        self.checkpoint.purge_at_ms = self.next_purge_at_ms;
        let zone = self.feed.zone_name.to_string();
        if let Err(error) = result {
            // An ordinary merge may have consumed one of the purge's segments.
            tracing::warn!(%error, zone, "search purge failed, retrying");
            let pause_s = self.feed.config.purge_after_s.clamp(1, PURGE_RETRY_S_MAX);
            self.checkpoint.purge_at_ms = Some(unix_ms() + u64::from(pause_s) * 1_000);
            return self.commit().await;
        }
        // Wait for ordinary merges, which may still use the old files. The commit then deletes them.
        self.writer.release().await?;
        self.commit().await?;
        metrics::counter!("hearth_search_purges_total", "zone" => zone).increment(1);
        self.progress.send_modify(|it| it.purged_as_of = Some(self.purge_started_at));
        Ok(())
    }
}

async fn sleep_until_some(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => pending().await,
    }
}

/// Sets [`Progress::has_caught_up`] once the index has reached the end of all logs. The logs grow
/// during a long pass, so such a pass is followed by another.
async fn catch_up(
    feed: Feed,
    index: Arc<Index>,
    progress: watch::Sender<Progress>,
) -> Result<(), EngineError> {
    loop {
        let started = Instant::now();
        join_all(feed.shards.iter().map(|shard| wait_for_log_end(&feed, &index, *shard))).await;
        if started.elapsed() < LAG_MAX {
            break;
        }
    }
    if progress.borrow().pending_since.is_some() {
        index.flush(Duration::ZERO).await;
    }
    progress.send_modify(|progress| progress.has_caught_up = true);
    Ok(())
}

/// Waits until the index has read everything that this region currently knows to be committed. A
/// fork may lower that position during the wait.
async fn wait_for_log_end(feed: &Feed, index: &Index, shard: ShardId) {
    let (store, mut end) = (feed.context.store.local(), Slot(u64::MAX));
    let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(500));
    loop {
        if let Ok(mark) = store.mark(shard, &Mark::Committed).await {
            end = end.min(mark.unwrap_or_default().slot);
        }
        if index.progress.borrow().followed.get(&shard).copied().unwrap_or_default() >= end {
            return;
        }
        backoff.pause().await;
    }
}
