//! Supervises a zone's index. Restarts a failed indexer from its checkpoint, deletes a damaged
//! index, and builds a successor while the current index keeps serving.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use service::pools::FairSemaphore;
use tasks::Backoff;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use wire::command::Refusal;
use wire::{TenantId, UserId};

use crate::engine::{Engine, EngineError, unavailable};
use crate::feed::Feed;
use crate::index::{Index, REFRESH_TIMEOUT, search_unavailable};
use crate::indexer::{self, Indexing};

const RESTART_MIN: Duration = Duration::from_millis(500);
const RESTART_MAX: Duration = Duration::from_secs(20);
/// Time for which a replaced index is kept for running queries and for other nodes that share it.
const REMOVE_AFTER: Duration = Duration::from_secs(20);

pub(crate) struct Zone {
    pub(crate) feed: Feed,
    pub(crate) engine: Box<dyn Engine>,
    /// One permit for each search that runs in the engine.
    pub(crate) turns: FairSemaphore<TenantId, UserId>,
    /// The index that serves queries. It keeps serving while its indexer is down.
    serving: watch::Sender<Option<Arc<Index>>>,
}

impl Zone {
    pub(crate) fn start(
        feed: Feed,
        engine: Box<dyn Engine>,
        turns: FairSemaphore<TenantId, UserId>,
    ) -> Arc<Self> {
        let zone = Arc::new(Self { feed, engine, turns, serving: watch::Sender::new(None) });
        zone.feed.context.tasks.spawn_until_stop("search index", Arc::clone(&zone).supervise());
        zone
    }

    pub(crate) async fn index(&self) -> Result<Arc<Index>, Refusal> {
        let mut serving = self.serving.subscribe();
        let opened = timeout(REFRESH_TIMEOUT, serving.wait_for(Option::is_some)).await;
        opened.ok().and_then(|index| index.ok()?.clone()).ok_or_else(search_unavailable)
    }

    async fn supervise(self: Arc<Self>) {
        let mut backoff = Backoff::new(RESTART_MIN, RESTART_MAX);
        loop {
            let started = Instant::now();
            let Err(error) = self.serve().await;
            let zone = self.feed.zone_name.to_string();
            tracing::warn!(%error, zone, "search indexer failed, restarting from its checkpoint");
            metrics::counter!("hearth_search_failures_total", "zone" => zone).increment(1);
            if started.elapsed() > RESTART_MAX {
                backoff.reset();
            }
            backoff.pause().await;
            // Wait for a failed disk to recover, because its mount point may be empty until then.
            while self.engine.is_local() && self.feed.disk_fault().is_some() {
                sleep(RESTART_MIN).await;
            }
        }
    }

    async fn serve(&self) -> Result<Infallible, EngineError> {
        let mut generations = self.engine.generations().await?;
        generations.sort_unstable();
        let (mut index, mut indexing) = self.open(generations.first().map_or(0, |it| *it)).await?;
        // Resume an interrupted rebuild.
        let mut unfinished = generations.last().copied().filter(|it| *it > index.generation);
        loop {
            self.serving.send_replace(Some(Arc::clone(&index)));
            let successor = async {
                self.remove_before(index.generation).await?;
                if unfinished.is_none() {
                    index.wait_for(|progress| progress.successor.is_some()).await;
                }
                let generation = unfinished.take().or(index.progress.borrow().successor);
                let generation =
                    generation.ok_or_else(|| unavailable("the indexer has stopped"))?;
                self.build(generation.max(index.generation + 1)).await
            };
            (index, indexing) = tokio::select! {
                error = indexing => return Err(error),
                built = successor => built?,
            };
        }
    }

    async fn open(&self, generation: u64) -> Result<(Arc<Index>, Indexing), EngineError> {
        let open = || indexer::open(&self.feed, &*self.engine, generation);
        let opened = open().await;
        let Err(EngineError::Damaged(why)) = &opened else { return opened };
        let zone = &*self.feed.zone_name;
        tracing::warn!(why, zone, generation, "search index is damaged, rebuilding it");
        self.engine.remove(generation).await?;
        open().await
    }

    async fn build(&self, generation: u64) -> Result<(Arc<Index>, Indexing), EngineError> {
        let zone = &*self.feed.zone_name;
        tracing::info!(zone, generation, "rebuilding the search index");
        let (index, mut indexing) = self.open(generation).await?;
        tokio::select! {
            error = &mut indexing => return Err(error),
            true = index.wait_for(|progress| progress.has_caught_up) => {}
        }
        tracing::info!(zone, generation, "search index rebuilt");
        Ok((index, indexing))
    }

    async fn remove_before(&self, serving: u64) -> Result<(), EngineError> {
        for old in self.engine.generations().await?.into_iter().filter(|it| *it < serving) {
            sleep(REMOVE_AFTER).await;
            self.engine.remove(old).await?;
        }
        Ok(())
    }
}
