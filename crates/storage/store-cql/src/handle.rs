//! Implements the store contract with CQL statements.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Instant;

use boxed_async::boxed_async;
use bytes::Bytes;
use conversation::log::LogRow;
use scylla::serialize::row::SerializeRow;
use scylla::statement::bound::BoundStatement;
use scylla::statement::prepared::PreparedStatement;
use scylla::value::CqlValue;
use smol_str::SmolStr;
use store::contract::{Log, Mark, Marks, Purge, PurgeOutcome, Store, StoreError, StoredRows};
use store::contract::{ROWS_MAX, ShardGroup, WriteKind};
use tokio::try_join;
use wire::limits::SLOTS_PER_CHUNK;
use wire::{Durability, Epoch, Position, RegionId, ShardId, Slot, ZoneId};

use super::Scylla;
use super::batch::{Combine, Writes};
use super::outages::ReplicaSet;
use super::routing::{self, Routing};
use super::stamp::write_time;
use super::statements::Statements;

/// One region's store handle. See [`Scylla::store`].
pub(super) struct Handle {
    pub(super) scylla: Scylla,
    /// The region in which single-region shards are read and written. It is the handle's own region
    /// unless the caller selected another.
    pub(super) target_region: RegionId,
    /// Whether multi-region shards are also read and written in `target_region` alone.
    pub(super) is_local: bool,
    /// The prepared statements for each of the region's zones.
    pub(super) zones: Arc<HashMap<ZoneId, Statements>>,
}

/// Returns the leading key columns of the log and lease tables for a shard.
pub(super) fn shard_key(shard: ShardId) -> (i32, i8, i32) {
    let class = match shard.durability {
        Durability::Region => 0,
        Durability::MultiRegion => 1,
    };
    (shard.home.0.into(), class, shard.n.into())
}

pub(super) fn shard_values(shard: ShardId) -> [CqlValue; 3] {
    let (home, class, n) = shard_key(shard);
    [CqlValue::Int(home), CqlValue::TinyInt(class), CqlValue::Int(n)]
}

fn unsigned(n: i64) -> u64 {
    u64::try_from(n).unwrap_or(0)
}

/// Converts a row limit to a CQL `LIMIT` value.
pub(super) fn limit_value(limit: usize) -> i32 {
    i32::try_from(limit.min(ROWS_MAX)).unwrap_or(i32::MAX)
}

impl Handle {
    pub(super) fn statements(&self, zone: ZoneId) -> Result<&Statements, StoreError> {
        self.zones
            .get(&zone)
            .ok_or(StoreError::NotInZone { region: self.scylla.options.region, zone })
    }

    pub(super) fn routing(&self, shard: ShardId) -> Result<(Routing, &Statements), StoreError> {
        let class = if self.is_local { Durability::Region } else { shard.durability };
        let (options, profiles) = (&self.scylla.options, &self.scylla.profiles);
        let routing = routing::for_shard(options, profiles, shard, class, self.target_region)?;
        Ok((routing, self.statements(shard.zone)?))
    }

    pub(super) fn bind(
        &self,
        statement: &PreparedStatement,
        values: &impl SerializeRow,
    ) -> Result<BoundStatement, StoreError> {
        self.scylla.bind(statement, values)
    }

    /// Converts a number to `i64`, because CQL has no unsigned integers.
    pub(super) fn signed(&self, n: u64) -> Result<i64, StoreError> {
        i64::try_from(n).map_err(|_| self.out_of_range(n))
    }

    pub(super) fn write_time(&self, position: Position) -> Result<i64, StoreError> {
        write_time(position).ok_or_else(|| self.out_of_range(position.slot.0.max(position.epoch.0)))
    }

    /// Returns the error for an out-of-range number. Counters never get that high, so the number
    /// must stem from corrupt data. Nothing was written.
    pub(super) fn out_of_range(&self, n: u64) -> StoreError {
        self.corrupt(format!("number {n} is out of range"))
    }

    pub(super) fn corrupt(&self, what: String) -> StoreError {
        StoreError::Corrupt { region: self.scylla.options.region, detail: what }
    }

