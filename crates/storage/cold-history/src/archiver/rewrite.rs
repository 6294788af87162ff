//! Replaces the objects and live rows of one bucket with new objects.
//!
//! 1. List the objects, read the live rows, and check that the list is unchanged.
//! 2. Merge them by stamp, and record the new objects as pending. Check the inputs again.
//! 3. Write each to every region, and read it back.
//! 4. Activate the new objects, and then retire the listed ones.
//! 5. Delete each live row at its own stamp, which leaves any later version. The row of a
//!    rewritten message stays.
//!
//! No lock is needed, because an archiver removes only what its own objects contain. That includes
//! a listed object which is pending: it was made from an earlier state of the same rows.

use std::sync::atomic::Ordering;

use boxed_async::boxed_async;
use bytes::Bytes;
use conversation::projection::{
    ChangeContent, ClusteringKey, ColdObjectRow, ColdState, Kind, MessageRow, Partition,
    Projection as _, RowId, StampedRow,
};
use futures_util::future::join_all;
use store::StoreError;
use tasks::clock::unix_ms;
use tokio::task::spawn_blocking;
use wire::{Position, Slot};

use super::{ArchiveError, Archiver, Chat};
use crate::object::{self, Content, merge};
use crate::{catalogue, copies};

const ATTEMPTS_MAX: usize = 4;
pub(super) const CHANGES_PER_READ: usize = 512;

pub(super) struct Bucket<'a> {
    pub(super) archiver: &'a Archiver,
    pub(super) chat: &'a Chat,
    /// The bucket's first seq.
    pub(super) first: u64,
}

