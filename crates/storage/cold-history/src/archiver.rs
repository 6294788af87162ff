//! Maintains the objects of a zone. Every operation needs all of its regions, can be interrupted at
//! any point, and can run on several nodes at once.

mod loss;
mod replicas;
mod rewrite;

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use boxed_async::boxed_async;
use bytes::Bytes;
use conversation::dates;
use conversation::projection::{ColdObjectRow, ColdState, MessageRow, Partition};
use store::{Store, StoreError};
use tasks::clock::unix_ms;
use tokio::time::Instant;
use wire::command::Refusal;
use wire::limits::{HISTORY_PAGE_MAX, SEQS_PER_BUCKET};
use wire::{ConversationId, Position, RegionId};

use self::replicas::Replicas;
use self::rewrite::Bucket;
use crate::catalogue::{self, Revision};
use crate::{Target, copies, object};

/// The row of a retired object is kept this long, so that a stalled archiver cannot activate it.
const RETIRED_KEPT_MS: u64 = 7 * 24 * 60 * 60 * 1_000;
/// An archiver of this age no longer waits for backups, so that they cannot prevent a purge.
const YIELDING_TIME_MAX: Duration = Duration::from_secs(12 * 3_600);

/// After any of these errors, every row is still readable and the operation can be repeated.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("cannot store {key} in region {}: {reason}", region.0)]
    Storage { key: String, region: RegionId, reason: String },
    #[error("no copy of cold history is readable: {}", .0.join(", "))]
    Unreadable(Vec<String>),
    #[error("an object of {0} does not decode to the rows that it was made of")]
    Encoding(ConversationId),
    #[error("another node is changing the objects of {0}")]
    Conflict(ConversationId),
    #[error("change {ver} of {conversation} is missing")]
    MissingChange { conversation: ConversationId, ver: u64 },
    #[error(
        "{0} is newer than the database: it belongs to another copy of this mesh, or to lost data"
    )]
    NewerObject(String),
    #[error("{0} may be the only copy of its rows, but the database has lost its record")]
    UnlistedObject(String),
    #[error("older objects are kept, because they may be the last copies: {0}")]
    LastCopies(StoreError),
}

/// The state of a conversation whose scrubs have finished.
#[derive(Clone, Copy, Debug)]
pub struct Chat {
    pub id: ConversationId,
    /// The messages before this seq have expired, or were erased with the conversation.
    pub first_seq: u64,
    /// No frame before this stamp is projected again. Only the rows of such frames are deleted.
    pub settled_before: Position,
}

pub struct Archiver {
    store: Arc<dyn Store>,
    revision: Revision,
    regions: Vec<RegionId>,
    replicas: Replicas,
    target: Arc<dyn Target>,
    yields_until: Instant,
    moved_rows: AtomicU64,
    lost_messages: AtomicU64,
}

impl Archiver {
    /// The store of `revision` must have the [`layer`](crate::layer()).
    #[must_use]
    pub fn new(revision: Revision, regions: Vec<RegionId>, target: Arc<dyn Target>) -> Self {
        let store = revision.store.clone();
        let replicas = Replicas::new(&*store, &regions);
        let yields_until = Instant::now() + YIELDING_TIME_MAX;
        Self {
            store,
            revision,
            regions,
            replicas,
            target,
            yields_until,
            moved_rows: AtomicU64::new(0),
            lost_messages: AtomicU64::new(0),
        }
    }

    /// Returns the number of rows that this archiver has deleted from the store.
    #[must_use]
    pub fn moved_rows(&self) -> u64 {
        self.moved_rows.load(Ordering::Relaxed)
    }

    async fn raise_revision(&self) -> Result<u64, StoreError> {
        self.revision.raise(self.yields_until).await
    }

    /// Retires every object that has a replaced or removed value, and finishes interrupted work.
    ///
    /// # Errors
    /// Fails if such an object may still be active.
    pub async fn refresh(&self, chat: &Chat) -> Result<(), ArchiveError> {
        let objects = self.replicas.reconcile(chat.id, catalogue::all_keys()).await?;
        for (first, objects) in by_bucket(&objects) {
            Bucket { archiver: self, chat, first }.update(objects).await?;
        }
        let is_obsolete = |object: &&ColdObjectRow| match object.state {
            ColdState::Retired { since_ms } => unix_ms().abs_diff(since_ms) > RETIRED_KEPT_MS,
            ColdState::Pending | ColdState::Active => false,
        };
        let removals = objects.iter().filter(is_obsolete).map(catalogue::removal).collect();
        Ok(self.replicas.write(chat.id, removals).await?)
    }