    /// Executes a write and records its outcome for [`Store::rejects_writes`].
    async fn write_tracked(
        &self,
        shard: ShardId,
        write: impl Future<Output = Result<(), StoreError>>,
    ) -> Result<(), StoreError> {
        let outcome = write.await;
        self.scylla.outages.record(self.replica_set(shard), &outcome, Instant::now());
        outcome
    }

    fn replica_set(&self, shard: ShardId) -> ReplicaSet {
        let region = match shard.durability {
            Durability::Region => Some(self.target_region),
            Durability::MultiRegion => self.is_local.then_some(self.target_region),
        };
        (shard.zone, shard.durability, region)
    }

    /// Reads the rows of one log chunk, starting at slot `from`.
    pub(super) async fn read_chunk(
        &self,
        shard: ShardId,
        chunk: u64,
        from: Slot,
        limit: usize,
    ) -> Result<Vec<LogRow>, StoreError> {
        let (routing, statements) = self.routing(shard)?;
        let (home, class, n) = shard_key(shard);
        let values =
            (home, class, n, self.signed(chunk)?, self.signed(from.0)?, limit_value(limit));
        let found: Vec<(i64, i64, Bytes)> =
            self.scylla.rows(&routing, self.bind(&statements.read_log, &values)?, limit).await?;
        let row = |(slot, epoch, frame): (i64, i64, Bytes)| LogRow {
            at: Position { epoch: Epoch(unsigned(epoch)), slot: Slot(unsigned(slot)) },
            // Copy the frame, because a slice would keep the whole result page in memory.
            frame: Bytes::copy_from_slice(&frame),
        };
        Ok(found.into_iter().map(row).collect())
    }
}

impl Store for Handle {
    fn at(&self, region: RegionId) -> Arc<dyn Store> {
        let (scylla, zones) = (self.scylla.clone(), Arc::clone(&self.zones));
        Arc::new(Self { scylla, target_region: region, is_local: self.is_local, zones })
    }

    fn local(&self) -> Arc<dyn Store> {
        let (scylla, zones) = (self.scylla.clone(), Arc::clone(&self.zones));
        Arc::new(Self { target_region: scylla.options.region, scylla, is_local: true, zones })
    }

    /// The servers keep tombstones for longer than the log, so late projections are harmless.
    fn purged_before(&self, _shard: ShardId) -> Position {
        Position::default()
    }

    fn zone_keys(&self, _zone: ZoneId) -> Option<Arc<encryption::ZoneKeys>> {
        None
    }

    fn stored_rows(self: Arc<Self>) -> StoredRows {
        StoredRows::new(self)
    }

    fn rejects_writes(&self, shard: ShardId, _: WriteKind) -> Option<String> {
        let outage_secs =
            self.scylla.outages.duration(self.replica_set(shard), Instant::now())?.as_secs();
        if self.scylla.outages.is_rejection(self.replica_set(shard)) {
            // Clients see this text, so only the log has the server's reason.
            return Some(format!("the database has rejected writes for {outage_secs} s"));
        }
        let datacenter = self.scylla.options.datacenter(self.target_region).unwrap_or_default();
        Some(match shard.durability {
            Durability::Region => {
                format!(
                    "datacenter {datacenter} of the store has confirmed no write for {outage_secs} s"
                )
            }
            Durability::MultiRegion => {
                format!(
                    "too few datacenters of the store have confirmed a write for {outage_secs} s"
                )
            }
        })
    }
}

#[boxed_async]
impl Log for Handle {
    async fn write_fence(&self, shard: ShardId, epoch: Epoch) -> Result<(), StoreError> {
        let (routing, statements) = self.routing(shard)?;
        let (home, class, n) = shard_key(shard);
        let group = i32::from(shard.n / ShardGroup::SHARDS);
        // The write timestamp is the epoch, so the highest epoch wins regardless of arrival order.
        let epoch = self.signed(epoch.0)?;
        let values = (epoch, epoch, home, class, group, n);
        let write = self.bind(&statements.write_fence, &values)?;
        self.write_tracked(shard, self.scylla.write(&routing, write)).await
    }

    async fn fence(&self, shard: ShardId) -> Result<Epoch, StoreError> {
        let (routing, statements) = self.routing(shard)?;
        let (home, class, n) = shard_key(shard);
        let group = i32::from(shard.n / ShardGroup::SHARDS);
        let found = self
            .scylla
            .row(&routing, self.bind(&statements.fence, &(home, class, group, n))?)
            .await?;
        Ok(found.map_or(Epoch(0), |(epoch,): (i64,)| Epoch(unsigned(epoch))))
    }

