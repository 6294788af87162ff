//! Region failover and failback. An operator decides that other regions should serve the
//! single-region shards of a region. The decision is stored in one row per zone. All cores of the
//! zone read it about once per second and place those shards accordingly ([`topology::placement`]).
//! The safety of acknowledgements does not depend on when they see it: a shard still changes owner
//! through a claim, and is taken from a lost region only after the timed leases of that region's
//! cores have been revoked (R1).
//!
//! A live region is failed over without data loss, like a drain: its cores release their shards
//! gracefully (R8). If the region is lost, data that was not replicated is missing until it
//! returns. [`Failover::estimate`] reports in advance a lower bound of the missing data and the
//! time window affected.

mod policy;

use std::sync::Arc;
use std::time::Duration;

use conversation::log::LogFrame;
use conversation::shard::{Fork, Lease};
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use mesh::Mesh;
use store::{Store, StoreError};
use tasks::{Tasks, clock};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use topology::World;
use topology::placement::{self, FailedOver, LiveNodes};
use wire::{Durability, NodeId, RegionId, ShardId, Slot, ZoneId};

use self::policy::Policy;
use crate::replication::follower::{committed_slot, follower_slot};
use consumer::retry::retry_within;

/// Polling interval for failover decisions.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const SETTLE_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Timeout for all shards to change owner. It covers failure detection, lease expiry and the
/// takeovers.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a failover or failback retries a store read.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// Time allowed for gossip to report a region that was restored just before its failback.
const RETURN_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum replication lag per shard, in frames, at which a failback proceeds. With this lag, the
/// region can serve the shard soon after the failback.
const LAG_FRAMES_MAX: u64 = 256;
/// Number of shards that are read concurrently, because each read crosses regions.
const CONCURRENT_SHARDS_MAX: usize = 64;
/// Log rows read at once.
const ROWS_PER_READ: usize = 512;

/// The result of a failover or a failback.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailoverReport {
    /// The zones in which the decision was recorded.
    pub zones: Vec<ZoneId>,
    /// Whether every shard was handed over gracefully, so that no data can be missing.
    pub planned: bool,
    /// All single-region shards that are homed in the region.
    pub shards: Vec<ShardLossEstimate>,
}

/// The estimated data loss of one shard in a failover.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardLossEstimate {
    pub shard: ShardId,
    /// The owner of the shard's latest term.
    pub owner: Option<NodeId>,
    /// Lower bound of the number of acknowledged frames that were not replicated (R3).
    pub frames_missing_min: u64,
    /// Milliseconds since the last replicated frame. Anything acknowledged in this window may be
    /// missing too. `None` if no frame was ever replicated.
    pub window_ms: Option<u64>,
    /// The start of that window, in milliseconds since the Unix epoch by the shard's clock.
    pub since_ms: Option<u64>,
}

/// The reason why a failover or failback was rejected or has not completed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FailoverError {
    /// The region has no single-region shard that another region could serve.
    #[error("no other region in this core's zones can serve the shards of region {}: use a core in \
     a zone that it shares with other regions", region.0)]
    NothingToDo { region: RegionId },
    /// The region is lost, and these shards may have frames that were not replicated. Nothing was
    /// changed.
    #[error("region {} is lost, and data that was not replicated would be missing until it returns: \
     accept the loss, or restore the region", region.0)]
    WouldLose { region: RegionId, shards: Vec<ShardLossEstimate> },
    /// The region has no active core to take its shards back. Nothing was changed.
    #[error("all cores of the region are down or drained: restore or undrain them first")]
    NoLiveCore { region: RegionId },
    /// The region is still missing frames written during its outage. Nothing was changed.
    #[error("region {} is still catching up; try again later. Missing frames: {}", region.0,
        lagging.iter().map(|(shard, frames)| format!("{frames} of {shard}")).collect::<Vec<_>>().join(", "))]
    NotCaughtUp { region: RegionId, lagging: Vec<(ShardId, u64)> },
    /// The store failed. The decision may or may not have been written.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The decision was written and remains in effect, but these shards have not changed owner yet.
    #[error("the decision is recorded, but not all shards changed owner within {} s: {}", SETTLE_TIMEOUT.as_secs(), waiting.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "))]
    Unsettled { waiting: Vec<ShardId> },
}

/// Reads and writes failover decisions on one core. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Failover {
    node: NodeId,
    world: Arc<World>,
    mesh: Mesh,
    store: Arc<dyn Store>,
    poll_now: Arc<Notify>,
    failed_over: watch::Receiver<FailedOver>,
}

