//! This node's view of the live nodes.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use wire::NodeId;

/// The live nodes, including this one. The region's gossip pool decides for nodes in the same
/// region, and the mesh-wide pool for all others. This view is only a hint; ownership is decided
/// elsewhere.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    /// The live nodes, by id.
    pub nodes: BTreeMap<NodeId, NodeState>,
}

/// The gossiped state of a live node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeState {
    /// Whether the node should get no new work, because it is about to leave or cannot commit.
    pub draining: bool,
    /// The node's mesh address.
    pub addr: SocketAddr,
    /// Identifies one run of the node, and grows with each restart. All nodes see the same value
    /// once gossip has converged.
    pub incarnation: u64,
    /// The services that the node runs.
    pub offers: wire::offers::Offers,
}

impl Membership {
    /// Returns whether `node` is alive.
    #[must_use]
    pub fn is_alive(&self, node: &NodeId) -> bool {
        self.nodes.contains_key(node)
    }

    /// Returns each live node and whether it is draining.
    pub fn draining_flags(&self) -> impl Iterator<Item = (&NodeId, bool)> {
        self.nodes.iter().map(|(node, state)| (node, state.draining))
    }

    /// Returns whether `node` is alive and not draining.
    #[must_use]
    pub fn is_serving(&self, node: &NodeId) -> bool {
        self.nodes.get(node).is_some_and(|state| !state.draining)
    }
}
