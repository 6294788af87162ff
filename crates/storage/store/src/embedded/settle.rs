//! Makes a zone consistent again after an accepted loss, before any core starts.
//!
//! The remaining data is treated like a restored backup: the zone enters a new era (B2), so no
//! `(seq, epoch)` is issued twice and clients discard the lost history. Every readable frame is
//! projected again, and every shard is left as if its owner had released it. All steps can be
//! repeated.

mod conversations;
pub(super) mod heads;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use conversation::log::{LogFrame, LogRow};
use conversation::projection::{StampedRow, project_all};
use conversation::restore::next_era;
use conversation::shard::{FenceMode, Lease};
use wire::{
    ConversationId, Durability, Epoch, Era, Position, RegionId, Restore, ShardId, Slot, ZoneId,
};

use crate::contract::{Bulk, Mark, Store, StoreError};
use crate::restore;

const PAGE_ROWS: usize = 256;
/// Maximum number of conversations that a report names.
const NAMED_MAX: usize = 20;

/// The remaining data of a zone after an accepted loss.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settlement {
    /// The zone's new era.
    pub era: Era,
    /// The number of messages that are readable.
    pub messages: u64,
    /// The number of messages that are missing from each of the remaining conversations.
    pub missing: BTreeMap<ConversationId, u64>,
}

/// An error from [`Embedded::settle`](super::Embedded::settle). The zone is still unsettled.
#[derive(Debug, thiserror::Error)]
pub enum SettleError {
    /// A replica failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// No unused range of epochs is left.
    #[error("all {} eras are used", Era::MAX.0)]
    NoEra,
    /// These conversations have lost changes that only an unreadable object can restore.
    #[error(
        "some old messages can be recovered only from objects of cold history that cannot be \
         read. Fix: restore the compliance storage and repeat the command; or, if the objects are \
         lost, add `--accept-cold-loss {}`, which gives up those messages permanently",
        .0.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
    )]
    ColdUnavailable(Vec<ConversationId>),
}

/// A zone whose replicas are all open and equal.
pub(super) struct LossyZone<'a> {
    pub(super) zone: ZoneId,
    pub(super) regions: &'a [RegionId],
    pub(super) store: Arc<dyn Store>,
    pub(super) bulk: Arc<dyn Bulk>,
    pub(super) conversations: BTreeMap<ConversationId, heads::LastRows>,
    /// The conversations whose unreadable cold messages may be given up.
    pub(super) cold_losses: &'a [ConversationId],
}

