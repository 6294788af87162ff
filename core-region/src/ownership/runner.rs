//! The life cycle of one shard on one core. The runner waits until this core should serve the
//! shard, claims it, serves it until it is handed over or lost, and then starts again. A restarted
//! core claims its shards like any other core.

mod serving;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use conversation::shard::{FenceMode, Lease, TakeoverError};
use tasks::Backoff;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tracing::Instrument;
use wire::{Durability, NodeId, NodeRole, ShardId};

use super::claim::{Claim, ClaimError};
use super::fast_claim::Acquired;
use super::turns::Turns;
use super::{DesiredOwner, OwnershipOptions, fast_claim, fence_mode, handover, isolation};
use crate::mutants;
use crate::owner::Warmup;
use crate::shard_table::ShardState;
use crate::status::{Progress, Stall, StallCause};

/// How long a live owner has to hand over the shard before it is taken by force.
const RELEASE_WAIT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long this core keeps a shard that it was handed even if it is not the desired owner. The
/// previous owner may have seen a membership change first.
const HANDOFF_GRACE: Duration = Duration::from_secs(5);
/// An owner that keeps the probe stream open for this long is considered to still serve the shard.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay before a draining core claims an unserved shard, because the core may be about to stop or
/// to learn of a successor.
const ORPHAN_DELAY: Duration = Duration::from_secs(1);
/// Longest pause between claims of a shard with a damaged log. Each of them uses up an epoch.
const DAMAGE_BACKOFF_MAX: Duration = Duration::from_secs(3_600);

pub(super) struct RunnerOptions {
    pub(super) shard: ShardId,
    pub(super) shared: OwnershipOptions,
    pub(super) desired_owner: watch::Receiver<DesiredOwner>,
    pub(super) draining: watch::Receiver<bool>,
    pub(super) handoff: mpsc::Receiver<NodeId>,
    pub(super) state: watch::Sender<ShardState>,
    pub(super) progress: Arc<Progress>,
    pub(super) turns: Turns,
}

/// Claims, serves and hands over one shard.
pub(super) struct Runner {
    shard: ShardId,
    shared: OwnershipOptions,
    desired_owner: watch::Receiver<DesiredOwner>,
    /// Whether this core is draining.
    draining: watch::Receiver<bool>,
    handoff: mpsc::Receiver<NodeId>,
    state: watch::Sender<ShardState>,
    progress: Arc<Progress>,
    turns: Turns,
    backoff: Backoff,
    /// Until this time, this core serves the shard even if another core is the desired owner.
    handoff_until: Option<Instant>,
}

impl Runner {
    pub(super) fn new(options: RunnerOptions) -> Self {
        let RunnerOptions {
            shard,
            shared,
            desired_owner,
            draining,
            handoff,
            state,
            progress,
            turns,
        } = options;
        let backoff = Backoff::new(Duration::from_millis(100), shared.limits.backoff_max);
        Self {
            shard,
            shared,
            desired_owner,
            draining,
            handoff,
            state,
            progress,
            turns,
            backoff,
            handoff_until: None,
        }
    }

    /// Runs until the core stops.
    pub(super) async fn run(self) {
        let span = tracing::info_span!(
            "shard",
            region = self.shared.node.region.0,
            node = %self.shared.node,
            shard = %self.shard
        );
        self.run_loop().instrument(span).await;
    }

