//! The index of files by owner and by conversation, for erasures and takeouts.
//!
//! An entry is written before the record names its target, and deleted afterwards. It may therefore
//! be stale, and readers check the record. A restore or an accepted loss can drop entries, so the
//! index is trusted again only after a [`rebuild`] in the new era.

use std::ops::Range;
use std::sync::Arc;

use futures_util::stream::BoxStream;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde::de::DeserializeOwned;
use service::{Table, Target};
use wire::command::Refusal;
use wire::{ConversationId, Era, Subject, TenantId, ZoneId};

use crate::record::{Record, Reference};
use crate::shared::{File, Shared};
use crate::storage::{COPIES, DUE_MARKERS, record_tables};

/// The table with the era in which each region last rebuilt the index, and the start of the names
/// of the index's own tables.
const TABLE: &str = "media/index";
const PAGE_ENTRIES: u16 = 500;
const CONCURRENT_TABLES_MAX: usize = 8;

/// One use of a file. Its key is `TARGET/MEDIA_ID/SEQ`, and its value is the seq, if it has one.
pub(crate) struct Entry {
    pub(crate) file: File,
    target: Target,
    pub(crate) seq: Option<u64>,
}

impl Entry {
    /// Returns the entries that a record needs.
    pub(crate) fn of_record(file: &File, record: &Record) -> Vec<Self> {
        let owner = Some(record.owner.clone()).filter(|owner| !owner.is_erased());
        let owner =
            owner.map(|it| Self { file: file.clone(), target: Target::User(it), seq: None });
        let uses = record.references.values().filter_map(|it| Self::of_reference(file, *it));
        uses.chain(owner).collect()
    }

    /// Returns `None` for a pending reference, which either becomes a posted one or lapses.
    pub(crate) fn of_reference(file: &File, reference: Reference) -> Option<Self> {
        let seq = match reference {
            Reference::Pending { .. } => return None,
            Reference::Posted { seq, .. } => Some(seq),
            Reference::Avatar { .. } => None,
        };
        let target = Target::Conversation(reference.conversation());
        Some(Self { file: file.clone(), target, seq })
    }

    pub(crate) async fn write(&self) -> Result<(), Refusal> {
        let (table, key) = self.place();
        table.put(&key, &self.seq).await
    }

    pub(crate) async fn delete(&self) -> Result<(), Refusal> {
        let (table, key) = self.place();
        table.delete(&key).await
    }

    /// Writes the entry of a record that was read earlier. If the owner has been erased since then,
    /// nothing else would delete their entry again.
    async fn write_if_missing(&self) -> Result<(), Refusal> {
        let (table, key) = self.place();
        if table.get::<Option<u64>>(&key).await?.is_some() {
            return Ok(());
        }
        self.write().await?;
        if let Target::User(owner) = &self.target
            && self.file.record().await?.is_none_or(|record| record.owner != *owner)
        {
            self.delete().await?;
        }
        Ok(())
    }

    fn place(&self) -> (Table, String) {
        let (table, prefix) = place(&self.file.shared, &self.file.tenant, &self.target);
        (table, format!("{prefix}{}/{}", self.file.id, self.seq.unwrap_or_default()))
    }
}

/// Returns the table and the key prefix of a target's entries. A listing reads every part of a
/// table, so the targets are spread over 256 tables.
fn place(shared: &Shared, tenant: &TenantId, target: &Target) -> (Table, String) {
    let (stripe, prefix) = match target {
        Target::User(user) => {
            (ConversationId::user_key(tenant, user)[1], format!("{}/", Subject::of(tenant, user)))
        }
        Target::Conversation(id) => (id.unique[1], format!("{id}/")),
    };
    (shared.context.table(tenant, &format!("{TABLE}/{stripe:02x}")), prefix)
}

