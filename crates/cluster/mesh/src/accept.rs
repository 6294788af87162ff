//! Accepts incoming connections: authenticates the dialer, exchanges hellos, and installs the link
//! in the peer table.

use std::sync::Arc;

use quinn::{Connection, Incoming};
use tokio::time::timeout;
use wire::NodeId;
use wire::stream::StreamHeader;

use crate::channel::Channel;
use crate::context::NodeContext;
use crate::dial::{self, DialError};
use crate::handshake::{self, HandshakeError};
use crate::handshake_limiter::HandshakeLimiter;
use crate::link::Link;
use crate::proof::IdentityError;
use crate::{codes, probe, review, tls, wildcard};

/// Accepts connections until the node stops.
pub(crate) async fn accept(ctx: Arc<NodeContext>) {
    let handshake_limiter = HandshakeLimiter::new();
    while let Some(incoming) = ctx.endpoint.accept().await {
        let from = incoming.remote_address();
        let is_known = ctx.peers.is_known(from.ip());
        let Some((incoming, permit)) = handshake_limiter.decide(incoming, is_known) else {
            continue;
        };
        let task = ctx.clone();
        ctx.spawn("handshake", async move {
            let limit = task.timings.dial;
            match timeout(limit, admit(&task, incoming)).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) if !error.is_refusal() => {
                    tracing::debug!(node = %task.node, %from, %error, "handshake interrupted")
                }
                // Nodes with a bad certificate or a mismatched world end up here. So can any
                // unauthenticated client, which is why this log line is rate limited.
                Ok(Err(error)) => {
                    if task.should_log_refusal() {
                        tracing::warn!(node = %task.node, %from, %error, "connection refused");
                    }
                }
                Err(_) => {
                    tracing::debug!(node = %task.node, %from, "handshake timed out")
                }
            }
            drop(permit);
        });
    }
}

async fn admit(ctx: &Arc<NodeContext>, incoming: Incoming) -> Result<(), DialError> {
    let connection = incoming.await?;
    let subject = tls::verified_subject(review::peer_chain(&connection).as_deref())?;
    if let Some(peer) = subject.node() {
        check_peer(ctx, &peer, &connection)?;
    }
    let (send, recv) = connection.accept_bi().await?;
    // The dialer's name may not be known yet, and is never read from the control channel.
    let mut control = Channel::direct(ctx.node.clone(), send, recv, None);
    let (peer, header) = wildcard::identify(&ctx.node, &subject, &mut control)
        .await
        .inspect_err(|error| connection.close(codes::ID_MISMATCH, error.to_string().as_bytes()))?;
    if subject.name.is_none() {
        check_peer(ctx, &peer, &connection)?;
    }
    if let StreamHeader::Probe { dial_back } = header {
        // The prober reports a failure.
        let _ = Box::pin(probe::respond(ctx, &peer, &mut control, dial_back)).await;
        connection.closed().await;
        return Ok(());
    }
    if header != StreamHeader::Control {
        connection.close(codes::PROTOCOL, b"the first stream must be the control stream");
        return Err(HandshakeError::Missing.into());
    }
    let peer_hello = handshake::recv_hello(ctx, &connection, &peer, &mut control).await?;
    let own_hello = handshake::hello(ctx, peer_hello.connection, ctx.peers.last_lost_id(&peer));
    let dialled_by_smaller = peer < ctx.node;
    let id = peer_hello.connection;
    let link = Link::new(peer, connection, id, dialled_by_smaller, &peer_hello, &ctx.paths);
    handshake::send_hello(&mut control, None, own_hello).await?;
    dial::install(ctx, link, control, &peer_hello, peer_hello.lost);
    Ok(())
}

/// Closes the connection unless `peer` may have a link to this node.
fn check_peer(ctx: &NodeContext, peer: &NodeId, connection: &Connection) -> Result<(), DialError> {
    if *peer == ctx.node {
        // The dialer has this node's own id: it is either this process or a duplicate of it.
        connection.close(codes::PROTOCOL, b"the dialer has this node's own id");
        return Err(DialError::Identity(IdentityError::Name("this node itself".to_owned())));
    }
    Ok(review::admit(ctx, peer, connection)?)
}
