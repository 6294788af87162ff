//! The public handle of a core: start, status, drain and stop.

use std::sync::Arc;
use std::time::Duration;

use conversation::moving::order::{MoveCommand, MoveProgress, MoveRequest, MoveResponse};
use conversation::moving::supersedes;
use mesh::Mesh;
use store::Store;
use tasks::Tasks;
use tokio::sync::{Semaphore, watch};
use topology::placement::FailedOver;
use topology::{World, Zone};
use wire::change::Home;
use wire::command::{Answer, MeshCommand, Refusal};
use wire::{ConversationId, ConversationKind, ErrorCode, NodeId, RegionId, ShardId};

use crate::feed::relay::Relays;
use crate::heads::Heads;
use crate::intake::{self, Intake};
use crate::lease_renewal::LeaseRenewers;
use crate::limits::Limits;
use crate::owner::CORE_PRELOADS_MAX;
use crate::ownership::{Ownership, OwnershipOptions};
use crate::replication::failover::{Failover, FailoverError, FailoverReport};
use crate::replication::follower::Followers;
use crate::replication::replica::Replica;
use crate::replication::watermark;
use crate::restores::Restores;
use crate::status::CoreStatus;
use crate::step_down::StepDown;
use crate::votes::Standby;
use consumer::Consumers;
use shard_client::{Response, ShardClient};

/// Options for starting a core.
pub struct CoreOptions {
    /// The ID of this node. It must match the identity that the mesh authenticates.
    pub node: NodeId,
    /// The topology, which is identical on all nodes.
    pub world: Arc<World>,
    /// The mesh endpoint. The core accepts all incoming channels on it.
    pub mesh: Mesh,
    /// The store handle for this node's region.
    pub store: Arc<dyn Store>,
    pub limits: Limits,
    /// The consumers to run on the logs of this core's shards.
    pub consumers: Consumers,
}

impl CoreOptions {
    /// Creates options with the default limits.
    #[must_use]
    pub fn new(
        node: NodeId,
        world: Arc<World>,
        mesh: Mesh,
        store: Arc<dyn Store>,
        consumers: Consumers,
    ) -> Self {
        Self { node, world, mesh, store, limits: Limits::default(), consumers }
    }
}

/// A handle to a running core. Cheap to clone. Dropping the last handle aborts the core as if the
/// machine had crashed: no acknowledged data is lost, and another core takes over.
#[derive(Clone)]
pub struct Core {
    running: Arc<Running>,
}

struct Running {
    node: NodeId,
    world: Arc<World>,
    shard_client: ShardClient,
    mesh: Mesh,
    store: Arc<dyn Store>,
    shards: Ownership,
    failover: Failover,
    followers: Followers,
    heads: Heads,
    draining: watch::Sender<bool>,
    stepped_down: watch::Receiver<Option<ShardId>>,
    tasks: Tasks,
}

impl Core {
    /// Starts the core, which claims its shards and accepts streams. Must be called within the
    /// tokio runtime that will run it.
    #[must_use]
    pub fn start(options: CoreOptions) -> Self {
        let CoreOptions { node, world, mesh, store, limits, consumers } = options;
        let limits = Arc::new(limits.divide_cache(&world, node.region));
        let tasks = Tasks::new("core");
        let shard_client = ShardClient::new(world.clone(), mesh.clone(), tasks.clone());
        let (draining, draining_rx) = watch::channel(false);
        let lease_renewers = LeaseRenewers::start(&world, &node, &store, limits.lease, &tasks);
        let failover =
            Failover::start(node.clone(), world.clone(), mesh.clone(), store.clone(), &tasks);
        let followers =
            Followers::start(node.clone(), world.clone(), mesh.clone(), store.clone(), &tasks);
        let heads = Heads::start(world.clone(), mesh.clone(), store.clone(), &tasks);
        let restores = Restores::new(&world, node.region);
        let replica = Replica::new(
            &store,
            shard_client.clone(),
            followers.clone(),
            heads.clone(),
            restores.clone(),
            mesh.wall_clock(),
            limits.concurrent_reads,
        );
        let standby = Standby::default();
        let (stepped_down_tx, stepped_down) = watch::channel(None);
        let stalls = Arc::default();
        let ownership_options = OwnershipOptions {
            preload_permits: Arc::new(Semaphore::new(CORE_PRELOADS_MAX)),
            node: node.clone(),
            world: world.clone(),
            mesh: mesh.clone(),
            store: store.clone(),
            limits: limits.clone(),
            tasks: tasks.clone(),
            shard_client: shard_client.clone(),
            consumers,
            heads: heads.clone(),
            lease_renewers,
            standby: standby.clone(),
            marks_origin: mesh.timings().origin.unwrap_or_else(tokio::time::Instant::now),
            restores,
            failed_over: failover.subscribe(),
            stalls: Arc::clone(&stalls),
            stepped_down: stepped_down.clone(),
        };
        let shards = Ownership::start(ownership_options, draining_rx);
        let step_down = StepDown {
            world: world.clone(),
            mesh: mesh.clone(),
            store: store.clone(),
            shards: shards.progress.clone(),
            stalls,
            stepped_down: stepped_down_tx,
        };
        tasks.spawn_until_stop("step-down", step_down.run());
        let intake = Intake {
            world: world.clone(),
            mesh: mesh.clone(),
            shard_table: shards.shard_table.clone(),
            handoffs: shards.handoffs.clone(),
            store: store.clone(),
            standby,
            replica,
            heads: heads.clone(),
            relays: Relays::new(mesh.clone(), limits.clone(), tasks.clone()),
            limits,
            tasks: tasks.clone(),
        };
        tasks.spawn("intake", intake::run(Arc::new(intake)));
        Self {
            running: Arc::new(Running {
                node,
                world,
                shard_client,
                mesh,
                store,
                shards,
                failover,
                followers,
                heads,
                draining,
                stepped_down,
                tasks,
            }),
        }
    }