    async fn run_loop(mut self) {
        let stopping = self.shared.tasks.stopping();
        let mut damage_backoff = Backoff::new(Duration::from_millis(100), DAMAGE_BACKOFF_MAX);
        loop {
            let wanted = stopping.run_until_cancelled(self.wait_until_desired()).await;
            if wanted.is_none() {
                return self.set_not_owner(None);
            }
            let is_unwanted = tokio::select! {
                () = stopping.cancelled() => return self.set_not_owner(None),
                () = wait_until_undesired(&mut self.desired_owner, self.handoff_until) => true,
                Some(_) = self.handoff.recv() => false,
                () = isolation::wait_while_isolated(&self.shared, self.shard, |owner| {
                    self.state.send_replace(ShardState::Elsewhere { owner: Some(owner) });
                }) => false,
            };
            if is_unwanted {
                continue;
            }
            self.state.send_replace(ShardState::Claiming);
            let mut watchdog = std::pin::pin!(report_stalled_claim(self.progress.clone()));
            let claim = tokio::select! {
                () = stopping.cancelled() => return self.set_not_owner(None),
                claim = async {
                    self.turns.wait().await;
                    Self::prepare(&self.shared, self.shard, &mut self.handoff).await
                } => claim,
                () = wait_until_undesired(&mut self.desired_owner, self.handoff_until) => {
                    tracing::debug!("the desired owner has changed, abandoning the claim");
                    self.progress.set_stall(None);
                    continue;
                }
                never = Self::request_release(&self.shared, self.shard) => match never {},
                never = &mut watchdog => match never {},
            };
            // If the desired owner changes from here on, the shard is handed over after the claim.
            let claimed = match claim {
                Ok(claim) => tokio::select! {
                    claimed = stopping.run_until_cancelled(Box::pin(self.acquire(claim))) => claimed,
                    never = Self::request_release(&self.shared, self.shard) => match never {},
                    never = &mut watchdog => match never {},
                },
                Err(error) => Some(Err(error)),
            };
            self.progress.set_damage(None);
            match claimed {
                None => return self.set_not_owner(None),
                Some(Ok((acquired, warmup))) => {
                    damage_backoff.reset();
                    self.turns.wait().await;
                    Box::pin(self.serve(acquired, warmup)).await;
                }
                Some(Err(error)) if error.is_damage() => {
                    self.progress.set_damage(Some(error.to_string()));
                    self.set_not_owner(self.log_claim_error(&error));
                    tokio::select! {
                        _ = stopping.run_until_cancelled(damage_backoff.pause()) => {}
                        () = wait_until_undesired(&mut self.desired_owner, None) => {}
                    }
                }
                Some(Err(error)) => {
                    self.set_not_owner(self.log_claim_error(&error));
                    stopping.run_until_cancelled(self.backoff.pause()).await;
                }
            }
        }
    }

    /// Finishes a claim. During a fast takeover, requests are already accepted (H2).
    async fn acquire(&self, claim: Claim) -> Result<(Acquired, Warmup), ClaimError> {
        let Self { shared, shard, state, .. } = self;
        let new_warmup = || Warmup::new(&shared.store, *shard, &shared.limits);
        let is_fast = claim.fast.is_some();
        let mut acquiring = std::pin::pin!(fast_claim::acquire(shared, *shard, claim));
        if is_fast {
            let mut warmup = new_warmup();
            state.send_replace(ShardState::WarmingUp(warmup.handle()));
            tokio::select! {
                acquired = &mut acquiring => return Ok((acquired?, warmup)),
                _ = tokio::time::timeout(shared.limits.hold_while_claiming, warmup.run()) => {}
            }
            state.send_replace(ShardState::Claiming);
        }
        Ok((acquiring.await?, new_warmup()))
    }

    /// Waits until this core is the desired owner or receives a handover request.
    async fn wait_until_desired(&mut self) {
        loop {
            let desired = self.desired_owner.borrow_and_update().clone();
            let is_last_resort = desired == DesiredOwner::LastResort;
            match desired {
                DesiredOwner::ThisCore => return,
                DesiredOwner::Unknown => {}
                DesiredOwner::Other(owner) => self.set_not_owner(Some(owner)),
                DesiredOwner::Nobody | DesiredOwner::LastResort => self.set_not_owner(None),
            }
            self.progress.set_damage(None);
            tokio::select! {
                () = wait_until_orphaned(&self.shared, self.shard), if is_last_resort => return,
                changed = self.desired_owner.changed() => if changed.is_err() { std::future::pending::<()>().await },
                Some(handoff_from) = self.handoff.recv() => {
                    tracing::debug!(%handoff_from, "received a handover request from the owner");
                    self.handoff_until = Some(Instant::now() + HANDOFF_GRACE);
                    return;
                }
            }
        }
    }

