//! The life cycle of one shard on one core. The runner waits until this core should serve the
//! shard, claims it, serves it until it is handed over or lost, and then starts again. A restarted
//! core claims its shards like any other core.

use std::convert::Infallible;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use conversation::shard::owner::Stopped;
use conversation::shard::{AckBy, Cas, Claimant, FenceMode, Nonce, TakeoverError, Term};
use futures_util::FutureExt;
use tasks::Backoff;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use topology::world::Fence;
use tracing::Instrument;
use wire::stream::StreamEnd;
use wire::{Durability, Epoch, NodeId, NodeRole, ShardId, Slot};

use super::claim::{Claim, ClaimError};
use super::{DesiredOwner, OwnershipOptions, handover, isolation};
use crate::input::TermHandle;
use crate::owner::{OwnerOptions, OwnerTask, ShutdownNotice, TermEnd};
use crate::replication::salvage::Salvager;
use crate::shard_table::ShardState;
use crate::status::Progress;

/// How long a live owner has to hand over the shard before it is taken by force.
const RELEASE_WAIT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a successor must remain the desired owner before it is handed the shard, because gossip
/// can flap.
const SUCCESSOR_SETTLE: Duration = Duration::from_millis(100);
/// Like [`SUCCESSOR_SETTLE`], but while this core is draining. Other cores in its region may be
/// about to announce that they are draining too.
const SUCCESSOR_SETTLE_DRAINING: Duration = Duration::from_millis(700);
/// How long this core keeps a shard that it was handed even if it is not the desired owner. The
/// previous owner may have seen a membership change first.
const HANDOFF_GRACE: Duration = Duration::from_secs(5);
/// A term that lasts this long resets the backoff. Two cores that keep taking a shard from each
/// other have shorter terms.
const TERM_STABLE_AFTER: Duration = Duration::from_secs(10);
/// Time allowed for a draining term to commit and project its changes before it is aborted.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
/// An owner that keeps the probe stream open for this long is considered to still serve the shard.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for a read of the lease that only helps peers find the new owner faster.
const OWNER_HINT_TIMEOUT: Duration = Duration::from_millis(500);

pub(super) struct RunnerOptions {
    pub(super) shard: ShardId,
    pub(super) shared: OwnershipOptions,
    pub(super) desired_owner: watch::Receiver<DesiredOwner>,
    pub(super) draining: watch::Receiver<bool>,
    pub(super) handoff: mpsc::Receiver<NodeId>,
    pub(super) state: watch::Sender<ShardState>,
    pub(super) progress: Arc<Progress>,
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
    backoff: Backoff,
    /// Until this time, this core serves the shard even if another core is the desired owner.
    handoff_until: Option<Instant>,
}

/// The reason why this core ends a term.
enum StopReason {
    Successor(NodeId),
    Stopping,
}

impl Runner {
    pub(super) fn new(options: RunnerOptions) -> Self {
        let RunnerOptions { shard, shared, desired_owner, draining, handoff, state, progress } =
            options;
        let backoff = Backoff::new(Duration::from_millis(100), shared.limits.backoff_max);
        Self {
            shard,
            shared,
            desired_owner,
            draining,
            handoff,
            state,
            progress,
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
            let claim = tokio::select! {
                () = stopping.cancelled() => return self.set_not_owner(None),
                claim = Self::prepare(&self.shared, self.shard, &mut self.handoff) => claim,
                () = wait_until_undesired(&mut self.desired_owner, self.handoff_until) => {
                    tracing::debug!("the desired owner has changed, abandoning the claim");
                    continue;
                }
                never = Self::request_release(&self.shared, self.shard) => match never {},
            };
            // If the desired owner changes from here on, the shard is handed over after the claim.
            let claimed = match claim {
                Ok(claim) => tokio::select! {
                    claimed = stopping.run_until_cancelled(claim.finish()) => claimed,
                    never = Self::request_release(&self.shared, self.shard) => match never {},
                },
                Err(error) => Some(Err(error)),
            };
            match claimed {
                None => return self.set_not_owner(None),
                Some(Ok(term)) => self.serve(term).await,
                Some(Err(error)) => {
                    self.set_not_owner(self.log_claim_error(&error));
                    stopping.run_until_cancelled(self.backoff.pause()).await;
                }
            }
        }
    }

