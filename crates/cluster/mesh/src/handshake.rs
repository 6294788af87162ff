//! The hello exchange on a new link. Each side states its identity, which must match its
//! certificate.

use std::net::SocketAddr;

use quinn::{Connection, VarInt};
use wire::codec::CodecError;
use wire::stream::{HEADER_BYTES_MAX, Hello, Notice, StreamHeader, WorldDigests};
use wire::{NodeId, NodePattern, NodeRole, ZoneId};

use crate::channel::Channel;
use crate::codes;
use crate::context::NodeContext;
use crate::error::{RecvError, SendError};
use crate::incarnation;

/// An error from the hello exchange. The connection is closed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HandshakeError {
    #[error("the node claims to be {claimed}, but its certificate is for {verified}")]
    IdMismatch { claimed: NodeId, verified: NodePattern },
    #[error("a connection for {target} reached {actual}")]
    Misdirected { target: NodeId, actual: NodeId },
    #[error("{0}")]
    World(#[from] WorldMismatch),
    #[error(
        "{node} has mesh ID {found}, but {other} has {expected}: give all cores and \
         workers the same [store] `prefix`, and `contact_points` of the same cluster"
    )]
    Foreign { node: NodeId, found: u64, other: NodeId, expected: u64 },
    #[error("the clock of {node} is more than a day ahead of this node's: synchronize both clocks")]
    Clock { node: NodeId },
    #[error(
        "a newer incarnation of {node} is connected from {addr}: stop one of the two processes"
    )]
    StaleIncarnation { node: NodeId, addr: SocketAddr },
    #[error("no hello was received")]
    Missing,
    #[error("{0}")]
    Malformed(#[from] CodecError),
    #[error("{0}")]
    Send(#[from] SendError),
    #[error("{0}")]
    Recv(#[from] RecvError),
}

/// The nodes disagree on a zone's founding values, so they would map the same users to different
/// conversations.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{node} has different founding regions or shards for zone {}: give all nodes the world \
     file that the data was created with, and restart them", zone.0
)]
pub(crate) struct WorldMismatch {
    pub(crate) node: String,
    pub(crate) zone: ZoneId,
}

/// Checks that two nodes agree on the founding values of every zone that both know. Zones that only
/// one node knows are ignored, because world files are rolled out one node at a time.
pub(crate) fn check_worlds(
    local: &WorldDigests,
    remote: &WorldDigests,
) -> Result<(), WorldMismatch> {
    let differs = |(zone, founding): &&(ZoneId, u64)| {
        remote.founding.iter().any(|(other, value)| other == zone && value != founding)
    };
    match local.founding.iter().find(differs) {
        Some((zone, _)) => Err(WorldMismatch { node: "the peer".to_owned(), zone: *zone }),
        None => Ok(()),
    }
}

/// Checks that a peer uses the same store as this node. An edge has no store, so it compares the
/// peer with the cores that it is linked to.
fn check_mesh_id(ctx: &NodeContext, hello: &Hello) -> Result<(), HandshakeError> {
    let Some(found) = hello.world.mesh_id else { return Ok(()) };
    let own = ctx.world.borrow().mesh_id.map(|id| (ctx.node.clone(), id));
    let known = own.or_else(|| {
        let links = ctx.peers.links();
        let mut cores = links.iter().filter(|it| it.peer.role == NodeRole::Core && it.is_healthy());
        cores.find_map(|link| Some((link.peer.clone(), link.world().mesh_id?)))
    });
    match known {
        Some((other, expected)) if expected != found => {
            Err(HandshakeError::Foreign { node: hello.node.clone(), found, other, expected })
        }
        _ => Ok(()),
    }
}

/// Builds this node's hello.
pub(crate) fn hello(ctx: &NodeContext, connection: u64, lost: Option<u64>) -> Hello {
    Hello {
        node: ctx.node.clone(),
        offers: ctx.offers.clone(),
        draining: ctx.draining.borrow().is_announced(),
        incarnation: ctx.incarnation,
        addr: ctx.addr,
        connection,
        lost,
        world: ctx.world.borrow().clone(),
    }
}

/// Sends a hello, preceded by the stream header if this side opened the stream.
pub(crate) async fn send_hello(
    control: &mut Channel,
    header: Option<&StreamHeader>,
    hello: Hello,
) -> Result<(), HandshakeError> {
    let (sender, _) = control.halves();
    if let Some(header) = header {
        sender.feed(header.to_bytes()).await?;
    }
    Ok(sender.send(Notice::Hello(hello).to_bytes()).await?)
}

/// Receives the next frame from the control stream.
pub(crate) async fn recv_frame(control: &mut Channel) -> Result<bytes::Bytes, HandshakeError> {
    control.halves().1.recv_up_to(HEADER_BYTES_MAX).await?.ok_or(HandshakeError::Missing)
}

/// Receives and validates the peer's hello. If validation fails, closes the connection with the
/// reason, so that both ends can log it.
pub(crate) async fn recv_hello(
    ctx: &NodeContext,
    connection: &Connection,
    verified: &NodeId,
    control: &mut Channel,
) -> Result<Hello, HandshakeError> {
    let Notice::Hello(hello) = Notice::from_bytes(&recv_frame(control).await?)? else {
        return Err(HandshakeError::Missing);
    };
    let Err((error, code)) = validate_hello(ctx, verified, &hello) else { return Ok(hello) };
    connection.close(code, error.to_string().as_bytes());
    Err(error)
}

/// Validates a hello. On failure, returns the error and the close code to send.
fn validate_hello(
    ctx: &NodeContext,
    verified: &NodeId,
    hello: &Hello,
) -> Result<(), (HandshakeError, VarInt)> {
    if hello.node != *verified {
        let (claimed, verified) = (hello.node.clone(), verified.into());
        return Err((HandshakeError::IdMismatch { claimed, verified }, codes::ID_MISMATCH));
    }
    check_worlds(&ctx.world.borrow(), &hello.world).map_err(|mismatch| {
        let mismatch = WorldMismatch { node: verified.to_string(), ..mismatch };
        (HandshakeError::World(mismatch), codes::WORLD_MISMATCH)
    })?;
    check_mesh_id(ctx, hello).map_err(|error| (error, codes::FOREIGN))?;
    if hello.incarnation > incarnation::max_accepted() {
        return Err((HandshakeError::Clock { node: verified.clone() }, codes::CLOCK));
    }
    match ctx.peers.link(verified).filter(|link| link.is_healthy()) {
        Some(existing) if existing.incarnation > hello.incarnation => {
            let addr = existing.connection.remote_address();
            Err((
                HandshakeError::StaleIncarnation { node: verified.clone(), addr },
                codes::STALE_INCARNATION,
            ))
        }
        _ => Ok(()),
    }
}
