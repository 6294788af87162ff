//! Maintains one link to each known peer: dials, exchanges hellos, and redials when the link is
//! lost.
//!
//! The node with the smaller id dials immediately, and the other dials only if no link appears
//! within a grace period. If both still dial at the same time, the peer tables at both ends keep
//! the same one of the two links.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quinn::{ClientConfig, Connection, ConnectionError, TransportErrorCode};
use tasks::Backoff;
use tokio::time::{Instant, timeout};
use wire::stream::{Hello, StreamHeader};
use wire::{NodeId, NodeRole};

use crate::admission::NotAdmitted;
use crate::channel::Channel;
use crate::codes;
use crate::context::NodeContext;
use crate::error::RecvError;
use crate::handshake::{self, HandshakeError};
use crate::link::Link;
use crate::link_driver;
use crate::peer_table::Installed;
use crate::proof::IdentityError;
use crate::tls::{self, Tls};
use crate::{edge_pool, review, wildcard};

/// Time that the node with the larger id waits to be dialed.
const DIAL_GRACE: Duration = Duration::from_millis(200);
/// A node known only through gossip is no longer dialed once it has been gone for this long.
const FORGET_TIMEOUT: Duration = Duration::from_secs(600);
/// Minimum interval between dials, even while a caller is waiting for the peer.
const REDIAL_INTERVAL_MIN: Duration = Duration::from_millis(50);
/// Interval between attempts to replace a link whose certificate is about to expire.
const REPLACEMENT_RETRY_S: u64 = 30;

