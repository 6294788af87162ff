//! Reads the new frames of all shards, and cuts them by the rules of [`cut`](crate::cut).
//!
//! Each frame is read once, and leases only when a term changes. A second pass that finds nothing
//! proves that the first one saw a single moment.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{bail, ensure};
use conversation::log::{LogFrame, LogRow};
use conversation::shard::Lease;
use encryption::ZoneKeys;
use futures_util::future::{join_all, try_join_all};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use store::votes::{lease_with_opening, read_voted};
use store::{Mark, ShardGroup, StoreError, shipping};
use tasks::clock::unix_ms;
use tokio::time::{sleep, timeout};
use wire::{Durability, Position, RegionId, ShardId, Slot};

use crate::causes::{self, Counter};
use crate::cut::{self, PASSES_MAX, ROWS_PER_READ};
use crate::log::{self, Page};
use crate::zone::{CONCURRENT_SHARDS_MAX, ZoneAccess, decode_frames};

/// A backlog is shipped in parts of about this size.
const BATCH_BYTES: usize = if cfg!(test) { 256 << 10 } else { 16 << 20 };
/// A region that takes longer does not delay the shards of the others.
const REGION_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The shard logs of a zone, and how far they are shipped.
pub(super) struct Logs {
    logs: Vec<Log>,
    keys: Option<Arc<ZoneKeys>>,
    unreachable: BTreeSet<RegionId>,
}

struct Log {
    shard: ShardId,
    lease: Lease,
    /// The position after the last shipped frame.
    end: Position,
    /// The highest committed mark of any region.
    committed: Position,
    /// The consumers' cursors, as last shipped.
    cursors: Vec<(String, Position)>,
    /// The cursor of the backup in the store.
    marked: Option<(RegionId, Position)>,
    /// Whether frames were trimmed before they were shipped.
    has_gap: bool,
    /// The frames that have been read from `end` on.
    frames: Vec<Frame>,
    has_more: bool,
}

struct Frame {
    stored: LogRow,
    decoded: LogFrame,
    causes: Vec<(Counter, u64)>,
    /// The pass that has read it, starting at 1.
    pass: usize,
}

#[derive(Default)]
pub(super) struct Batch {
    pub(super) created_ms: u64,
    pub(super) pages: Vec<Page>,
    /// The frames of the pages, decrypted.
    pub(super) frames: Vec<LogFrame>,
    pub(super) cursors: Vec<(ShardId, Vec<(String, Position)>)>,
    pub(super) has_gap: bool,
    /// Whether it is only a part of a backlog.
    pub(super) has_more: bool,
}

impl Logs {
    /// Continues each log at the position that `start` returns for it and its projected end.
    pub(super) async fn open(
        zone: &ZoneAccess,
        start: impl Fn(ShardId, &Lease, Position) -> Position,
    ) -> anyhow::Result<Self> {
        let start = &start;
        let open = |shard| async move {
            let lease = lease_with_opening(&*zone.raw, shard).await?;
            let at = start(shard, &lease, cut::projected(&zone.raw, shard, zone.region).await?);
            Ok::<_, StoreError>(Log {
                shard,
                end: log::position_at(&lease.starts, lease.starts.bound(at)),
                lease,
                committed: Position::default(),
                cursors: Vec::new(),
                marked: None,
                has_gap: false,
                frames: Vec::new(),
                has_more: false,
            })
        };
        let logs = stream::iter(zone.shards()).map(open).buffered(CONCURRENT_SHARDS_MAX);
        let logs: Vec<Log> = Box::pin(logs.try_collect()).await?;
        let keys = zone.unlocked().await?.zone_keys(zone.zone.id);
        Ok(Self { logs, keys, unreachable: BTreeSet::new() })
    }

    pub(super) fn ends(&self) -> BTreeMap<ShardId, Position> {
        self.logs.iter().map(|log| (log.shard, log.end)).collect()
    }

    /// Returns the regions that serve single-region shards and did not respond.
    pub(super) fn skipped_regions(&self) -> BTreeSet<RegionId> {
        let serving = self.logs.iter().filter_map(|log| cut::serving_region(log.shard, &log.lease));
        serving.filter(|region| self.unreachable.contains(region)).collect()
    }

