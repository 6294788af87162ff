//! Determines which shards this core serves. A supervisor watches the membership and sends the
//! desired owner of each shard to its [`runner`], which claims, serves and hands over the shard.
//! `topology` computes the desired owner, but a conditional write in the store determines the
//! actual one.

mod claim;
mod fast_claim;
mod fence_mode;
mod handover;
mod isolation;
mod runner;
mod turns;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use mesh::{Membership, Mesh};
use tasks::Tasks;
use tokio::sync::{Notify, Semaphore, mpsc, watch};
use tokio::time::Instant;
use topology::World;
use topology::placement::{self, FailedOver, LiveNodes, Owners};
use wire::{NodeId, NodeRole, ShardId, ZoneId};

use self::runner::{Runner, RunnerOptions};
use self::turns::Turns;
use crate::heads::Heads;
use crate::lease_renewal::LeaseRenewers;
use crate::limits::Limits;
use crate::mutants;
use crate::restores::Restores;
use crate::shard_table::HandoffSenders;
use crate::shard_table::{ShardState, ShardTable};
use crate::status::{Progress, Stage};
use crate::votes::Standby;
use consumer::Consumers;
use shard_client::ShardClient;
use store::Store;

/// How long a core that has started, or has regained a majority of a zone, waits to see all other
/// cores. Without the wait it would take the shards of those that it reconnects to last.
const MEMBERSHIP_SETTLE_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The node that should own a shard, according to this core's view of the membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DesiredOwner {
    Unknown,
    ThisCore,
    Other(NodeId),
    /// All candidates are draining, and this core is the first. It claims the shard only if no core
    /// serves it.
    LastResort,
    /// No live core can own the shard, or this core should but sees too little of the zone to act.
    Nobody,
}

/// The configuration and dependencies shared by all shard runners.
#[derive(Clone)]
pub(crate) struct OwnershipOptions {
    pub(crate) node: NodeId,
    pub(crate) world: Arc<World>,
    pub(crate) mesh: Mesh,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) limits: Arc<Limits>,
    pub(crate) tasks: Tasks,
    pub(crate) shard_client: ShardClient,
    pub(crate) consumers: Consumers,
    pub(crate) heads: Heads,
    /// One permit per page of deduplication state that this core is reading.
    pub(crate) preload_permits: Arc<Semaphore>,
    pub(crate) standby: Standby,
    /// See [`OwnerOptions::marks_origin`](crate::owner::OwnerOptions::marks_origin).
    pub(crate) marks_origin: tokio::time::Instant,
    pub(crate) restores: Restores,
    pub(crate) lease_renewers: LeaseRenewers,
    pub(crate) failed_over: watch::Receiver<FailedOver>,
    /// See [`crate::step_down::StepDown`] for these two.
    pub(crate) stalls: Arc<Notify>,
    pub(crate) stepped_down: watch::Receiver<Option<ShardId>>,
}

/// The ownership state of all shards that this core may have to serve.
pub(crate) struct Ownership {
    pub(crate) shard_table: Arc<ShardTable>,
    pub(crate) handoffs: HandoffSenders,
    pub(crate) progress: Vec<Arc<Progress>>,
    desired_owners: HashMap<ShardId, watch::Receiver<DesiredOwner>>,
}

impl Ownership {
    /// Starts the runners and their supervisor. While `draining` is true, this core gives up its
    /// shards.
    pub(crate) fn start(options: OwnershipOptions, draining: watch::Receiver<bool>) -> Self {
        let mut states = HashMap::new();
        let mut handoffs = HashMap::new();
        let mut progress = Vec::new();
        let mut desired_senders = HashMap::new();
        let mut desired_owners = HashMap::new();
        let turns = Turns::default();
        for shard in servable(&options.world, &options.node) {
            let (state_sender, state) = watch::channel(ShardState::Starting);
            let (handoff_sender, handoff) = mpsc::channel(1);
            let (desired_sender, desired_owner) = watch::channel(DesiredOwner::Unknown);
            let progress_of_shard = Arc::new(Progress::new(
                shard,
                options.node.clone(),
                state.clone(),
                options.stalls.clone(),
            ));
            states.insert(shard, state);
            handoffs.insert(shard, handoff_sender);
            progress.push(progress_of_shard.clone());
            desired_senders.insert(shard, desired_sender);
            desired_owners.insert(shard, desired_owner.clone());
            let runner = Runner::new(RunnerOptions {
                shard,
                shared: options.clone(),
                desired_owner,
                draining: draining.clone(),
                handoff,
                state: state_sender,
                progress: progress_of_shard,
                turns: turns.clone(),
            });
            options.tasks.spawn("shard", runner.run());
        }
        let tasks = options.tasks.clone();
        tasks.spawn_until_stop("supervisor", supervise(options, draining, desired_senders));
        Self { shard_table: Arc::new(ShardTable::new(states)), handoffs, progress, desired_owners }
    }

