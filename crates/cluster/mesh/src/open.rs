//! Opens channels: route selection and fallback.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout, timeout_at};
use wire::NodeId;
use wire::stream::Purpose;

use crate::channel::Channel;
use crate::context::NodeContext;
use crate::error::OpenError;
use crate::link::Link;
use crate::peer_table::Routes;
use crate::routes::{Detour, RouteKind, prefers_detour};
use crate::stream_header::open_header;
use crate::{relay, reroute};

/// Total timeout for opening a channel.
const OPEN_TIMEOUT: Duration = Duration::from_secs(8);
/// Timeout for opening a stream on a healthy link, which only blocks if the peer's stream limit is
/// reached.
const STREAM_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for opening a channel through one relay.
const RELAY_TIMEOUT: Duration = Duration::from_secs(2);
/// Time to wait for the first dial to a node before trying a relay.
const FIRST_DIAL_TIMEOUT: Duration = Duration::from_secs(1);
/// Delay before retrying after a failure, unless a link changes first.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum number of relays tried per round.
const RELAYS_TRIED: usize = 3;

/// Opens a channel within [`OPEN_TIMEOUT`].
pub(crate) async fn open(
    ctx: &Arc<NodeContext>,
    peer: &NodeId,
    purpose: &Purpose,
) -> Result<Channel, OpenError> {
    if *peer == ctx.node {
        return loopback(ctx, purpose);
    }
    let started = Instant::now();
    let mut reason = "no link yet".to_owned();
    let trying = async {
        loop {
            let mut changes = ctx.peers.changes();
            let routes = routes(ctx, peer).ok_or_else(|| OpenError::Unknown(peer.clone()))?;
            if !routes.last_error.is_empty() {
                reason.clone_from(&routes.last_error);
            }
            for route in plan(&routes, started.elapsed() > FIRST_DIAL_TIMEOUT) {
                match try_route(ctx, route, peer, purpose).await {
                    Ok(channel) => {
                        let relayed = channel.is_relayed();
                        let route = if relayed { RouteKind::Relayed } else { RouteKind::Direct };
                        return Ok(channel.until(reroute::token(ctx, peer, purpose, route)));
                    }
                    Err(error) => reason = error,
                }
            }
            ctx.peers.dial_signal(peer).notify_one();
            let _ = timeout(RETRY_INTERVAL, changes.changed()).await;
        }
    };
    tokio::select! {
        () = ctx.stop.cancelled() => Err(OpenError::Stopped),
        opened = timeout_at(started + OPEN_TIMEOUT, trying) => {
            opened.unwrap_or_else(|_| Err(OpenError::Unreachable { peer: peer.clone(), reason }))
        }
    }
}

/// Opens an in-memory channel to this node, without a socket or TLS. As with a peer, a full accept
/// queue resets the channel as busy.
fn loopback(ctx: &NodeContext, purpose: &Purpose) -> Result<Channel, OpenError> {
    if ctx.stop.is_cancelled() {
        return Err(OpenError::Stopped);
    }
    let (opener, acceptor) = Channel::loopback(&ctx.node, &ctx.loopbacks, &ctx.stop);
    ctx.enqueue_incoming((ctx.node.clone(), purpose.clone(), acceptor));
    Ok(opener)
}

/// Returns the current routes to `peer`.
pub(crate) fn routes(ctx: &NodeContext, peer: &NodeId) -> Option<Routes> {
    ctx.peers.routes(peer, |node| ctx.is_draining(node))
}

/// A route to try.
pub(crate) enum Route {
    Direct(Arc<Link>),
    Through(NodeId),
}

/// Returns the routes to try, in order. An empty list means that the caller should wait for the
/// first dial. `dial_overdue` is set once that dial has taken too long.
pub(crate) fn plan(routes: &Routes, dial_overdue: bool) -> Vec<Route> {
    let through = |detour: &Detour| Route::Through(detour.via.clone());
    let detours = || routes.detours.iter().take(RELAYS_TRIED).map(through);
    match &routes.direct {
        Some(link) if link.is_healthy() => {
            let shorter = routes
                .detours
                .first()
                .filter(|detour| prefers_detour(link.cost(), detour.cost))
                .map(through);
            shorter.into_iter().chain([Route::Direct(link.clone())]).collect()
        }
        // The link is silent but not yet lost, so try it last.
        Some(link) => detours().chain([Route::Direct(link.clone())]).collect(),
        None if routes.broken || dial_overdue => detours().collect(),
        None => Vec::new(),
    }
}

async fn try_route(
    ctx: &NodeContext,
    route: Route,
    peer: &NodeId,
    purpose: &Purpose,
) -> Result<Channel, String> {
    match route {
        Route::Direct(link) => match timeout(STREAM_TIMEOUT, direct(&link, purpose)).await {
            Ok(opened) => opened,
            Err(_) => Err("the peer's channel limit is reached".to_owned()),
        },
        Route::Through(via) => {
            let link =
                ctx.peers.link(&via).ok_or_else(|| format!("{via}: lost the link to the relay"))?;
            match timeout(RELAY_TIMEOUT, relay::open(ctx, &link, peer, purpose)).await {
                Ok(opened) => opened.map_err(|error| format!("through {via}: {error}")),
                Err(_) => Err(format!("through {via}: timed out")),
            }
        }
    }
}

async fn direct(link: &Arc<Link>, purpose: &Purpose) -> Result<Channel, String> {
    let (send, recv) = link.connection.open_bi().await.map_err(|error| error.to_string())?;
    let mut channel = Channel::direct(link.peer.clone(), send, recv, Some(link.hold()));
    let header = open_header(purpose);
    channel.halves().0.send(header).await.map_err(|error| error.to_string())?;
    Ok(channel)
}