    /// Waits until this core is the desired owner or receives a handover request.
    async fn wait_until_desired(&mut self) {
        loop {
            let owner = match &*self.desired_owner.borrow_and_update() {
                DesiredOwner::ThisCore => return,
                DesiredOwner::Unknown => None,
                DesiredOwner::Other(owner) => Some(Some(owner.clone())),
                DesiredOwner::Nobody => Some(None),
            };
            if let Some(owner) = owner {
                self.set_not_owner(owner);
            }
            tokio::select! {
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
        let (lease, restore) = futures_util::future::join(shared.store.lease(shard), restore).await;
        let mut lease = lease.ok();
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
            lease = lease.filter(|lease| lease.fence_mode == FenceMode::Read);
        }
        metrics::histogram!("hearth_takeover_step_seconds", "step" => "wait")
            .record(started_at.elapsed());
        let claimant = claimant(shared, shard).await;
        let (store, node) = (shared.store.clone(), shared.node.clone());
        Claim::new(store, shard, node, claimant, restore.era, lease)?.prepare().await
    }

    /// Breaks a deadlock in which a live process keeps renewing its timed lease but no longer
    /// serves the shard. This happens if its release was not confirmed or it was restarted during a
    /// claim, and on all cores of a failed-over region. While this core waits for that lease, it
    /// requests that the holder reclaim the shard and hand it over.
    async fn request_release(shared: &OwnershipOptions, shard: ShardId) -> Infallible {
        loop {
            tokio::time::sleep(2 * shared.limits.lease.claim_wait()).await;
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
            if let Some(holder) = owner.or_else(|| neighbours.next()) {
                tracing::info!(%holder, "timed lease is still being renewed, requesting a handover from its holder");
                handover::request_claim(&shared.mesh, shard, &holder).await;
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

    /// Serves the shard for one term.
    async fn serve(&mut self, term: Term) {
        let started_at = Instant::now();
        self.discard_handoffs();
        let (epoch, nonce) = (term.epoch, term.nonce);
        let uses_timed_lease = term.ack_by != AckBy::Fence;
        let forks = term.forks.clone();
        let (inputs_tx, inputs) = crate::input::channel(&self.shared.limits);
        let serving = OwnerTask::start(self.options(), &term, inputs);
        drop(term);
        let Self { shard, shared, .. } = &*self;
        let (node, store) = (shared.node.clone(), shared.store.clone());
        let progress = self.progress.clone();
        let salvager = Salvager {
            shard: *shard,
            node,
            store,
            progress,
            inputs: inputs_tx.clone(),
            epoch,
            nonce,
        };
        self.state.send_replace(ShardState::Serving(TermHandle { inputs: inputs_tx }));
        let (reason_tx, mut stop_reason) = oneshot::channel();
        let stopping = self.shared.tasks.stopping();
        let (desired_owner, state) = (&mut self.desired_owner, &self.state);
        let (handoff_until, draining) = (self.handoff_until, self.draining.clone());
        let (draining_tx, draining_rx) = oneshot::channel::<()>();
        let drain = async move {
            let wanted = wait_for_successor(desired_owner, handoff_until, &draining);
            let reason = tokio::select! {
                successor = wanted => StopReason::Successor(successor),
                () = stopping.cancelled() => StopReason::Stopping,
            };
            state.send_modify(ShardState::hand_over);
            // Both receivers live as long as this term.
            let _ = reason_tx.send(reason);
            let _ = draining_tx.send(());
        };
        let drain_timeout = async move {
            if draining_rx.await.is_ok() {
                tokio::time::sleep(DRAIN_TIMEOUT).await;
            } else {
                std::future::pending::<()>().await;
            }
        };
        let ended = tokio::select! {
            ended = AssertUnwindSafe(serving.run(drain)).catch_unwind() => ended.ok(),
            () = drain_timeout => None,
            never = salvager.run(forks).then(|()| std::future::pending()) => never,
        };
        if started_at.elapsed() > TERM_STABLE_AFTER {
            self.backoff.reset();
        }
        match ended {
            Some((TermEnd::Drained(end), notice)) => {
                let stop_reason = stop_reason.try_recv().ok();
                if let Some(end) = end.filter(|_| uses_timed_lease) {
                    self.release(epoch, nonce, end).await;
                }
                self.hand_over(stop_reason, notice).await;
            }
            Some((TermEnd::Fenced(stopped), notice)) => {
                self.on_fenced(epoch.0, stopped, notice).await
            }
            None => {
                // A panic or a drain timeout counts as a crash. The streams see their queue close.
                tracing::error!(epoch = epoch.0, "term ended abnormally");
                self.set_not_owner(None);
                self.backoff.pause().await;
            }
        }
        self.handoff_until = None;
    }

    fn options(&self) -> OwnerOptions {
        let zone = self.shared.world.zone(self.shard.zone);
        OwnerOptions {
            shard: self.shard,
            zone: zone.map(|zone| zone.regions.clone()).unwrap_or_default(),
            log_retention: zone.map_or(Duration::MAX, |zone| zone.log_kept),
            node: self.shared.node.clone(),
            store: self.shared.store.clone(),
            limits: self.shared.limits.clone(),
            tasks: self.shared.tasks.clone(),
            shard_client: self.shared.shard_client.clone(),
            progress: self.progress.clone(),
            world: self.shared.world.clone(),
            consumers: self.shared.consumers.clone(),
            heads: self.shared.heads.clone(),
            restore: self.shared.restores.loaded(self.shard.zone),
            wall_clock: self.shared.mesh.wall_clock(),
            timed_lease: self.shared.lease_renewers.for_zone(self.shard.zone),
        }
    }

    /// Records the release, so that the successor need not wait for the timed lease to expire.
    async fn release(&self, epoch: Epoch, nonce: Nonce, end: Slot) {
        let released = tokio::time::timeout(
            RELEASE_TIMEOUT,
            self.shared.store.release(self.shard, epoch, nonce, end),
        )
        .await;
        if !matches!(released, Ok(Ok(Cas::Applied))) {
            tracing::info!(
                ?released,
                "release not confirmed, the successor will wait for the timed lease to expire"
            );
        }
    }

    async fn hand_over(&mut self, stop_reason: Option<StopReason>, notice: ShutdownNotice) {
        let Some(StopReason::Successor(successor)) = stop_reason else {
            tracing::info!("stopped serving");
            self.set_not_owner(None);
            return notice.end(&StreamEnd::Stopping);
        };
        self.discard_handoffs();
        // Notify the successor first, because it may be waiting. Then notify the edges, which
        // connect to it immediately.
        self.set_not_owner(Some(successor.clone()));
        handover::request_claim(&self.shared.mesh, self.shard, &successor).await;
        tracing::info!(%successor, "handed the shard over");
        notice.end(&StreamEnd::NotOwner { owner: Some(successor) });
    }

    /// Discards handover requests received before or during this core's term, which are already
    /// fulfilled. After the term they would look new, and this core would take the shard back from
    /// its successor.
    fn discard_handoffs(&mut self) {
        while let Ok(handoff_from) = self.handoff.try_recv() {
            tracing::debug!(%handoff_from, "discarding a handover request that is already fulfilled");
        }
    }

    async fn on_fenced(&mut self, epoch: u64, stopped: Stopped, notice: ShutdownNotice) {
        let lease =
            tokio::time::timeout(OWNER_HINT_TIMEOUT, self.shared.store.lease(self.shard)).await;
        let owner = lease.ok().and_then(Result::ok).and_then(|lease| lease.owner);
        let owner = owner.filter(|owner| *owner != self.shared.node);
        let cause = if stopped.fence.is_some() {
            "another core owns the shard"
        } else {
            "the timed lease was revoked"
        };
        tracing::warn!(epoch, %stopped, owner = owner.as_ref().map(tracing::field::display), cause, "fenced, no longer acknowledging changes");
        metrics::counter!("hearth_terms_fenced_total").increment(1);
        self.set_not_owner(owner.clone());
        notice.end(&StreamEnd::NotOwner { owner });
        // If the cores disagree on the owner, let the other core serve for a while before
        // reclaiming the shard.
        self.backoff.pause().await;
    }
}

/// Returns the claimant, which determines how its term acknowledges. A single-region shard uses the
/// timed lease if another region could take it over (R1). A multi-region shard uses the zone's
/// setting. Waits until the lease is registered (L4).
async fn claimant(shared: &OwnershipOptions, shard: ShardId) -> Claimant {
    let untimed = Claimant::untimed(Nonce(rand::random()), shared.node.region, shard.durability);
    let Some(mut lease) = shared.lease_renewers.for_zone(shard.zone) else { return untimed };
    let by_lease = shared.world.zone(shard.zone).is_some_and(|zone| zone.fence == Fence::Lease);
    if shard.durability == Durability::MultiRegion && !by_lease {
        // Older leases of this process, from when the zone had another setting, may have to be
        // revoked.
        return Claimant { incarnation: lease.borrow().incarnation, ..untimed };
    }
    // The channel closes only when the core stops.
    let incarnation = lease
        .wait_for(|lease| lease.incarnation.is_some())
        .await
        .map_or(None, |lease| lease.incarnation);
    Claimant { fence_mode: FenceMode::Lease, incarnation, ..untimed }
}

/// Resolves when the grace period after a handover has ended and another core has been the desired
/// owner for a while.
async fn wait_for_successor(
    desired_owner: &mut watch::Receiver<DesiredOwner>,
    handoff_until: Option<Instant>,
    draining: &watch::Receiver<bool>,
) -> NodeId {
    if let Some(until) = handoff_until {
        // The grace period ends early only if this core becomes the desired owner.
        let own = desired_owner.wait_for(|desired_owner| *desired_owner == DesiredOwner::ThisCore);
        // The channel closes only when the core stops.
        let _ = tokio::time::timeout_at(until, own).await;
    }
    loop {
        let Some(successor) = wait_for_other_owner(desired_owner).await else {
            // The channel closes only when the core stops.
            return std::future::pending().await;
        };
        let other =
            |desired_owner: &DesiredOwner| *desired_owner != DesiredOwner::Other(successor.clone());
        let settle_time =
            if *draining.borrow() { SUCCESSOR_SETTLE_DRAINING } else { SUCCESSOR_SETTLE };
        if tokio::time::timeout(settle_time, desired_owner.wait_for(other)).await.is_err() {
            return successor;
        }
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
    if desired_owner.wait_for(|owner| *owner != DesiredOwner::ThisCore).await.is_err() {
        std::future::pending::<()>().await;
    }
}

async fn wait_for_other_owner(desired_owner: &mut watch::Receiver<DesiredOwner>) -> Option<NodeId> {
    let wanted = desired_owner
        .wait_for(|desired_owner| matches!(desired_owner, DesiredOwner::Other(_)))
        .await
        .ok()?;
    if let DesiredOwner::Other(successor) = &*wanted { Some(successor.clone()) } else { None }
}
