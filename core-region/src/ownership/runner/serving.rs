//! Serves a shard for one term, and ends the term.

use std::future::pending;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use conversation::shard::owner::Stopped;
use conversation::shard::{AckBy, Cas, Nonce, Term};
use futures_util::future::{BoxFuture, FutureExt};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout};
use wire::stream::StreamEnd;
use wire::{Epoch, NodeId, Position, ShardId, Slot};

use super::Runner;
use crate::input::Input;
use crate::owner::{OwnerOptions, OwnerTask, ShutdownNotice, TermEnd, Warmup};
use crate::ownership::fast_claim::Acquired;
use crate::ownership::{DesiredOwner, handover};
use crate::replication::salvage::Salvager;
use crate::shard_table::ShardState;
use crate::votes::{Phase, VoteCollector};

/// How long a successor must remain the desired owner before it is handed the shard, because gossip
/// can flap.
const SUCCESSOR_SETTLE: Duration = Duration::from_millis(100);
/// Like [`SUCCESSOR_SETTLE`], but while this core is draining. Other cores in its region may be
/// about to announce that they are draining too.
const SUCCESSOR_SETTLE_DRAINING: Duration = Duration::from_millis(700);
/// Like [`SUCCESSOR_SETTLE`], but after this core has stepped down. Cores with the same trouble
/// detect it up to a second apart, and then none of them should lose its terms.
const SUCCESSOR_SETTLE_STEPPED_DOWN: Duration = Duration::from_millis(1_500);
/// A term that lasts this long resets the backoff. Two cores that keep taking a shard from each
/// other have shorter terms.
const TERM_STABLE_AFTER: Duration = Duration::from_secs(10);
/// Time allowed for a draining term to commit its changes, and then again to project them.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// The same after this core has stepped down, because those writes will probably hang.
const DRAIN_TIMEOUT_STEPPED_DOWN: Duration = Duration::from_millis(500);
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for a read of the lease that only helps peers find the new owner faster.
const OWNER_HINT_TIMEOUT: Duration = Duration::from_millis(500);

/// The reason why this core ends a term.
#[derive(Clone)]
enum StopReason {
    Successor(NodeId),
    Stopping,
}

impl Runner {
    /// Serves the shard for one term.
    pub(super) async fn serve(
        &mut self,
        Acquired { mut term, collector, rest }: Acquired,
        warmup: Warmup,
    ) {
        let started_at = Instant::now();
        self.discard_handoffs();
        let handle = warmup.handle();
        let serving = OwnerTask::start(self.options(collector.clone()), &term, warmup);
        term.tail = Vec::new();
        let salvager = self.salvager(&term, handle.inputs.clone());
        self.state.send_replace(ShardState::Serving(handle));
        let (reason_tx, mut reason) = watch::channel(StopReason::Stopping);
        let (mesh, stepped_down) = (self.shared.mesh.clone(), self.shared.stepped_down.clone());
        let drain = async {
            let reason = self.wait_for_stop().await;
            self.turns.wait().await;
            reason_tx.send_replace(reason);
            // A successor needs a full claim unless the term is recorded.
            if let Some(collector) = &collector {
                collector.reached(Phase::Recorded).await;
            }
            self.state.send_modify(ShardState::hand_over);
        };
        let mut is_superseded = false;
        let ended = tokio::select! {
            ended = AssertUnwindSafe(serving.run(mesh.timings(), drain)).catch_unwind() => ended.ok(),
            () = reason.changed().then(|_| drain_deadline(stepped_down)) => None,
            false = rest => { is_superseded = true; None }
            never = salvager.run(term.forks.clone()).then(|()| pending()) => never,
        };
        drop(collector);
        self.handoff_until = None;
        if started_at.elapsed() > TERM_STABLE_AFTER {
            self.backoff.reset();
        }
        let reason = reason.borrow().clone();
        match ended {
            Some((TermEnd::Drained { end, flush }, notice)) => {
                self.on_drained(&term, reason, (end, flush), notice).await;
            }
            Some((TermEnd::Fenced(stopped), notice)) => {
                self.on_fenced(term.epoch.0, stopped, notice).await
            }
            None if is_superseded => {
                tracing::info!(epoch = term.epoch.0, "another core interrupted the takeover");
                self.on_aborted(None).await;
            }
            None => match reason {
                StopReason::Successor(successor) => {
                    tracing::warn!(epoch = term.epoch.0, "abandoned a term that could not finish");
                    self.on_aborted(Some(successor)).await;
                }
                StopReason::Stopping => {
                    tracing::error!(epoch = term.epoch.0, "term ended abnormally");
                    self.on_aborted(None).await;
                }
            },
        }
    }

    /// An aborted term counts as a crash. Its streams see their queue close.
    async fn on_aborted(&mut self, successor: Option<NodeId>) {
        self.set_not_owner(successor.clone());
        if let Some(successor) = successor {
            self.discard_handoffs();
            // The request spares the successor its wait for a release.
            handover::request_claim(&self.shared.mesh, self.shard, &successor, None).await;
        }
        self.backoff.pause().await;
    }

    async fn wait_for_stop(&mut self) -> StopReason {
        let Self { shared, desired_owner, handoff_until, draining, .. } = self;
        let stopping = shared.tasks.stopping();
        let settle_time = || match (*shared.stepped_down.borrow(), *draining.borrow()) {
            (Some(_), _) => SUCCESSOR_SETTLE_STEPPED_DOWN,
            (None, true) => SUCCESSOR_SETTLE_DRAINING,
            (None, false) => SUCCESSOR_SETTLE,
        };
        tokio::select! {
            successor = wait_for_successor(desired_owner, *handoff_until, settle_time) => {
                StopReason::Successor(successor)
            }
            () = stopping.cancelled() => StopReason::Stopping,
        }
    }

