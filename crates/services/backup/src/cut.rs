//! Chooses the end of each shard log so that no change is included without its cause in another
//! shard, such as the note of a join without the join.
//!
//! The first pass finds the current ends, which cover every row that a scan has seen. It reads the
//! shards at different times, so further passes extend each log to one common timestamp. That is
//! exact up to the skew of the owners' clocks. Moves do not depend on clocks, because half of a move
//! would give a conversation two homes: after including a `MovedIn`, another pass includes every
//! `MovedOut`.

use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use conversation::log::{LogFrame, LogRow};
use conversation::shard::{Lease, Starts};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use store::{Mark, Store, StoreError};
use tasks::clock;
use wire::change::Event;
use wire::{Durability, Position, RegionId, ShardId, Slot};

use crate::zone::{CONCURRENT_SHARDS_MAX, ZoneAccess, retry};

const ROWS_PER_READ: usize = 128;
const PASSES_MAX: usize = 64;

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
}

/// Returns the time of the cut and the ends of the logs. `store` must decrypt frames.
pub(crate) async fn find(
    zone: &ZoneAccess,
    store: &Arc<dyn Store>,
) -> anyhow::Result<(u64, Vec<ShardCut>)> {
    // All cursors are read before any end, so the cut has the effects of what they have passed.
    let opened = stream::iter(zone.shards()).map(|shard| ShardCut::open(zone, shard));
    let mut cuts: Vec<ShardCut> = opened.buffered(CONCURRENT_SHARDS_MAX).try_collect().await?;
    let mut until_ms = None;
    for pass in 1.. {
        let steps = stream::iter(&mut cuts).map(|cut| cut.extend(store, until_ms));
        let arrivals: Vec<bool> = steps.buffered(CONCURRENT_SHARDS_MAX).try_collect().await?;
        match (until_ms, arrivals.iter().position(|has_arrival| *has_arrival)) {
            (None, _) => {
                until_ms = Some(clock::unix_ms());
                // Frames that are created during the next pass must have a later timestamp.
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
            (Some(_), None) => break,
            (Some(_), Some(index)) if pass >= PASSES_MAX => bail!(LogChanged(cuts[index].shard)),
            (Some(_), Some(_)) => {}
        }
    }
    Ok((until_ms.unwrap_or_default(), cuts))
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

fn serving_region(shard: ShardId, lease: &Lease) -> Option<RegionId> {
    lease.acting.filter(|_| shard.durability == Durability::Region).map(|acting| acting.region)
}

impl ShardCut {
    async fn open(zone: &ZoneAccess, shard: ShardId) -> anyhow::Result<Self> {
        let lease = zone.raw.lease(shard).await?;
        let serving = serving_region(shard, &lease).unwrap_or(zone.region);
        let replica = zone.raw.at(serving);
        let (source, unreachable, cursors) = match retry(|| replica.cursors(shard)).await {
            Err(StoreError::Unavailable { .. }) if serving != zone.region => {
                (zone.region, Some(serving), zone.raw.cursors(shard).await?)
            }
            cursors => (serving, None, cursors?),
        };
        let cursors = cursors.into_iter().map(|(name, at)| (name.to_string(), at)).collect();
        let end = projected(&zone.raw, shard, source).await?;
        Ok(Self { shard, lease, source, unreachable, cursors, end })
    }

    /// Advances the end over all frames, or over those up to a time and up to the last `MovedOut`.
    /// Returns whether that added a `MovedIn`.
    async fn extend(
        &mut self,
        store: &Arc<dyn Store>,
        until_ms: Option<u64>,
    ) -> anyhow::Result<bool> {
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
        let starts = &self.lease.starts;
        self.end.slot = starts.bound(self.end);
        let (mut next, mut arrival) = (self.end.slot, None);
        loop {
            let (rows, has_more) = read_page(&*replica, shard, starts, next).await?;
            for row in &rows {
                let frame = LogFrame::from_row(row)?;
                let events = || frame.changes.iter().map(|change| &change.event);
                if events().any(|event| matches!(event, Event::MovedIn(_))) {
                    arrival = arrival.or(Some(frame.slot));
                }
                next = frame.slot.next();
                if until_ms.is_none_or(|until_ms| frame.ts_ms <= until_ms)
                    || events().any(|event| matches!(event, Event::MovedOut(_)))
                {
                    self.end = Position { epoch: frame.epoch, slot: next };
                }
            }
            if !has_more {
                break;
            }
        }
        if next < starts.bound(known) {
            bail!(LogChanged(shard));
        }
        Ok(arrival.is_some_and(|slot| slot < self.end.slot))
    }
}