impl LossyZone<'_> {
    /// `highest` is the highest epoch that the zone is known to have used.
    pub(super) async fn settle(
        &self,
        shards: &[ShardId],
        highest: Epoch,
    ) -> Result<Settlement, SettleError> {
        let mut logs = BTreeMap::new();
        for &shard in shards.iter().filter(|shard| shard.zone == self.zone) {
            let mut log = self.read_terms(shard).await?;
            self.project(shard, &mut log).await?;
            logs.insert(shard, log);
        }
        let mut blocked = Vec::new();
        for (&id, last) in &self.conversations {
            self.mend_head(id, *last).await?;
            blocked.extend(self.needs_unreadable_object(id).await?.then_some(id));
        }
        // This precedes the new era, so that refused starts do not use up the eras.
        if !blocked.is_empty() {
            return Err(SettleError::ColdUnavailable(blocked));
        }
        let highest = logs.values().map(|log| log.lease.epoch).fold(highest, Ord::max);
        let mut settlement =
            Settlement { era: self.start_era(highest).await?, ..Settlement::default() };
        self.mend_conversations(&mut logs, &mut settlement).await?;
        for (shard, log) in logs {
            self.release(shard, log).await?;
        }
        Ok(settlement)
    }

    async fn start_era(&self, highest: Epoch) -> Result<Era, SettleError> {
        let last = restore::last(&*self.store, self.zone).await?;
        let era = next_era(highest, last.era).ok_or(SettleError::NoEra)?;
        // If the record of an era is lost, so is the time up to which it shared this history.
        let shared_until_ms =
            if last.era < Era::of(highest) { Some(1) } else { last.shared_until_ms };
        restore::record(&*self.store, self.zone, Restore { era, shared_until_ms }).await?;
        Ok(era)
    }

    /// Reads the lease, and adds the terms that it has lost but the rows and marks still show.
    async fn read_terms(&self, shard: ShardId) -> Result<ShardLog, StoreError> {
        let lease = self.store.lease(shard).await?;
        let first = self.store.trimmed(shard).await?;
        let sealed = lease.starts.last().map_or(Epoch(0), |(epoch, _)| epoch);
        let mut log = ShardLog { lease, sealed, first, end: first };
        let mut pages = Pages { store: &*self.store, shard, next: Some(first) };
        while let Some(rows) = pages.next().await? {
            rows.iter().for_each(|row| log.add_term(row.at));
        }
        for mark in self.marks(shard) {
            self.store.mark(shard, &mark).await?.into_iter().for_each(|at| log.add_term(at));
        }
        Ok(log)
    }

    /// Projects all valid frames, which restores any lost rows that they wrote.
    async fn project(&self, shard: ShardId, log: &mut ShardLog) -> Result<(), StoreError> {
        let mut pages = Pages { store: &*self.store, shard, next: Some(log.first) };
        while let Some(mut rows) = pages.next().await? {
            rows.retain(|row| log.lease.starts.owns(row.at));
            let frames: Vec<_> = rows.iter().flat_map(LogFrame::from_row).collect();
            for frame in &frames {
                log.skip_to(frame.slot);
                log.end = frame.slot.next();
            }
            self.write(shard, &project_all(&frames)).await?;
        }
        Ok(())
    }

    async fn write(&self, shard: ShardId, rows: &[StampedRow]) -> Result<(), StoreError> {
        for store in self.quorums(shard) {
            store.project(shard, rows.to_vec()).await?;
        }
        Ok(())
    }

    async fn release(&self, shard: ShardId, mut log: ShardLog) -> Result<(), StoreError> {
        let Some((epoch, start)) = log.lease.starts.last() else { return Ok(()) };
        log.skip_to(start.max(log.lease.released.unwrap_or_default()));
        for mark in self.marks(shard) {
            let at = self.store.mark(shard, &mark).await?.unwrap_or_default();
            log.skip_to(log.lease.starts.bound(at));
        }
        let ShardLog { mut lease, first, end, .. } = log;
        for store in self.quorums(shard) {
            for mark in self.marks(shard) {
                store.write_mark(shard, &mark, Position { epoch, slot: end }).await?;
            }
            // Readers before the trim point rebuild their frames from the projections.
            if first > Slot(0) {
                store.trim_log(shard, first).await?;
            }
        }
        lease.released = lease.acting.map(|_| end);
        // The erasure ledger would take an open fork as the reason for its missing records.
        lease.forks.clear();
        // The voters have no owner to stop, and their promises may be lost.
        if let Some(acting) = lease.acting.as_mut().filter(|it| it.fence_mode.voters().is_some()) {
            (acting.fence_mode, lease.fence_mode) = (FenceMode::Read, FenceMode::Read);
        }
        self.bulk.put_lease(shard, &lease).await
    }

    /// Returns the marks that bound the log which a takeover reads.
    fn marks(&self, shard: ShardId) -> Vec<Mark> {
        let followers = self.regions.iter().filter(|_| shard.durability == Durability::Region);
        followers.copied().map(Mark::Follower).chain([Mark::Committed, Mark::Checkpoint]).collect()
    }

    /// Returns a handle for each quorum that may serve the shard.
    fn quorums(&self, shard: ShardId) -> Vec<Arc<dyn Store>> {
        match shard.durability {
            Durability::MultiRegion => vec![Arc::clone(&self.store)],
            Durability::Region => self.regions.iter().map(|it| self.store.at(*it)).collect(),
        }
    }
}

/// The remaining part of a shard's log.
struct ShardLog {
    lease: Lease,
    /// The last sealed epoch in the stored lease.
    sealed: Epoch,
    /// The log has no gap from this slot up to `end`.
    first: Slot,
    end: Slot,
}

impl ShardLog {
    /// Records that a term had begun at this position, if the stored lease does not show that term.
    fn add_term(&mut self, at: Position) {
        let starts = &mut self.lease.starts;
        if at.epoch > self.sealed && starts.get(at.epoch).is_none_or(|start| at.slot < start) {
            starts.insert(at.epoch, at.slot);
            self.lease.epoch = self.lease.epoch.max(at.epoch);
        }
    }

    /// Continues after a gap, if the log ends before `slot`.
    fn skip_to(&mut self, slot: Slot) {
        if self.end < slot {
            (self.first, self.end) = (slot, slot);
        }
    }
}

/// Reads all rows of a log, regardless of gaps.
struct Pages<'a> {
    store: &'a dyn Store,
    shard: ShardId,
    next: Option<Slot>,
}

impl Pages<'_> {
    async fn next(&mut self) -> Result<Option<Vec<LogRow>>, StoreError> {
        let Some(from) = self.next else { return Ok(None) };
        let rows = self.store.read_log(self.shard, from, PAGE_ROWS).await?;
        // A full page may end among the rows of one slot, so that slot is read again.
        self.next = rows.get(PAGE_ROWS - 1).map(|last| last.at.slot.max(from.next()));
        Ok(Some(rows))
    }
}

impl fmt::Display for Settlement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lost = self.missing.values().sum::<u64>();
        write!(f, "{} messages are kept, and {lost} between them are lost", self.messages)?;
        for (conversation, count) in self.missing.iter().take(NAMED_MAX) {
            write!(f, "; {count} in {conversation}")?;
        }
        write!(
            f,
            ". Changes that left no trace cannot be counted, so check recent erasures, holds and bans"
        )
    }
}
