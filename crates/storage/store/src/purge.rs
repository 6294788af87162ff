//! Decides which cells a purge drops from the embedded and the simulated store.
//!
//! The key of a removal may contain a user id, so the removal itself has to go. That is safe once
//! nothing can write the removed row again:
//!
//! 1. Its frame is before the settled end of its log, and therefore so are all earlier frames.
//! 2. Projectors skip those frames ([`Store::purged_before`](crate::Store::purged_before)), and
//!    the writes that were in flight have arrived.
//! 3. Every replica has the removal on disk, so that repair finds no older version to copy.
//!
//! The state for the first two is kept in memory, because all writers share the store's process.

use std::collections::{BTreeMap, HashMap};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conversation::projection::{
    ChangeContent, ChangeEntry, ChangeRow, ClusteringKey, DedupeRow, Kind, Projection, RowId,
};
use conversation::scrub::hides_nothing;
use parking_lot::Mutex;
use wire::{Position, RegionId, ShardId, Slot};
use xxhash_rust::xxh3::xxh3_64;

use crate::cell::{self, Table, log_position, shard_key, zone_of};
use crate::contract::{Purge, PurgeOutcome, SettledLog};
use crate::row_keys;

/// Number of removals after which the older half of [`Purges::recent`] is forgotten.
const RECENT_MAX: usize = 100_000;
const IN_FLIGHT_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The stamp of a removal, and the shard and slot of its frame.
pub(crate) type Origin = (Position, ShardId, Slot);

/// The state that the writers and the purges of a store share.
#[derive(Default)]
pub(crate) struct Purges {
    ends: Mutex<HashMap<ShardId, Position>>,
    /// The latest removals by the hash of their key, newer half first. A cell does not show which
    /// log it came from, because conversations move.
    recent: Mutex<[HashMap<u64, Origin>; 2]>,
    /// For each shard, the highest slot that has been evicted from `recent` since the last purge.
    evicted: Mutex<HashMap<ShardId, Slot>>,
    in_flight: Mutex<Arc<()>>,
    /// Held for the duration of a purge.
    pub(crate) running: tokio::sync::Mutex<()>,
}

impl Purges {
    pub(crate) fn end(&self, shard: ShardId) -> Position {
        self.ends.lock().get(&shard).copied().unwrap_or_default()
    }

    /// Records a removal. Must be called before it is written.
    pub(crate) fn record_removal(&self, key: &[u8], origin: Origin) {
        let [newer, older] = &mut *self.recent.lock();
        if newer.len() >= RECENT_MAX {
            let mut evicted = self.evicted.lock();
            for &(_, shard, slot) in older.values() {
                let highest = evicted.entry(shard).or_default();
                *highest = slot.max(*highest);
            }
            *older = std::mem::take(newer);
        }
        let latest = newer.entry(xxh3_64(key)).or_insert(origin);
        *latest = origin.max(*latest);
    }

    /// Returns a guard that a delayed write holds until it has reached its replica.
    pub(crate) fn track_write(&self) -> Arc<()> {
        self.in_flight.lock().clone()
    }

    /// Stops the projection of settled frames, and waits for the writes that are in flight.
    pub(crate) async fn begin(self: &Arc<Self>, request: &Purge) -> Filter {
        for log in &request.logs {
            let end = self.end(log.shard).max(log.end);
            self.ends.lock().insert(log.shard, end);
        }
        let earlier = std::mem::take(&mut *self.in_flight.lock());
        while Arc::strong_count(&earlier) > 1 {
            tokio::time::sleep(IN_FLIGHT_POLL_INTERVAL).await;
        }
        Filter {
            logs: request.logs.iter().map(|log| (shard_key(log.shard), log.clone())).collect(),
            drops_removals: request.has_all_logs,
            has_seen_removal: false,
            has_remains: false,
            unsettled: HashMap::new(),
            request: request.clone(),
            purges: Arc::clone(self),
        }
    }
}

/// Selects the cells that survive one purge.
pub(crate) struct Filter {
    pub(crate) request: Purge,
    /// A store must clear this unless every replica has all removals on disk.
    pub(crate) drops_removals: bool,
    /// Whether it has kept a removal, an unreadable row, or a frame that may hold hidden data.
    pub(crate) has_remains: bool,
    has_seen_removal: bool,
    logs: HashMap<Vec<u8>, SettledLog>,
    /// The part of each log that was written after it had settled, in the replicas seen so far.
    unsettled: HashMap<ShardId, RangeInclusive<Position>>,
    purges: Arc<Purges>,
}

impl Filter {
    /// The frames of a replica must be passed before its rows.
    pub(crate) fn keeps(&mut self, table: Table, key: &[u8], value: &[u8]) -> bool {
        if zone_of(key) != Some(self.request.zone) {
            return true;
        }
        match table {
            Table::Lease | Table::Fence | Table::Mark => true,
            Table::Log => self.keeps_frame(key),
            Table::Projection => match cell::peek(key, value) {
                Ok((_, [])) => {
                    self.has_seen_removal = true;
                    let is_unsettled = self.is_unsettled(key);
                    // Checked second, because the key may be evicted in between.
                    self.drops_removals = self.drops_removals && !self.has_evicted_unsettled();
                    let is_kept = !self.drops_removals || is_unsettled;
                    self.has_remains |= is_kept;
                    is_kept
                }
                Ok((_, bytes)) => self.keeps_row(key, bytes),
                // Dropping a corrupt row would hide the damage from readers.
                Err(_) => {
                    self.has_remains = true;
                    true
                }
            },
        }
    }