    /// Reads the committed marks, and returns whether any is beyond the shipped frames. Those marks
    /// lag, so the last poll before a stop reads every lease too.
    pub(super) async fn poll(&mut self, zone: &ZoneAccess, is_last: bool) -> anyhow::Result<bool> {
        let groups: BTreeSet<_> = self.logs.iter().map(|log| ShardGroup::of(log.shard)).collect();
        let read = async |region: RegionId, class: Durability| {
            let store = zone.raw.at(region);
            let groups = groups.iter().filter(|group| group.first().durability == class);
            try_join_all(groups.map(|group| store.committed_marks(*group))).await
        };
        let read_region = async |region: RegionId| {
            let marks = read(region, Durability::Region);
            if region == zone.region {
                return marks.await.map(Some);
            }
            let limit = if is_last { Duration::MAX } else { REGION_TIMEOUT };
            Ok(timeout(limit, marks).await.ok().and_then(Result::ok))
        };
        let mut marks = read(zone.region, Durability::MultiRegion).await?;
        let regions = &zone.zone.regions;
        let found = join_all(regions.iter().map(|region| read_region(*region))).await;
        self.unreachable.clear();
        for (region, found) in regions.iter().zip(found) {
            match found? {
                Some(found) => marks.extend(found),
                None => _ = self.unreachable.insert(*region),
            }
        }
        let mut is_behind = false;
        for log in &mut self.logs {
            let found = marks.iter().filter_map(|group| group.get(&log.shard).copied());
            log.committed = found.fold(log.committed, Ord::max);
            if is_last || log.is_later_term(log.committed) {
                log.refresh(zone).await?;
            }
            is_behind |= log.is_behind() && log.is_reachable(&self.unreachable);
        }
        Ok(is_behind)
    }

    /// Returns the next frames, and counts them as shipped. After an error, `self` must be dropped.
    pub(super) async fn take(&mut self, zone: &ZoneAccess) -> anyhow::Result<Batch> {
        // The cursors are read first, so the batch has the effects of what they have passed.
        let unreachable = &self.unreachable;
        let moving = self.logs.iter().map(|log| async move {
            let is_moving = log.is_behind() || log.cursors.iter().any(|it| it.1 < log.end);
            if (is_moving || log.marked.is_none()) && log.is_reachable(unreachable) {
                cut::cursors(&*zone.raw.at(log.source(zone)), log.shard).await.map(Some)
            } else {
                Ok(None)
            }
        });
        let cursors: Vec<_> =
            Box::pin(stream::iter(moving).buffered(CONCURRENT_SHARDS_MAX).try_collect()).await?;
        let mut batch = Batch::default();
        let times = Box::pin(self.find_cut(zone, &mut batch)).await?;
        for ((log, times), cursors) in self.logs.iter_mut().zip(times).zip(cursors) {
            let mut frames = Vec::new();
            for (ms, frame) in times.into_iter().zip(std::mem::take(&mut log.frames)) {
                let LogRow { at, frame: bytes } = frame.stored;
                log.end = Position { slot: at.slot.next(), ..at };
                frames.push((ms, at, bytes));
                batch.frames.push(frame.decoded);
            }
            if !frames.is_empty() {
                batch.pages.push(Page { shard: log.shard, lease: log.lease.clone(), frames });
            }
            if let Some(cursors) = cursors.filter(|it| !batch.has_more && *it != log.cursors) {
                log.cursors.clone_from(&cursors);
                batch.cursors.push((log.shard, cursors));
            }
            batch.has_gap |= std::mem::take(&mut log.has_gap);
        }
        Ok(batch)
    }

    /// Reads the logs, and returns the times of the frames that belong to the batch.
    async fn find_cut(
        &mut self,
        zone: &ZoneAccess,
        batch: &mut Batch,
    ) -> anyhow::Result<Vec<Vec<u64>>> {
        self.read_all(zone, 1).await?;
        let now_ms = unix_ms();
        let unfinished = self.logs.iter().filter(|log| log.has_more);
        let reached = unfinished.filter_map(|log| log.frames.last()).map(|it| it.decoded.ts_ms);
        if let Some(until_ms) = reached.min() {
            (batch.created_ms, batch.has_more) = (until_ms.min(now_ms), true);
            return Ok(times(&self.logs, batch.created_ms, |it| it.decoded.ts_ms <= until_ms));
        }
        batch.created_ms = now_ms;
        // Frames that are created during the next pass must have a later timestamp.
        sleep(Duration::from_millis(2)).await;
        let is_due = |it: &Frame| it.pass == 1 || (it.pass == 2 && it.decoded.ts_ms <= now_ms);
        for pass in 2..PASSES_MAX {
            self.read_all(zone, pass).await?;
            let times = times(&self.logs, now_ms, is_due);
            // The causes of a frame are certain to be seen only by the pass after its own.
            let is_open = self.logs.iter().zip(&times).any(|(log, times)| {
                let mut included = log.frames[..times.len()].iter();
                included.any(|frame| frame.pass == pass && !frame.causes.is_empty())
            });
            if !is_open {
                return Ok(times);
            }
        }
        bail!("found no consistent end of the logs")
    }