    async fn append(
        &self,
        shard: ShardId,
        position: Position,
        frame: Bytes,
    ) -> Result<(), StoreError> {
        let (routing, statements) = self.routing(shard)?;
        let (chunk, bytes) = (position.slot.0 / SLOTS_PER_CHUNK, frame.len());
        let mut row = vec![CqlValue::Blob(frame.into())];
        row.extend(shard_values(shard));
        for number in [chunk, position.slot.0, position.epoch.0] {
            row.push(CqlValue::BigInt(self.signed(number)?));
        }
        let write = Writes::one(&statements.append, row, bytes);
        let combine = Combine::Chunk(shard, chunk);
        self.write_tracked(shard, self.scylla.write_combined(&routing, combine, shard, write)).await
    }

    async fn read_log(
        &self,
        shard: ShardId,
        from: Slot,
        limit: usize,
    ) -> Result<Vec<LogRow>, StoreError> {
        self.routing(shard)?;
        let mut out = Vec::new();
        let mut chunk = from.0 / SLOTS_PER_CHUNK;
        // Read two chunks at a time. Appends are reordered by less than one chunk, so rows may
        // follow one empty chunk, but not two.
        while out.len() < limit {
            let remaining = limit - out.len();
            let (first, second) = try_join!(
                self.read_chunk(shard, chunk, from, remaining),
                self.read_chunk(shard, chunk + 1, from, remaining),
            )?;
            let end = second.is_empty();
            out.extend(first);
            out.extend(second);
            if end {
                break;
            }
            chunk += 2;
        }
        out.truncate(limit);
        Ok(out)
    }

    async fn trim_log(&self, shard: ShardId, before: Slot) -> Result<(), StoreError> {
        self.delete_log_before(shard, before).await
    }

    async fn purge(&self, request: &Purge) -> Result<PurgeOutcome, StoreError> {
        self.prepare_compaction(request).await
    }

    async fn trimmed(&self, shard: ShardId) -> Result<Slot, StoreError> {
        Ok(self.select_mark(shard, TRIMMED).await?.unwrap_or_default().slot)
    }
}

/// The `kind` and `id` of a row in `shard_mark`.
type MarkKey = (i8, String);

/// The slot before which the log may have been deleted.
pub(super) const TRIMMED: MarkKey = (9, String::new());
/// The slot before which every row has been deleted.
pub(super) const DELETED: MarkKey = (10, String::new());

impl Handle {
    pub(super) async fn update_mark(
        &self,
        shard: ShardId,
        key: MarkKey,
        position: Position,
    ) -> Result<(), StoreError> {
        let (routing, statements) = self.routing(shard)?;
        let (kind, id) = key;
        let (epoch, slot) = (self.signed(position.epoch.0)?, self.signed(position.slot.0)?);
        let mut row = [self.write_time(position)?, epoch, slot].map(CqlValue::BigInt).to_vec();
        let bytes = id.len() + size_of::<Position>();
        row.extend(shard_values(shard));
        row.extend([CqlValue::TinyInt(kind), CqlValue::Text(id)]);
        let write = Writes::one(&statements.write_mark, row, bytes);
        self.scylla.write_combined(&routing, Combine::Marks, shard, write).await
    }

    pub(super) async fn select_mark(
        &self,
        shard: ShardId,
        key: MarkKey,
    ) -> Result<Option<Position>, StoreError> {
        let (routing, statements) = self.routing(shard)?;
        let (home, class, n) = shard_key(shard);
        let (kind, id) = key;
        let found = self
            .scylla
            .row(&routing, self.bind(&statements.mark, &(home, class, n, kind, id))?)
            .await?;
        let position = |(epoch, slot): (i64, i64)| Position {
            epoch: Epoch(unsigned(epoch)),
            slot: Slot(unsigned(slot)),
        };
        Ok(found.map(position))
    }