    fn set_not_owner(&self, owner: Option<NodeId>) {
        self.progress.set_stall(None);
        self.state.send_replace(ShardState::Elsewhere { owner });
    }

    /// Prepares a claim once the current owner has released the shard or the wait for that has
    /// timed out.
    async fn prepare(
        shared: &OwnershipOptions,
        shard: ShardId,
        handoff: &mut mpsc::Receiver<NodeId>,
    ) -> Result<Claim, ClaimError> {
        let started_at = Instant::now();
        let restore = shared.restores.load(&*shared.store, shard.zone);
        let (mut lease, restore) =
            futures_util::future::join(read_lease(shared, shard), restore).await;
        let owner = lease.as_ref().and_then(|lease| lease.owner.clone());
        if let Some(owner) = owner.filter(|owner| *owner != shared.node) {
            let mut membership = shared.mesh.membership();
            let is_released = tokio::select! {
                _ = membership.wait_for(|membership| !membership.is_alive(&owner)) => false,
                () = handover::wait_until_released(&shared.mesh, shard, &owner) => true,
                Some(_) = handoff.recv() => true,
                () = tokio::time::sleep(RELEASE_WAIT_TIMEOUT) => {
                    tracing::info!(%owner, "the owner did not release the shard in time, taking it over");
                    false
                }
            };
            // This core may have become isolated during the wait.
            if !is_released {
                isolation::wait_while_isolated(shared, shard, |_| ()).await;
            }
            // Force a fresh read of the lease, because the takeover need not wait for a timed lease
            // if the shard was released.
            lease = lease.filter(|lease| lease.fence_mode != FenceMode::Lease);
        }
        metrics::histogram!("hearth_takeover_step_seconds", "step" => "wait")
            .record(started_at.elapsed());
        let claimant = fence_mode::claimant(shared, shard).await;
        loop {
            let (store, node) = (shared.store.clone(), shared.node.clone());
            let claim = Claim::new(store, shard, node, claimant, restore.era, lease.take())?;
            tokio::select! {
                biased;
                prepared = claim.prepare() => return prepared,
                // The shard was released, so the wait for a timed lease is no longer needed.
                Some(_) = handoff.recv() => {}
            }
        }
    }

    /// Breaks a deadlock in which a live process keeps renewing its timed lease but no longer
    /// serves the shard. This happens if its release was not confirmed or it was restarted during a
    /// claim, and on all cores of a failed-over region. While this core waits for that lease, it
    /// requests that the holder reclaim the shard and hand it over. A dead owner will not release
    /// the shard, so its neighbour is asked without that wait.
    async fn request_release(shared: &OwnershipOptions, shard: ShardId) -> Infallible {
        // Only single-region shards have timed leases.
        if shard.durability != Durability::Region {
            return std::future::pending().await;
        }
        let mut may_request_early = true;
        loop {
            tokio::select! {
                () = tokio::time::sleep(2 * shared.limits.lease.claim_wait()) => {}
                () = wait_until_owner_is_dead(shared, shard), if may_request_early => {}
            }
            may_request_early = false;
            let Ok(lease) = shared.store.lease(shard).await else { continue };
            let is_alive = |node: &NodeId| {
                *node != shared.node && shared.mesh.membership().borrow().is_alive(node)
            };
            let previous_region =
                lease.remote_term(shard.durability, shared.node.region).map(|acting| acting.region);
            let owner = lease.owner.filter(|owner| {
                is_alive(owner)
                    && previous_region.is_none_or(|previous_region| owner.region == previous_region)
            });
            if let Some(owner) = &owner {
                // An owner that serves the shard keeps the probe stream open.
                let probe = tokio::time::timeout(
                    PROBE_TIMEOUT,
                    handover::wait_until_released(&shared.mesh, shard, owner),
                )
                .await;
                if probe.is_err() {
                    continue;
                }
            }
            let cores = shared.world.nodes().into_iter().filter(|node| node.role == NodeRole::Core);
            let mut neighbours =
                cores.filter(|node| Some(node.region) == previous_region && is_alive(node));
            let Some(holder) = owner.or_else(|| neighbours.next()) else { continue };
            // The probe also ends when the owner releases the shard, which a request would undo.
            let is_released = |lease: Lease| {
                lease.released.is_some() && (lease.sealed || previous_region.is_some())
            };
            if !shared.store.lease(shard).await.is_ok_and(is_released)
                && !mutants::is_active("release-not-requested")
            {
                tracing::info!(%holder, "timed lease is still being renewed, requesting a handover from its holder");
                handover::request_claim(&shared.mesh, shard, &holder, None).await;
            }
        }
    }

