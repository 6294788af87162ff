//! Quorum coordination from one region: which replicas an operation contacts, and how many must
//! respond. The embedded and the simulated store share this module and differ only in their
//! [`Replicas`].
//!
//! | durability | a write completes when | a read queries |
//! |---|---|---|
//! | multi-region | a majority of the zone's regions have it on disk | a majority, and merges by stamp |
//! | single-region | the handle's region has it on disk; the zone's other regions receive it asynchronously | the handle's region |
//!
//! A stamp is the (epoch, slot) version of a stored value. The highest stamp wins.
//!
//! Conditional writes use a majority of the zone for both durabilities ([`conditional`]).
//!
//! A zone's data is never sent to a region outside the zone, because all targets come from
//! [`Coordinator::regions`].

mod bulk;
mod conditional;
mod handle;
mod rows;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::sync::watch;
use wire::{Durability, Position, RegionId, ShardId, ZoneId};

use crate::cell::{Cell, Stored, Table};
use crate::contract::{PurgeOutcome, StoreError, WriteKind};
use crate::purge::{Filter, Purges};

pub(crate) use bulk::ZoneCells;
pub(crate) use conditional::ConditionalWrites;

/// Minimum page size of a scan that continues after removed rows, which usually come in runs.
const PAGE_AFTER_REMOVALS: usize = 1024;

/// Cells (key-value entries) that a replica writes atomically.
#[derive(Debug)]
pub(crate) struct Write {
    pub(crate) zone: ZoneId,
    pub(crate) cells: Vec<Cell>,
    pub(crate) sync: Sync,
}

/// When a replica may confirm a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sync {
    /// Once the write is on disk. The durability determines which other replicas have the write,
    /// and thus whether this replica can afford to lose it.
    Disk(Durability),
    /// Once the write is readable.
    Memory,
}

/// An error from one replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ReplicaError {
    /// The replica was killed, is partitioned, or timed out.
    Unreachable,
    /// The replica's queue is full. Nothing was written.
    Overloaded,
    /// The replica holds corrupt data.
    Damaged(String),
}

/// The order and concurrency with which a read queries replicas, nearest first, until enough have
/// responded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadStrategy {
    /// Query one replica at a time, because replicas respond immediately.
    OneByOne,
    /// Query as many replicas as needed, and one more for each failure.
    Needed,
    /// Query all replicas, because some may never respond.
    All,
}

/// A range scan of a table, in key order.
#[derive(Clone, Debug)]
pub(crate) struct Scan {
    pub(crate) table: Table,
    /// Inclusive lower bound.
    pub(crate) from: Vec<u8>,
    /// Exclusive upper bound.
    pub(crate) to: Vec<u8>,
    pub(crate) limit: usize,
}