    #[must_use]
    pub fn status(&self) -> CoreStatus {
        CoreStatus {
            draining: *self.running.draining.borrow(),
            stepped_down: *self.running.stepped_down.borrow(),
            panicked: self.running.tasks.panicked(),
            shards: self.running.shards.progress.iter().map(|progress| progress.status()).collect(),
            followers: self.running.followers.status(),
        }
    }

    /// Counts the conversations whose heads the core remembers for its region.
    #[must_use]
    pub fn remembered_heads(&self) -> usize {
        self.running.heads.entries()
    }

    /// Moves a conversation to a shard whose home region is `to`, unless it is there already, and pins
    /// it. Resolves when the conversation is served there. Any core in the conversation's zone can run
    /// the move. Messages sent during the move are held and then forwarded.
    ///
    /// If the future is dropped, the move continues, provided that the conversation's owner has
    /// already received the request.
    ///
    /// # Errors
    /// Returns the reason why the conversation cannot be moved.
    pub async fn move_conversation(
        &self,
        conversation: ConversationId,
        to: RegionId,
    ) -> Result<Home, Refusal> {
        let original_shard = conversation.shard;
        let shard = ShardId { home: to, ..original_shard };
        let zone = self.running.zone_of_movable(conversation)?;
        if !self.running.world.has_shard(&shard) {
            let message = format!(
                "region {} cannot host this conversation, which belongs to zone {}",
                self.running.world.region_name(to),
                zone.name
            );
            return Err(Refusal::new(ErrorCode::ResidencyDenied, message));
        }
        if !zone.accepts(to) {
            let message = format!("region {} is not active", self.running.world.region_name(to));
            return Err(Refusal::new(ErrorCode::BadRequest, message));
        }
        self.running
            .drive_move(conversation, MoveCommand::new(original_shard, shard), &zone.regions)
            .await
    }

    /// Lets a conversation follow its senders, and returns its current home.
    ///
    /// # Errors
    /// Returns the reason why the conversation cannot be moved.
    pub async fn unpin_conversation(&self, conversation: ConversationId) -> Result<Home, Refusal> {
        self.running.zone_of_movable(conversation)?;
        let mut known = Home { generation: 0, shard: conversation.shard };
        loop {
            let client = &self.running.shard_client;
            match client.request(known.shard, conversation, MeshCommand::UnpinHome).await {
                Response::Moved(home) if supersedes(home, Some(known)) => known = home,
                Response::Answered(Ok(Answer::Moving(home))) => return Ok(home),
                Response::Answered(Err(refusal)) => return Err(refusal),
                Response::Moved(_) | Response::Answered(Ok(_)) => return Err(shard_not_found()),
            }
        }
    }

    /// Returns the regions that are currently failed over in this core's zones.
    #[must_use]
    pub fn failed_over(&self) -> FailedOver {
        self.running.failover.subscribe().borrow().clone()
    }

    /// Estimates the data that [`Core::fail_over`] would lose if called now. Changes nothing.
    ///
    /// # Errors
    /// Fails if no other region could serve the region's shards, or if the store fails.
    pub async fn preview_failover(
        &self,
        region: RegionId,
    ) -> Result<FailoverReport, FailoverError> {
        self.running.failover.preview(region).await
    }

