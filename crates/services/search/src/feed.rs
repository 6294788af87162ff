//! Follows all shards of a zone, and turns their frames into documents.

use std::sync::Arc;
use std::time::Duration;

use conversation::log::LogFrame;
use futures_util::StreamExt as _;
use service::Site;
use tasks::Backoff;
use tokio::sync::mpsc;
use wire::change::{Change, Event};
use wire::{Durability, Position, ShardId};

use crate::checkpoint::Checkpoint;
use crate::config::Config;
use crate::document::Document;
use crate::words::Language;

/// A write to this table orders a rebuild. The log takes it to every node, also to one that is down now.
pub(crate) const REBUILD_TABLE: &str = "search/rebuild";
/// Frames that wait for the indexer. With more, the logs are not read on.
const STEPS_MAX: usize = 32;

/// What one frame means to an index.
pub(crate) struct Step {
    pub(crate) shard: ShardId,
    pub(crate) cursor: Position,
    pub(crate) ts_ms: u64,
    pub(crate) documents: Vec<Document>,
    /// Whether it edits or deletes a message.
    pub(crate) revises: bool,
    pub(crate) orders_rebuild: bool,
}

#[derive(Clone)]
pub(crate) struct Feed {
    pub(crate) site: Site,
    pub(crate) config: Arc<Config>,
    pub(crate) zone_name: Arc<str>,
    pub(crate) shards: Arc<[ShardId]>,
}

impl Feed {
    pub(crate) fn new(site: &Site, config: &Arc<Config>, zone: &topology::world::Zone) -> Self {
        let shards = site.world.all_shards().into_iter().filter(|it| it.zone == zone.id).collect();
        let zone_name = zone.name.as_str().into();
        Self { site: site.clone(), config: Arc::clone(config), zone_name, shards }
    }

    /// One task for each shard, until the receiver is dropped.
    pub(crate) fn follow(&self, from: &Checkpoint) -> mpsc::Receiver<Step> {
        let (sender, steps) = mpsc::channel(STEPS_MAX);
        for &shard in self.shards.iter() {
            let (feed, sender) = (self.clone(), sender.clone());
            let mut frames = self.site.follow(shard, from.cursor(shard));
            self.site.tasks.spawn_until_stop("search feed", async move {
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

    /// Why this region's store takes no writes. An index beside it must leave it the reserve.
    pub(crate) fn disk_trouble(&self) -> Option<String> {
        let local = self.shards.iter().find(|shard| shard.durability == Durability::Region)?;
        self.site.store.refuses(*local)
    }

    async fn step(&self, shard: ShardId, frame: &LogFrame, cursor: Position) -> Step {
        let (mut documents, mut revises, mut orders_rebuild) = (Vec::new(), false, false);
        for change in &frame.changes {
            revises |= matches!(change.event, Event::Revised(_));
            orders_rebuild |=
                matches!(&change.event, Event::Stored(it) if it.table == REBUILD_TABLE);
            let Some(mut document) = Document::of(change, self.config.language) else { continue };
            if !self.config.languages.is_empty() {
                document.language = self.language_of(change).await;
            }
            documents.push(document);
        }
        Step { shard, cursor, ts_ms: frame.ts_ms, documents, revises, orders_rebuild }
    }

    async fn language_of(&self, change: &Change) -> Language {
        let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(10));
        for _ in 0..6 {
            match self.site.tenant_of(change).await {
                Ok(tenant) => return self.config.language_of(&tenant),
                Err(_) => backoff.pause().await,
            }
        }
        // A fork may have taken the conversation. Only its stems are wrong then.
        let conversation = change.conversation;
        tracing::warn!(%conversation, "tenant unknown, indexing in the default language");
        self.config.language
    }
}