/// The replicas of all regions and the transport between them.
#[boxed_async]
pub(crate) trait Replicas: Clone + Send + std::marker::Sync + 'static {
    /// Returns the regions in which a zone's data may be stored.
    fn zone(&self, zone: ZoneId) -> Option<Arc<[RegionId]>>;

    /// Returns whether the region has been removed. Rows may still refer to it.
    fn is_retired(&self, _region: RegionId) -> bool {
        false
    }

    /// Returns whether this region's replica is open. If it is not, the region's handle fails.
    fn is_open(&self, region: RegionId) -> bool;

    /// Returns whether a write from `from` to `to` would be sent.
    fn is_reachable(&self, from: RegionId, to: RegionId) -> bool;

    /// Returns the reason why this replica should receive no new writes, if it reports one.
    fn refusal_reason(&self, _region: RegionId, _kind: WriteKind) -> Option<String> {
        None
    }

    /// Returns the channel behind [`Store::watch_committed`](crate::Store::watch_committed).
    fn committed(&self, _shard: ShardId) -> Option<watch::Sender<Position>> {
        None
    }

    /// Returns the latency between two regions. Reads query the nearest replicas first.
    fn distance(&self, from: RegionId, to: RegionId) -> Duration;

    fn read_strategy(&self) -> ReadStrategy;

    /// Observes a write before any replica receives it.
    fn track(&self, _write: &Arc<Write>) {}

    /// Starts a write immediately. Dropping the future does not cancel the write.
    fn write(
        &self,
        from: RegionId,
        to: RegionId,
        write: &Arc<Write>,
    ) -> BoxFuture<'static, Result<(), ReplicaError>>;

    /// Replicates a write asynchronously through a bounded queue. If the queue is full, the write
    /// is dropped, and replica repair copies the data later.
    fn replicate_async(&self, from: RegionId, to: RegionId, write: &Arc<Write>);

    async fn get(
        &self,
        from: RegionId,
        to: RegionId,
        table: Table,
        key: &[u8],
    ) -> Result<Option<Stored>, ReplicaError>;

    /// Like [`Replicas::get`] for each of the keys, in one request. Unlike a scan, it does not
    /// visit the overwritten versions of a key.
    async fn get_all(
        &self,
        from: RegionId,
        to: RegionId,
        table: Table,
        keys: &[Vec<u8>],
    ) -> Result<Vec<Option<Stored>>, ReplicaError>;

    async fn scan(
        &self,
        from: RegionId,
        to: RegionId,
        scan: &Scan,
    ) -> Result<Vec<(Bytes, Stored)>, ReplicaError>;

    fn purges(&self) -> &Arc<Purges>;

    /// Drops the cells that `filter` rejects from the replicas in `regions`.
    async fn purge(&self, regions: Arc<[RegionId]>, filter: Filter) -> PurgeOutcome;
}

/// One region's handle on the store.
pub(crate) struct Coordinator<R> {
    pub(crate) replicas: R,
    pub(crate) region: RegionId,
    /// The region in which single-region shards are read and written. Equal to `region` unless the
    /// caller selected another.
    pub(crate) target_region: RegionId,
    /// Whether multi-region shards are also read and written in `target_region` alone.
    pub(crate) is_local: bool,
    pub(crate) conditional: Arc<ConditionalWrites>,
}

/// The replicas that an operation contacts.
struct Quorum {
    zone: ZoneId,
    /// Sorted by distance, nearest first.
    members: Vec<RegionId>,
    needed: usize,
    /// Replicas that receive writes asynchronously.
    async_replicas: Vec<RegionId>,
}

impl<R: Replicas> Coordinator<R> {
    fn quorum(&self, shard: ShardId) -> Result<Quorum, StoreError> {
        let zone = shard.zone;
        let regions = self.regions(zone, shard.home)?;
        Ok(match shard.durability {
            Durability::MultiRegion if !self.is_local => self.majority(zone, &regions),
            Durability::MultiRegion | Durability::Region => {
                if !regions.contains(&self.target_region) {
                    return Err(StoreError::NotInZone { region: self.target_region, zone });
                }
                let async_replicas =
                    regions.iter().copied().filter(|&r| r != self.target_region).collect();
                Quorum { zone, members: vec![self.target_region], needed: 1, async_replicas }
            }
        })
    }

    /// Returns the regions of the zone, after checking that they include both this region and
    /// `data_region`, the region that the data belongs to (for example, a shard's home region).
    fn regions(&self, zone: ZoneId, data_region: RegionId) -> Result<Arc<[RegionId]>, StoreError> {
        let not_in_zone = StoreError::NotInZone { region: self.region, zone };
        let regions = self.replicas.zone(zone).ok_or_else(|| not_in_zone.clone())?;
        let is_known = regions.contains(&data_region) || self.replicas.is_retired(data_region);
        if !regions.contains(&self.region) || !is_known {
            return Err(not_in_zone);
        }
        if self.replicas.is_open(self.region) { Ok(regions) } else { Err(StoreError::Closed) }
    }

    fn majority(&self, zone: ZoneId, regions: &[RegionId]) -> Quorum {
        let mut members = regions.to_vec();
        members.sort_by_key(|&to| self.replicas.distance(self.region, to));
        Quorum { zone, needed: regions.len() / 2 + 1, members, async_replicas: Vec::new() }
    }

