//! Selects the hub of each user in a region, and restricts presence to the regions that may serve a
//! tenant.

use std::sync::Arc;

use conversation::presence::{SLOTS, TenantUser, slot_of};
use mesh::{Membership, Mesh};
use tokio::sync::watch;
use topology::{ServeDecision, World};
use wire::{NodeId, NodeRole, RegionId, TenantId};

/// Returns whether a region's edges may serve a tenant, and so may know its users' presence.
/// Checked before any presence is sent to or accepted from another node.
pub(super) fn may_serve(world: &World, region: RegionId, tenant: &TenantId) -> bool {
    world
        .tenancy(tenant)
        .is_some_and(|tenancy| world.edge_serves(region, tenancy.zone) == ServeDecision::Yes)
}

/// The hubs of a region. When an edge joins or leaves, only its share of the users moves.
#[derive(Clone, Default)]
pub(super) struct Ring {
    pub(super) hubs: Vec<NodeId>,
    /// The index of each slot's hub.
    slots: Arc<[usize]>,
}

impl Ring {
    pub(super) fn new(hubs: Vec<NodeId>) -> Self {
        Self { slots: topology::placement::spread(&hubs, SLOTS).into(), hubs }
    }

    /// Returns `None` if the region has no live edge.
    pub(super) fn hub_of(&self, user: &TenantUser) -> Option<&NodeId> {
        self.slots.get(slot_of(user)).map(|index| &self.hubs[*index])
    }

    /// Returns for each slot whether it belongs to `hub`.
    pub(super) fn share_of(&self, hub: &NodeId) -> Vec<bool> {
        self.slots.iter().map(|index| self.hubs[*index] == *hub).collect()
    }
}

/// Follows the changes of a region's ring.
pub(super) struct Rings {
    members: watch::Receiver<Arc<Membership>>,
    region: RegionId,
    last: Option<Vec<NodeId>>,
}

impl Rings {
    pub(super) fn new(mesh: &Mesh, region: RegionId) -> Self {
        Self { members: mesh.membership(), region, last: None }
    }

    /// Returns the ring at once, and afterwards when it has changed. Cancel safe.
    pub(super) async fn next(&mut self) -> Ring {
        loop {
            let hubs = hubs_of(&self.members.borrow_and_update(), self.region);
            if self.last.as_ref() != Some(&hubs) {
                self.last = Some(hubs.clone());
                return Ring::new(hubs);
            }
            if self.members.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }
}

/// Returns the live edges of a region, and the draining ones only if it has no other.
fn hubs_of(members: &Membership, region: RegionId) -> Vec<NodeId> {
    let mut edges: Vec<_> = members.nodes.iter().collect();
    edges.retain(|(node, _)| (node.role, node.region) == (NodeRole::Edge, region));
    if edges.iter().any(|(_, state)| !state.draining) {
        edges.retain(|(_, state)| !state.draining);
    }
    edges.into_iter().map(|(node, _)| node.clone()).collect()
}