    /// Returns the result of purging `regions`, some of which may have failed.
    pub(crate) fn outcome(
        &self,
        regions: &[RegionId],
        failed: BTreeMap<RegionId, String>,
    ) -> PurgeOutcome {
        self.purges.evicted.lock().clear();
        // Repair copies a removal back from any replica that still has it.
        let is_clean = !self.has_seen_removal || (self.drops_removals && failed.is_empty());
        let purged = regions.iter().copied().filter(|it| is_clean && !failed.contains_key(it));
        PurgeOutcome { purged: purged.collect(), failed, commands: Vec::new() }
    }

    fn is_unsettled(&self, key: &[u8]) -> bool {
        let hash = xxh3_64(key);
        let origin = self.purges.recent.lock().iter().filter_map(|it| it.get(&hash).copied()).max();
        origin.is_some_and(|(_, shard, slot)| self.is_past_end(shard, slot))
    }

    /// Returns whether so many removals have arrived during this purge that any may be unsettled.
    fn has_evicted_unsettled(&self) -> bool {
        self.purges.evicted.lock().iter().any(|(&shard, &slot)| self.is_past_end(shard, slot))
    }

    fn is_past_end(&self, shard: ShardId, slot: Slot) -> bool {
        self.logs.get(&shard_key(shard)).is_none_or(|log| slot >= log.end.slot)
    }

    /// Returns whether the frame with this key never became part of its log.
    pub(crate) fn is_void(&self, key: &[u8]) -> bool {
        self.locate(key).is_some_and(|(log, at)| log.is_void(at))
    }

    fn locate(&self, key: &[u8]) -> Option<(&SettledLog, Position)> {
        self.logs.get(key.get(..size_of::<cell::ShardPrefix>())?).zip(log_position(key))
    }

    fn keeps_frame(&mut self, key: &[u8]) -> bool {
        if self.is_void(key) {
            return false;
        }
        match self.locate(key) {
            Some((&SettledLog { shard, end, .. }, at)) if at >= end => {
                let range = self.unsettled.entry(shard).or_insert(end..=at);
                *range = end..=at.max(*range.end());
            }
            Some(_) | None => self.has_remains = true,
        }
        true
    }

    /// Returns whether the row of a change may hide data in the frames that are kept. A row does not
    /// show which log it came from.
    fn may_hide_frames(&self, key: &[u8], bytes: &[u8]) -> bool {
        self.decode::<ChangeRow>(key, bytes).is_none_or(|entry| {
            !is_addition(&entry) && self.unsettled.values().any(|range| range.contains(&entry.at))
        })
    }

    /// Keeps every row except expired dedupe rows.
    fn keeps_row(&mut self, key: &[u8], bytes: &[u8]) -> bool {
        let kind = row_keys::parse(key).map(|(_, kind, _)| kind);
        if kind == Some(Kind::Change) && !self.unsettled.is_empty() {
            self.has_remains |= self.may_hide_frames(key, bytes);
        }
        if kind != Some(Kind::Dedupe) {
            return true;
        }
        let entry = self.decode::<DedupeRow>(key, bytes);
        self.has_remains |= entry.is_none();
        entry.is_none_or(|entry| entry.is_live(self.request.expiry_ms))
    }

    /// Decrypts and decodes a row.
    pub(crate) fn decode<T: Projection>(&self, key: &[u8], bytes: &[u8]) -> Option<T::Read> {
        let (partition, kind, key) = row_keys::parse(key)?;
        let id = RowId { partition, kind, key: ClusteringKey::Encoded(key.into()) };
        T::read(&(self.request.decrypt)(&id, Bytes::copy_from_slice(bytes))?)
    }
}

/// See [`hides_nothing`].
pub(crate) fn is_addition(entry: &ChangeEntry) -> bool {
    match &entry.content {
        ChangeContent::Message(_) => true,
        ChangeContent::Revised(..) => false,
        ChangeContent::Change(change) => hides_nothing(change),
    }
}

#[cfg(test)]
mod tests {
    use wire::{Durability, Epoch, ZoneId};

    use super::*;
    use crate::cell::Cell;

    #[tokio::test]
    async fn an_unsettled_removal_is_kept_after_later_ones_have_evicted_it() {
        let shard =
            ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::Region, n: 0 };
        let at = |slot| Position { epoch: Epoch(1), slot: Slot(slot) };
        let removal = Cell::new(Table::Projection, vec![0, 1, 3], at(5), &[]);
        let purges = Arc::new(Purges::default());
        purges.record_removal(&removal.key, (at(5), shard, Slot(5)));
        for n in 0..2 * RECENT_MAX {
            purges.record_removal(&n.to_be_bytes(), (at(6), shard, Slot(6)));
        }
        for (end, is_kept) in [(5, true), (7, false)] {
            let log = SettledLog { shard, starts: Default::default(), end: at(end) };
            let mut filter = purges.begin(&Purge::new(shard.zone, vec![log], true, 0)).await;
            assert_eq!(filter.keeps(removal.table, &removal.key, &removal.value), is_kept);
        }
    }
}