    /// Returns the quorum for conditional writes: a majority of the zone, regardless of durability.
    fn zone_majority(&self, zone: ZoneId, data_region: RegionId) -> Result<Quorum, StoreError> {
        Ok(self.majority(zone, &self.regions(zone, data_region)?))
    }

    async fn write(&self, quorum: &Quorum, write: Write) -> Result<(), StoreError> {
        let reachable = quorum
            .members
            .iter()
            .filter(|&&to| self.replicas.is_reachable(self.region, to))
            .count();
        if reachable < quorum.needed {
            return Err(StoreError::Unavailable {
                zone: quorum.zone,
                needed: quorum.needed,
                reachable,
            });
        }
        let write = Arc::new(write);
        self.replicas.track(&write);
        let writes: Vec<_> =
            quorum.members.iter().map(|&to| self.replicas.write(self.region, to, &write)).collect();
        for &to in &quorum.async_replicas {
            self.replicas.replicate_async(self.region, to, &write);
        }
        // From here on, the write exists only while a replica is waiting for it.
        drop(write);
        let confirmed = await_quorum(writes, quorum.needed).await;
        if !self.replicas.is_open(self.region) {
            return Err(StoreError::Closed);
        }
        if confirmed { Ok(()) } else { Err(StoreError::Unknown) }
    }

    /// Queries replicas until `needed` of them have responded.
    async fn read<'a, T, F>(
        &'a self,
        quorum: &Quorum,
        query: impl Fn(RegionId) -> F,
    ) -> Result<Vec<T>, StoreError>
    where
        F: Future<Output = Result<T, ReplicaError>> + Send + 'a,
    {
        let mut unqueried = quorum.members.iter().copied();
        let query = |to: RegionId| {
            let response = query(to);
            async move { (to, response.await) }
        };
        let concurrency = match self.replicas.read_strategy() {
            ReadStrategy::OneByOne => 1,
            ReadStrategy::Needed => quorum.needed,
            ReadStrategy::All => quorum.members.len(),
        };
        let mut in_flight: FuturesUnordered<_> =
            unqueried.by_ref().take(concurrency).map(query).collect();
        let mut responses = Vec::with_capacity(quorum.needed);
        let mut damaged = None;
        while responses.len() < quorum.needed {
            match in_flight.next().await {
                Some((_, Ok(response))) => {
                    responses.push(response);
                    if in_flight.is_empty() && responses.len() < quorum.needed {
                        in_flight.extend(unqueried.next().map(query));
                    }
                }
                Some((to, Err(error))) => {
                    if let ReplicaError::Damaged(what) = error {
                        damaged = Some(StoreError::Corrupt { region: to, detail: what });
                    }
                    in_flight.extend(unqueried.next().map(query));
                }
                None if !self.replicas.is_open(self.region) => return Err(StoreError::Closed),
                None => {
                    let (needed, answering) = (quorum.needed, responses.len());
                    return Err(damaged.unwrap_or(StoreError::Unavailable {
                        zone: quorum.zone,
                        needed,
                        reachable: answering,
                    }));
                }
            }
        }
        if self.replicas.is_open(self.region) { Ok(responses) } else { Err(StoreError::Closed) }
    }

    async fn read_cell(
        &self,
        quorum: &Quorum,
        table: Table,
        key: &[u8],
    ) -> Result<Option<Stored>, StoreError> {
        let responses =
            self.read(quorum, |to| self.replicas.get(self.region, to, table, key)).await?;
        Ok(responses.into_iter().flatten().reduce(newer).filter(|it| !is_removed(table, it)))
    }

    /// Reads a range of cells. Removed rows are skipped and do not count towards the limit.
    async fn read_cells(
        &self,
        quorum: &Quorum,
        scan: &Scan,
    ) -> Result<Vec<(Bytes, Stored)>, StoreError> {
        let (mut next, mut live) = (None, Vec::new());
        loop {
            let page: &Scan = next.as_ref().unwrap_or(scan);
            let lists = self.read(quorum, |to| self.replicas.scan(self.region, to, page)).await?;
            let cells = merge(lists, page.limit);
            let last = cells.last().filter(|_| cells.len() == page.limit).map(|it| it.0.clone());
            live.extend(cells.into_iter().filter(|(_, stored)| !is_removed(scan.table, stored)));
            let Some(last) = last.filter(|_| live.len() < scan.limit) else {
                live.truncate(scan.limit);
                return Ok(live);
            };
            // The next page starts with the last key again. Appending a zero byte would not skip
            // it, because the embedded store appends stamps to some keys.
            live.pop_if(|(key, _)| *key == last);
            let limit = scan.limit.max(PAGE_AFTER_REMOVALS);
            next = Some(Scan { from: last.to_vec(), limit, ..scan.clone() });
        }
    }
}

