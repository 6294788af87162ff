//! Implements the store contract in terms of cells.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use boxed_async::boxed_async;
use bytes::Bytes;
use conversation::log::LogRow;
use conversation::shard::{Beat, Cas, CoreLease, FenceMode, Lease, Nonce};
use futures_util::future::try_join_all;
use smol_str::SmolStr;
use tokio::sync::watch;
use wire::{Durability, Epoch, NodeId, Position, RegionId, ShardId, Slot, ZoneId};

use super::conditional::{FailedOver, RowKey};
use super::{Coordinator, Replicas, Scan, Sync, Write};
use crate::cell::{
    Cell, Table, after_prefix, fresh_as_of_key, log_key, log_position, mark_key, shard_key,
    trimmed_key,
};
use crate::contract::{
    CoreKey, Leases, Log, Mark, Marks, Purge, PurgeOutcome, ShardGroup, Store, StoreError,
    StoredRows, WriteKind,
};

impl<R: Replicas> Coordinator<R> {
    async fn put(&self, shard: ShardId, cells: Vec<Cell>, sync: Sync) -> Result<(), StoreError> {
        let quorum = self.quorum(shard)?;
        self.write(&quorum, Write { zone: shard.zone, cells, sync }).await
    }
}

#[boxed_async]
impl<R: Replicas> Leases for Coordinator<R> {
    async fn lease(&self, shard: ShardId) -> Result<Lease, StoreError> {
        Ok(self.serial_read(RowKey::Shard(shard)).await?.unwrap_or_default())
    }

    async fn claim(
        &self,
        shard: ShardId,
        observed: Epoch,
        owner: &NodeId,
        nonce: Nonce,
        fence_mode: FenceMode,
    ) -> Result<Cas, StoreError> {
        self.write_if(shard, |lease| lease.claimed(observed, owner, nonce, fence_mode)).await
    }

    async fn seal(
        &self,
        shard: ShardId,
        epoch: Epoch,
        nonce: Nonce,
        start: Slot,
    ) -> Result<Cas, StoreError> {
        self.write_if(shard, |lease| lease.sealed_at(shard.durability, epoch, nonce, start)).await
    }

    async fn swap_lease(
        &self,
        shard: ShardId,
        observed: &Lease,
        next: &Lease,
    ) -> Result<Cas, StoreError> {
        self.write_if(shard, |lease| lease.is_unchanged_since(observed).then(|| next.clone())).await
    }

    async fn release(
        &self,
        shard: ShardId,
        epoch: Epoch,
        nonce: Nonce,
        end: Slot,
    ) -> Result<Cas, StoreError> {
        self.write_if(shard, |lease| lease.released_at(epoch, nonce, end)).await
    }

    async fn close_fork(
        &self,
        shard: ShardId,
        epoch: Epoch,
        nonce: Nonce,
        fork: Epoch,
    ) -> Result<Cas, StoreError> {
        self.write_if(shard, |lease| lease.closed(epoch, nonce, fork)).await
    }

    async fn core_leases(
        &self,
        zone: ZoneId,
        region: RegionId,
    ) -> Result<Vec<CoreLease>, StoreError> {
        self.serial_cores(zone, region).await
    }

    async fn core_lease(&self, core: CoreKey) -> Result<Option<CoreLease>, StoreError> {
        self.serial_read(RowKey::Core(core)).await
    }

    async fn register_core(
        &self,
        zone: ZoneId,
        node: &NodeId,
        incarnation: Nonce,
    ) -> Result<Cas, StoreError> {
        let key = RowKey::Core(CoreKey { zone, region: node.region, incarnation });
        self.write_row_if(key, |row| {
            row.is_none().then(|| CoreLease::registered(node.clone(), incarnation))
        })
        .await
    }

    async fn renew_core(
        &self,
        zone: ZoneId,
        node: &NodeId,
        incarnation: Nonce,
        beat: Beat,
    ) -> Result<Cas, StoreError> {
        let key = RowKey::Core(CoreKey { zone, region: node.region, incarnation });
        self.write_row_if(key, |row: Option<CoreLease>| row?.renewed(beat)).await
    }

    async fn break_core(&self, core: CoreKey, beat: Beat) -> Result<Cas, StoreError> {
        self.write_row_if(RowKey::Core(core), |row: Option<CoreLease>| row?.revoked_at(beat)).await
    }

    async fn key_record(&self, zone: ZoneId) -> Result<Option<Vec<u8>>, StoreError> {
        // A local view reads serially too, because one replica may hold an in-doubt attempt.
        self.serial_read(RowKey::KeyRecord(zone)).await
    }

    async fn swap_key_record(
        &self,
        zone: ZoneId,
        observed: Option<Vec<u8>>,
        record: Vec<u8>,
    ) -> Result<Cas, StoreError> {
        self.write_row_if(RowKey::KeyRecord(zone), |row| (row == observed).then(|| record.clone()))
            .await
    }

