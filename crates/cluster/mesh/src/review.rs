//! Enforces the operator's [`Admission`](crate::Admission) on new connections, and on existing ones
//! whenever it changes. Also decides when to replace or close a link whose certificate expires.

use quinn::Connection;
use rustls_pki_types::CertificateDer;
use wire::NodeId;

use crate::admission::NotAdmitted;
use crate::context::NodeContext;
use crate::link::Link;
use crate::{codes, edge_pool, proof, tls};

/// A link is replaced this long before its certificate expires, so that its calls can finish.
const REPLACEMENT_LEAD_S: u64 = 600;
/// Expiry is checked no more often than this.
const REPLACEMENT_LEAD_MIN_S: u64 = 10;

/// Returns the peer's certificate chain, leaf first.
pub(crate) fn peer_chain(connection: &Connection) -> Option<Vec<CertificateDer<'static>>> {
    connection.peer_identity()?.downcast().ok().map(|chain| *chain)
}

/// Checks the peer of a new connection, and closes the connection if the peer is not admitted.
pub(crate) fn admit(
    ctx: &NodeContext,
    node: &NodeId,
    connection: &Connection,
) -> Result<(), NotAdmitted> {
    let chain = peer_chain(connection).unwrap_or_default();
    let checked = if edge_pool::has_room(ctx, node) {
        ctx.admission().check(node, &chain)
    } else {
        Err(NotAdmitted::PoolFull(node.clone()))
    };
    checked.inspect_err(|error| refuse(connection, error))
}

/// Decides when to replace a new link. The node with the smaller id does this for both
/// certificates, because only its dial always supersedes the active link.
pub(crate) fn schedule_replacement(ctx: &NodeContext, link: &Link) {
    if ctx.node > link.peer {
        return;
    }
    let chain = peer_chain(&link.connection).unwrap_or_default();
    let expires_at = proof::expires_at(&chain, &[]).min(ctx.tls().expires_at());
    let left_s = expires_at.saturating_sub(ctx.wall_clock.unix_ms() / 1000);
    // A certificate that has not been renewed yet gets another chance after half of its remaining time.
    let lead_s = if left_s > REPLACEMENT_LEAD_S { REPLACEMENT_LEAD_S } else { left_s.div_ceil(2) };
    *link.replace_at.lock() = (lead_s >= REPLACEMENT_LEAD_MIN_S).then(|| expires_at - lead_s);
}

/// Closes one link that was authenticated with a certificate that has since expired. A peer that
/// has renewed its certificate reconnects immediately. Certificates tend to expire together, and
/// closing all links at once would look like a node failure.
pub(crate) fn close_expired_link(ctx: &NodeContext, unix_s: u64) {
    let expired = ctx.peers.open_links().into_iter().find(|link| {
        peer_chain(&link.connection).is_some_and(|chain| proof::expires_at(&chain, &[]) < unix_s)
    });
    if let Some(link) = expired {
        tracing::info!(node = %ctx.node, peer = %link.peer, "closing a link whose certificate has expired");
        link.connection.close(codes::SUPERSEDED, b"the certificate of this link has expired");
    }
}

/// Closes links whose peer is no longer admitted or trusted. Wakes the dial tasks of unlisted peers
/// so that they exit.
pub(crate) fn recheck_links(ctx: &NodeContext) {
    let (admission, tls) = (ctx.admission(), ctx.tls());
    for link in ctx.peers.open_links() {
        let chain = peer_chain(&link.connection);
        let chain = chain.as_deref().unwrap_or_default();
        let checked = admission.check(&link.peer, chain).and_then(|()| {
            let trusted = tls::verify_chain(&tls, chain);
            trusted.map_err(|_| NotAdmitted::Distrusted(link.peer.clone()))
        });
        if let Err(error) = checked {
            tracing::warn!(node = %ctx.node, peer = %link.peer, %error, "link closed");
            refuse(&link.connection, &error);
        }
    }
    for node in ctx.peers.nodes().iter().filter(|node| !admission.allows(node)) {
        ctx.peers.dial_signal(node).notify_one();
    }
}

fn refuse(connection: &Connection, error: &NotAdmitted) {
    connection.close(codes::NOT_ADMITTED, error.to_string().as_bytes());
}
