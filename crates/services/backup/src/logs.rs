//! Copies the frames of shard logs into a backup, and replays them into a restored store.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use anyhow::ensure;
use bytes::Bytes;
use conversation::log::LogFrame;
use conversation::projection::project_all;
use conversation::shard::{FenceMode, Lease};
use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use store::{Mark, Store};
use wire::{Durability, Epoch, Era, Position, ShardId, Slot};

use crate::cut::{LogChanged, ROWS_PER_READ, ShardCut, read_page};
use crate::inventory::Inventory;
use crate::log::{self, Stream};
use crate::manifest::{Backup, ShardState};
use crate::repository::Repository;
use crate::segment::Writer;
use crate::zone::{CONCURRENT_SHARDS_MAX, ZoneAccess, retry};

/// Contiguous frames of one shard in their stored form.
pub(crate) type Page = (ShardId, Frames);
type Frames = Vec<(Position, Bytes)>;

/// The position from which a backup needs a shard's log.
pub(crate) enum Start {
    /// The rows were scanned when the shard was projected up to the first position. The destination
    /// has the log up to the second one.
    Scanned(Position, Option<Position>),
    /// The state of the shard in the parent backup.
    Parent(Box<ShardState>),
}

impl Start {
    pub(crate) fn after_scan(
        marks: Vec<(ShardId, Position)>,
        reached: &Reached,
    ) -> HashMap<ShardId, Self> {
        marks.into_iter().map(|(shard, at)| (shard, Self::Scanned(at, reached.of(shard)))).collect()
    }

    pub(crate) fn position(&self) -> Position {
        match self {
            Self::Scanned(mark, _) => *mark,
            Self::Parent(parent) => parent.end,
        }
    }
}

/// The positions up to which a destination has the logs of an era, in backups or shipments.
pub(crate) struct Reached {
    ends: BTreeMap<ShardId, Position>,
    /// The position for other shards, or `None` if the destination has nothing to continue.
    start: Option<Position>,
}

impl Reached {
    pub(crate) async fn read(repository: &Repository, era: Era) -> anyhow::Result<Self> {
        let mut ends = BTreeMap::<ShardId, Position>::new();
        if let Some(stream) = Stream::all(repository).await?.into_iter().rfind(|it| it.era == era) {
            ends.extend(stream.end(repository).await?.shipment.into_iter().flat_map(|it| it.ends));
        }
        let newest = Box::pin(Backup::read_chain(repository, None)).await.ok();
        if let Some(newest) = newest.as_ref().filter(|it| it.manifest().era == era)
            && let Ok(state) = newest.state().await
        {
            for ShardState { shard, end, .. } in state.shards {
                ends.entry(shard).and_modify(|at| *at = end.max(*at)).or_insert(end);
            }
        }
        // The first term of the era bounds this position.
        let start =
            Position { epoch: Epoch(era.floor().0.saturating_sub(1)), slot: Slot(u64::MAX) };
        Ok(Self { ends, start: newest.map(|_| start) })
    }

