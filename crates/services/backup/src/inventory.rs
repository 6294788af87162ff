//! Tracks the objects that the zone's tables refer to at the cut. A listing of the
//! storage cannot show that one of them is lost, or that the wrong storage is configured.
//!
//! A full backup reads the tables and an incremental one starts from its parent. Both then follow
//! the logs up to the cut. The stream `inventory` has the changes.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use compliance::inventory::{Item as Kept, checksums_key};
use conversation::log::LogFrame;
use data_encoding::HEXLOWER;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use media::inventory::{Headers, ReadyFile, ReadyObject};
use objects::ShortHash;
use serde::{Deserialize, Serialize};
use store::Store;
use topology::world::Zone;
use wire::change::{Event, Stored};
use wire::{ConversationId, ConversationKind, Position, ShardId, TenantId};

use crate::cut::ShardCut;
use crate::manifest::Backup;
use crate::segment::{Segment, Writer};
use crate::zone::{ZoneAccess, retry};

const CONCURRENT_TABLES_MAX: usize = 8;
const CONCURRENT_CHATS_MAX: usize = 64;

#[derive(PartialEq, Serialize, Deserialize)]
enum Item {
    File(ReadyFile),
    Compliance(Kept),
    ColdHistory { key: String, hash: ShortHash },
}

/// An object that at least one region should have.
pub(crate) struct Expected<'a> {
    pub(crate) key: &'a str,
    pub(crate) hash: Option<ShortHash>,
    /// The conversation and seq of a message with this object.
    pub(crate) message: Option<(ConversationId, u64)>,
    /// Whether the backup is complete without it. Takeouts and audit pages only repeat other data.
    /// A loss that is older than every backup is final, and must not mask new ones.
    pub(crate) is_optional: bool,
}

/// The objects of one table entry.
pub(crate) struct Named {
    pub(crate) service: &'static str,
    pub(crate) keys: Vec<String>,
    /// See [`Expected::is_optional`].
    pub(crate) is_optional: bool,
}

pub(crate) struct Inventory<'a> {
    /// The items by the tenant, table and key of their entry.
    items: BTreeMap<String, Item>,
    /// The items reflect each log before this position.
    positions: HashMap<ShardId, Position>,
    /// `None` if the inventory is not part of a new backup.
    changes: Option<Writer<'a>>,
    /// Without `changes`, the objects whose entries were written by the applied frames.
    pub(crate) touched: HashSet<String>,
    zone: &'a Zone,
}

impl<'a> Inventory<'a> {
    pub(crate) fn new(
        changes: Option<Writer<'a>>,
        positions: HashMap<ShardId, Position>,
        zone: &'a Zone,
    ) -> Self {
        Self { items: BTreeMap::new(), positions, changes, touched: HashSet::new(), zone }
    }

    /// Reads the inventory of a backup, without its tail.
    pub(crate) async fn of(backup: &Backup, zone: &'a Zone) -> anyhow::Result<Self> {
        let mut inventory = Self::new(None, HashMap::new(), zone);
        inventory.read_parent(backup).await?;
        Ok(inventory)
    }

    pub(crate) async fn read_parent(&mut self, parent: &Backup) -> anyhow::Result<()> {
        let mut changes = parent.read(|manifest| &manifest.inventory);
        while let Some((key, item)) = changes.next::<(String, Option<Item>)>().await? {
            self.set(key, item);
        }
        Ok(())
    }