    /// Reads every log to its end. The first pass stops early if it has filled a batch.
    async fn read_all(&mut self, zone: &ZoneAccess, pass: usize) -> anyhow::Result<()> {
        for log in &mut self.logs {
            log.has_more = log.is_reachable(&self.unreachable);
        }
        let (keys, mut bytes, mut horizon_ms) = (self.keys.as_deref(), 0, None::<u64>);
        while self.logs.iter().any(|log| log.has_more) && (pass > 1 || bytes < BATCH_BYTES) {
            let is_needed = |log: &&mut Log| {
                log.has_more && horizon_ms.is_none_or(|ms| log.reached_ms().0 <= ms)
            };
            let needed = self.logs.iter_mut().filter(is_needed);
            let reads: Vec<_> = needed.map(|log| Box::pin(log.read(zone, keys, pass))).collect();
            let reads = stream::iter(reads).buffer_unordered(CONCURRENT_SHARDS_MAX);
            let sizes: Vec<usize> = reads.try_collect().await?;
            // The first pages of many shards must not use up the batch.
            let largest = sizes.iter().copied().max().unwrap_or(0);
            bytes += if horizon_ms.is_none() { largest } else { sizes.iter().sum() };
            // A backlog is cut where its densest log ends, so the others are read only as far.
            let unfinished = self.logs.iter().filter(|log| log.has_more);
            horizon_ms = unfinished.map(|log| log.reached_ms().1).min();
        }
        Ok(())
    }

    /// Lets trimming and purges pass the shipped frames.
    pub(super) async fn store_cursors(&mut self, zone: &ZoneAccess) {
        let (mark, unreachable) = (&Mark::Consumer(shipping::CURSOR.into()), &self.unreachable);
        let reachable = self.logs.iter_mut().filter(|log| log.is_reachable(unreachable));
        let writes = reachable.map(|log| async move {
            let (source, end) = (log.source(zone), log.end);
            // A failed write is repeated in the next round.
            if log.marked != Some((source, end))
                && zone.raw.at(source).write_mark(log.shard, mark, end).await.is_ok()
            {
                log.marked = Some((source, end));
            }
        });
        Box::pin(stream::iter(writes).buffer_unordered(CONCURRENT_SHARDS_MAX).count()).await;
    }
}

impl Log {
    fn source(&self, zone: &ZoneAccess) -> RegionId {
        cut::serving_region(self.shard, &self.lease).unwrap_or(zone.region)
    }

    fn is_reachable(&self, unreachable: &BTreeSet<RegionId>) -> bool {
        cut::serving_region(self.shard, &self.lease).is_none_or(|it| !unreachable.contains(&it))
    }

    fn is_later_term(&self, at: Position) -> bool {
        at.epoch > self.lease.starts.last().unwrap_or_default().0
    }

    fn next_slot(&self) -> Slot {
        Slot(self.end.slot.0 + self.frames.len() as u64)
    }

    /// Returns the time of the last frame that was read, and an estimate of it after another page.
    fn reached_ms(&self) -> (u64, u64) {
        let page = &self.frames[self.frames.len().saturating_sub(ROWS_PER_READ)..];
        let [first, last] =
            [page.first(), page.last()].map(|it| it.map_or(0, |it| it.decoded.ts_ms));
        (last, last.saturating_add(last.saturating_sub(first)))
    }

    fn is_behind(&self) -> bool {
        self.lease.starts.bound(self.committed) > self.next_slot()
    }

    /// Reads the lease, and forgets the frames that a takeover has made void.
    async fn refresh(&mut self, zone: &ZoneAccess) -> Result<(), StoreError> {
        let lease = lease_with_opening(&*zone.raw, self.shard).await?;
        self.end = log::rewind(self.end, &self.lease.starts, &lease.starts);
        let is_valid = |(frame, slot): &(&Frame, u64)| {
            frame.stored.at.slot.0 == *slot && lease.starts.owns(frame.stored.at)
        };
        let valid = self.frames.iter().zip(self.end.slot.0..).take_while(is_valid).count();
        self.frames.truncate(valid);
        self.lease = lease;
        Ok(())
    }

