//! Trims the log of a shard, in the background and off the commit path: what everyone has read and
//! is older than the zone's `log_days` ([`conversation::trim`]). A store whose rows expire by
//! themselves needs none of this.
//!
//! The order of the steps matters:
//!
//! 1. Write again, at their quorums, the marks that a takeover may start from. A mark that we only
//!    read may be on too few disks: the next owner would start before the trim, and find a hole.
//! 2. **Then** read the lease. If our epoch is the last, every later claimant reads these marks, or
//!    newer ones. None of them belongs to a log that has forked from ours, and a later fork begins
//!    behind them.
//! 3. Only then trim. However late that happens, nobody needs these rows.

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
use consumer::log_tail::CommittedLog;

/// An old row is found within this part of the time for which it is kept,
const LOOKS: u32 = 256;
/// but neither later nor sooner than this.
const INTERVAL_MAX: Duration = Duration::from_secs(600);
const INTERVAL_MIN: Duration = Duration::from_millis(200);
/// Rows read to find the one that counts: those of older epochs may stand before it.
const ROWS_AT_ONCE: usize = 16;

pub(super) struct Trimmer {
    log: CommittedLog,
    here: RegionId,
    /// All regions of the shard.
    zone: Vec<RegionId>,
    consumers: Vec<&'static str>,
    kept: Duration,
    wall_clock: WallClock,
}

impl Trimmer {
    /// Trims until the term is over.
    pub(super) fn start(tasks: &Tasks, log: &CommittedLog, options: &OwnerOptions) {
        let trimmer = Self {
            log: log.clone(),
            here: options.node.region,
            zone: options.zone.clone(),
            consumers: options.consumers.names().chain([moves::CURSOR]).collect(),
            kept: options.log_kept,
            wall_clock: options.wall_clock.clone(),
        };
        tasks.spawn("trimmer", trimmer.run());
    }

    async fn run(self) {
        let interval = (self.kept / LOOKS).clamp(INTERVAL_MIN, INTERVAL_MAX);
        let trim = async {
            loop {
                tokio::time::sleep(interval).await;
                match self.step().await {
                    Ok(true) => {}
                    Ok(false) => return,
                    Err(error) => tracing::debug!(%error, "the log is not trimmed now, retrying"),
                }
            }
        };
        self.log.over.run_until_cancelled(trim).await;
    }

    /// Returns whether there may ever be more to trim.
    async fn step(&self) -> Result<bool, StoreError> {
        let CommittedLog { store, shard, .. } = &self.log;
        let Some(trimmed) = store.trimmed(*shard).await? else { return Ok(false) };
        let committed = *self.log.committed.borrow();
        metrics::gauge!("hearth_log_frames", "shard" => shard.to_string())
            .set(committed.0.saturating_sub(trimmed.0) as f64);
        let kept_ms = u64::try_from(self.kept.as_millis()).unwrap_or(u64::MAX);
        let keep_since = self.wall_clock.unix_ms().saturating_sub(kept_ms);
        // Mostly it is not, and this read is all.
        if !self.is_old(trimmed, keep_since).await? {
            return Ok(true);
        }
        let Some(readers) = self.readers().await? else { return Ok(false) };
        let passed = if passes_readers() { committed } else { readers.passed() };
        let mut search = Search::new(trimmed, passed);
        while let Some(slot) = search.next() {
            search.on(slot, self.is_old(slot, keep_since).await?);
        }
        let before = search.found();
        if before > trimmed {
            store.trim_log(*shard, before).await?;
            tracing::debug!(%shard, from = trimmed.0, before = before.0, "trimmed the log");
        }
        Ok(true)
    }

    /// Whether the row of this slot was written before `keep_since`, in milliseconds since 1970. A
    /// row that cannot be read is not old.
    async fn is_old(&self, slot: Slot, keep_since: u64) -> Result<bool, StoreError> {
        let CommittedLog { store, shard, starts, .. } = &self.log;
        let rows = store.read_log(*shard, slot, ROWS_AT_ONCE).await?;
        let row = rows.iter().find(|row| starts.owns(row.at));
        let frame = row.and_then(|row| LogFrame::from_row(row).ok());
        Ok(frame.is_some_and(|frame| frame.ts_ms < keep_since))
    }

    /// None when another core has claimed the shard.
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
        let consumers = try_join_all(cursors).await?;
        let lease = store.lease(*shard).await?;
        let readers =
            Readers { checkpoint: projected.slot, followers, consumers, forks: lease.forks };
        Ok((lease.epoch == *epoch).then_some(readers))
    }

    /// How far a region has followed, once that is on disk there.
    async fn follower(&self, region: RegionId, projected: Position) -> Result<Slot, StoreError> {
        let CommittedLog { store, shard, starts, .. } = &self.log;
        let (there, mark) = (store.at(region), Mark::Follower(region));
        let position = if region == self.here {
            projected
        } else {
            there.mark(*shard, &mark).await?.unwrap_or_default()
        };
        there.write_mark(*shard, &mark, position).await?;
        Ok(starts.bound(position))
    }
}

/// A fail point of the simulator's mutants; it does nothing elsewhere.
fn passes_readers() -> bool {
    fail::fail_point!("trims-what-is-read", |_| true);
    false
}
