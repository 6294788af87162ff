//! Moves long-lived channels off a direct link with heavy loss, and off a relay that is no longer
//! needed.
//!
//! A channel cannot change its route. Its opener sees it break, as when a link is lost, and opens
//! a new one, which takes the best route.

use tokio_util::sync::CancellationToken;
use wire::NodeId;
use wire::stream::Purpose;

use crate::context::NodeContext;
use crate::routes::{self, RouteKind};

/// The number of consecutive checks in which a route must be the worse one.
const CHECKS: u32 = 3;

/// Returns the token that is cancelled when a new channel should leave its route. A channel for a
/// single call has none, because it ends soon and its call may not be repeatable.
pub(crate) fn token(
    ctx: &NodeContext,
    peer: &NodeId,
    purpose: &Purpose,
    route: RouteKind,
) -> Option<CancellationToken> {
    match purpose {
        Purpose::Shard(_)
        | Purpose::Feed { .. }
        | Purpose::Votes { .. }
        | Purpose::Commits(_)
        | Purpose::Replica
        | Purpose::Presence => {
            ctx.peers.with_reroutes(peer, |tokens| tokens.entry(route).or_default().clone())
        }
        Purpose::Control | Purpose::Report | Purpose::Service | Purpose::Unknown(_) => None,
    }
}

/// Compares the routes to one peer periodically.
#[derive(Default)]
pub(crate) struct Rerouter {
    worse: Option<RouteKind>,
    checks: u32,
}

impl Rerouter {
    pub(crate) fn check(&mut self, ctx: &NodeContext, peer: &NodeId) {
        let worse = worse_route(ctx, peer);
        self.checks = if worse == self.worse { self.checks.saturating_add(1) } else { 1 };
        self.worse = worse;
        if let Some(route) = worse.filter(|_| self.checks >= CHECKS)
            && let Some(token) = ctx.peers.with_reroutes(peer, |it| it.remove(&route)).flatten()
        {
            tracing::info!(node = %ctx.node, %peer, ?route, "moving channels off a slower route");
            token.cancel();
        }
    }
}

fn worse_route(ctx: &NodeContext, peer: &NodeId) -> Option<RouteKind> {
    let link = ctx.peers.link(peer)?;
    let has_relayed = ctx.peers.with_reroutes(peer, |it| it.contains_key(&RouteKind::Relayed))?;
    // Delay alone moves no channel off a direct link, because an overloaded node adds delay too.
    let is_lossy = routes::is_heavy(link.worst_loss());
    if !has_relayed && !is_lossy {
        return None;
    }
    let detours = ctx.peers.routes(peer, |node| ctx.is_draining(node))?.detours;
    let detour = detours.first().map(|detour| detour.cost);
    if is_lossy && detour.is_some_and(|detour| routes::prefers_detour(link.cost(), detour)) {
        return Some(RouteKind::Direct);
    }
    let is_direct_enough = detour.is_none_or(|detour| routes::prefers_direct(link.cost(), detour));
    (link.is_healthy() && is_direct_enough).then_some(RouteKind::Relayed)
}
