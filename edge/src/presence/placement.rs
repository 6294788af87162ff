//! Selects the hub of a region, and restricts presence to the regions that may serve a tenant.

use mesh::Membership;
use topology::{ServeDecision, World};
use wire::{NodeId, NodeRole, RegionId, TenantId};

/// Returns whether a region's edges may serve a tenant, and so may know its users' presence.
/// Checked before any presence is sent to or accepted from another node.
pub(super) fn may_serve(world: &World, region: RegionId, tenant: &TenantId) -> bool {
    world
        .tenancy(tenant)
        .is_some_and(|tenancy| world.edge_serves(region, tenancy.zone) == ServeDecision::Yes)
}

/// Returns the presence hub of a region, or `None` if the region has no live edge.
///
/// Picks the longest-running edge, preferring those that are not draining. A restart moves the hub
/// only if the hub itself restarts.
pub(super) fn hub_of(members: &Membership, region: RegionId) -> Option<NodeId> {
    let edges = members
        .nodes
        .iter()
        .filter(|(node, _)| (node.role, node.region) == (NodeRole::Edge, region));
    let first = edges.min_by_key(|(node, state)| (state.draining, state.incarnation, *node));
    first.map(|(node, _)| node.clone())
}

#[cfg(test)]
mod tests {
    use mesh::NodeState;

    use super::*;

    #[test]
    fn the_hub_is_the_longest_running_edge_that_is_not_draining() {
        let mut members = Membership::default();
        let mut add = |node: &str, incarnation, draining| {
            let addr = "192.0.2.1:1".parse().unwrap();
            members.nodes.insert(node.parse().unwrap(), NodeState { draining, addr, incarnation });
        };
        add("r1/core/1", 1, false);
        add("r1/edge/1", 5, false);
        add("r1/edge/2", 2, true);
        add("r1/edge/3", 4, false);
        add("r2/edge/1", 1, false);
        let hub = |members: &Membership, region| {
            hub_of(members, RegionId(region)).map(|node| node.to_string())
        };
        assert_eq!(hub(&members, 1).as_deref(), Some("r1/edge/3"));
        assert_eq!(hub(&members, 3), None);
        members.nodes.retain(|node, _| node.to_string() == "r1/edge/2");
        assert_eq!(
            hub(&members, 1).as_deref(),
            Some("r1/edge/2"),
            "a draining edge is the last resort"
        );
    }
}
