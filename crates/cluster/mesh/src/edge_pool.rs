//! Rules for edges that join by pattern instead of being listed by name.
//!
//! Such an edge dials the listed nodes, and the other pooled edges discover it through gossip. The
//! allowlist does not bound the set of names, so a pool has a size limit, a name is trusted only
//! after it has authenticated somewhere, and an edge that has left is forgotten.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use wire::NodeId;

use crate::context::NodeContext;

/// Maximum number of edges in a region, including those that have left and are not yet forgotten.
/// Further pooled edges are rejected, and retry.
pub const EDGES_MAX: usize = 1_024;
/// Time after which an edge that is down is forgotten. It can join again at any time.
const FORGET_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Returns `false` if `node` is a new member of a full pool.
pub(crate) fn has_room(ctx: &NodeContext, node: &NodeId) -> bool {
    !is_newcomer(ctx, node) || ctx.peers.edge_count(node.region) < EDGES_MAX
}

/// Returns `false` if `node` is a new pooled edge to which no core reports a link. Otherwise any
/// node could invent edges in any region.
pub(crate) fn is_confirmed(ctx: &NodeContext, node: &NodeId) -> bool {
    !is_newcomer(ctx, node) || (ctx.peers.is_linked_to_a_core(node) && has_room(ctx, node))
}

fn is_newcomer(ctx: &NodeContext, node: &NodeId) -> bool {
    ctx.admission().is_pooled(node) && !ctx.peers.contains(node)
}

/// Waits while `node` is a pooled edge that is down, because its address may now belong to another
/// process and should not be dialed. Returns `true` if it stayed down and should be forgotten.
pub(crate) async fn has_left(ctx: &NodeContext, node: &NodeId) -> bool {
    let is_down = || {
        ctx.admission().is_pooled(node)
            && ctx.peers.link(node).is_none()
            && !ctx.peers.is_linked_to_a_core(node)
            && !ctx.membership.borrow().is_alive(node)
    };
    let returned = async {
        while is_down() {
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(FORGET_TIMEOUT, returned).await.is_err()
}

#[cfg(test)]
mod tests;