impl Bucket<'_> {
    /// Returns the pending and active objects.
    pub(super) async fn objects(&self) -> Result<Vec<ColdObjectRow>, StoreError> {
        let keys = catalogue::keys_of_bucket(self.first);
        let mut objects = self.archiver.replicas.reconcile(self.chat.id, keys).await?;
        objects.retain(|it| !catalogue::is_retired(it));
        Ok(objects)
    }

    /// Rewrites the bucket if necessary. `listed` is an earlier result of [`Self::objects`].
    #[boxed_async]
    pub(super) async fn update(&self, mut listed: Vec<ColdObjectRow>) -> Result<(), ArchiveError> {
        for _ in 0..ATTEMPTS_MAX {
            let live = self.archiver.replicas.live_rows(self.chat.id, self.first).await?;
            let has_expired = listed.iter().any(|it| it.first < self.chat.first_seq);
            if live.is_empty() && !has_expired && is_tidy(&listed) {
                return Ok(());
            }
            let is_current = self.objects().await? == listed;
            let is_done = is_current && self.rewrite(&listed, live).await?;
            // A concurrent archiver may have added an object with values that are replaced by now.
            listed = self.objects().await?;
            // A bucket that changed during its first move is left to the next purge.
            if listed.is_empty() || (is_done && is_tidy(&listed)) {
                return Ok(());
            }
        }
        Err(ArchiveError::Conflict(self.chat.id))
    }

    /// Returns `false` if the inputs are outdated.
    async fn rewrite(&self, listed: &[ColdObjectRow], live: Content) -> Result<bool, ArchiveError> {
        let mut cold = Content::new();
        for object in listed {
            if catalogue::is_active(object) {
                merge(&mut cold, copies::load(&*self.archiver.target, object).await?);
            }
        }
        let (removals, count) = self.removals(&live, &cold);
        let mut merged = cold.clone();
        merge(&mut merged, live);
        self.drop_scrubbed(&mut merged).await?;
        if merged != cold || !is_tidy(listed) {
            if !self.replace(listed, merged).await? {
                return Ok(false);
            }
        } else if !removals.is_empty() {
            self.archiver.raise_revision().await?;
        }
        self.archiver.replicas.write(self.chat.id, removals).await?;
        metrics::counter!("hearth_cold_history_moved_rows_total").increment(count);
        self.archiver.moved_rows.fetch_add(count, Ordering::Relaxed);
        Ok(true)
    }

    /// Returns the tombstones, and the number of rows that move. A tombstone is eventually dropped, so
    /// only a rewritten row itself can keep a replica that returns with an earlier one from serving that.
    fn removals(&self, live: &Content, cold: &Content) -> (Vec<StampedRow>, u64) {
        let (mut removals, mut moved) = (Vec::new(), 0);
        for (&seq, row) in live.iter().filter(|(_, row)| row.0 < self.chat.settled_before) {
            let (stamp, value) = row;
            let partition = Partition::bucket(self.chat.id, seq);
            let id = RowId { partition, kind: Kind::Message, key: ClusteringKey::Number(seq) };
            if cold.get(&seq) > Some(row) || !MessageRow::is_rewritten(value) {
                removals.push(StampedRow::removal(id, *stamp));
                moved += 1;
            } else if cold.get(&seq) < Some(row)
                && let Some(slot) = stamp.slot.0.checked_sub(1)
            {
                // A region that has only an earlier version then reads the object.
                removals.push(StampedRow::removal(id, Position { slot: Slot(slot), ..*stamp }));
            }
        }
        (removals, moved)
    }

    /// Drops the messages that a scrub has removed. Its tombstones cannot be read, but it first
    /// replaces the change that refers to the message. Until then, it still needs the message.
    async fn drop_scrubbed(&self, rows: &mut Content) -> Result<(), ArchiveError> {
        let conversation = self.chat.id;
        let mut expired = Vec::new();
        for (&seq, (_, value)) in rows.range(..self.chat.first_seq) {
            let sent = MessageRow::read(value).ok_or(ArchiveError::Encoding(conversation))?;
            expired.push((sent.ver, seq));
        }
        expired.sort_unstable();
        let (mut first_ver, mut page) = (0, Vec::new());
        for (ver, seq) in expired {
            if ver - first_ver >= page.len() as u64 {
                let store = &self.archiver.store;
                page = store.change_entries(conversation, ver - 1, CHANGES_PER_READ).await?;
                first_ver = ver;
            }
            let entry = page.get((ver - first_ver) as usize);
            let entry = entry.ok_or(ArchiveError::MissingChange { conversation, ver })?;
            if entry.content != ChangeContent::Message(seq) {
                rows.remove(&seq);
            }
        }
        Ok(())
    }

    /// Publishes the rows and retires `listed`. Returns `false` if the inputs are outdated.
    #[boxed_async]
    pub(super) async fn replace(
        &self,
        listed: &[ColdObjectRow],
        rows: Content,
    ) -> Result<bool, ArchiveError> {
        let revision = self.archiver.raise_revision().await?;
        let (mut objects, mut contents) = (Vec::new(), Vec::new());
        for part in object::split(rows.clone()) {
            let (object, bytes) = self.encode(part, revision).await?;
            objects.push(object);
            contents.push(bytes);
        }
        let uploaded = async {
            self.set_state(&objects, ColdState::Pending).await?;
            if !self.is_current(listed, &rows).await? {
                return Ok(false);
            }
            self.upload(&objects, contents).await.map(|()| true)
        };
        let uploaded: Result<bool, ArchiveError> = uploaded.await;
        if !matches!(uploaded, Ok(true)) {
            // Otherwise every later purge would have to write this bucket before it could attest.
            let removals = objects.iter().map(catalogue::removal).collect();
            self.archiver.replicas.write(self.chat.id, removals).await?;
            return uploaded;
        }
        self.set_state(&objects, ColdState::Active).await?;
        self.archiver.raise_revision().await?;
        self.set_state(listed, ColdState::Retired { since_ms: unix_ms() }).await?;
        Ok(true)
    }

    /// Returns `false` if another purge may have attested the erasure of something in `rows`. One
    /// that comes after this check finds the pending objects, and retires them.
    async fn is_current(
        &self,
        listed: &[ColdObjectRow],
        rows: &Content,
    ) -> Result<bool, StoreError> {
        if listed.is_empty() {
            let live = self.archiver.replicas.live_rows(self.chat.id, self.first).await?;
            return Ok(rows.iter().all(|(number, row)| live.get(number) == Some(row)));
        }
        let objects = self.objects().await?;
        Ok(listed.iter().all(|it| objects.contains(it)))
    }

    async fn encode(
        &self,
        rows: Content,
        revision: u64,
    ) -> Result<(ColdObjectRow, Bytes), ArchiveError> {
        let conversation = self.chat.id;
        let encode = move || {
            let bytes = object::encode(&rows);
            let object = ColdObjectRow {
                conversation,
                first: *rows.keys().next()?,
                last: *rows.keys().next_back()?,
                last_ts_ms: MessageRow::read(&rows.values().next_back()?.1)?.ts_ms,
                revision,
                nonce: rand::random(),
                sha256: object::sha256(&bytes),
                state: ColdState::Pending,
            };
            (object::decode(&bytes)? == rows).then_some((object, bytes))
        };
        spawn_blocking(encode).await.ok().flatten().ok_or(ArchiveError::Encoding(conversation))
    }

    async fn upload(
        &self,
        objects: &[ColdObjectRow],
        contents: Vec<Bytes>,
    ) -> Result<(), ArchiveError> {
        for (object, bytes) in std::iter::zip(objects, contents) {
            let put = |region| self.archiver.put_verified(region, object, bytes.clone());
            let puts: Vec<_> = self.archiver.regions.iter().copied().map(put).collect();
            // A cancelled write would have an unknown outcome, for which purges wait.
            join_all(puts).await.into_iter().collect::<Result<(), _>>()?;
        }
        Ok(())
    }

    async fn set_state(
        &self,
        objects: &[ColdObjectRow],
        state: ColdState,
    ) -> Result<(), StoreError> {
        let rows =
            objects.iter().map(|it| catalogue::row(&ColdObjectRow { state, ..*it })).collect();
        self.archiver.replicas.write(self.chat.id, rows).await
    }
}

/// Returns whether all objects are active, and no two overlap.
fn is_tidy(objects: &[ColdObjectRow]) -> bool {
    objects.iter().all(catalogue::is_active) && objects.is_sorted_by(|a, b| a.last < b.first)
}