    /// Fails over the single-region shards of `region`, and resolves when other regions serve them.
    /// Any core that shares a zone with `region` can do this. If the future is dropped, a decision
    /// that was already written remains in effect.
    ///
    /// # Errors
    /// See [`FailoverError`]. A region that is down is failed over only if `accept_loss` is set.
    pub async fn fail_over(
        &self,
        region: RegionId,
        accept_loss: bool,
    ) -> Result<FailoverReport, FailoverError> {
        self.running.failover.fail_over(region, accept_loss).await
    }

    /// Reverts a failover without data loss, and resolves when the region serves its shards again.
    /// Cancellation behaves as in [`Core::fail_over`].
    ///
    /// # Errors
    /// See [`FailoverError`].
    pub async fn fail_back(&self, region: RegionId) -> Result<FailoverReport, FailoverError> {
        self.running.failover.fail_back(region).await
    }

    /// Hands every shard over to its next owner, and resolves when that is done. Shards that no
    /// other core can serve are kept until [`Core::stop`]. No request is lost, because edges resend
    /// to the next owner. The drain continues if the future is dropped.
    pub async fn drain(&self) {
        const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(20);
        self.running.mesh.set_draining(true);
        self.running.draining.send_replace(true);
        while !self.running.shards.is_drained() {
            tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
        }
    }

    /// Returns whether the core is draining and has handed over every shard that it can.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        *self.running.draining.borrow() && self.running.shards.is_drained()
    }

    /// Cancels a drain, so that this core claims shards again.
    pub fn undrain(&self) {
        self.running.mesh.set_draining(false);
        self.running.draining.send_replace(false);
    }

    /// Ends all terms gracefully: every decided change is committed, projected and acknowledged. A
    /// term that is still running at the deadline is aborted, which loses no acknowledged data.
    pub async fn stop(&self, deadline: Duration) {
        self.running.tasks.stop(deadline).await;
    }
}

impl Running {
    /// Returns the conversation's zone, if this core may change its home.
    fn zone_of_movable(&self, conversation: ConversationId) -> Result<&Zone, Refusal> {
        if conversation.kind == ConversationKind::User {
            return Err(Refusal::new(ErrorCode::BadRequest, "a user stream cannot be moved"));
        }
        let shard = conversation.shard;
        let Some(zone) = self.world.zone(shard.zone).filter(|_| self.world.has_shard(&shard))
        else {
            return Err(Refusal::new(ErrorCode::NotFound, "no such conversation"));
        };
        if !zone.regions.contains(&self.node.region) {
            let message = format!(
                "this core is outside the conversation's zone; use a core in zone {}",
                zone.name
            );
            return Err(Refusal::new(ErrorCode::ResidencyDenied, message));
        }
        Ok(zone)
    }

    async fn drive_move(
        &self,
        conversation: ConversationId,
        mut order: MoveCommand,
        zone: &[RegionId],
    ) -> Result<Home, Refusal> {
        // Waiting only once keeps competing commands from forming a backlog (M7).
        let mut has_waited = false;
        loop {
            let MoveRequest { shard, to, needs_replicas } = order.next();
            if needs_replicas && !watermark::all_replicas_caught_up(&self.store, shard, zone).await
            {
                let message = format!(
                    "not every region of the zone has replicated all messages of shard \
                     {shard}, which is required to move a single-region conversation: wait, \
                     or restore the missing region"
                );
                return Err(Refusal::new(ErrorCode::HomeUnavailable, message));
            }
            let response = self.shard_client.request(shard, conversation, MeshCommand::Move { to });
            let answer = match response.await {
                Response::Moved(home) => MoveResponse::Moved(home),
                Response::Answered(Ok(Answer::Moving(home))) => MoveResponse::Moving(home),
                Response::Answered(Err(Refusal {
                    code: ErrorCode::Conflict,
                    retry_after_ms: Some(wait_ms),
                    ..
                })) if !has_waited => {
                    has_waited = true;
                    tokio::time::sleep(Duration::from_millis(wait_ms)).await;
                    continue;
                }
                Response::Answered(Err(refusal)) => return Err(refusal),
                Response::Answered(Ok(_)) => return Err(shard_not_found()),
            };
            match order.on_response(answer) {
                MoveProgress::Retry => {}
                MoveProgress::Arrived(home) => return Ok(home),
                MoveProgress::Inconsistent => return Err(shard_not_found()),
            }
        }
    }
}

fn shard_not_found() -> Refusal {
    Refusal::new(ErrorCode::HomeUnavailable, "failed to locate the conversation's shard; try again")
}

impl Drop for Running {
    fn drop(&mut self) {
        self.tasks.kill();
    }
}
