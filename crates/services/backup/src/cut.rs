//! Chooses the end of each shard log so that no change is included without its cause in another
//! shard, such as the note of a join without the join.
//!
//! The first pass finds the current ends, which cover every row that a scan has seen. It reads the
//! shards at different times, so the second pass extends each log to one common timestamp. That is
//! exact up to the skew of the owners' clocks. Inbox entries, moves and direct conversations do not
//! depend on clocks: they name their [causes](crate::causes), and further passes include those. A
//! cause was committed before its effect, so the passes end even under load.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use conversation::log::{LogFrame, LogRow};
use conversation::shard::{Lease, Starts};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use store::votes::{in_region, read_voted};
use store::{Mark, Store, StoreError, shipping};
use tasks::clock;
use wire::change::Change;
use wire::{Durability, Position, RegionId, ShardId, Slot};

use crate::causes::{self, Counter};
use crate::zone::{CONCURRENT_SHARDS_MAX, ZoneAccess, retry};

pub(crate) const ROWS_PER_READ: usize = 128;
pub(crate) const PASSES_MAX: usize = 64;

/// A purge or a takeover removed frames that the backup needs. Another attempt can succeed.
#[derive(Debug, thiserror::Error)]
#[error("the log of shard {0} was trimmed or taken over during the backup")]
pub(crate) struct LogChanged(pub(crate) ShardId);

pub(crate) struct ShardCut {
    pub(crate) shard: ShardId,
    pub(crate) lease: Lease,
    /// The region in which the log is read.
    pub(crate) source: RegionId,
    /// The region that serves this single-region shard, if a follower had to be read instead.
    pub(crate) unreachable: Option<RegionId>,
    pub(crate) cursors: Vec<(String, Position)>,
    pub(crate) end: Position,
    /// For each frame that had not reached the zone's quorum, a region that has it.
    voted: BTreeMap<Slot, RegionId>,
}

/// For each counter, the highest number to which an included change refers.
#[derive(Default)]
struct Causes(HashMap<Counter, u64>);

impl Causes {
    fn add(&mut self, causes: impl IntoIterator<Item = (Counter, u64)>) {
        for (counter, number) in causes {
            let known = self.0.entry(counter).or_default();
            *known = number.max(*known);
        }
    }

    fn contains(&self, change: &Change) -> bool {
        let is_wanted = |(counter, number): (Counter, u64)| {
            self.0.get(&counter).is_some_and(|highest| number <= *highest)
        };
        causes::numbers(change).any(is_wanted)
    }
}

/// The frames that a pass includes in addition to the known causes.
#[derive(Clone, Copy, PartialEq)]
enum Pass {
    All,
    Until { ts_ms: u64 },
    OnlyCauses,
}

/// Returns the time of the cut and the ends of the logs. `store` must decrypt frames.
pub(crate) async fn find(
    zone: &ZoneAccess,
    store: &Arc<dyn Store>,
) -> anyhow::Result<(u64, Vec<ShardCut>)> {
    // All cursors are read before any end, so the cut has the effects of what they have passed.
    let opened = stream::iter(zone.shards()).map(|shard| ShardCut::open(zone, shard));
    let mut cuts: Vec<ShardCut> = opened.buffered(CONCURRENT_SHARDS_MAX).try_collect().await?;
    let causes = extend_all(&mut cuts, store, Pass::All, &Causes::default()).await?;
    let ts_ms = clock::unix_ms();
    // Frames that are created during the next pass must have a later timestamp.
    tokio::time::sleep(Duration::from_millis(2)).await;
    let mut causes = extend_all(&mut cuts, store, Pass::Until { ts_ms }, &causes).await?;
    for _ in 0..PASSES_MAX {
        if causes.0.is_empty() {
            return Ok((ts_ms, cuts));
        }
        causes = extend_all(&mut cuts, store, Pass::OnlyCauses, &causes).await?;
    }
    bail!("found no consistent end of the logs: synchronise the clocks of the cores")
}

/// Returns the time of the newest frame, or 1 if the logs are empty. `store` must decrypt frames.
pub(crate) async fn newest_frame_ms(
    store: &Arc<dyn Store>,
    cuts: &[ShardCut],
) -> anyhow::Result<u64> {
    // The record of a restore cannot hold the time 0.
    let mut newest_ms = 1;
    for cut in cuts {
        let (replica, last) = (store.at(cut.source), Slot(cut.end.slot.0.saturating_sub(1)));
        let (rows, _) = read_page(&*replica, cut.shard, &cut.lease.starts, last).await?;
        if let Some(row) = rows.first() {
            newest_ms = LogFrame::from_row(row)?.ts_ms.max(newest_ms);
        }
    }
    Ok(newest_ms)
}

/// Runs one pass, and returns the causes of the frames that it has added.
async fn extend_all(
    cuts: &mut [ShardCut],
    store: &Arc<dyn Store>,
    pass: Pass,
    wanted: &Causes,
) -> anyhow::Result<Causes> {
    let steps: Vec<_> = cuts.iter_mut().map(|cut| cut.extend(store, pass, wanted)).collect();
    let mut steps = stream::iter(steps).buffered(CONCURRENT_SHARDS_MAX);
    let mut all = Causes::default();
    while let Some(causes) = steps.try_next().await? {
        all.add(causes.0);
    }
    Ok(all)
}

/// Returns the position before which a scan from `region` finds the rows of all frames.
pub(crate) async fn projected(
    store: &Arc<dyn Store>,
    shard: ShardId,
    region: RegionId,
) -> Result<Position, StoreError> {
    let mark = match shard.durability {
        Durability::MultiRegion => Mark::Checkpoint,
        Durability::Region => Mark::Follower(region),
    };
    Ok(store.at(region).mark(shard, &mark).await?.unwrap_or_default())
}