impl Failover {
    pub(crate) fn start(
        node: NodeId,
        world: Arc<World>,
        mesh: Mesh,
        store: Arc<dyn Store>,
        tasks: &Tasks,
    ) -> Self {
        let (failed_over_tx, failed_over) = watch::channel(FailedOver::new());
        let poll_now = Arc::<Notify>::default();
        let failover = Self { node, world, mesh, store, poll_now, failed_over };
        tasks.spawn_until_stop("failover", failover.clone().watch(failed_over_tx));
        failover
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<FailedOver> {
        self.failed_over.clone()
    }

    async fn watch(self, published: watch::Sender<FailedOver>) {
        let zones: Vec<ZoneId> = self.zones().collect();
        let mut policy = Policy::default();
        let mut ticks = self.mesh.timings().interval(POLL_INTERVAL);
        ticks.tick().await;
        loop {
            let mut current = FailedOver::new();
            for zone in &zones {
                match self.store.failed_over(*zone).await {
                    Ok(regions) => {
                        current.extend(regions.into_iter().map(|region| (*zone, region)))
                    }
                    Err(error) => {
                        tracing::debug!(%error, zone = zone.0, "failed to read failover decisions, keeping the last known ones");
                        current.extend(
                            published.borrow().iter().filter(|(published, _)| published == zone),
                        );
                    }
                }
            }
            published.send_if_modified(|before| {
                let changed = *before != current;
                if changed {
                    let regions: Vec<u16> = current.iter().map(|(_, region)| region.0).collect();
                    tracing::info!(?regions, "failed-over regions changed");
                    *before = current;
                }
                changed
            });
            let failed_over = published.borrow().clone();
            policy.evaluate(&self, &failed_over).await;
            tokio::select! {
                _ = ticks.tick() => {}
                () = self.poll_now.notified() => {}
            }
        }
    }

    /// Returns the zones that contain this core's region and at least one other region.
    fn zones(&self) -> impl Iterator<Item = ZoneId> + '_ {
        let zones = self.world.zones.iter();
        zones
            .filter(|zone| zone.regions.contains(&self.node.region) && zone.regions.len() > 1)
            .map(|zone| zone.id)
    }

    /// Returns the single-region shards of this core's zones that `region` normally serves.
    fn shards(&self, region: RegionId) -> Result<Vec<ShardId>, FailoverError> {
        let zones: Vec<ZoneId> = self.zones().collect();
        let homed =
            self.world.all_shards().into_iter().filter(|it| self.world.serving_home(it) == region);
        let affected = homed
            .filter(|shard| shard.durability == Durability::Region && zones.contains(&shard.zone));
        let shards: Vec<ShardId> = affected.collect();
        if shards.is_empty() { Err(FailoverError::NothingToDo { region }) } else { Ok(shards) }
    }

    /// Estimates the data that a failover would lose now, without writing a decision.
    pub(crate) async fn preview(&self, region: RegionId) -> Result<FailoverReport, FailoverError> {
        let shards = self.shards(region)?;
        let planned = self.is_alive(region);
        let estimates = if planned {
            read_each(&shards, |shard| self.lossless_estimate(shard)).await?
        } else {
            read_each(&shards, |shard| self.estimate(shard)).await?
        };
        Ok(FailoverReport { zones: Vec::new(), planned, shards: estimates })
    }

    /// Fails over the single-region shards of a region, and waits until other regions serve them.
    /// If the future is dropped, a decision that was already written remains in effect.
    ///
    /// # Errors
    /// See [`FailoverError`]. A region without a live core is failed over only if `accept_loss` is
    /// set.
    pub(crate) async fn fail_over(
        &self,
        region: RegionId,
        accept_loss: bool,
    ) -> Result<FailoverReport, FailoverError> {
        let shards = self.shards(region)?;
        let FailoverReport { planned, shards: mut estimates, .. } = self.preview(region).await?;
        if !planned && !accept_loss {
            return Err(FailoverError::WouldLose { region, shards: estimates });
        }
        let zones = self.record_decision(&shards, region, true).await?;
        tracing::warn!(region = region.0, planned, "failed over");
        let settled = tokio::select! {
            settled = self.wait_for_owners(&shards, |acting| acting != region) => settled,
            // The operator has not accepted data loss. Cancelling is still possible, because no
            // shard is taken over before its leases expire.
            () = self.wait_until_lost(region), if planned && !accept_loss => {
                self.record_decision(&shards, region, false).await?;
                tracing::warn!(region = region.0, "region was lost during a planned failover, cancelling the failover");
                let estimates = read_each(&shards, |shard| self.estimate(shard)).await?;
                return Err(FailoverError::WouldLose { region, shards: estimates });
            }
        };
        let mut is_lossless = planned;
        for (estimate, lease) in estimates.iter_mut().zip(settled?) {
            // The region may have failed before that was detected. A shard that was not handed over
            // has a fork until its stranded changes are recovered.
            if planned && let Some(fork) = lease.forks.iter().find(|fork| fork.from == region) {
                let read = || self.estimate_after(estimate.shard, &lease, fork);
                *estimate = retry_within(READ_TIMEOUT, read).await?;
                is_lossless = false;
            }
            estimate.owner = lease.owner;
        }
        Ok(FailoverReport { zones, planned: is_lossless, shards: estimates })
    }