    async fn failed_over(&self, zone: ZoneId) -> Result<BTreeSet<RegionId>, StoreError> {
        let regions = self.regions(zone, self.region)?;
        let reads = regions.iter().map(|&region| async move {
            let FailedOver(failed_over) =
                self.serial_read(RowKey::FailedOver(zone, region)).await?.unwrap_or_default();
            Ok::<_, StoreError>(failed_over.then_some(region))
        });
        Ok(try_join_all(reads).await?.into_iter().flatten().collect())
    }

    async fn set_failed_over(
        &self,
        zone: ZoneId,
        region: RegionId,
        failed_over: bool,
    ) -> Result<Cas, StoreError> {
        let key = RowKey::FailedOver(zone, region);
        let updated_row = |row: Option<FailedOver>| {
            (row.unwrap_or_default().0 != failed_over).then_some(FailedOver(failed_over))
        };
        self.write_row_if(key, updated_row).await
    }
}

impl<R: Replicas> Store for Coordinator<R> {
    fn at(&self, region: RegionId) -> Arc<dyn Store> {
        let (replicas, conditional) = (self.replicas.clone(), Arc::clone(&self.conditional));
        let is_local = self.is_local;
        Arc::new(Self {
            replicas,
            region: self.region,
            target_region: region,
            is_local,
            conditional,
        })
    }

    fn local(&self) -> Arc<dyn Store> {
        let (replicas, conditional) = (self.replicas.clone(), Arc::clone(&self.conditional));
        let region = self.region;
        Arc::new(Self { replicas, region, target_region: region, is_local: true, conditional })
    }

    fn watch_committed(&self, shard: ShardId) -> Option<watch::Receiver<Position>> {
        self.replicas.committed(shard).map(|highest| highest.subscribe())
    }

    fn purged_before(&self, shard: ShardId) -> Position {
        self.replicas.purges().end(shard)
    }

    fn zone_keys(&self, _zone: ZoneId) -> Option<Arc<encryption::ZoneKeys>> {
        None
    }

    fn stored_rows(self: Arc<Self>) -> StoredRows {
        StoredRows(self)
    }

    fn rejects_writes(&self, shard: ShardId, kind: WriteKind) -> Option<String> {
        let zone = self.replicas.zone(shard.zone)?;
        let (regions, needed) = match shard.durability {
            Durability::MultiRegion => (&zone[..], zone.len() / 2 + 1),
            Durability::Region => (std::slice::from_ref(&self.target_region), 1),
        };
        let reasons =
            regions.iter().filter_map(|&region| self.replicas.refusal_reason(region, kind));
        let reason = reasons.last()?;
        let accepts_writes = |region: &&RegionId| {
            self.replicas.is_reachable(self.region, **region)
                && self.replicas.refusal_reason(**region, kind).is_none()
        };
        (regions.iter().filter(accepts_writes).count() < needed).then_some(reason)
    }
}

#[boxed_async]
impl<R: Replicas> Log for Coordinator<R> {
    async fn write_fence(&self, shard: ShardId, epoch: Epoch) -> Result<(), StoreError> {
        let cell =
            Cell::new(Table::Fence, shard_key(shard), Position { epoch, slot: Slot(0) }, &[]);
        self.put(shard, vec![cell], Sync::Disk(shard.durability)).await
    }

    async fn fence(&self, shard: ShardId) -> Result<Epoch, StoreError> {
        let quorum = self.quorum(shard)?;
        let found = self.read_cell(&quorum, Table::Fence, &shard_key(shard)).await?;
        Ok(found.map_or(Epoch(0), |stored| stored.stamp.epoch))
    }

    async fn append(
        &self,
        shard: ShardId,
        position: Position,
        frame: Bytes,
    ) -> Result<(), StoreError> {
        let cell = Cell::new(Table::Log, log_key(shard, position), position, &frame);
        let mut quorum = self.quorum(shard)?;
        if shard.durability == Durability::MultiRegion {
            // A local append is a vote, and the owner also writes that row to the whole zone.
            quorum.async_replicas.clear();
        }
        let sync = Sync::Disk(shard.durability);
        self.write(&quorum, Write { zone: shard.zone, cells: vec![cell], sync }).await
    }

    async fn read_log(
        &self,
        shard: ShardId,
        from: Slot,
        limit: usize,
    ) -> Result<Vec<LogRow>, StoreError> {
        let quorum = self.quorum(shard)?;
        let from = log_key(shard, Position { epoch: Epoch(0), slot: from });
        let scan = Scan { table: Table::Log, from, to: after_prefix(&shard_key(shard)), limit };
        let found = self.read_cells(&quorum, &scan).await?;
        found
            .into_iter()
            .map(|(key, stored)| {
                let position = log_position(&key).ok_or_else(|| StoreError::Corrupt {
                    region: self.region,
                    detail: format!("a log row of {shard} has a malformed key"),
                })?;
                Ok(LogRow { at: position, frame: stored.bytes })
            })
            .collect()
    }