fn is_removed(table: Table, stored: &Stored) -> bool {
    table == Table::Projection && stored.bytes.is_empty()
}

/// Returns whether at least `needed` of the writes succeed, as soon as the outcome is certain.
async fn await_quorum(
    mut writes: Vec<BoxFuture<'static, Result<(), ReplicaError>>>,
    needed: usize,
) -> bool {
    if let [one] = &mut writes[..] {
        return one.await.is_ok() && needed <= 1;
    }
    let mut failures_allowed = writes.len() - needed;
    let mut confirmed = 0;
    let mut writes: FuturesUnordered<_> = writes.into_iter().collect();
    while let Some(result) = writes.next().await {
        match result {
            Ok(()) => confirmed += 1,
            Err(_) if failures_allowed == 0 => return false,
            Err(_) => failures_allowed -= 1,
        }
        if confirmed == needed {
            return true;
        }
    }
    false
}

fn newer(a: Stored, b: Stored) -> Stored {
    if b.beats(&a) { b } else { a }
}

/// Merges sorted lists into one list with unique keys, truncated to `limit`. The inputs may be
/// truncated to `limit` too: any key beyond an input's truncation point is also beyond that of the
/// result.
fn merge(mut lists: Vec<Vec<(Bytes, Stored)>>, limit: usize) -> Vec<(Bytes, Stored)> {
    if lists.len() == 1
        && let Some(one) = lists.pop()
    {
        return one;
    }
    let mut all: Vec<(Bytes, Stored)> = lists.into_iter().flatten().collect();
    all.sort_by(|(a, _), (b, _)| a.cmp(b));
    let mut out: Vec<(Bytes, Stored)> = Vec::new();
    for (key, stored) in all {
        if let Some((last, winner)) = out.last_mut()
            && *last == key
        {
            if stored.beats(winner) {
                *winner = stored;
            }
        } else if out.len() == limit {
            break;
        } else {
            out.push((key, stored));
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use wire::{Epoch, Position, Slot};

    use super::*;

    fn cell(key: &'static [u8], epoch: u64) -> (Bytes, Stored) {
        let stamp = Position { epoch: Epoch(epoch), slot: Slot(0) };
        (Bytes::from_static(key), Stored { stamp, bytes: Bytes::new() })
    }

    #[test]
    fn merged_lists_have_each_key_once_with_its_highest_stamp_and_end_at_the_limit() {
        let merged =
            merge(vec![vec![cell(b"a", 1), cell(b"c", 1)], vec![cell(b"a", 2), cell(b"b", 1)]], 2);
        assert_eq!(merged, vec![cell(b"a", 2), cell(b"b", 1)]);
    }

    #[test]
    fn a_quorum_write_completes_as_soon_as_its_outcome_is_certain() {
        let ok = || futures_util::future::ready(Ok(())).boxed();
        let unreachable = || futures_util::future::ready(Err(ReplicaError::Unreachable)).boxed();
        let silent = || futures_util::future::pending().boxed();
        assert_eq!(await_quorum(vec![ok(), silent(), ok()], 2).now_or_never(), Some(true));
        assert_eq!(
            await_quorum(vec![unreachable(), silent(), unreachable()], 2).now_or_never(),
            Some(false)
        );
        assert_eq!(await_quorum(vec![ok(), silent(), unreachable()], 2).now_or_never(), None);
    }
}