    /// Resolves when the region has no live core.
    async fn wait_until_lost(&self, region: RegionId) {
        let mut membership = self.mesh.membership();
        while self.is_alive(region) {
            if membership.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Waits until the region has caught up, reverts the failover, and waits until the region
    /// serves its shards again. Cancellation behaves as in [`Failover::fail_over`].
    ///
    /// # Errors
    /// See [`FailoverError`].
    pub(crate) async fn fail_back(
        &self,
        region: RegionId,
    ) -> Result<FailoverReport, FailoverError> {
        let shards = self.shards(region)?;
        let mut membership = self.mesh.membership();
        let active = membership.wait_for(|view| {
            LiveNodes::from_view(view.draining_flags()).in_region(region).next().is_some()
        });
        if tokio::time::timeout(RETURN_TIMEOUT, active).await.is_err() {
            return Err(FailoverError::NoLiveCore { region });
        }
        self.wait_until_caught_up(&shards, region).await?;
        let zones = self.record_decision(&shards, region, false).await?;
        tracing::warn!(region = region.0, "failed back");
        self.wait_for_owners(&shards, |acting| acting == region).await?;
        let estimates = read_each(&shards, |shard| self.lossless_estimate(shard)).await?;
        Ok(FailoverReport { zones, planned: true, shards: estimates })
    }

    /// Waits until the region's followers are almost caught up, because a claim must read the
    /// remaining frames.
    async fn wait_until_caught_up(
        &self,
        shards: &[ShardId],
        region: RegionId,
    ) -> Result<(), FailoverError> {
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        loop {
            // A store server that has just restarted may stall for seconds.
            let lag = |shard| retry_within(READ_TIMEOUT, move || self.lag_frames(shard, region));
            let lags = read_each(shards, lag).await?;
            let mut lagging: Vec<_> = shards.iter().copied().zip(lags).collect();
            lagging.retain(|(_, frames)| *frames > LAG_FRAMES_MAX);
            if lagging.is_empty() {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(FailoverError::NotCaughtUp { region, lagging });
            }
            tokio::time::sleep(SETTLE_POLL_INTERVAL).await;
        }
    }

    /// Returns how many acknowledged frames of a shard the region has not received or not
    /// projected.
    async fn lag_frames(&self, shard: ShardId, region: RegionId) -> Result<u64, StoreError> {
        let lease = self.store.lease(shard).await?;
        let Some(acting) =
            lease.acting.map(|acting| acting.region).filter(|acting| *acting != region)
        else {
            return Ok(0);
        };
        let (committed, followed) = tokio::try_join!(
            committed_slot(&self.store, shard, &lease.starts, acting),
            follower_slot(&self.store, shard, &lease.starts, region)
        )?;
        Ok(committed.0.saturating_sub(followed.0))
    }

    async fn record_decision(
        &self,
        shards: &[ShardId],
        region: RegionId,
        is_failed_over: bool,
    ) -> Result<Vec<ZoneId>, FailoverError> {
        let mut zones: Vec<ZoneId> = shards.iter().map(|shard| shard.zone).collect();
        zones.dedup();
        for zone in &zones {
            self.store.set_failed_over(*zone, region, is_failed_over).await?;
        }
        self.poll_now.notify_one();
        Ok(zones)
    }

    /// Waits until the latest term of every shard is in a region that matches `is_target`. Returns
    /// the leases.
    async fn wait_for_owners(
        &self,
        shards: &[ShardId],
        is_target: impl Fn(RegionId) -> bool,
    ) -> Result<Vec<Lease>, FailoverError> {
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        loop {
            let mut leases = Vec::with_capacity(shards.len());
            let mut waiting = Vec::new();
            let read = |shard| async move { Ok::<_, StoreError>(self.store.lease(shard).await) };
            let found = read_each(shards, read).await?;
            for (shard, lease) in shards.iter().zip(found) {
                let served = lease.is_ok_and(|lease| {
                    leases.push(lease.clone());
                    lease.sealed && lease.acting.is_some_and(|acting| is_target(acting.region))
                });
                if !served {
                    waiting.push(*shard);
                }
            }
            if waiting.is_empty() {
                return Ok(leases);
            }
            if Instant::now() >= deadline {
                return Err(FailoverError::Unsettled { waiting });
            }
            tokio::time::sleep(SETTLE_POLL_INTERVAL).await;
        }
    }

    async fn lossless_estimate(&self, shard: ShardId) -> Result<ShardLossEstimate, FailoverError> {
        let owner = self.store.lease(shard).await?.owner;
        Ok(ShardLossEstimate {
            shard,
            owner,
            frames_missing_min: 0,
            window_ms: Some(0),
            since_ms: None,
        })
    }

    /// Estimates the data loss if the first successor region with a live core continued from its
    /// replica.
    async fn estimate(&self, shard: ShardId) -> Result<ShardLossEstimate, FailoverError> {
        let home = self.world.serving_home(&shard);
        let lost = self.live().with_failed_over(FailedOver::from([(shard.zone, home)]));
        let order = placement::region_order(&self.world, &shard, &lost);
        let successor = order.into_iter().find(|region| lost.in_region(*region).next().is_some());
        let successor = successor.unwrap_or(self.node.region);
        let successor_store = self.store.at(successor);
        let lease = self.store.lease(shard).await?;
        let followed = follower_slot(&self.store, shard, &lease.starts, successor).await?;
        let committed = committed_slot(&self.store, shard, &lease.starts, successor).await?;
        let (end, last_ts_ms) = replicated_end(&successor_store, shard, &lease, followed).await?;
        let since_ms = super::freshness::latest_ms(
            last_ts_ms,
            successor_store.fresh_as_of(shard, successor).await?,
        );
        Ok(ShardLossEstimate {
            shard,
            owner: lease.owner,
            frames_missing_min: committed.0.saturating_sub(end.0),
            window_ms: since_ms.map(window_ms),
            since_ms,
        })
    }

    /// Estimates the data loss of a takeover that has already happened. The new term has replaced
    /// the committed mark, so only the time window is known.
    async fn estimate_after(
        &self,
        shard: ShardId,
        lease: &Lease,
        fork: &Fork,
    ) -> Result<ShardLossEstimate, StoreError> {
        let successor = lease.acting.map_or(self.node.region, |acting| acting.region);
        let store = self.store.at(successor);
        let last_slot = Slot(fork.start.0.saturating_sub(1));
        let rows = store.read_log(shard, last_slot, ROWS_PER_READ).await?;
        let last = rows.iter().find(|row| row.at.slot < fork.start && lease.starts.owns(row.at));
        let last_ts_ms = last.and_then(|row| LogFrame::from_row(row).ok()).map(|it| it.ts_ms);
        let since_ms =
            super::freshness::latest_ms(last_ts_ms, store.fresh_as_of(shard, successor).await?);
        let (owner, window_ms) = (lease.owner.clone(), since_ms.map(window_ms));
        Ok(ShardLossEstimate { shard, owner, frames_missing_min: 0, window_ms, since_ms })
    }

    fn is_alive(&self, region: RegionId) -> bool {
        self.live().in_region(region).next().is_some()
    }

    fn live(&self) -> LiveNodes {
        let membership = self.mesh.membership();
        let view = membership.borrow();
        LiveNodes::new(view.nodes.keys().cloned())
    }
}

/// Runs `read` for the shards concurrently, and returns the results in their order.
async fn read_each<T, E, F: Future<Output = Result<T, E>>>(
    shards: &[ShardId],
    read: impl Fn(ShardId) -> F,
) -> Result<Vec<T>, E> {
    let reads: Vec<F> = shards.iter().copied().map(read).collect();
    stream::iter(reads).buffered(CONCURRENT_SHARDS_MAX).try_collect().await
}

/// Returns the length of a window of possible loss. It is never 0, even with clock skew, because
/// that would mean that nothing is missing.
fn window_ms(since_ms: u64) -> u64 {
    clock::unix_ms().saturating_sub(since_ms).max(1)
}

/// Returns the end of the contiguous run of replicated rows that starts at `from`, and the
/// timestamp of the last row.
async fn replicated_end(
    store: &Arc<dyn Store>,
    shard: ShardId,
    lease: &Lease,
    from: Slot,
) -> Result<(Slot, Option<u64>), StoreError> {
    // Start one row earlier to get its timestamp.
    let (mut end, mut last_ts_ms) = (Slot(from.0.saturating_sub(1)), None);
    loop {
        let before = end;
        let rows = store.read_log(shard, end, ROWS_PER_READ).await?;
        for row in &rows {
            // A purge trims the row before `from` too.
            if (end..=end.max(from)).contains(&row.at.slot) && lease.starts.owns(row.at) {
                end = row.at.slot.next();
                last_ts_ms = LogFrame::from_row(row).ok().map(|frame| frame.ts_ms).or(last_ts_ms);
            }
        }
        if rows.len() < ROWS_PER_READ || end == before {
            return Ok((end.max(from), last_ts_ms));
        }
    }
}