    async fn on_drained(
        &mut self,
        term: &Term,
        reason: StopReason,
        (end, flush): (Option<Slot>, BoxFuture<'static, ()>),
        notice: ShutdownNotice,
    ) {
        let deadline = drain_deadline(self.shared.stepped_down.clone());
        let flush = async {
            tokio::select! {
                () = flush => true,
                () = deadline => { tracing::error!("timed out projecting the last frames"); false }
            }
        };
        if let (AckBy::Votes(_), StopReason::Successor(successor)) = (term.ack_by, &reason) {
            // The successor projects the tail during its first round trip, so it need not wait (H1).
            let committed = end.map(|slot| Position { epoch: term.epoch, slot });
            tokio::join!(flush, self.hand_over(successor.clone(), committed, notice));
            return;
        }
        if flush.await
            && let Some(end) = end.filter(|_| term.ack_by.uses_timed_lease())
        {
            self.release(term.epoch, term.nonce, end).await;
        }
        match reason {
            StopReason::Successor(successor) => self.hand_over(successor, None, notice).await,
            StopReason::Stopping => {
                tracing::info!("stopped serving");
                self.set_not_owner(None);
                notice.end(&StreamEnd::Stopping);
            }
        }
    }

    fn salvager(&self, term: &Term, inputs: mpsc::Sender<Input>) -> Salvager {
        Salvager {
            shard: self.shard,
            node: self.shared.node.clone(),
            store: self.shared.store.clone(),
            progress: self.progress.clone(),
            inputs,
            epoch: term.epoch,
            nonce: term.nonce,
        }
    }

    fn options(&self, collector: Option<Arc<VoteCollector>>) -> OwnerOptions {
        let zone = self.shared.world.zone(self.shard.zone);
        OwnerOptions {
            shard: self.shard,
            zone: zone.map(|zone| zone.regions.clone()).unwrap_or_default(),
            log_retention: zone.map_or(Duration::MAX, |zone| zone.log_kept),
            node: self.shared.node.clone(),
            store: collector.as_ref().map_or(self.shared.store.clone(), |it| it.gated_store()),
            collector,
            limits: self.shared.limits.clone(),
            tasks: self.shared.tasks.clone(),
            shard_client: self.shared.shard_client.clone(),
            progress: self.progress.clone(),
            world: self.shared.world.clone(),
            consumers: self.shared.consumers.clone(),
            heads: self.shared.heads.clone(),
            preload_permits: self.shared.preload_permits.clone(),
            restore: self.shared.restores.loaded(self.shard.zone),
            marks_origin: self.shared.marks_origin,
            wall_clock: self.shared.mesh.wall_clock(),
            timed_lease: self.shared.lease_renewers.for_zone(self.shard.zone),
        }
    }

    /// Records the release, so that the successor need not wait for the timed lease to expire.
    async fn release(&self, epoch: Epoch, nonce: Nonce, end: Slot) {
        let released =
            timeout(RELEASE_TIMEOUT, self.shared.store.release(self.shard, epoch, nonce, end))
                .await;
        if !matches!(released, Ok(Ok(Cas::Applied))) {
            tracing::info!(
                ?released,
                "release not confirmed, the successor will wait for the timed lease to expire"
            );
        }
    }

    async fn hand_over(
        &mut self,
        successor: NodeId,
        committed: Option<Position>,
        notice: ShutdownNotice,
    ) {
        self.discard_handoffs();
        self.set_not_owner(Some(successor.clone()));
        // The successor holds the streams of edges that arrive before the request. Its own probe
        // ends last, so that it does not start to claim without `committed`.
        let end = StreamEnd::NotOwner { owner: Some(successor.clone()) };
        notice.end_edges(&end);
        handover::request_claim(&self.shared.mesh, self.shard, &successor, committed).await;
        tracing::info!(%successor, "handed the shard over");
        notice.end(&end);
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
        let lease = timeout(OWNER_HINT_TIMEOUT, self.shared.store.lease(self.shard)).await;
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

/// Resolves when a term that is ending has used up the time for one step.
async fn drain_deadline(mut stepped_down: watch::Receiver<Option<ShardId>>) {
    let has_stepped_down = stepped_down.wait_for(Option::is_some).map(|it| it.is_ok());
    tokio::select! {
        () = tokio::time::sleep(DRAIN_TIMEOUT) => {}
        true = has_stepped_down => tokio::time::sleep(DRAIN_TIMEOUT_STEPPED_DOWN).await,
    }
}

/// Resolves when the grace period after a handover has ended and another core has been the desired
/// owner for a while.
async fn wait_for_successor(
    desired_owner: &mut watch::Receiver<DesiredOwner>,
    handoff_until: Option<Instant>,
    settle_time: impl Fn() -> Duration,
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
            return pending().await;
        };
        let other =
            |desired_owner: &DesiredOwner| *desired_owner != DesiredOwner::Other(successor.clone());
        if timeout(settle_time(), desired_owner.wait_for(other)).await.is_err() {
            return successor;
        }
    }
}

async fn wait_for_other_owner(desired_owner: &mut watch::Receiver<DesiredOwner>) -> Option<NodeId> {
    let wanted = desired_owner
        .wait_for(|desired_owner| matches!(desired_owner, DesiredOwner::Other(_)))
        .await
        .ok()?;
    if let DesiredOwner::Other(successor) = &*wanted { Some(successor.clone()) } else { None }
}