    /// Logs a failed claim. Returns the owner if another core has the shard.
    fn log_claim_error(&self, error: &ClaimError) -> Option<NodeId> {
        match error {
            ClaimError::Lost(TakeoverError::Superseded { epoch, owner }) => {
                let (epoch, winner) = (epoch.0, owner.as_ref().map(tracing::field::display));
                tracing::info!(epoch, owner = winner, "another core claimed the shard first");
                owner.clone()
            }
            error => {
                tracing::error!(%error, "claim failed, retrying");
                None
            }
        }
    }
}

/// Reports a claim as stalled once it has taken two seconds.
async fn report_stalled_claim(progress: Arc<Progress>) -> Infallible {
    const PERIOD: Duration = Duration::from_secs(1);
    let mut duration = Duration::ZERO;
    loop {
        tokio::time::sleep(PERIOD).await;
        duration += PERIOD;
        progress
            .set_stall((duration > PERIOD).then_some(Stall { cause: StallCause::Claim, duration }));
    }
}

/// Resolves when this core is not the desired owner, but not before the grace period after a
/// handover has ended.
async fn wait_until_undesired(
    desired_owner: &mut watch::Receiver<DesiredOwner>,
    handoff_until: Option<Instant>,
) {
    if let Some(until) = handoff_until {
        tokio::time::sleep_until(until).await;
    }
    let is_undesired =
        |owner: &DesiredOwner| !matches!(owner, DesiredOwner::ThisCore | DesiredOwner::LastResort);
    if desired_owner.wait_for(is_undesired).await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// Resolves shortly after the owner in the lease row has died or stopped serving the shard.
async fn wait_until_orphaned(shared: &OwnershipOptions, shard: ShardId) {
    let mut former_owner = None;
    loop {
        if let Ok(Lease { owner, .. }) = shared.store.lease(shard).await {
            if let Some(owner) = owner.as_ref().filter(|owner| **owner != shared.node) {
                let mut membership = shared.mesh.membership();
                tokio::select! {
                    _ = membership.wait_for(|membership| !membership.is_alive(owner)) => {}
                    () = handover::wait_until_released(&shared.mesh, shard, owner) => {}
                }
            }
            if former_owner.as_ref() == Some(&owner) {
                return;
            }
            former_owner = Some(owner);
        }
        tokio::time::sleep(ORPHAN_DELAY).await;
    }
}

/// Resolves when the owner in the lease row is dead. An ordinary claim ends before the row is read.
async fn wait_until_owner_is_dead(shared: &OwnershipOptions, shard: ShardId) {
    tokio::time::sleep(ORPHAN_DELAY).await;
    let owner = shared.store.lease(shard).await.ok().and_then(|lease| lease.owner);
    let Some(owner) = owner.filter(|owner| *owner != shared.node) else {
        return std::future::pending().await;
    };
    // The channel closes only when the core stops.
    let _ = shared.mesh.membership().wait_for(|membership| !membership.is_alive(&owner)).await;
}

/// Reads the lease row, unless this core has voted for an owner that is now dead.
async fn read_lease(shared: &OwnershipOptions, shard: ShardId) -> Option<Lease> {
    let is_dead = |owner: &NodeId| !shared.mesh.membership().borrow().is_alive(owner);
    match shared.standby.take_lease(shard) {
        Some(lease) if lease.owner.as_ref().is_some_and(is_dead) => Some(lease),
        Some(_) | None => shared.store.lease(shard).await.ok(),
    }
}
