//! Copies the frames of shard logs into a backup, and replays them into a restored store.

use std::collections::HashMap;
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use conversation::log::LogFrame;
use conversation::projection::project_all;
use conversation::shard::{FenceMode, Lease};
use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use store::{Mark, Store};
use wire::{Durability, Position, ShardId, Slot};

use crate::cut::{LogChanged, ShardCut, read_page};
use crate::manifest::{Backup, ShardState};
use crate::segment::Writer;
use crate::zone::{CONCURRENT_SHARDS_MAX, ZoneAccess, retry};

/// Contiguous frames of one shard in their stored form.
type Page = (ShardId, Vec<(Position, Bytes)>);

/// The position from which a backup needs a shard's log.
pub(crate) enum Start {
    /// The rows were scanned when the shard was projected up to this position.
    Scanned(Position),
    /// The state of the shard in the parent backup.
    Parent(Box<ShardState>),
}

impl Start {
    pub(crate) fn after_scan(marks: Vec<(ShardId, Position)>) -> HashMap<ShardId, Self> {
        marks.into_iter().map(|(shard, at)| (shard, Self::Scanned(at))).collect()
    }

    pub(crate) fn position(&self) -> Position {
        match self {
            Self::Scanned(mark) => *mark,
            Self::Parent(parent) => parent.end,
        }
    }
}

/// Copies a log from `start` to its cut.
pub(crate) async fn copy(
    zone: &ZoneAccess,
    cut: ShardCut,
    start: Start,
    out: &mut Writer<'_>,
) -> anyhow::Result<ShardState> {
    let ShardCut { shard, ref lease, source, ref cursors, end, .. } = cut;
    let (store, starts) = (zone.raw.at(source), &lease.starts);
    let read = |from| read_page(&*store, shard, starts, from);
    let (first, projected, mut next) = match start {
        Start::Scanned(mark) => {
            // Consumers resume at their cursors, so their unread frames are copied too.
            let mut wanted: Vec<Slot> = cursors.iter().map(|(_, at)| starts.bound(*at)).collect();
            wanted.extend(cursors.is_empty().then_some(Slot(0)));
            wanted.sort_unstable();
            let mut first = starts.bound(mark);
            for slot in wanted {
                if slot < first && !read(slot).await?.0.is_empty() {
                    first = slot;
                }
            }
            (first, starts.bound(mark), first)
        }
        Start::Parent(parent) => {
            // A trim that leaves no gap ends the chain too, because it may contain purged data.
            let is_purged =
                parent.first < parent.end.slot && read(parent.first).await?.0.is_empty();
            ensure!(!is_purged && starts.bound(parent.end) == parent.end.slot, LogChanged(shard));
            (parent.first, parent.projected, parent.end.slot)
        }
    };
    ensure!(next.max(projected) <= end.slot, LogChanged(shard));
    while next < end.slot {
        let rows = cut.read(&zone.raw, next).await?;
        next.0 += rows.len() as u64;
        let page: Page = (shard, rows.into_iter().map(|row| (row.at, row.frame)).collect());
        out.push(&page).await?;
    }
    Ok(ShardState { shard, lease: cut.lease, first, projected, end, cursors: cut.cursors })
}

/// Appends and projects all frames, and then writes the marks and leases. Leaving the projection to
/// takeovers would let a moved conversation be served before its previous shard has caught up.
pub(crate) async fn replay(
    zone: &ZoneAccess,
    unlocked: &Arc<dyn Store>,
    backup: &Backup,
    shards: &[ShardState],
) -> anyhow::Result<()> {
    let projected: HashMap<_, _> = shards.iter().map(|it| (it.shard, it.projected)).collect();
    let mut pages = backup.read(|manifest| &manifest.logs);
    while let Some((shard, page)) = pages.next::<Page>().await? {
        for store in &quorums(zone, &zone.raw, shard) {
            let appends = page
                .iter()
                .map(|(at, frame)| retry(move || store.append(shard, *at, frame.clone())));
            try_join_all(appends).await?;
        }
        let (first, _) = page.first().context("the backup has an empty log page")?;
        // Reading the frames back decrypts them.
        let mut rows = retry(|| unlocked.read_log(shard, first.slot, page.len())).await?;
        ensure!(rows.len() == page.len(), "the store lost restored frames of shard {shard}");
        rows.retain(|row| projected.get(&shard).is_none_or(|from| row.at.slot >= *from));
        let frames = rows.iter().map(LogFrame::from_row).collect::<Result<Vec<_>, _>>()?;
        let rows = project_all(&frames);
        for store in quorums(zone, unlocked, shard) {
            retry(|| store.project(shard, rows.clone())).await?;
        }
    }
    let used = stream::iter(shards.iter().filter(|state| state.lease.epoch.0 > 0));
    used.map(|state| settle(zone, state)).buffered(CONCURRENT_SHARDS_MAX).try_collect().await
}

/// Leaves a shard as if its owner had released it and every region had caught up.
async fn settle(zone: &ZoneAccess, state: &ShardState) -> anyhow::Result<()> {
    let &ShardState { shard, first, end, .. } = state;
    let cursors = state.cursors.iter();
    let mut marks: Vec<_> = cursors.map(|(name, at)| (Mark::Consumer(name.into()), *at)).collect();
    if shard.durability == Durability::Region {
        marks.extend(zone.zone.regions.iter().map(|region| (Mark::Follower(*region), end)));
    }
    marks.extend([(Mark::Committed, end), (Mark::Checkpoint, end)]);
    for store in &quorums(zone, &zone.raw, shard) {
        // Readers before the trim point rebuild their frames from the projections.
        if first > Slot(0) {
            retry(|| store.trim_log(shard, first)).await?;
        }
        let writes =
            marks.iter().map(|(mark, at)| retry(move || store.write_mark(shard, mark, *at)));
        try_join_all(writes).await?;
    }
    // A backup has no stranded rows to salvage, and the erasure ledger would take an open fork as
    // the reason for its missing records.
    let (released, forks) = (state.lease.acting.map(|_| end.slot), Vec::new());
    let mut lease = Lease { released, forks, ..state.lease.clone() };
    // The voters have no owner to stop any more, and may not exist in the restored zone.
    if let Some(acting) = lease.acting.as_mut().filter(|it| it.fence_mode.voters().is_some()) {
        (acting.fence_mode, lease.fence_mode) = (FenceMode::Read, FenceMode::Read);
    }
    Ok(retry(|| zone.bulk.put_lease(shard, &lease)).await?)
}

/// Returns a handle for each quorum that may serve the shard.
fn quorums(zone: &ZoneAccess, store: &Arc<dyn Store>, shard: ShardId) -> Vec<Arc<dyn Store>> {
    match shard.durability {
        Durability::MultiRegion => vec![store.clone()],
        Durability::Region => zone.zone.regions.iter().map(|region| store.at(*region)).collect(),
    }
}
