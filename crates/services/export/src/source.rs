//! Reads all shards of a zone from the store and merges them into one stream of batches.
//!
//! A conversation that moves has changes in two logs. The reader of the new shard waits at
//! `MovedIn` until the reader of the old shard has passed `MovedOut`. Readers cannot deadlock,
//! because each `MovedOut` was committed before its `MovedIn`. A trimmed log is not rebuilt in that
//! order, so its reader sends the missing earlier changes itself.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use futures_util::future::select_all;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use lru::LruCache;
use serde::{Deserialize, Serialize};
use service::{TailedFrame, follow};
use store::Store;
use tasks::{Backoff, Tasks, retry};
use tokio::sync::{mpsc, watch};
use topology::World;
use wire::change::{Change, Event, Recorded};
use wire::{ConversationId, Position, ShardId, TenantId, ZoneId};

use crate::backlog::Backlog;
use crate::cursors::Cursors;
use crate::record::Record;

/// Maximum number of batches queued for the sink. While the queue is full, no log is read.
const BATCHES_AHEAD_MAX: usize = 256;
const CHANGES_PER_READ: u64 = 256;
/// Capacity of each shard's LRU cache from conversation to tenant.
const TENANTS_CACHED: NonZeroUsize = NonZeroUsize::new(16_384).expect("the value is non-zero");
/// Time for a deletion that was acknowledged just before the start to reach the projections.
const PROJECTION_DELAY: Duration = Duration::from_millis(500);
const LOOKUP_BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
/// Maximum wait for a change to be projected. A failover may have discarded the change, so the log
/// is read again after the timeout.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(60);

/// The records of one log frame. Often empty.
#[derive(Debug, Serialize, Deserialize)]
pub struct Batch {
    pub(crate) shard: ShardId,
    /// The position after the frame.
    pub(crate) cursor: Position,
    pub(crate) records: Vec<Record>,
}

/// The reason why the log currently cannot be read. No state has changed.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct SourceError(pub String);

/// Provides the log of a zone to an export.
#[boxed_async]
pub trait Source: Send + Sync {
    /// Streams all batches after the given cursors. The stream ends if the connection to the source
    /// is lost.
    ///
    /// # Errors
    /// Fails if the source is unreachable.
    async fn open(&self, from: &Cursors) -> Result<BoxStream<'static, Batch>, SourceError>;
}

/// A source that reads a zone's log from the store.
#[derive(Clone)]
pub struct ZoneLog {
    pub world: Arc<World>,
    pub zone: ZoneId,
    /// The store as seen from one of the zone's regions.
    pub store: Arc<dyn Store>,
    /// The task group for the readers. They stop with the group, or when their stream is dropped.
    pub tasks: Tasks,
}

#[boxed_async]
impl Source for ZoneLog {
    async fn open(&self, from: &Cursors) -> Result<BoxStream<'static, Batch>, SourceError> {
        let shards = self.world.all_shards().into_iter().filter(|shard| shard.zone == self.zone);
        let sent: SentCursors =
            shards.map(|shard| (shard, watch::Sender::new(from.get(shard)))).collect();
        let (out, mut batches) = mpsc::channel(BATCHES_AHEAD_MAX);
        let zones = self.world.zones.iter().map(|zone| (zone.id, zone.active_regions().collect()));
        let store = service::with_shared_polls(self.store.clone(), zones.collect(), &self.tasks);
        let (log, opened_ms) = (Self { store, ..self.clone() }, tasks::clock::unix_ms());
        self.tasks.spawn_until_stop("export", async move {
            tokio::time::sleep(PROJECTION_DELAY).await;
            let mut readers = Vec::new();
            for &shard in sent.keys() {
                let tenants = LruCache::sparse(TENANTS_CACHED);
                readers.push(Box::pin(
                    Reader { log: &log, shard, sent: &sent, tenants, opened_ms }.run(&out),
                ));
            }
            tokio::select! {
                _ = select_all(readers) => {}
                () = out.closed() => {}
            }
        });
        Ok(stream::poll_fn(move |context| batches.poll_recv(context)).boxed())
    }
}

/// For each shard, the cursor of the last batch sent to the stream.
type SentCursors = BTreeMap<ShardId, watch::Sender<Position>>;

struct Reader<'a> {
    log: &'a ZoneLog,
    shard: ShardId,
    sent: &'a SentCursors,
    tenants: LruCache<ConversationId, Option<TenantId>>,
    /// Frames from before this time are exported in their current form.
    opened_ms: u64,
}

