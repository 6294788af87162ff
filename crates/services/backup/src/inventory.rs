//! Tracks the files and legal holds that the zone's tables refer to at the cut. A listing of the
//! storage cannot show that one of them is lost, or that the wrong storage is configured.
//!
//! A full backup reads the tables and an incremental one starts from its parent. Both then follow
//! the logs up to the cut. The stream `inventory` has the changes.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use conversation::log::LogFrame;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use media::inventory::ReadyFile;
use serde::{Deserialize, Serialize};
use service::legal_holds;
use store::Store;
use wire::change::Stored;
use wire::{ConversationKind, Position, ShardId};

use crate::cut::{LogChanged, ShardCut, read_page};
use crate::manifest::Backup;
use crate::segment::{Segment, Writer};
use crate::zone::{ZoneAccess, retry};

const CONCURRENT_TABLES_MAX: usize = 8;

#[derive(PartialEq, Serialize, Deserialize)]
enum Item {
    File(ReadyFile),
    Hold,
}

pub(crate) struct Inventory<'a> {
    /// The items by the key of their table entry.
    items: BTreeMap<String, Item>,
    /// The items reflect each log before this position.
    positions: HashMap<ShardId, Position>,
    changes: Writer<'a>,
}

impl<'a> Inventory<'a> {
    pub(crate) fn new(changes: Writer<'a>, positions: HashMap<ShardId, Position>) -> Self {
        Self { items: BTreeMap::new(), positions, changes }
    }

    pub(crate) async fn read_parent(&mut self, parent: &Backup) -> anyhow::Result<()> {
        let mut changes = parent.read(|manifest| &manifest.inventory);
        while let Some((key, item)) = changes.next::<(String, Option<Item>)>().await? {
            self.set(key, item);
        }
        Ok(())
    }

    /// Reads all tables of the zone. `store` must decrypt rows.
    pub(crate) async fn read_tables(
        &mut self,
        zone: &ZoneAccess,
        store: &Arc<dyn Store>,
    ) -> anyhow::Result<()> {
        let store = &store.at(zone.region);
        let classes: BTreeMap<_, _> =
            zone.shards().into_iter().map(|it| (it.durability, it)).collect();
        for like in classes.into_values() {
            let mut after = None;
            loop {
                let (mut ids, next) = retry(|| store.zone_conversations(like, after)).await?;
                ids.retain(|id| id.kind == ConversationKind::Registry);
                let reads = stream::iter(ids).map(|id| retry(move || store.conversation(id)));
                let mut tables = reads.buffered(CONCURRENT_TABLES_MAX);
                while let Some(table) = tables.try_next().await? {
                    for row in table.unwrap_or_default().entries {
                        self.apply(&row.stored).await?;
                    }
                }
                after = next;
                if after.is_none() {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Applies the frames of a shard up to its cut. `store` must decrypt frames.
    pub(crate) async fn follow(
        &mut self,
        store: &Arc<dyn Store>,
        cut: &ShardCut,
    ) -> anyhow::Result<()> {
        let (replica, starts) = (store.at(cut.source), &cut.lease.starts);
        let mut next = starts.bound(self.positions.insert(cut.shard, cut.end).unwrap_or_default());
        while next < cut.end.slot {
            let (rows, _) = read_page(&*replica, cut.shard, starts, next).await?;
            ensure!(!rows.is_empty(), LogChanged(cut.shard));
            for row in rows.iter().filter(|row| row.at.slot < cut.end.slot) {
                let frame = LogFrame::from_row(row)?;
                for entry in frame.changes.iter().filter_map(|change| change.event.stored()) {
                    self.apply(entry).await?;
                }
                next = frame.slot.next();
            }
        }
        Ok(())
    }

    async fn apply(&mut self, entry: &Stored) -> anyhow::Result<()> {
        let key = entry.key.as_str();
        let item = if media::inventory::is_record(entry) {
            let file = media::inventory::ready_file(entry);
            file.with_context(|| format!("the record of {key} is malformed"))?.map(Item::File)
        } else if entry.table == legal_holds::TABLE && key.starts_with(legal_holds::HOLD_PREFIX) {
            entry.value.as_ref().map(|_| Item::Hold)
        } else {
            return Ok(());
        };
        if self.items.get(key) != item.as_ref() {
            self.changes.push(&(key, &item)).await?;
            self.set(key.to_owned(), item);
        }
        Ok(())
    }

    fn set(&mut self, key: String, item: Option<Item>) {
        match item {
            Some(item) => self.items.insert(key, item),
            None => self.items.remove(&key),
        };
    }

    pub(crate) fn files(&self) -> impl Iterator<Item = &ReadyFile> {
        self.items.values().filter_map(|item| match item {
            Item::File(file) => Some(file),
            Item::Hold => None,
        })
    }

    pub(crate) fn has_holds(&self) -> bool {
        self.items.values().any(|item| *item == Item::Hold)
    }

    pub(crate) async fn finish(self) -> anyhow::Result<Vec<Segment>> {
        self.changes.finish().await
    }
}