    /// Returns the first seqs of the full buckets that have no object and end before `before_ms`.
    /// The newest page stays in the store, whatever its age.
    ///
    /// # Errors
    /// Fails if the store is unavailable.
    pub async fn due(
        &self,
        chat: &Chat,
        head_seq: u64,
        before_ms: u64,
    ) -> Result<Vec<u64>, ArchiveError> {
        let archived = by_bucket(&catalogue::active(&self.store, chat.id).await?);
        let mut due = Vec::new();
        for bucket in 0..head_seq.saturating_sub(HISTORY_PAGE_MAX.into()) / SEQS_PER_BUCKET {
            let first = bucket * SEQS_PER_BUCKET + 1;
            let last = Partition::last_of_bucket(first);
            if archived.contains_key(&first) || last < chat.first_seq {
                continue;
            }
            // The next message must be old too, so that no fork can make a cold one the last.
            let mut next = self.store.messages(chat.id, last + 1, last + 1).await?;
            if next.is_empty() {
                // An accepted loss may have removed it.
                let end = Partition::last_of_bucket(last + 1);
                next = self.store.messages(chat.id, last + 2, end).await?;
            }
            match next.first() {
                Some(change) if change.ts_ms < before_ms => due.push(first),
                // A message with a future date is at least as old as the last one.
                Some(change) if dates::is_future(change.ts_ms, unix_ms()) => {
                    let last = self.store.messages(chat.id, head_seq, head_seq).await?;
                    due.extend(last.iter().any(|it| it.ts_ms < before_ms).then_some(first));
                }
                Some(_) => break,
                None => {}
            }
        }
        Ok(due)
    }

    /// Moves the rows of a bucket that is [due](Self::due).
    ///
    /// # Errors
    /// Fails if a region's store or storage is unavailable.
    pub async fn archive(&self, chat: &Chat, first: u64) -> Result<(), ArchiveError> {
        let bucket = Bucket { archiver: self, chat, first };
        bucket.update(bucket.objects().await?).await
    }

    /// Reads one copy of each of a conversation's objects.
    ///
    /// # Errors
    /// Fails if the store is unavailable, or with all objects that no region can supply.
    pub async fn verify(&self, id: ConversationId) -> Result<(), ArchiveError> {
        self.for_each_object(id, |object| async move {
            copies::fetch(&*self.target, &object).await?;
            Ok(())
        })
        .await
    }

    /// Replaces a region's missing and damaged copies of a conversation's objects.
    ///
    /// # Errors
    /// Fails if the storage is unavailable, or with all objects that no region can supply.
    pub async fn repair(&self, id: ConversationId, region: RegionId) -> Result<(), ArchiveError> {
        self.for_each_object(id, |object| async move { self.repair_copy(&object, region).await })
            .await
    }

    /// Continues after an unreadable object, so that the error names all of them.
    async fn for_each_object<F: Future<Output = Result<(), ArchiveError>>>(
        &self,
        id: ConversationId,
        visit: impl Fn(ColdObjectRow) -> F,
    ) -> Result<(), ArchiveError> {
        let mut unreadable = Vec::new();
        for object in catalogue::active(&self.store, id).await? {
            match visit(object).await {
                Err(ArchiveError::Store(StoreError::ColdUnavailable { detail })) => {
                    unreadable.push(detail);
                }
                result => result?,
            }
        }
        if unreadable.is_empty() { Ok(()) } else { Err(ArchiveError::Unreadable(unreadable)) }
    }

    async fn repair_copy(
        &self,
        object: &ColdObjectRow,
        region: RegionId,
    ) -> Result<(), ArchiveError> {
        if self.target.is_intact(region, object).await.map_err(failed(object, region))? {
            return Ok(());
        }
        let bytes = copies::fetch(&*self.target, object).await?;
        self.put_verified(region, object, bytes).await?;
        tracing::warn!(
            key = object::key(object),
            region = region.0,
            "replaced a copy of cold history"
        );
        metrics::counter!("hearth_cold_history_repairs_total").increment(1);
        Ok(())
    }