    /// Reads all tables of the zone, and the lists of its cold history. `store` must decrypt rows.
    pub(crate) async fn read_tables(
        &mut self,
        zone: &ZoneAccess,
        store: &Arc<dyn Store>,
    ) -> anyhow::Result<()> {
        let store = &store.at(zone.region);
        let has_cold_history = zone.cold_revision().await? > 0;
        let classes: BTreeMap<_, _> =
            zone.shards().into_iter().map(|it| (it.durability, it)).collect();
        for like in classes.into_values() {
            let mut after = None;
            loop {
                let (mut ids, next) = retry(|| store.zone_conversations(like, after)).await?;
                if has_cold_history {
                    Box::pin(self.read_cold_history(store, ids.clone())).await?;
                }
                ids.retain(|id| id.kind == ConversationKind::Registry);
                let reads = stream::iter(ids).map(|id| retry(move || store.conversation(id)));
                let mut tables = reads.buffered(CONCURRENT_TABLES_MAX);
                while let Some(table) = tables.try_next().await? {
                    for row in table.filter(|it| it.closed.is_none()).unwrap_or_default().entries {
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

    async fn read_cold_history(
        &mut self,
        store: &Arc<dyn Store>,
        mut ids: Vec<ConversationId>,
    ) -> anyhow::Result<()> {
        ids.retain(|id| id.kind.is_chat());
        let reads =
            stream::iter(ids).map(|id| retry(move || cold_history::catalogue::active(store, id)));
        for object in reads.buffered(CONCURRENT_CHATS_MAX).try_concat().await? {
            let key = cold_history::object::key(&object);
            let hash = ShortHash::new(&HEXLOWER.encode(&object.sha256));
            let item = Some(Item::ColdHistory { key: key.clone(), hash });
            self.record(key, item).await?;
        }
        Ok(())
    }

    /// Applies the frames of a shard up to its cut. `store` must decrypt frames.
    pub(crate) async fn follow(
        &mut self,
        store: &Arc<dyn Store>,
        cut: &ShardCut,
    ) -> anyhow::Result<()> {
        let starts = &cut.lease.starts;
        let mut next = starts.bound(self.positions.insert(cut.shard, cut.end).unwrap_or_default());
        while next < cut.end.slot {
            let rows = cut.read(store, next).await?;
            let frames = rows.iter().map(LogFrame::from_row).collect::<Result<Vec<_>, _>>()?;
            Box::pin(self.apply_frames(&frames)).await?;
            next.0 += frames.len() as u64;
        }
        Ok(())
    }

    pub(crate) async fn apply_frames(&mut self, frames: &[LogFrame]) -> anyhow::Result<()> {
        let mut closed = BTreeMap::<TenantId, HashSet<[u8; 16]>>::new();
        for change in frames.iter().flat_map(|frame| &frame.changes) {
            if let Some(entry) = change.event.stored() {
                self.apply(entry).await?;
            } else if let Event::Closed(it) = &change.event
                && change.conversation.kind == ConversationKind::Registry
            {
                let tables = closed.entry(it.tenant.clone()).or_default();
                tables.insert(change.conversation.root().unique);
            }
        }
        for (tenant, tables) in &closed {
            self.remove_tables(tenant, tables).await?;
        }
        Ok(())
    }

    /// The erasure of a tenant closes its tables instead of deleting each entry.
    async fn remove_tables(
        &mut self,
        tenant: &TenantId,
        tables: &HashSet<[u8; 16]>,
    ) -> anyhow::Result<()> {
        let (prefix, mut removed) = (format!("{tenant}/"), Vec::new());
        for key in self.items.keys() {
            let Some(rest) = key.strip_prefix(&prefix) else { continue };
            // Both the name of a table and its keys can contain slashes.
            let mut names = rest.match_indices('/').map(|(end, _)| &rest[..end]);
            if names.any(|name| tables.contains(&ConversationId::table_key(tenant, name))) {
                removed.push(key.clone());
            }
        }
        for key in removed {
            self.record(key, None).await?;
        }
        Ok(())
    }

    async fn apply(&mut self, entry: &Stored) -> anyhow::Result<()> {
        let (key, item) = (key_of(entry), item_of(entry, self.zone));
        let item = if self.changes.is_some() {
            item.with_context(|| format!("the record of {key} is malformed"))?
        } else {
            // A restore cannot be refused for that.
            let item = item.unwrap_or_default();
            self.touched.extend(item.iter().flat_map(Item::keys));
            item
        };
        if self.items.get(&key) == item.as_ref() { Ok(()) } else { self.record(key, item).await }
    }

    async fn record(&mut self, key: String, item: Option<Item>) -> anyhow::Result<()> {
        if let Some(changes) = &mut self.changes {
            changes.push(&(&key, &item)).await?;
        }
        self.set(key, item);
        Ok(())
    }

    fn set(&mut self, key: String, item: Option<Item>) {
        match item {
            Some(item) => self.items.insert(key, item),
            None => self.items.remove(&key),
        };
    }

    pub(crate) fn objects(&self) -> Vec<Expected<'_>> {
        let now_ms = tasks::clock::unix_ms();
        let (mut holds, mut lost) = (HashSet::new(), HashSet::new());
        for item in self.items.values() {
            if let Item::Compliance(Kept::Hold { id }) = item {
                holds.insert(id);
            } else if let Item::Compliance(Kept::Lost { key, since_ms }) = item
                && Duration::from_millis(now_ms.saturating_sub(*since_ms)) > self.zone.backups_kept
            {
                lost.insert(key);
            }
        }
        let mut objects = Vec::new();
        for item in self.items.values() {
            match item {
                Item::File(file) => {
                    for ReadyObject { key, hash, .. } in &file.objects {
                        let (hash, message) = (Some(*hash), file.message);
                        objects.push(Expected { key, hash, message, is_optional: false });
                    }
                }
                Item::ColdHistory { key, hash } => {
                    objects.push(Expected {
                        key,
                        hash: Some(*hash),
                        message: None,
                        is_optional: false,
                    });
                }
                Item::Compliance(kept) => {
                    let (key, hash, is_optional) = match kept {
                        Kept::HeldObject { hold, key, hash } if holds.contains(hold) => {
                            (key, Some(*hash), lost.contains(key))
                        }
                        Kept::Takeout { key, hash, kept_until_ms } if now_ms < *kept_until_ms => {
                            (key, Some(*hash), true)
                        }
                        Kept::AuditPage { key } => (key, None, true),
                        Kept::Hold { .. }
                        | Kept::Lost { .. }
                        | Kept::HeldObject { .. }
                        | Kept::Takeout { .. } => {
                            continue;
                        }
                    };
                    objects.push(Expected { key, hash, message: None, is_optional });
                }
            }
        }
        objects
    }

    /// Returns the keys of the [objects](Self::objects), and of the checksums of takeouts.
    pub(crate) fn keys(&self) -> HashSet<String> {
        let mut keys: HashSet<_> = self.objects().iter().map(|it| it.key.to_owned()).collect();
        for item in self.items.values() {
            if let Item::Compliance(Kept::Takeout { key, .. }) = item
                && keys.contains(key)
            {
                keys.insert(checksums_key(key));
            }
        }
        keys
    }

    /// Returns the headers of the attachments and thumbnails, by their keys.
    pub(crate) fn headers(&self) -> HashMap<&str, &Headers> {
        let mut headers = HashMap::new();
        for item in self.items.values() {
            if let Item::File(file) = item {
                let objects = file.objects.iter();
                headers.extend(objects.filter_map(|it| Some((&*it.key, it.headers.as_ref()?))));
            }
        }
        headers
    }

    pub(crate) async fn finish(self) -> anyhow::Result<Vec<Segment>> {
        let Some(changes) = self.changes else { return Ok(Vec::new()) };
        changes.finish().await
    }
}

impl Item {
    fn keys(&self) -> Vec<String> {
        match self {
            Self::File(file) => file.objects.iter().map(|object| object.key.clone()).collect(),
            Self::ColdHistory { key, .. }
            | Self::Compliance(Kept::HeldObject { key, .. } | Kept::AuditPage { key }) => {
                vec![key.clone()]
            }
            Self::Compliance(Kept::Takeout { key, .. }) => vec![key.clone(), checksums_key(key)],
            Self::Compliance(Kept::Hold { .. } | Kept::Lost { .. }) => Vec::new(),
        }
    }
}

/// Identifies a table entry within its zone.
pub(crate) fn key_of(entry: &Stored) -> String {
    format!("{}/{}/{}", entry.tenant, entry.table, entry.key)
}

fn item_of(entry: &Stored, zone: &Zone) -> serde_json::Result<Option<Item>> {
    if media::inventory::is_record(entry) {
        Ok(media::inventory::ready_file(entry, zone.is_encrypted)?.map(Item::File))
    } else {
        Ok(compliance::inventory::item(entry)?.map(Item::Compliance))
    }
}

/// Returns the objects that a table entry names, if it is valid and has any.
pub(crate) fn named_by(entry: &Stored, zone: &Zone) -> Option<Named> {
    let item = item_of(entry, zone).ok()??;
    let service = if matches!(item, Item::File(_)) { "media" } else { "compliance" };
    let is_optional =
        matches!(item, Item::Compliance(Kept::Takeout { .. } | Kept::AuditPage { .. }));
    Some(Named { service, keys: item.keys(), is_optional })
}
