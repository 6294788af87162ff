//! Trims a shard's log up to its present end, once all readers have passed that point.
//!
//! This follows the protocol of the owner's trimmer, but needs only the store: rewrite the marks
//! from which a takeover may start, check that the epoch is unchanged, and then trim. Unlike the
//! trimmer, it does not keep the last frame.

use std::sync::Arc;
use std::time::Duration;

use conversation::shard::Starts;
use service::log_end;
use store::{Mark, SettledLog, Store, StoreError, shipping};
use tasks::clock::unix_ms;
use tokio::time::{Instant, sleep, sleep_until};
use wire::{Durability, Position, RegionId, ShardId, Slot};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Search and export store no cursor here. They get this long to read the last frames, which
/// spares them a rebuild.
const UNTRACKED_READER_LAG: Duration = Duration::from_secs(1);
/// This service uses its cursors as timers, and holds them for minutes after it has read a frame.
/// If it restarts behind the trim point, it receives frames rebuilt from the projections.
const HOLDS_CURSORS: &str = "push";

/// The frames to leave in the log.
#[derive(Clone, Copy)]
pub(super) enum Keep {
    All,
    Nothing,
}

/// The reason why a log cannot be trimmed yet.
#[derive(Debug)]
pub(super) struct Blocked {
    pub(super) region: RegionId,
    pub(super) reason: String,
}

/// The logs of one zone.
pub(super) struct Logs {
    pub(super) store: Arc<dyn Store>,
    pub(super) regions: Vec<RegionId>,
    /// Services that no node runs. Their cursors, named `SERVICE` or `SERVICE-…`, never advance.
    pub(super) stopped: Vec<&'static str>,
}

impl Logs {
    /// Waits until the readers have passed all frames acknowledged so far, and trims those frames.
    pub(super) async fn trim(
        &self,
        shard: ShardId,
        keep: Keep,
        deadline: Instant,
    ) -> Result<SettledLog, Blocked> {
        let mut log = SettledLog { shard, starts: Starts::default(), end: Position::default() };
        let earliest = Instant::now() + UNTRACKED_READER_LAG;
        loop {
            match Box::pin(self.try_trim(&mut log, keep, earliest)).await {
                Err(_) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
                result => return result.map(|()| log),
            }
        }
    }

    /// The end of `log` is determined once per term, so that a busy shard settles too.
    async fn try_trim(
        &self,
        log: &mut SettledLog,
        keep: Keep,
        earliest: Instant,
    ) -> Result<(), Blocked> {
        let shard = log.shard;
        let lease = self.store.lease(shard).await.map_err(blocked_by(shard.home))?;
        // A shard that has never been served is empty.
        let Some(region) = lease.acting.map(|acting| acting.region) else { return Ok(()) };
        if let Some(fork) = lease.forks.first() {
            return Err(blocked_by(fork.from)("a fork has not been salvaged"));
        }
        if !lease.sealed {
            return Err(blocked_by(region)("a takeover is in progress"));
        }
        let (serving, failed) = (self.store.at(region), blocked_by::<StoreError>(region));
        if log.end.epoch != lease.epoch {
            let slot = log_end(&serving, shard, &lease).await.map_err(failed)?;
            let slot = slot.max(lease.starts.get(lease.epoch).unwrap_or_default());
            (log.starts, log.end) = (lease.starts, Position { epoch: lease.epoch, slot });
        }
        for (name, at) in serving.cursors(shard).await.map_err(failed)? {
            let service = name.split('-').next().unwrap_or_default();
            let is_awaited = if service == shipping::CURSOR {
                matches!(keep, Keep::Nothing)
                    && shipping::held_from(&*serving, shard, unix_ms())
                        .await
                        .map_err(failed)?
                        .is_some()
            } else {
                service != HOLDS_CURSORS && !self.stopped.contains(&service)
            };
            if is_awaited && log.starts.bound(at) < log.end.slot {
                return Err(blocked_by(region)(format!("the consumer {name} is behind")));
            }
        }
        if shard.durability == Durability::Region {
            for &follower in &self.regions {
                self.confirm_mark(log, follower, Mark::Follower(follower)).await?;
            }
        }
        self.confirm_mark(log, region, Mark::Checkpoint).await?;
        let lease = self.store.lease(shard).await.map_err(failed)?;
        if !store::votes::may_trim(&*self.store, shard, &lease, log.end).await.map_err(failed)? {
            return Err(blocked_by(region)("a takeover is in progress"));
        }
        if matches!(keep, Keep::Nothing) && log.end.slot > Slot(0) {
            sleep_until(earliest).await;
            serving.trim_log(shard, log.end.slot).await.map_err(failed)?;
        }
        Ok(())
    }