/// Returns the contiguous valid rows of one page, and whether more may follow.
pub(crate) async fn read_page(
    store: &dyn Store,
    shard: ShardId,
    starts: &Starts,
    from: Slot,
) -> Result<(Vec<LogRow>, bool), StoreError> {
    let page = retry(|| store.read_log(shard, from, ROWS_PER_READ)).await?;
    let is_full = page.len() == ROWS_PER_READ;
    let valid = page.into_iter().filter(|row| starts.owns(row.at)).zip(from.0..);
    let rows: Vec<_> = valid.map_while(|(row, n)| (row.at.slot.0 == n).then_some(row)).collect();
    let has_more = is_full && !rows.is_empty();
    Ok((rows, has_more))
}

/// Returns the cursors that a restored zone needs.
pub(crate) async fn cursors(
    store: &dyn Store,
    shard: ShardId,
) -> Result<Vec<(String, Position)>, StoreError> {
    let all = store.cursors(shard).await?.into_iter().map(|(name, at)| (name.to_string(), at));
    Ok(all.filter(|(name, _)| name != shipping::CURSOR).collect())
}

pub(crate) fn serving_region(shard: ShardId, lease: &Lease) -> Option<RegionId> {
    lease.acting.filter(|_| shard.durability == Durability::Region).map(|acting| acting.region)
}

impl ShardCut {
    async fn open(zone: &ZoneAccess, shard: ShardId) -> anyhow::Result<Self> {
        let lease = zone.raw.lease(shard).await?;
        let serving = serving_region(shard, &lease).unwrap_or(zone.region);
        let replica = zone.raw.at(serving);
        let (source, unreachable, cursors) = match retry(|| cursors(&*replica, shard)).await {
            Err(StoreError::Unavailable { .. }) if serving != zone.region => {
                (zone.region, Some(serving), cursors(&*zone.raw, shard).await?)
            }
            cursors => (serving, None, cursors?),
        };
        let end = projected(&zone.raw, shard, source).await?;
        Ok(Self { shard, lease, source, unreachable, cursors, end, voted: BTreeMap::new() })
    }

    /// Returns the next frames before the end. There is at least one.
    pub(crate) async fn read(
        &self,
        store: &Arc<dyn Store>,
        from: Slot,
    ) -> anyhow::Result<Vec<LogRow>> {
        let (shard, starts) = (self.shard, &self.lease.starts);
        let (mut rows, _) = read_page(&*store.at(self.source), shard, starts, from).await?;
        if rows.is_empty()
            && let Some(region) = self.voted.get(&from)
        {
            (rows, _) = read_page(&*in_region(&**store, *region), shard, starts, from).await?;
        }
        rows.retain(|row| row.at.slot < self.end.slot);
        if rows.is_empty() {
            bail!(LogChanged(shard));
        }
        Ok(rows)
    }

    /// Returns the contiguous frames that a majority of the voters has from a slot on (V8).
    async fn read_voted(
        &mut self,
        store: &Arc<dyn Store>,
        from: Slot,
    ) -> Result<Vec<LogRow>, StoreError> {
        let Some(voters) = self.lease.voters() else { return Ok(Vec::new()) };
        let shard = self.shard;
        let mut rows = BTreeMap::new();
        for (region, page) in retry(|| read_voted(&**store, shard, voters, from)).await? {
            for row in page {
                if self.lease.starts.owns(row.at) {
                    self.voted.insert(row.at.slot, region);
                    rows.insert(row.at.slot, row);
                }
            }
        }
        Ok((from.0..).map_while(|slot| rows.remove(&Slot(slot))).collect())
    }

    /// Advances the end, and returns the causes of the frames that this has added.
    async fn extend(
        &mut self,
        store: &Arc<dyn Store>,
        pass: Pass,
        wanted: &Causes,
    ) -> anyhow::Result<Causes> {
        let (shard, replica) = (self.shard, store.at(self.source));
        let known = projected(store, shard, self.source).await?;
        let lease = store::votes::lease_with_opening(&**store, shard).await?;
        // The previous pass may have followed a fast takeover that has failed since.
        let has_end = |lease: &Lease| lease.starts.get(self.end.epoch).is_some();
        if has_end(&self.lease) && !has_end(&lease) {
            bail!(LogChanged(shard));
        }
        self.lease = lease;
        let expected = self.unreachable.unwrap_or(self.source);
        if serving_region(shard, &self.lease).is_some_and(|region| region != expected) {
            bail!(LogChanged(shard));
        }
        self.end.slot = self.lease.starts.bound(self.end);
        let mut next = self.end.slot;
        let (mut included, mut beyond_end) = (Causes::default(), Causes::default());
        loop {
            let (mut rows, has_more) =
                read_page(&*replica, shard, &self.lease.starts, next).await?;
            if !has_more && pass != Pass::OnlyCauses {
                let from = rows.last().map_or(next, |row| row.at.slot.next());
                rows.extend(self.read_voted(store, from).await?);
            }
            for row in &rows {
                let frame = LogFrame::from_row(row)?;
                frame.changes.iter().for_each(|change| beyond_end.add(causes::causes(change)));
                next = frame.slot.next();
                let is_due = match pass {
                    Pass::All => true,
                    Pass::Until { ts_ms } => frame.ts_ms <= ts_ms,
                    Pass::OnlyCauses => false,
                };
                if is_due || frame.changes.iter().any(|change| wanted.contains(change)) {
                    self.end = Position { epoch: frame.epoch, slot: next };
                    included.add(beyond_end.0.drain());
                }
            }
            if !has_more {
                break;
            }
        }
        if next < self.lease.starts.bound(known) {
            bail!(LogChanged(shard));
        }
        Ok(included)
    }
}
