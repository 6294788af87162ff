//! The owner of each shard, according to this node. The view is derived from the topology and the
//! live nodes, and is recomputed when a node joins or leaves.

use std::sync::Arc;

use mesh::Membership;
use tokio::sync::watch;
use topology::World;
use topology::placement::{self, LiveNodes, Owners};
use wire::{NodeId, NodeRole, RegionId, ShardId};

/// A snapshot of the shard owners and the membership.
#[derive(Default)]
pub struct OwnerView {
    owners: Owners,
    live: LiveNodes,
    membership: Arc<Membership>,
}

/// The task that keeps the view current.
pub struct ViewUpdater {
    membership: watch::Receiver<Arc<Membership>>,
    world: Arc<World>,
    views: watch::Sender<Arc<OwnerView>>,
}

impl OwnerView {
    /// Returns the task that keeps the view current, and a receiver for the view.
    #[must_use]
    pub fn follow(
        mut membership: watch::Receiver<Arc<Membership>>,
        world: Arc<World>,
    ) -> (ViewUpdater, watch::Receiver<Arc<Self>>) {
        let first = Self::compute(&world, membership.borrow_and_update().clone());
        let (views, receiver) = watch::channel(Arc::new(first));
        (ViewUpdater { membership, world, views }, receiver)
    }

    fn compute(world: &World, membership: Arc<Membership>) -> Self {
        let live = LiveNodes::from_view(membership.draining_flags());
        Self { owners: Owners::request_targets(world, &live), live, membership }
    }

    /// Returns the node that should own the shard or can redirect to its owner.
    #[must_use]
    pub fn owner(&self, shard: &ShardId) -> Option<&NodeId> {
        self.owners.get(shard)
    }

    /// Returns whether the region has a live core that is not draining.
    #[must_use]
    pub fn has_serving_core(&self, region: RegionId) -> bool {
        self.live.in_region(region).next().is_some()
    }

    /// Returns the core in the edge's [feed region](World::feed_region) that relays the shard's
    /// feed. Returns `None` if the owner is in that region, or if `saves_time` is false and no other
    /// edge there would share the relay.
    #[must_use]
    pub fn feed_relay(
        &self,
        world: &World,
        shard: &ShardId,
        owner: &NodeId,
        edge: &NodeId,
        saves_time: bool,
    ) -> Option<NodeId> {
        let region = world.feed_region(shard, owner.region, edge.region);
        let is_other_edge = |node: &NodeId| {
            (node.role, node.region) == (NodeRole::Edge, region)
                && region == edge.region
                && node != edge
        };
        if owner.region == region
            || !(saves_time || self.membership.nodes.keys().any(is_other_edge))
        {
            return None;
        }
        placement::follower(shard, region, &self.live)
    }

    /// Returns whether the node is alive.
    #[must_use]
    pub fn is_alive(&self, node: &NodeId) -> bool {
        self.membership.is_alive(node)
    }
}

impl ViewUpdater {
    /// Updates the view until the mesh stops.
    pub async fn run(mut self) {
        while self.membership.changed().await.is_ok() {
            let membership = self.membership.borrow_and_update().clone();
            self.views.send_replace(Arc::new(OwnerView::compute(&self.world, membership)));
        }
    }
}