    /// Checks that a mark has reached the end, and writes it again, because a mark that was only
    /// read may be on too few disks.
    async fn confirm_mark(
        &self,
        log: &SettledLog,
        region: RegionId,
        mark: Mark,
    ) -> Result<(), Blocked> {
        if log.end.slot == Slot(0) {
            return Ok(());
        }
        let (store, failed) = (self.store.at(region), blocked_by::<StoreError>(region));
        let at = store.mark(log.shard, &mark).await.map_err(failed)?.unwrap_or_default();
        if log.starts.bound(at) < log.end.slot {
            return Err(blocked_by(region)("the log is not projected yet"));
        }
        store.write_mark(log.shard, &mark, at).await.map_err(failed)
    }
}

fn blocked_by<T: ToString>(region: RegionId) -> impl Fn(T) -> Blocked + Copy {
    move |reason| Blocked { region, reason: reason.to_string() }
}

#[cfg(test)]
mod tests {
    use conversation::shard::{FenceMode, Nonce};
    use store::conformance::{REGIONS, zones};
    use store::simulated::{FaultProfile, Simulated, SimulatedOptions};
    use wire::{Epoch, ZoneId};

    use super::*;

    const SHARD: ShardId =
        ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::Region, n: 0 };

    async fn take_over(store: &dyn Store, node: &str, epoch: u64, start: u64) {
        let node = node.parse().unwrap();
        let _ =
            store.claim(SHARD, Epoch(epoch - 1), &node, Nonce(1), FenceMode::Lease).await.unwrap();
        let _ = store.seal(SHARD, Epoch(epoch), Nonce(1), Slot(start)).await.unwrap();
    }

    /// Returns a log of ten frames that every reader has passed
    /// except `behind`. The committed mark is stale.
    async fn ten_frames(behind: &Mark) -> Logs {
        let (regions, fault_profile) = (REGIONS.to_vec(), FaultProfile::calm());
        let options =
            SimulatedOptions { seed: 1, regions, zones: zones(), fault_profile, sync_all: false };
        let store = Simulated::new(options).store(SHARD.home);
        take_over(&*store, "r1/core/1", 1, 0).await;
        let epoch = Epoch(1);
        for n in 0..10 {
            store.append(SHARD, Position { epoch, slot: Slot(n) }, "frame".into()).await.unwrap();
        }
        let others = [Mark::Checkpoint, Mark::Committed, behind.clone()];
        for mark in REGIONS.map(Mark::Follower).iter().chain(&others) {
            let slot = Slot(if mark == behind || *mark == Mark::Committed { 9 } else { 10 });
            store.write_mark(SHARD, mark, Position { epoch, slot }).await.unwrap();
        }
        Logs { store, regions: REGIONS.to_vec(), stopped: vec!["hooks"] }
    }

    /// Returns the region that blocks the trim, and the number of frames left.
    async fn trim(logs: &Logs, keep: Keep) -> (Option<u16>, usize) {
        let result = logs.trim(SHARD, keep, Instant::now() + Duration::from_secs(1)).await;
        let left = logs.store.read_log(SHARD, Slot(0), 99).await.unwrap().len();
        (result.err().map(|blocked| blocked.region.0), left)
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_frame_is_trimmed_only_when_every_reader_has_passed_it() {
        for (behind, expected) in [
            (Mark::Checkpoint, (Some(1), 10)),
            (Mark::Follower(RegionId(3)), (Some(3), 10)),
            (Mark::Consumer("media".into()), (Some(1), 10)),
            (Mark::Consumer("hooks".into()), (None, 0)),
            (Mark::Consumer("push-retries".into()), (None, 0)),
        ] {
            assert_eq!(
                trim(&ten_frames(&behind).await, Keep::Nothing).await,
                expected,
                "{behind:?}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_purge_waits_for_the_backup_only_until_its_deadline() {
        let (now, hold) = (unix_ms() / 1_000, shipping::HOLD.as_secs());
        let (waits, trims) = ((Some(1), 10), (None, 0));
        for (deadline, expected) in
            [(now + hold, waits), (now - 1, trims), (0, trims), (now + 100 * hold, trims)]
        {
            let logs = ten_frames(&Mark::Consumer(shipping::CURSOR.into())).await;
            for seconds in [now + hold, deadline] {
                shipping::set_deadline(&*logs.store, SHARD.zone, SHARD.home, seconds)
                    .await
                    .unwrap();
            }
            assert_eq!(trim(&logs, Keep::Nothing).await, expected, "{deadline}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_log_with_an_open_fork_is_not_trimmed() {
        let logs = ten_frames(&Mark::Committed).await;
        assert_eq!(trim(&logs, Keep::All).await, (None, 10));
        take_over(&*logs.store, "r2/core/1", 2, 8).await;
        assert_eq!(trim(&logs, Keep::Nothing).await, (Some(1), 10));
    }
}