    async fn trim_log(&self, shard: ShardId, before: Slot) -> Result<(), StoreError> {
        // The trim point applies to all epochs, so only the slot orders it.
        let stamp = Position { epoch: Epoch(0), slot: before };
        let cell = Cell::new(Table::Mark, trimmed_key(shard), stamp, &[]);
        self.put(shard, vec![cell], Sync::Disk(shard.durability)).await
    }

    async fn trimmed(&self, shard: ShardId) -> Result<Slot, StoreError> {
        let quorum = self.quorum(shard)?;
        let found = self.read_cell(&quorum, Table::Mark, &trimmed_key(shard)).await?;
        Ok(found.map_or(Slot(0), |stored| stored.stamp.slot))
    }

    async fn purge(&self, request: &Purge) -> Result<PurgeOutcome, StoreError> {
        let regions = self.regions(request.zone, self.region)?;
        let purges = self.replicas.purges();
        let _running = purges.running.lock().await;
        let filter = purges.begin(request).await;
        Ok(self.replicas.purge(regions, filter).await)
    }
}

#[boxed_async]
impl<R: Replicas> Marks for Coordinator<R> {
    async fn write_mark(
        &self,
        shard: ShardId,
        mark: &Mark,
        position: Position,
    ) -> Result<(), StoreError> {
        let cell = Cell::new(Table::Mark, mark_key(shard, mark), position, &[]);
        let sync = match mark {
            Mark::Checkpoint
            | Mark::Follower(_)
            | Mark::Opening
            | Mark::HighestBid
            | Mark::LowestBid => Sync::Disk(shard.durability),
            Mark::Committed | Mark::Consumer(_) => Sync::Memory,
        };
        let result = self.put(shard, vec![cell], sync).await;
        // A write that failed may still have taken effect.
        if *mark == Mark::Committed
            && let Some(highest) = self.replicas.committed(shard)
        {
            highest.send_modify(|highest| *highest = position.max(*highest));
        }
        result
    }

    async fn mark(&self, shard: ShardId, mark: &Mark) -> Result<Option<Position>, StoreError> {
        let quorum = self.quorum(shard)?;
        let found = self.read_cell(&quorum, Table::Mark, &mark_key(shard, mark)).await?;
        Ok(found.map(|stored| stored.stamp))
    }

    async fn committed_marks(
        &self,
        group: ShardGroup,
    ) -> Result<BTreeMap<ShardId, Position>, StoreError> {
        let quorum = self.quorum(group.first())?;
        let keys: Vec<_> = group.shards().map(|shard| mark_key(shard, &Mark::Committed)).collect();
        let read = |to| self.replicas.get_all(self.region, to, Table::Mark, &keys);
        let replicas = self.read(&quorum, read).await?;
        let marks = group.shards().enumerate().filter_map(|(index, shard)| {
            let stored = replicas.iter().filter_map(|cells| cells[index].as_ref());
            Some((shard, stored.map(|stored| stored.stamp).max()?))
        });
        Ok(marks.collect())
    }

    async fn cursors(&self, shard: ShardId) -> Result<Vec<(SmolStr, Position)>, StoreError> {
        let from = mark_key(shard, &Mark::Consumer(SmolStr::default()));
        let scan = Scan { table: Table::Mark, to: after_prefix(&from), from, limit: usize::MAX };
        let found = self.read_cells(&self.quorum(shard)?, &scan).await?;
        let name = |key: &[u8]| SmolStr::new(String::from_utf8_lossy(&key[scan.from.len()..]));
        Ok(found.iter().map(|(key, stored)| (name(key), stored.stamp)).collect())
    }

    async fn write_fresh_as_of(
        &self,
        shards: &[ShardId],
        region: RegionId,
        as_of_ms: u64,
    ) -> Result<(), StoreError> {
        // The stamp is the time, so the latest time wins.
        let stamp = Position { epoch: Epoch(0), slot: Slot(as_of_ms) };
        let cell = |shard: &ShardId| {
            Cell::new(Table::Mark, fresh_as_of_key(*shard, region), stamp, &as_of_ms.to_be_bytes())
        };
        for group in shards.chunk_by(|a, b| ShardGroup::of(*a) == ShardGroup::of(*b)) {
            self.put(group[0], group.iter().map(cell).collect(), Sync::Memory).await?;
        }
        Ok(())
    }

    async fn fresh_as_of(
        &self,
        shard: ShardId,
        region: RegionId,
    ) -> Result<Option<u64>, StoreError> {
        let quorum = self.quorum(shard)?;
        let key = fresh_as_of_key(shard, region);
        let Some(stored) = self.read_cell(&quorum, Table::Mark, &key).await? else {
            return Ok(None);
        };
        let as_of_ms = stored.bytes.first_chunk().map(|bytes| u64::from_be_bytes(*bytes));
        as_of_ms.map(Some).ok_or_else(|| StoreError::Corrupt {
            region: self.region,
            detail: format!("the freshness time of {shard} is malformed"),
        })
    }
}