/// Deletes the entries of deleted or expired messages.
pub(crate) async fn detach(
    file: &File,
    conversation: ConversationId,
    seqs: &Range<u64>,
) -> Result<(), Refusal> {
    let (table, prefix) = place(&file.shared, &file.tenant, &Target::Conversation(conversation));
    for (key, seq) in table.list::<Option<u64>>(&format!("{prefix}{}/", file.id)).await? {
        if seq.is_some_and(|seq| seqs.contains(&seq)) {
            table.delete(&key).await?;
        }
    }
    Ok(())
}

/// Streams the entries of a target. They cover at least the files that this region stores.
pub(crate) async fn entries(
    shared: &Arc<Shared>,
    zone: ZoneId,
    tenant: &TenantId,
    target: &Target,
) -> Result<BoxStream<'static, Result<Entry, Refusal>>, Refusal> {
    if unindexed_era(shared, zone, tenant).await?.is_some() {
        Box::pin(add_missing(shared, zone, tenant, Some(target))).await?;
    }
    let (table, prefix) = place(shared, tenant, target);
    let (shared, tenant, target) = (shared.clone(), tenant.clone(), target.clone());
    let entries = scan::<Option<u64>>(table, prefix).map(move |found| {
        let (key, seq) = found?;
        let file = shared.file(&tenant, key.split('/').nth(1).unwrap_or_default())?;
        Ok(Entry { file, target: target.clone(), seq })
    });
    Ok(entries.boxed())
}

/// Completes the index for this region's files, if the zone has entered a new era.
pub(crate) async fn rebuild(
    shared: &Arc<Shared>,
    zone: ZoneId,
    tenant: &TenantId,
) -> Result<(), Refusal> {
    let Some(era) = unindexed_era(shared, zone, tenant).await? else { return Ok(()) };
    add_missing(shared, zone, tenant, None).await?;
    shared.context.table(tenant, TABLE).put(&shared.context.node.region.0.to_string(), &era.0).await
}

async fn unindexed_era(
    Shared { context, .. }: &Shared,
    zone: ZoneId,
    tenant: &TenantId,
) -> Result<Option<Era>, Refusal> {
    let era = context.era(zone).await?;
    if era == Era(0) {
        return Ok(None);
    }
    let indexed =
        context.table(tenant, TABLE).get::<u8>(&context.node.region.0.to_string()).await?;
    Ok((indexed != Some(era.0)).then_some(era))
}

/// Reads the records of all files in this region, and adds the entries of one target or of all.
async fn add_missing(
    shared: &Arc<Shared>,
    zone: ZoneId,
    tenant: &TenantId,
    only: Option<&Target>,
) -> Result<(), Refusal> {
    let Some(storage) = shared.existing_storage(zone).await? else { return Ok(()) };
    // A file loses its marker only after it has a copy, so this order misses none.
    let mut tables = record_tables(storage, DUE_MARKERS, tenant).await?;
    tables.extend(record_tables(storage, COPIES, tenant).await?);
    let add = |name: String| async move {
        let mut records = scan::<Record>(shared.context.table(tenant, &name), String::new());
        while let Some((id, record)) = records.try_next().await? {
            for entry in Entry::of_record(&shared.file(tenant, &id)?, &record) {
                if only.is_none_or(|target| *target == entry.target) {
                    Box::pin(entry.write_if_missing()).await?;
                }
            }
        }
        Ok(())
    };
    stream::iter(tables).map(Ok).try_for_each_concurrent(CONCURRENT_TABLES_MAX, add).await
}

fn scan<T: DeserializeOwned + Send + 'static>(
    table: Table,
    prefix: String,
) -> BoxStream<'static, Result<(String, T), Refusal>> {
    let pages = stream::try_unfold(Some(None::<String>), move |next| {
        let (table, prefix) = (table.clone(), prefix.clone());
        async move {
            let Some(after) = next else { return Ok::<_, Refusal>(None) };
            let page = table.page::<T>(&prefix, after.as_deref(), PAGE_ENTRIES).await?;
            let next = page.get(usize::from(PAGE_ENTRIES) - 1).map(|(key, _)| Some(key.clone()));
            Ok(Some((stream::iter(page).map(Ok), next)))
        }
    });
    pages.try_flatten().boxed()
}