    /// Returns whether this core has handed over every shard that another core can serve.
    pub(crate) fn is_drained(&self) -> bool {
        self.progress.iter().all(|progress| {
            let status = progress.status();
            let has_no_successor = self.desired_owners.get(&status.shard).is_some_and(|owner| {
                matches!(*owner.borrow(), DesiredOwner::Nobody | DesiredOwner::LastResort)
            });
            has_no_successor || matches!(status.stage, Stage::Elsewhere)
        })
    }
}

/// Returns the shards of the node's zones. This includes shards of other regions, which the node
/// may serve if their home region is lost.
fn servable(world: &World, node: &NodeId) -> Vec<ShardId> {
    let in_zone = |shard: &ShardId| {
        world.zone(shard.zone).is_some_and(|zone| zone.regions.contains(&node.region))
    };
    world.all_shards().into_iter().filter(in_zone).collect()
}

/// Sends each runner the desired owner of its shard whenever the membership changes.
async fn supervise(
    options: OwnershipOptions,
    mut draining: watch::Receiver<bool>,
    desired_owners: HashMap<ShardId, watch::Sender<DesiredOwner>>,
) {
    let mut membership = options.mesh.membership();
    let mut failed_over = options.failed_over.clone();
    // `None` until the first placement.
    let mut majorities: Option<BTreeSet<ZoneId>> = None;
    let mut settled_at = Instant::now();
    loop {
        let current = zones_with_majority(&options, &membership.borrow());
        if majorities.is_none_or(|before| {
            !current.is_subset(&before) && !mutants::is_active("returning-region-claims")
        }) {
            settled_at = Instant::now() + MEMBERSHIP_SETTLE_TIMEOUT;
        }
        // Until then, a core that has reappeared can vanish again because of a stale report.
        if Instant::now() < settled_at {
            let settled = membership.wait_for(|view| sees_all_cores(&options.world, view));
            // A timeout is harmless: a core that appears later is handed its shards then.
            let _ = tokio::time::timeout_at(settled_at, settled).await;
        }
        let view = membership.borrow_and_update().clone();
        majorities = Some(zones_with_majority(&options, &view));
        let is_draining = *draining.borrow_and_update();
        let failovers = failed_over.borrow_and_update().clone();
        let nodes = view
            .nodes
            .iter()
            .map(|(node, state)| (node, state.draining || (is_draining && *node == options.node)));
        let live = LiveNodes::from_view(nodes).with_failed_over(failovers);
        let owners = Owners::compute(&options.world, &live);
        for (shard, desired_owner) in &desired_owners {
            let desired = desired(&options, shard, &owners, &live);
            desired_owner.send_if_modified(|old| {
                let changed = *old != desired;
                *old = desired;
                changed
            });
        }
        tokio::select! {
            changed = membership.changed() => if changed.is_err() { return },
            changed = draining.changed() => if changed.is_err() { return },
            changed = failed_over.changed() => if changed.is_err() { return },
        }
    }
}

fn desired(
    options: &OwnershipOptions,
    shard: &ShardId,
    owners: &Owners,
    live: &LiveNodes,
) -> DesiredOwner {
    let Some(owner) = owners.get(shard) else { return DesiredOwner::Nobody };
    let is_draining = !live.contains(owner);
    if *owner != options.node && !is_draining {
        DesiredOwner::Other(owner.clone())
    } else if !placement::may_claim(&options.world, shard, &options.node, live) {
        DesiredOwner::Nobody
    } else if is_draining {
        DesiredOwner::LastResort
    } else {
        DesiredOwner::ThisCore
    }
}

fn zones_with_majority(options: &OwnershipOptions, membership: &Membership) -> BTreeSet<ZoneId> {
    let zones = options.world.zones_of(options.node.region).map(|zone| zone.id);
    zones
        .filter(|zone| placement::has_majority(&options.world, *zone, membership.nodes.keys()))
        .collect()
}

fn sees_all_cores(world: &World, membership: &Membership) -> bool {
    world
        .nodes()
        .iter()
        .filter(|node| node.role == NodeRole::Core)
        .all(|node| membership.is_alive(node))
}