impl Reader<'_> {
    async fn run(mut self, out: &mpsc::Sender<Batch>) {
        while let Err(error) = self.read(out).await {
            tracing::warn!(shard = %self.shard, %error, "export failed to read the shard, retrying from its cursor");
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    async fn read(&mut self, out: &mpsc::Sender<Batch>) -> Result<(), SourceError> {
        let (shard, sent) = (self.shard, &self.sent[&self.shard]);
        let from = *sent.borrow();
        let mut frames = follow(self.log.store.clone(), shard, Some(from), &self.log.tasks);
        let mut backlog = Backlog::new(self.log.store.clone(), shard);
        while let Some(TailedFrame { frame, cursor }) = frames.next().await {
            let is_rebuilt = cursor.slot != frame.slot.next();
            let is_backlog = is_rebuilt || frame.ts_ms <= self.opened_ms;
            if !is_backlog {
                backlog.clear();
            }
            let mut records = Vec::new();
            for change in &frame.changes {
                // The other conversation kinds contain push tokens, webhook secrets and private
                // settings.
                if !change.conversation.kind.is_chat() {
                    continue;
                }
                if let Event::MovedIn(moved) = &change.event {
                    if is_rebuilt {
                        Box::pin(self.send_earlier(change, moved.from, &mut backlog, out)).await?;
                    } else {
                        self.until_moved_out(change, moved.from).await?;
                    }
                }
                records.extend(self.record(change, is_backlog.then_some(&mut backlog)).await?);
            }
            if out.send(Batch { shard, cursor, records }).await.is_err() {
                break;
            }
            sent.send_replace(cursor);
        }
        Ok(())
    }

    async fn record(
        &mut self,
        change: &Change,
        backlog: Option<&mut Backlog>,
    ) -> Result<Option<Record>, SourceError> {
        let Some(tenant) = self.tenant_of(change).await? else { return Ok(None) };
        let current = match backlog {
            Some(backlog) => backlog.current(change).await,
            None => Ok(None),
        };
        let current = current.map_err(|error| SourceError(error.to_string()))?;
        Ok(Some(Record::new(&self.log.world, tenant, current.as_ref().unwrap_or(change))))
    }

    /// Sends the changes before a move that the other readers have yet to send. A cursor does not
    /// advance during a rebuild, so two shards being rebuilt would deadlock if they waited instead.
    async fn send_earlier(
        &mut self,
        moved_in: &Change,
        from: ShardId,
        backlog: &mut Backlog,
        out: &mpsc::Sender<Batch>,
    ) -> Result<(), SourceError> {
        let (shard, cursor) = (self.shard, *self.sent[&self.shard].borrow());
        let mut ver = self.last_sent_ver(moved_in, from).await?;
        while ver + 1 < moved_in.ver {
            let count = CHANGES_PER_READ.min(moved_in.ver - 1 - ver);
            let mut records = Vec::new();
            for (_, change) in self.page(moved_in.conversation, ver, count).await? {
                records.extend(self.record(&change, Some(&mut *backlog)).await?);
            }
            if out.send(Batch { shard, cursor, records }).await.is_err() {
                break;
            }
            ver += count;
        }
        Ok(())
    }

    /// Returns the last change before a move from `shard` that any reader has sent, or 0.
    async fn last_sent_ver(
        &self,
        moved_in: &Change,
        mut shard: ShardId,
    ) -> Result<u64, SourceError> {
        let mut ver = moved_in.ver - 1;
        while ver > 0 {
            let count = CHANGES_PER_READ.min(ver);
            ver -= count;
            for (at, change) in self.page(moved_in.conversation, ver, count).await?.iter().rev() {
                let is_sent = self.sent.get(&shard).is_none_or(|it| has_passed(*it.borrow(), *at));
                if is_sent || shard == self.shard {
                    return Ok(change.ver);
                }
                if let Event::MovedIn(moved) = &change.event {
                    shard = moved.from;
                }
            }
        }
        Ok(0)
    }

    async fn until_moved_out(&self, moved_in: &Change, from: ShardId) -> Result<(), SourceError> {
        let (moved_out, _) = self.wait_projected(moved_in.conversation, moved_in.ver - 1).await?;
        if let Some(sent) = self.sent.get(&from) {
            // Cannot fail, because the sender outlives this wait.
            let _ = sent.subscribe().wait_for(|sent| has_passed(*sent, moved_out)).await;
        }
        Ok(())
    }

    /// Returns the tenant of a change, or `None` if the conversation has not been created yet. The
    /// history of a direct conversation may start with blocks.
    async fn tenant_of(&mut self, change: &Change) -> Result<Option<TenantId>, SourceError> {
        let id = change.conversation;
        let mut tenant = tenant_if_created(change);
        // Bypass the cache for `MovedIn`: the conversation may have been created while it was in
        // another shard.
        if tenant.is_none()
            && !matches!(change.event, Event::MovedIn(_))
            && let Some(cached) = self.tenants.get(&id)
        {
            return Ok(cached.clone());
        }
        // The erasure of a group or channel removes its first change, but keeps its tenant.
        if tenant.is_none() && id.kind.has_roles() {
            let rows = self.log.store.conversation(id).await;
            let rows = rows.map_err(|error| SourceError(error.to_string()))?;
            tenant = rows.and_then(|rows| rows.facts).map(|facts| facts.tenant);
        }
        let mut earlier = 1..change.ver;
        while tenant.is_none()
            && let Some(ver) = earlier.next()
        {
            tenant = tenant_if_created(&self.wait_projected(id, ver).await?.1);
        }
        self.tenants.put(id, tenant.clone());
        Ok(tenant)
    }

    /// Waits until a change is projected and returns it with its position in the log.
    async fn wait_projected(
        &self,
        id: ConversationId,
        ver: u64,
    ) -> Result<(Position, Recorded), SourceError> {
        Ok(self.page(id, ver - 1, 1).await?.remove(0))
    }

    /// Like [`Self::wait_projected`], for exactly `count` changes.
    async fn page(
        &self,
        id: ConversationId,
        after_ver: u64,
        count: u64,
    ) -> Result<Vec<(Position, Recorded)>, SourceError> {
        let read = || async move {
            let found = self.log.store.placed_changes(id, after_ver, count as usize).await;
            let found = found.map_err(|error| SourceError(error.to_string()))?;
            let next_ver = after_ver + found.len() as u64 + 1;
            if next_ver <= after_ver + count {
                return Err(SourceError(format!("change {next_ver} of {id} is not projected")));
            }
            Ok(found)
        };
        retry::within(LOOKUP_TIMEOUT, LOOKUP_BACKOFF, |_: &SourceError| true, read).await
    }
}

fn has_passed(cursor: Position, at: Position) -> bool {
    cursor.epoch >= at.epoch && cursor.slot > at.slot
}

fn tenant_if_created(change: &Change) -> Option<TenantId> {
    if let Event::Created(created) = &change.event { Some(created.tenant.clone()) } else { None }
}
