//! The greeting on a new link: both say who they are, and must be what their certificates prove.

use std::net::SocketAddr;

use quinn::{Connection, VarInt};
use wire::codec::CodecError;
use wire::stream::{HEADER_BYTES_MAX, Hello, Notice, StreamHeader, WorldDigests};
use wire::{NodeId, ZoneId};

use crate::channel::Channel;
use crate::codes;
use crate::context::NodeContext;
use crate::error::{RecvError, SendError};
use crate::incarnation;

/// Why a greeting failed. The connection is closed then.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HandshakeError {
    #[error("the node claims to be {claimed}, its certificate proves {proven}")]
    Claim { claimed: NodeId, proven: NodeId },
    #[error("{0}")]
    World(#[from] OtherWorld),
    #[error("the clock of {node} is more than a day ahead of this node's: set both")]
    Clock { node: NodeId },
    #[error("a later start of {node} is linked, which runs at {addr}: stop one of the two")]
    Outlived { node: NodeId, addr: SocketAddr },
    #[error("no hello came")]
    Missing,
    #[error("{0}")]
    Malformed(#[from] CodecError),
    #[error("{0}")]
    Send(#[from] SendError),
    #[error("{0}")]
    Recv(#[from] RecvError),
}

/// The founding values of a zone differ: the two nodes would give the same users other
/// conversations.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{node} has other founding regions or shards for zone {}: give all nodes the world that the data was founded with, and restart them", zone.0
)]
pub(crate) struct OtherWorld {
    pub(crate) node: String,
    pub(crate) zone: ZoneId,
}

/// Whether two nodes agree on what must never differ. A zone that only one of them knows is no
/// difference: worlds change node by node.
pub(crate) fn fits(ours: &WorldDigests, theirs: &WorldDigests) -> Result<(), OtherWorld> {
    let differs = |(zone, founding): &&(ZoneId, u64)| {
        theirs.founding.iter().any(|(other, value)| other == zone && value != founding)
    };
    match ours.founding.iter().find(differs) {
        Some((zone, _)) => Err(OtherWorld { node: "the peer".to_owned(), zone: *zone }),
        None => Ok(()),
    }
}

/// Who this node says it is.
pub(crate) fn hello(ctx: &NodeContext, connection: u64, lost: Option<u64>) -> Hello {
    Hello {
        node: ctx.node.clone(),
        features: ctx.features.clone(),
        draining: *ctx.draining.borrow(),
        incarnation: ctx.incarnation,
        addr: ctx.addr,
        connection,
        lost,
        world: ctx.world.borrow().clone(),
    }
}

/// Says hello, after the head when this side opened the stream.
pub(crate) async fn send_hello(
    control: &mut Channel,
    head: Option<&StreamHeader>,
    hello: Hello,
) -> Result<(), HandshakeError> {
    let (sender, _) = control.halves();
    if let Some(head) = head {
        sender.feed(head.to_bytes()).await?;
    }
    Ok(sender.send(Notice::Hello(hello).to_bytes()).await?)
}

/// The next frame of the control stream.
pub(crate) async fn recv_frame(control: &mut Channel) -> Result<bytes::Bytes, HandshakeError> {
    control.halves().1.recv_up_to(HEADER_BYTES_MAX).await?.ok_or(HandshakeError::Missing)
}

/// Hears the peer's hello. One that does not fit closes the connection, and both ends say why.
pub(crate) async fn recv_hello(
    ctx: &NodeContext,
    connection: &Connection,
    proven: &NodeId,
    control: &mut Channel,
) -> Result<Hello, HandshakeError> {
    let Notice::Hello(hello) = Notice::from_bytes(&recv_frame(control).await?)? else {
        return Err(HandshakeError::Missing);
    };
    let Err((error, code)) = examine(ctx, proven, &hello) else { return Ok(hello) };
    connection.close(code, error.to_string().as_bytes());
    Err(error)
}

/// What is wrong with a hello, and the code that says so.
fn examine(
    ctx: &NodeContext,
    proven: &NodeId,
    hello: &Hello,
) -> Result<(), (HandshakeError, VarInt)> {
    if hello.node != *proven {
        let (claimed, proven) = (hello.node.clone(), proven.clone());
        return Err((HandshakeError::Claim { claimed, proven }, codes::CLAIM));
    }
    fits(&ctx.world.borrow(), &hello.world).map_err(|other| {
        let other = OtherWorld { node: proven.to_string(), ..other };
        (HandshakeError::World(other), codes::OTHER_WORLD)
    })?;
    if hello.incarnation > incarnation::latest() {
        return Err((HandshakeError::Clock { node: proven.clone() }, codes::CLOCK));
    }
    match ctx.peers.link(proven).filter(|link| link.is_healthy()) {
        Some(kept) if kept.incarnation > hello.incarnation => {
            let addr = kept.connection.remote_address();
            Err((HandshakeError::Outlived { node: proven.clone(), addr }, codes::OUTLIVED))
        }
        _ => Ok(()),
    }
}