    /// Selects the objects to delete. `names` is a listing of the conversation's
    /// [directory](object::directory). An object is pending before it is written, so one that was
    /// listed and has no row is never activated.
    ///
    /// # Errors
    /// Fails if a region is unavailable, the store has never known one of the objects, or no copy
    /// of an object that replaces one is readable.
    pub async fn garbage(
        &self,
        id: ConversationId,
        mut names: Vec<String>,
    ) -> Result<Vec<String>, ArchiveError> {
        let objects = self.replicas.reconcile(id, catalogue::all_keys()).await?;
        let used: HashSet<String> =
            objects.iter().filter(|it| !catalogue::is_retired(it)).map(object::name).collect();
        names.retain(|name| object::revision_of(name).is_some() && !used.contains(name));
        if names.is_empty() {
            return Ok(names);
        }
        let revision = self.revision.read().await?;
        let listed: HashSet<String> = objects.iter().map(object::name).collect();
        for name in &names {
            if listed.contains(name) {
                continue;
            }
            let path = format!("{}/{name}", object::directory(id));
            if object::revision_of(name) > Some(revision) {
                return Err(ArchiveError::NewerObject(path));
            }
            if self.is_only_copy(id, name).await? {
                return Err(ArchiveError::UnlistedObject(path));
            }
        }
        let starts = names.iter().filter_map(|name| object::start_of(name));
        let buckets: HashSet<u64> = starts.map(Partition::first_of_bucket).collect();
        let is_successor = |object: &&ColdObjectRow| {
            catalogue::is_active(object)
                && buckets.contains(&Partition::first_of_bucket(object.first))
        };
        for object in objects.iter().filter(is_successor) {
            copies::fetch(&*self.target, object).await.map_err(ArchiveError::LastCopies)?;
        }
        self.raise_revision().await?;
        Ok(names)
    }

    /// Returns whether the rows of an unlisted object should exist, but are nowhere else.
    #[boxed_async]
    async fn is_only_copy(&self, id: ConversationId, name: &str) -> Result<bool, StoreError> {
        let Some(first) = object::start_of(name) else { return Ok(false) };
        let rows = self.store.conversation(id).await?.unwrap_or_default();
        if rows.closed.is_some() || first < rows.first_seq() {
            return Ok(false);
        }
        let live = self.replicas.live_rows(id, Partition::first_of_bucket(first)).await?;
        // A rewritten row stays when the others move.
        let is_rewritten =
            |seq: &u64| live.get(seq).is_some_and(|it| MessageRow::is_rewritten(&it.1));
        let moved = (first..=Partition::last_of_bucket(first)).find(|seq| !is_rewritten(seq));
        if moved.is_none_or(|seq| live.contains_key(&seq)) {
            return Ok(false);
        }
        let others = self.replicas.reconcile(id, catalogue::keys_of_bucket(first)).await?;
        Ok(!others
            .iter()
            .any(|it| catalogue::is_active(it) && (it.first..=it.last).contains(&first)))
    }

    async fn put_verified(
        &self,
        region: RegionId,
        object: &ColdObjectRow,
        bytes: Bytes,
    ) -> Result<(), ArchiveError> {
        let size = bytes.len() as u64;
        self.target.put(region, object, bytes).await.map_err(failed(object, region))?;
        if !self.target.is_intact(region, object).await.map_err(failed(object, region))? {
            let reason = "it differs from what was written".to_owned();
            return Err(ArchiveError::Storage { key: object::key(object), region, reason });
        }
        metrics::counter!("hearth_cold_history_written_bytes_total").increment(size);
        Ok(())
    }
}

fn failed(object: &ColdObjectRow, region: RegionId) -> impl FnOnce(Refusal) -> ArchiveError {
    move |refusal| ArchiveError::Storage {
        key: object::key(object),
        region,
        reason: refusal.message,
    }
}

/// Groups the pending and active objects by the first seq of their bucket.
fn by_bucket(objects: &[ColdObjectRow]) -> BTreeMap<u64, Vec<ColdObjectRow>> {
    let mut buckets = BTreeMap::<u64, Vec<_>>::new();
    for object in objects.iter().filter(|it| !catalogue::is_retired(it)) {
        buckets.entry(Partition::first_of_bucket(object.first)).or_default().push(*object);
    }
    buckets
}
