//! Follows all shards of a zone and converts their frames to documents.

mod tenants;

use std::sync::Arc;
use std::time::Duration;

use conversation::log::LogFrame;
use futures_util::StreamExt as _;
use service::ServiceContext;
use service::pools::queue;
use store::{StoreError, WriteKind};
use tasks::Backoff;
use tokio::sync::mpsc;
use wire::change::{Change, Event};
use wire::{Durability, Position, ShardId, ZoneId};

use crate::checkpoint::Checkpoint;
use crate::config::Config;
use crate::document::{Document, Floor};
use tenants::Tenants;

/// A write to this key of the zone's table makes all nodes replace the OpenSearch index whose
/// generation is the value.
pub(crate) const REPLACE_KEY: &str = "search/replace";
/// Maximum number of frames queued for the indexer. While the queue is full, the logs are not read.
const STEPS_MAX: usize = 32;

/// The effect of one frame on an index.
pub(crate) struct Step {
    pub(crate) shard: ShardId,
    pub(crate) cursor: Position,
    pub(crate) ts_ms: u64,
    pub(crate) documents: Vec<Document>,
    pub(crate) floors: Vec<Floor>,
    /// See [`REPLACE_KEY`].
    pub(crate) replaces: Option<u64>,
    /// Whether the frame edits or deletes a message.
    pub(crate) revises: bool,
    pub(crate) requests_rebuild: bool,
}

#[derive(Clone)]
pub(crate) struct Feed {
    pub(crate) context: ServiceContext,
    pub(crate) config: Arc<Config>,
    pub(crate) zone: ZoneId,
    pub(crate) zone_name: Arc<str>,
    pub(crate) shards: Arc<[ShardId]>,
    tenants: Arc<Tenants>,
}

impl Feed {
    pub(crate) fn new(
        context: &ServiceContext,
        config: &Arc<Config>,
        zone: &topology::world::Zone,
    ) -> Self {
        let shards =
            context.world.all_shards().into_iter().filter(|it| it.zone == zone.id).collect();
        let zone_name = zone.name.as_str().into();
        Self {
            context: context.clone(),
            config: Arc::clone(config),
            zone: zone.id,
            zone_name,
            shards,
            tenants: Arc::new(Tenants::new(context.store.clone())),
        }
    }

    /// Starts one task per shard. The tasks run until the returned receiver is dropped.
    pub(crate) fn follow(&self, from: &Checkpoint) -> mpsc::Receiver<Step> {
        let (sender, steps) = queue::channel("search_indexer", STEPS_MAX);
        for &shard in self.shards.iter() {
            let (feed, sender) = (self.clone(), sender.clone());
            let mut frames = self.context.follow(shard, from.cursor(shard));
            self.context.tasks.spawn_until_stop("search feed", async move {
                let forward = async {
                    while let Some(followed) = frames.next().await {
                        let step = feed.step(shard, &followed.frame, followed.cursor).await;
                        let Ok(()) = sender.send(step).await else { return };
                    }
                };
                tokio::select! {
                    () = forward => {}
                    () = sender.closed() => {}
                }
            });
        }
        steps
    }

    /// Returns the reason why this region's store rejects writes, if it does. An index on the same
    /// disk may use only part of the reserve, which it needs because a purge waits for it.
    pub(crate) fn disk_fault(&self) -> Option<String> {
        let local = ShardId { durability: Durability::Region, ..*self.shards.first()? };
        self.context.store.rejects_writes(local, WriteKind::Essential)
    }

    async fn step(&self, shard: ShardId, frame: &LogFrame, cursor: Position) -> Step {
        let (mut documents, mut revises, mut requests_rebuild) = (Vec::new(), false, false);
        let (mut floors, mut replaces) = (Vec::new(), None);
        for change in &frame.changes {
            let conversation = change.conversation;
            floors.extend(
                self.first_seq(change).await.map(|first_seq| Floor { conversation, first_seq }),
            );
            if let Some(stored) = change.event.stored()
                && stored.key == REPLACE_KEY
                && self.context.world.zone_table_id(self.zone) == Some(conversation)
            {
                replaces = stored.value.as_ref().and_then(|it| serde_json::from_slice(it).ok());
            }
            revises |= matches!(change.event, Event::Revised(_));
            requests_rebuild |=
                change.event.stored().is_some_and(|it| it.table == service::SEARCH_REBUILD_TABLE);
            if conversation.kind.is_chat() && matches!(change.event, Event::Created(_)) {
                // Cache the tenant, so that the first messages need not wait for the projection.
                self.tenants.get(change, shard, cursor).await;
            }
            let Some(mut document) = Document::from_change(change, self.config.language) else {
                continue;
            };
            document.tenant = self.tenants.get(change, shard, cursor).await;
            if let Some(tenant) = &document.tenant {
                document.language = self.config.language_of(tenant);
            }
            documents.push(document);
        }
        Step {
            shard,
            cursor,
            ts_ms: frame.ts_ms,
            documents,
            floors,
            replaces,
            revises,
            requests_rebuild,
        }
    }

    /// Returns the floor that a change sets.
    async fn first_seq(&self, change: &Change) -> Option<u64> {
        if let Event::Expired(expired) = &change.event {
            return Some(expired.first_seq);
        }
        if let Event::Closed(_) = change.event {
            return change.conversation.kind.is_chat().then_some(u64::MAX);
        }
        let Event::MovedOut(_) = change.event else { return None };
        // The new shard's log may have been read first, so apply its floor again.
        let backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
        let read = || self.context.store.conversation(change.conversation);
        let rows = tasks::retry::forever(backoff, |_: &StoreError| true, read).await.ok()??;
        Some(if rows.closed.is_some() { u64::MAX } else { rows.first_seq() }).filter(|it| *it > 1)
    }
}