    /// Returns the rows of all epochs from the next slot on, and whether more may follow.
    async fn read_rows(&self, zone: &ZoneAccess) -> Result<(Vec<LogRow>, bool), StoreError> {
        let (store, from) = (zone.raw.at(self.source(zone)), self.next_slot());
        let mut rows = store.read_log(self.shard, from, ROWS_PER_READ).await?;
        let is_full = rows.len() == ROWS_PER_READ;
        if !is_full && let Some(voters) = self.lease.voters() {
            let voted = read_voted(&*zone.raw, self.shard, voters, from).await?;
            rows.extend(voted.into_iter().flat_map(|(_, rows)| rows));
        }
        Ok((rows, is_full))
    }

    /// Reads the next page, and returns its size.
    async fn read(
        &mut self,
        zone: &ZoneAccess,
        keys: Option<&ZoneKeys>,
        pass: usize,
    ) -> anyhow::Result<usize> {
        let (mut found, mut is_full) = self.read_rows(zone).await?;
        if found.iter().any(|row| self.is_later_term(row.at)) {
            self.refresh(zone).await?;
            (found, is_full) = self.read_rows(zone).await?;
        }
        let valid = found.into_iter().filter(|row| self.lease.starts.owns(row.at));
        let mut by_slot: BTreeMap<_, _> = valid.map(|row| (row.at.slot.0, row)).collect();
        let rows: Vec<_> = (self.next_slot().0..).map_while(|it| by_slot.remove(&it)).collect();
        self.has_more = is_full && !rows.is_empty();
        if rows.is_empty() && (self.is_behind() || (pass == 1 && self.marked.is_none())) {
            self.skip_trimmed(zone).await?;
        }
        let bytes: usize = rows.iter().map(|row| row.frame.len()).sum();
        let decoded = decode_frames(keys, self.shard, &rows).await?;
        for (stored, decoded) in rows.into_iter().zip(decoded) {
            let causes = decoded.changes.iter().flat_map(|it| causes::causes(it)).collect();
            self.frames.push(Frame { stored, decoded, causes, pass });
        }
        Ok(bytes)
    }

    async fn skip_trimmed(&mut self, zone: &ZoneAccess) -> anyhow::Result<()> {
        let (shard, next) = (self.shard, self.next_slot());
        let trimmed = zone.raw.at(self.source(zone)).trimmed(shard).await?;
        if trimmed > next {
            self.frames.clear();
            self.end = log::position_at(&self.lease.starts, trimmed);
            (self.has_gap, self.has_more) = (true, true);
            return Ok(());
        }
        ensure!(!self.is_behind(), "the committed frame {} of shard {shard} is unreadable", next.0);
        Ok(())
    }
}

/// Selects the due frames, their predecessors and their causes, which make a prefix of each log.
/// Returns the time of each selected frame, which is not later than `now_ms` or those of its effects.
fn times(logs: &[Log], now_ms: u64, is_due: impl Fn(&Frame) -> bool) -> Vec<Vec<u64>> {
    let frames = || {
        logs.iter().enumerate().flat_map(|(l, log)| {
            log.frames.iter().enumerate().map(move |(f, frame)| ((l, f), frame))
        })
    };
    let mut wanted = HashMap::<Counter, VecDeque<(u64, (usize, usize))>>::new();
    for (counter, _) in frames().flat_map(|(_, frame)| &frame.causes) {
        wanted.entry(*counter).or_default();
    }
    for (place, frame) in frames() {
        for (counter, number) in frame.decoded.changes.iter().flat_map(|it| causes::numbers(it)) {
            if let Some(found) = wanted.get_mut(&counter) {
                found.push_back((number, place));
            }
        }
    }
    wanted.values_mut().for_each(|found| found.make_contiguous().sort_unstable());
    let due = frames().filter(|(_, frame)| is_due(frame));
    let mut due: Vec<_> = due.map(|(place, it)| (it.decoded.ts_ms.min(now_ms), place)).collect();
    due.sort_unstable();
    let mut times = vec![Vec::new(); logs.len()];
    for (ms, place) in due {
        let mut needed = vec![place];
        while let Some((l, f)) = needed.pop() {
            for frame in logs[l].frames.get(times[l].len()..=f).unwrap_or_default() {
                times[l].push(ms);
                for (counter, number) in &frame.causes {
                    let Some(found) = wanted.get_mut(counter) else { continue };
                    let count = found.partition_point(|(it, _)| it <= number);
                    needed.extend(found.drain(..count).map(|(_, place)| place));
                }
            }
        }
    }
    times
}