    pub(crate) fn of(&self, shard: ShardId) -> Option<Position> {
        self.ends.get(&shard).copied().or(self.start)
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
        Start::Scanned(mark, reached) => {
            // Consumers resume at their cursors, so their unread frames are copied too.
            let mut wanted: Vec<Slot> = cursors.iter().map(|(_, at)| starts.bound(*at)).collect();
            wanted.extend(cursors.is_empty().then_some(Slot(0)));
            // A restore to an earlier time needs every later frame.
            wanted.extend(reached.map(|at| starts.bound(at)));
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

/// Collects the frames of each shard that are valid at the end of a restore, and writes them in
/// pages. A shipment may have a single frame, or repeat those of the backup.
struct Replay<'a> {
    zone: &'a ZoneAccess,
    unlocked: &'a Arc<dyn Store>,
    /// For each shard, its final state, the next slot and the unwritten frames before that.
    logs: HashMap<ShardId, (&'a ShardState, Slot, Frames)>,
}

impl Replay<'_> {
    /// Returns the frames that it has projected.
    async fn add(&mut self, (shard, frames): Page) -> anyhow::Result<Vec<LogFrame>> {
        let Some((state, next, pending)) = self.logs.get_mut(&shard) else { return Ok(Vec::new()) };
        for (at, frame) in frames {
            if at.slot == *next && at.slot < state.end.slot && state.lease.starts.owns(at) {
                pending.push((at, frame));
                *next = next.next();
            }
        }
        if pending.len() < ROWS_PER_READ { Ok(Vec::new()) } else { self.flush(shard).await }
    }

    async fn flush(&mut self, shard: ShardId) -> anyhow::Result<Vec<LogFrame>> {
        let (zone, unlocked, mut all) = (self.zone, self.unlocked, Vec::new());
        let Some((state, _, pending)) = self.logs.get_mut(&shard) else { return Ok(all) };
        let (projected, pending) = (state.projected, std::mem::take(pending));
        for page in pending.chunks(ROWS_PER_READ) {
            for store in &quorums(zone, &zone.raw, shard) {
                let appends = page
                    .iter()
                    .map(|(at, frame)| retry(move || store.append(shard, *at, frame.clone())));
                try_join_all(appends).await?;
            }
            // Reading the frames back decrypts them.
            let mut rows = retry(|| unlocked.read_log(shard, page[0].0.slot, page.len())).await?;
            ensure!(rows.len() == page.len(), "the store lost restored frames of shard {shard}");
            rows.retain(|row| row.at.slot >= projected);
            let frames = rows.iter().map(LogFrame::from_row).collect::<Result<Vec<_>, _>>()?;
            let rows = project_all(&frames);
            for store in quorums(zone, unlocked, shard) {
                retry(|| store.project(shard, rows.clone())).await?;
            }
            all.extend(frames);
        }
        Ok(all)
    }
}

/// Appends and projects all frames, and then writes the marks and leases. Leaving the projection to
/// takeovers would let a moved conversation be served before its previous shard has caught up.
/// The inventory follows the frames of the tail. Returns whether those attest a purge.
pub(crate) async fn replay(
    zone: &ZoneAccess,
    unlocked: &Arc<dyn Store>,
    backup: &Backup,
    shards: &[ShardState],
    inventory: &mut Inventory<'_>,
) -> anyhow::Result<bool> {
    let logs = shards.iter().map(|it| (it.shard, (it, it.first, Vec::new()))).collect();
    let mut replay = Replay { zone, unlocked, logs };
    let mut pages = backup.read(|manifest| &manifest.logs);
    while let Some(page) = pages.next::<Page>().await? {
        Box::pin(replay.add(page)).await?;
    }
    for state in shards {
        Box::pin(replay.flush(state.shard)).await?;
    }
    let mut has_purge = false;
    if let Some(tail) = &backup.tail {
        let (stream, _) = backup.manifest().log_start();
        let mut reader =
            log::Reader::open(&backup.repository, stream, tail.numbers.clone()).await?;
        while let Some(entry) = reader.next().await? {
            // The tail has no damaged shipment whose frames are needed, as the check below confirms.
            for page in entry.map(|shipment| shipment.pages).unwrap_or_default() {
                let frames = page.frames.into_iter().map(|(_, at, frame)| (at, frame)).collect();
                let frames = Box::pin(replay.add((page.shard, frames))).await?;
                has_purge |= attest_purge(&frames);
                inventory.apply_frames(&frames).await?;
            }
        }
        for state in shards {
            let frames = Box::pin(replay.flush(state.shard)).await?;
            has_purge |= attest_purge(&frames);
            inventory.apply_frames(&frames).await?;
        }
    }
    for (shard, (state, next, _)) in &replay.logs {
        ensure!(*next >= state.end.slot, "the backup lacks frame {} of shard {shard}", next.0);
    }
    let used = stream::iter(shards.iter().filter(|state| state.lease.epoch.0 > 0));
    let settled = used.map(|state| settle(zone, state)).buffered(CONCURRENT_SHARDS_MAX);
    settled.try_collect::<()>().await.map(|()| has_purge)
}

fn attest_purge(frames: &[LogFrame]) -> bool {
    let changes = frames.iter().flat_map(|frame| &frame.changes);
    changes.filter_map(|change| change.event.stored()).any(compliance::is_attested)
}

/// Leaves a shard as if its owner had released it and every region had caught up.
pub(crate) async fn settle(zone: &ZoneAccess, state: &ShardState) -> anyhow::Result<()> {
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
pub(crate) fn quorums(
    zone: &ZoneAccess,
    store: &Arc<dyn Store>,
    shard: ShardId,
) -> Vec<Arc<dyn Store>> {
    match shard.durability {
        Durability::MultiRegion => vec![store.clone()],
        Durability::Region => zone.zone.regions.iter().map(|region| store.at(*region)).collect(),
    }
}