/// An error from establishing a link.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DialError {
    #[error("no address known")]
    NoAddress,
    #[error("no response within {0:?}")]
    Timeout(Duration),
    #[error("{0}")]
    Identity(#[from] IdentityError),
    #[error("{0}")]
    Connect(#[from] quinn::ConnectError),
    #[error("{0}")]
    Connection(#[source] ConnectionError),
    #[error(
        "the peer runs a release that cannot share a mesh with Hearth {}: stop all nodes, and \
         start them with the same release",
        env!("CARGO_PKG_VERSION")
    )]
    OtherRelease,
    #[error("{0}")]
    Handshake(#[from] HandshakeError),
    #[error("{0}")]
    NotAdmitted(#[from] NotAdmitted),
}

impl From<ConnectionError> for DialError {
    fn from(error: ConnectionError) -> Self {
        let mismatch =
            TransportErrorCode::crypto(rustls::AlertDescription::NoApplicationProtocol.into());
        match error {
            ConnectionError::TransportError(local) if local.code == mismatch => Self::OtherRelease,
            ConnectionError::ConnectionClosed(close) if close.error_code == mismatch => {
                Self::OtherRelease
            }
            error => Self::Connection(error),
        }
    }
}

impl DialError {
    /// Returns whether one side rejected the other. Retrying does not fix a rejection, so it is
    /// logged as a warning for the operator.
    pub(crate) fn is_refusal(&self) -> bool {
        match self {
            Self::Identity(_) | Self::NotAdmitted(_) | Self::OtherRelease => true,
            Self::Handshake(error) => !matches!(
                error,
                HandshakeError::Send(_) | HandshakeError::Recv(RecvError::Broken(_))
            ),
            Self::Connection(error) => match error {
                ConnectionError::TransportError(_) => true,
                ConnectionError::ApplicationClosed(close) => codes::is_refusal(close.error_code),
                // An endpoint sends these while it is busy or shutting down.
                ConnectionError::ConnectionClosed(close) => {
                    ![TransportErrorCode::CONNECTION_REFUSED, TransportErrorCode::APPLICATION_ERROR]
                        .contains(&close.error_code)
                }
                _ => false,
            },
            Self::NoAddress | Self::Timeout(_) | Self::Connect(_) => false,
        }
    }
}

/// Adds a peer from the operator's configuration, and starts dialing it if it is new.
pub(crate) fn add_static(ctx: &Arc<NodeContext>, node: &NodeId, addrs: &[SocketAddr]) {
    if ctx.peers.add_static(node, addrs) {
        ctx.spawn("dial", maintain_link(ctx.clone(), node.clone()));
    }
}

/// Records the address that an incarnation of a peer advertised, and starts dialing the peer if it
/// is new.
pub(crate) fn add_learned(
    ctx: &Arc<NodeContext>,
    node: &NodeId,
    incarnation: u64,
    addr: SocketAddr,
) {
    if ctx.admission().allows(node) && edge_pool::has_room(ctx, node) {
        add_admitted(ctx, node, incarnation, addr);
    }
}

fn add_admitted(ctx: &Arc<NodeContext>, node: &NodeId, incarnation: u64, addr: SocketAddr) {
    if ctx.peers.add_learned(node, incarnation, addr) {
        ctx.spawn("dial", maintain_link(ctx.clone(), node.clone()));
    }
}

/// Maintains a link to `peer` until the node stops or the peer is removed.
pub(crate) async fn maintain_link(ctx: Arc<NodeContext>, peer: NodeId) {
    let wanted = ctx.peers.dial_signal(&peer);
    let mut backoff = Backoff::new(ctx.timings.redial_min, ctx.timings.redial_max);
    let mut last_seen = Instant::now();
    let mut has_warned = false;
    loop {
        if ctx.peers.link(&peer).is_some() {
            wait_for_link_loss(&ctx, &peer).await;
            last_seen = Instant::now();
        }
        let has_left = edge_pool::has_left(&ctx, &peer).await;
        if !ctx.admission().allows(&peer) {
            ctx.peers.remove(&peer);
            tracing::info!(node = %ctx.node, %peer, "peer was removed from the allowlist, no longer dialing it");
            return;
        }
        if ctx.membership.borrow().is_alive(&peer) {
            last_seen = Instant::now();
        } else if (has_left || last_seen.elapsed() > FORGET_TIMEOUT)
            && ctx.peers.forget(&peer, has_left)
        {
            tracing::info!(node = %ctx.node, %peer, "forgotten");
            return;
        }
        if ctx.node > peer {
            wait_for_link(&ctx, &peer, ctx.jitter(DIAL_GRACE)).await;
        }
        if ctx.peers.link(&peer).is_some() {
            continue;
        }
        match dial(&ctx, &peer).await {
            Ok(()) => {
                backoff.reset();
                last_seen = Instant::now();
            }
            Err(error) => {
                let is_first = ctx.peers.on_dial_failed(&peer, error.to_string());
                has_warned &= !is_first;
                if error.is_refusal() && !has_warned {
                    has_warned = true;
                    tracing::warn!(node = %ctx.node, %peer, %error, "link refused, retrying");
                } else if is_first {
                    tracing::info!(node = %ctx.node, %peer, %error, "cannot reach a node, retrying");
                }
                tokio::time::sleep(REDIAL_INTERVAL_MIN).await;
                tokio::select! {
                    () = wait_for_link(&ctx, &peer, ctx.next_pause(&mut backoff)) => {}
                    () = wanted.notified() => {}
                }
            }
        }
    }
}

/// Waits until there is no link to `peer`.
async fn wait_for_link_loss(ctx: &NodeContext, peer: &NodeId) {
    let mut changes = ctx.peers.changes();
    while ctx.peers.link(peer).is_some() {
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// Waits until there is a link to `peer`, or until `at_most` has elapsed.
async fn wait_for_link(ctx: &NodeContext, peer: &NodeId, at_most: Duration) {
    let mut changes = ctx.peers.changes();
    let linked =
        async { while ctx.peers.link(peer).is_none() && changes.changed().await.is_ok() {} };
    let _ = timeout(at_most, linked).await;
}

pub(crate) async fn dial(ctx: &Arc<NodeContext>, peer: &NodeId) -> Result<(), DialError> {
    let limit = ctx.timings.dial;
    timeout(limit, connect(ctx, peer)).await.map_err(|_| DialError::Timeout(limit))?
}

async fn connect(ctx: &Arc<NodeContext>, peer: &NodeId) -> Result<(), DialError> {
    let addr = ctx.peers.address(peer).ok_or(DialError::NoAddress)?;
    let own_tls = ctx.tls();
    let mut config = ClientConfig::new(Arc::new(own_tls.quic_client(peer)?));
    config.transport_config(ctx.transport.clone());
    let connection = ctx.endpoint.connect_with(config, addr, tls::SERVER_NAME)?.await?;
    review::admit(ctx, peer, &connection)?;
    let result = exchange_hellos(ctx, &own_tls, peer, &connection).await;
    match connection.close_reason() {
        // The peer's close reason is more informative than the stream error.
        Some(ConnectionError::ApplicationClosed(close)) if result.is_err() => {
            let reason = String::from_utf8_lossy(&close.reason).into_owned();
            if close.error_code == codes::STALE_INCARNATION {
                ctx.peer_feedback.on_superseded(reason);
            } else if close.error_code == codes::FOREIGN && peer.role == NodeRole::Core {
                ctx.peer_feedback.on_foreign(peer, reason);
            }
            Err(ConnectionError::ApplicationClosed(close).into())
        }
        _ => result,
    }
}

async fn exchange_hellos(
    ctx: &Arc<NodeContext>,
    own_tls: &Tls,
    peer: &NodeId,
    connection: &Connection,
) -> Result<(), DialError> {
    let (send, recv) = connection.open_bi().await?;
    let mut control = Channel::direct(peer.clone(), send, recv, None);
    let peer_chain = review::peer_chain(connection);
    wildcard::introduce((&ctx.node, own_tls), peer_chain.as_deref(), &mut control)
        .await
        .map_err(HandshakeError::from)?;
    let id = ctx.random();
    let hello = handshake::hello(ctx, id, ctx.peers.last_lost_id(peer));
    handshake::send_hello(&mut control, Some(&StreamHeader::Control), hello).await?;
    let peer_hello = handshake::recv_hello(ctx, connection, peer, &mut control).await?;
    let is_smaller = ctx.node < *peer;
    let link = Link::new(peer.clone(), connection.clone(), id, is_smaller, &peer_hello, &ctx.paths);
    install(ctx, link, control, &peer_hello, None);
    Ok(())
}

/// Warns if two processes appear to run under one node id. After an ordinary restart, the old link
/// would be silent or the new process would have the same address.
fn warn_of_duplicate(ctx: &NodeContext, dead: &Link, link: &Link) {
    let [earlier, later] = [dead, link].map(|link| link.connection.remote_address());
    if dead.is_healthy() && dead.incarnation < link.incarnation && earlier != later {
        tracing::warn!(
            node = %ctx.node,
            peer = %link.peer,
            %earlier,
            %later,
            "a newer incarnation of a node replaced one that was still responding: stop the \
             older process if it is still running"
        );
    }
}

/// Installs a new link in the peer table and serves it. A superseded link is also served, so that
/// channels already opened on it can finish.
pub(crate) fn install(
    ctx: &Arc<NodeContext>,
    link: Link,
    control: Channel,
    peer_hello: &Hello,
    lost: Option<u64>,
) {
    review::schedule_replacement(ctx, &link);
    let link = Arc::new(link);
    let installed = ctx.peers.install(&link, lost);
    match installed {
        Installed::Superseded => ctx.spawn("retire", link.clone().retire()),
        Installed::Active(_) | Installed::ReplacedDead(_) => {
            match installed {
                Installed::Active(Some(replaced)) => ctx.spawn("retire", replaced.retire()),
                // Close the dead link now, so that its users do not have to wait for a timeout.
                Installed::ReplacedDead(dead) => {
                    warn_of_duplicate(ctx, &dead, &link);
                    dead.connection.close(codes::SUPERSEDED, b"superseded")
                }
                _ => {}
            }
            let (peer, rtt) = (&link.peer, link.rtt());
            let draining = peer_hello.draining;
            tracing::info!(node = %ctx.node, %peer, ?rtt, draining, "link up");
            add_admitted(ctx, peer, peer_hello.incarnation, peer_hello.addr);
            ctx.gossip.link_up(peer);
        }
    }
    ctx.spawn("link", link_driver::serve(ctx.clone(), link, control));
}

/// Dials a replacement for each link that is due. Existing channels stay on the old link.
pub(crate) fn replace_expiring_links(ctx: &Arc<NodeContext>, unix_s: u64) {
    for link in ctx.peers.links() {
        if link.replace_at.lock().take_if(|due| *due <= unix_s).is_none() {
            continue;
        }
        // A link that has been replaced is no longer listed, so only a failed attempt is repeated.
        *link.replace_at.lock() = Some(unix_s + REPLACEMENT_RETRY_S);
        let (task, peer) = (ctx.clone(), link.peer.clone());
        ctx.spawn("replace", async move {
            if let Err(error) = Box::pin(dial(&task, &peer)).await {
                tracing::info!(node = %task.node, %peer, %error, "cannot replace an expiring link");
            }
        });
    }
}