    /// Returns the `id` and position of all marks in a partition that have the kind of `like`.
    async fn select_marks(
        &self,
        shard: ShardId,
        like: &Mark,
    ) -> Result<Vec<(SmolStr, Position)>, StoreError> {
        let (routing, statements) = self.routing(shard)?;
        let (home, class, n) = shard_key(shard);
        let (kind, _) = mark_key(shard, like);
        let statement = self.bind(&statements.marks, &(home, class, n, kind))?;
        let found = self.scylla.rows(&routing, statement, usize::MAX).await?;
        let mark = |(id, epoch, slot): (String, i64, i64)| {
            (id.into(), Position { epoch: Epoch(unsigned(epoch)), slot: Slot(unsigned(slot)) })
        };
        Ok(found.into_iter().map(mark).collect())
    }
}

#[boxed_async]
impl Marks for Handle {
    async fn write_mark(
        &self,
        shard: ShardId,
        mark: &Mark,
        at: Position,
    ) -> Result<(), StoreError> {
        self.update_mark(mark_partition(shard, mark), mark_key(shard, mark), at).await
    }

    async fn mark(&self, shard: ShardId, mark: &Mark) -> Result<Option<Position>, StoreError> {
        self.select_mark(mark_partition(shard, mark), mark_key(shard, mark)).await
    }

    async fn committed_marks(
        &self,
        group: ShardGroup,
    ) -> Result<BTreeMap<ShardId, Position>, StoreError> {
        let found = self.select_marks(group.first(), &Mark::Committed).await?;
        let marks = found.into_iter().map(|(id, at)| {
            let n =
                id.parse().map_err(|_| self.corrupt(format!("{id:?} is not a shard number")))?;
            Ok((ShardId { n, ..group.first() }, at))
        });
        marks.collect()
    }

    async fn cursors(&self, shard: ShardId) -> Result<Vec<(SmolStr, Position)>, StoreError> {
        self.select_marks(shard, &Mark::Consumer(SmolStr::default())).await
    }

    async fn write_fresh_as_of(
        &self,
        shards: &[ShardId],
        region: RegionId,
        as_of_ms: u64,
    ) -> Result<(), StoreError> {
        // The write timestamp is the freshness time, so the latest time wins regardless of arrival
        // order.
        let as_of_ms = self.signed(as_of_ms)?;
        for group in shards.chunk_by(|a, b| ShardGroup::of(*a) == ShardGroup::of(*b)) {
            let (routing, statements) = self.routing(group[0])?;
            let mut writes = Writes::default();
            for shard in group {
                let mut row = vec![CqlValue::BigInt(as_of_ms); 2];
                row.extend(freshness_key(*shard, region));
                writes.add(Writes::one(&statements.write_fresh_as_of, row, 0));
            }
            self.scylla.write_batch(&routing, &writes).await?;
        }
        Ok(())
    }

    async fn fresh_as_of(
        &self,
        shard: ShardId,
        region: RegionId,
    ) -> Result<Option<u64>, StoreError> {
        let (routing, statements) = self.routing(shard)?;
        let values = freshness_key(shard, region);
        let found = self.scylla.row(&routing, self.bind(&statements.fresh_as_of, &values)?).await?;
        Ok(found.map(|(as_of_ms,): (i64,)| unsigned(as_of_ms)))
    }
}

fn freshness_key(shard: ShardId, region: RegionId) -> Vec<CqlValue> {
    let [home, class, n] = shard_values(shard);
    let group = CqlValue::Int((shard.n / ShardGroup::SHARDS).into());
    vec![home, class, group, n, CqlValue::Int(region.0.into())]
}

/// The committed marks of a group are in the partition of its first shard, so that one read returns
/// them all.
fn mark_partition(shard: ShardId, mark: &Mark) -> ShardId {
    if *mark == Mark::Committed { ShardGroup::of(shard).first() } else { shard }
}

fn mark_key(shard: ShardId, mark: &Mark) -> MarkKey {
    match mark {
        Mark::Checkpoint => (0, String::new()),
        Mark::Committed => (1, shard.n.to_string()),
        Mark::Consumer(name) => (2, name.to_string()),
        Mark::Follower(region) => (3, region.0.to_string()),
        Mark::Opening => (6, String::new()),
        Mark::HighestBid => (7, String::new()),
        Mark::LowestBid => (8, String::new()),
    }
}
