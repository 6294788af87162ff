//! Selects the hub of each user in a region, and restricts presence to the regions that may serve a
//! tenant.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use conversation::presence::{SLOTS, TenantUser, slot_of};
use mesh::{Membership, Mesh};
use tokio::sync::watch;
use topology::{ServeDecision, World};
use wire::version::Feature;
use wire::{NodeId, NodeRole, RegionId, TenantId};

/// The interval at which an edge's features are checked while they may change unnoticed.
const FEATURES_INTERVAL: Duration = Duration::from_secs(1);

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
    mesh: Mesh,
    members: watch::Receiver<Arc<Membership>>,
    region: RegionId,
    last: Option<Vec<NodeId>>,
    /// The live edges whose last link lacked the feature.
    without_ring: BTreeSet<NodeId>,
}

impl Rings {
    pub(super) fn new(mesh: &Mesh, region: RegionId) -> Self {
        let (members, without_ring) = (mesh.membership(), BTreeSet::new());
        Self { mesh: mesh.clone(), members, region, last: None, without_ring }
    }

    /// Returns the ring at once, and afterwards when it has changed. Cancel safe.
    pub(super) async fn next(&mut self) -> Ring {
        loop {
            let members = self.members.borrow_and_update().clone();
            let mut is_unlinked = false;
            self.without_ring.retain(|edge| members.is_alive(edge));
            for edge in members.nodes.keys().filter(|node| node.role == NodeRole::Edge) {
                if self.mesh.lacks_feature(edge, Feature::PresenceRing) {
                    self.without_ring.insert(edge.clone());
                } else if self.mesh.min_rtt(edge).is_some() {
                    self.without_ring.remove(edge);
                } else {
                    is_unlinked |= edge != self.mesh.node();
                }
            }
            let is_mixed = !self.without_ring.is_empty();
            let hubs = hubs_of(&members, self.region, is_mixed);
            if self.last.as_ref() != Some(&hubs) {
                self.last = Some(hubs.clone());
                return Ring::new(hubs);
            }
            tokio::select! {
                biased;
                Ok(()) = self.members.changed() => {}
                () = tokio::time::sleep(FEATURES_INTERVAL), if is_unlinked || is_mixed => {}
                else => std::future::pending().await,
            }
        }
    }
}

/// Returns the live edges of a region, and the draining ones only if it has no other. An edge of
/// release 0.2.0 uses only the longest-running one, so while the mesh `is_mixed`, all edges do.
fn hubs_of(members: &Membership, region: RegionId, is_mixed: bool) -> Vec<NodeId> {
    let mut edges: Vec<_> = members.nodes.iter().collect();
    edges.retain(|(node, _)| (node.role, node.region) == (NodeRole::Edge, region));
    if edges.iter().any(|(_, state)| !state.draining) {
        edges.retain(|(_, state)| !state.draining);
    }
    if is_mixed {
        edges.sort_by_key(|(node, state)| (state.incarnation, *node));
        edges.truncate(1);
    }
    edges.into_iter().map(|(node, _)| node.clone()).collect()
}
