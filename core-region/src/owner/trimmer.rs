//! Trims the log of a shard in the background, off the commit path. It deletes rows that all
//! readers have passed and that are older than the zone's `log_days` ([`conversation::trim`]).
//!
//! The order of the steps matters:
//!
//! 1. Rewrite, at quorum, the progress marks from which a takeover may start. A mark that was only
//!    read may be on too few disks, and the next owner would then start before the trim point and
//!    find a gap.
//! 2. **Then** read the lease. If our epoch is still the latest, every later claimant reads these
//!    marks or newer ones. None of them belongs to a log that has forked from ours, and any later
//!    fork begins after them.
//! 3. Only then trim. No reader needs these rows, however late the deletion happens.

use std::time::Duration;

use conversation::log::LogFrame;
use conversation::trim::{Readers, Search};
use futures_util::future::try_join_all;
use mesh::WallClock;
use smol_str::SmolStr;
use store::{Mark, StoreError};
use tasks::Tasks;
use wire::{Durability, Position, RegionId, Slot};

use super::{OwnerOptions, moves};
use crate::mutants;
use consumer::log_tail::CommittedLog;

/// Number of checks for expired rows per retention period.
const CHECKS_PER_RETENTION: u32 = 256;
/// Bounds of the interval between two checks.
const INTERVAL_MAX: Duration = Duration::from_secs(600);
const INTERVAL_MIN: Duration = Duration::from_millis(200);
/// Number of rows read to find the valid row of a slot, which may follow rows from older epochs.
const ROWS_PER_READ: usize = 16;

pub(super) struct Trimmer {
    log: CommittedLog,
    local_region: RegionId,
    /// All regions of the shard's zone.
    zone: Vec<RegionId>,
    consumers: Vec<&'static str>,
    retention: Duration,
    wall_clock: WallClock,
    frames: telemetry::GaugeShare,
}

impl Trimmer {
    /// Spawns the task that trims the log until the term ends.
    pub(super) fn start(tasks: &Tasks, log: &CommittedLog, options: &OwnerOptions) {
        let trimmer = Self {
            log: log.clone(),
            local_region: options.node.region,
            zone: options.zone.clone(),
            consumers: options.consumers.names().chain([moves::CURSOR]).collect(),
            retention: options.log_retention,
            wall_clock: options.wall_clock.clone(),
            frames: metrics::gauge!("hearth_log_frames", "shard" => log.shard.to_string()).into(),
        };
        tasks.spawn("trimmer", trimmer.run());
    }

    async fn run(self) {
        let interval = (self.retention / CHECKS_PER_RETENTION).clamp(INTERVAL_MIN, INTERVAL_MAX);
        let trim = async {
            loop {
                tokio::time::sleep(interval).await;
                match self.step().await {
                    Ok(true) => {}
                    Ok(false) => return,
                    Err(error) => tracing::debug!(%error, "failed to trim the log, retrying"),
                }
            }
        };
        self.log.term_ended.run_until_cancelled(trim).await;
    }

    /// Runs one round of trimming. Returns `false` if this term will never have anything to trim
    /// again.
    async fn step(&self) -> Result<bool, StoreError> {
        let CommittedLog { store, shard, .. } = &self.log;
        let trimmed = store.trimmed(*shard).await?;
        let committed = *self.log.committed.borrow();
        self.frames.set(committed.0.saturating_sub(trimmed.0));
        let retention_ms = u64::try_from(self.retention.as_millis()).unwrap_or(u64::MAX);
        let cutoff_ms = self.wall_clock.unix_ms().saturating_sub(retention_ms);
        // Usually the oldest row has not expired, and this is the only read of the log.
        if !self.is_expired(trimmed, cutoff_ms).await? {
            return Ok(true);
        }
        let Some(readers) = self.readers().await? else { return Ok(false) };
        let passed =
            if mutants::is_active("trim-ignores-readers") { committed } else { readers.passed() };
        let mut search = Search::new(trimmed, passed);
        while let Some(slot) = search.next() {
            search.on(slot, self.is_expired(slot, cutoff_ms).await?);
        }
        let before = search.found();
        if before > trimmed {
            store.trim_log(*shard, before).await?;
            tracing::debug!(%shard, from = trimmed.0, before = before.0, "trimmed the log");
        }
        Ok(true)
    }

    /// Returns whether the row in `slot` was written before `cutoff_ms` (milliseconds since the
    /// Unix epoch). Returns `false` for an unreadable row.
    async fn is_expired(&self, slot: Slot, cutoff_ms: u64) -> Result<bool, StoreError> {
        let CommittedLog { store, shard, starts, .. } = &self.log;
        let rows = store.read_log(*shard, slot, ROWS_PER_READ).await?;
        let row = rows.iter().find(|row| starts.owns(row.at));
        let frame = row.and_then(|row| LogFrame::from_row(row).ok());
        // A date from a clock that was ahead would hold back every later row.
        let is_future = |ts_ms| conversation::dates::is_future(ts_ms, self.wall_clock.unix_ms());
        Ok(frame.is_some_and(|frame| frame.ts_ms < cutoff_ms || is_future(frame.ts_ms)))
    }

    /// Returns the positions of all readers of the log, or `None` if another core has claimed the
    /// shard.
    async fn readers(&self) -> Result<Option<Readers>, StoreError> {
        let CommittedLog { store, shard, starts, epoch, projected, .. } = &self.log;
        let projected = Position { epoch: *epoch, slot: projected.slot() };
        store.write_mark(*shard, &Mark::Checkpoint, projected).await?;
        let followers = match shard.durability {
            Durability::MultiRegion => Vec::new(),
            Durability::Region => {
                let all = self.zone.iter().map(|&region| self.follower(region, projected));
                try_join_all(all).await?
            }
        };
        let cursors = self.consumers.iter().map(|&name| async move {
            let cursor = store.mark(*shard, &Mark::Consumer(SmolStr::new_static(name))).await?;
            Ok::<_, StoreError>(starts.bound(cursor.unwrap_or_default()))
        });
        let mut consumers = try_join_all(cursors).await?;
        let unshipped = store::shipping::held_from(&**store, *shard, self.wall_clock.unix_ms());
        consumers.extend(unshipped.await?.map(|cursor| starts.bound(cursor)));
        let lease = store.lease(*shard).await?;
        let may_trim = store::votes::may_trim(&**store, *shard, &lease, projected).await?;
        let readers =
            Readers { checkpoint: projected.slot, followers, consumers, forks: lease.forks };
        Ok(may_trim.then_some(readers))
    }

    /// Returns the position of a region's follower, after making it durable in that region.
    async fn follower(&self, region: RegionId, projected: Position) -> Result<Slot, StoreError> {
        let CommittedLog { store, shard, starts, .. } = &self.log;
        let (region_store, mark) = (store.at(region), Mark::Follower(region));
        let position = if region == self.local_region {
            projected
        } else {
            region_store.mark(*shard, &mark).await?.unwrap_or_default()
        };
        region_store.write_mark(*shard, &mark, position).await?;
        Ok(starts.bound(position))
    }
}
