//! Relays channels through a node in a third region when the direct link is cut or much slower.
//!
//! The opener requests a stream to the target from the relay. Inside that stream, the opener and
//! the target run TLS with the same certificates as on a direct link. The relay forwards only
//! ciphertext, and neither end relies on it to identify the other. A relay uses only its direct
//! links, so there is at most one hop and no routing loop.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quinn::{ReadError, RecvStream, SendStream};
use rustls_pki_types::ServerName;
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};
use wire::NodeId;
use wire::stream::{Purpose, StreamHeader};

use crate::admission::NotAdmitted;
use crate::channel::Channel;
use crate::codes;
use crate::context::NodeContext;
use crate::link::Link;
use crate::stream_header::{HEADER_TIMEOUT, open_header};
use crate::{edge_pool, tls, wildcard};

/// Maximum number of chunks forwarded per read.
const READ_CHUNKS_MAX: usize = 32;
/// Timeout for the relay to open a stream on its link to the target.
const STREAM_TIMEOUT: Duration = Duration::from_secs(2);

/// An error from opening a channel through a relay.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RelayError {
    #[error("{0}")]
    Connection(#[from] quinn::ConnectionError),
    #[error("{0}")]
    Send(#[from] crate::error::SendError),
    #[error("{0}")]
    Identity(#[from] crate::proof::IdentityError),
    #[error("{0}")]
    NotAdmitted(#[from] NotAdmitted),
    #[error("{0}")]
    Handshake(#[from] crate::handshake::HandshakeError),
    #[error("end-to-end TLS: {0}")]
    Tls(#[from] std::io::Error),
    #[error("unexpected stream type or header on a relayed channel")]
    UnexpectedStream,
}

/// Opens a channel to `target` through the relay `via`. Takes one round trip to the target. The
/// caller applies the timeout.
pub(crate) async fn open(
    ctx: &NodeContext,
    via: &Arc<Link>,
    target: &NodeId,
    purpose: &Purpose,
) -> Result<Channel, RelayError> {
    let (send, recv) = via.connection.open_bi().await?;
    let mut outer = Channel::direct(via.peer.clone(), send, recv, None);
    outer.halves().0.send(StreamHeader::Relay(target.clone()).to_bytes()).await?;
    let raw = outer.into_raw().ok_or(RelayError::UnexpectedStream)?;
    let own_tls = ctx.tls();
    let connector = TlsConnector::from(Arc::new(own_tls.relayed_client(target)?));
    let name = ServerName::try_from(tls::SERVER_NAME).expect("the constant is a valid server name");
    let tunnel = connector.connect(name, raw.into_pipe()).await?;
    let peer_chain = tunnel.get_ref().1.peer_certificates().map(<[_]>::to_vec);
    ctx.admission().check(target, peer_chain.as_deref().unwrap_or_default())?;
    let mut channel = Channel::relayed(target.clone(), TlsStream::Client(tunnel), via.hold());
    wildcard::introduce((&ctx.node, &*own_tls), peer_chain.as_deref(), &mut channel).await?;
    channel.halves().0.send(open_header(purpose)).await?;
    Ok(channel)
}

/// Acts as the relay: forwards a stream between `from` and `target` until both ends have closed it.
pub(crate) async fn forward(
    ctx: &NodeContext,
    from: &Arc<Link>,
    target: &NodeId,
    channel: Channel,
) {
    let Ok(_permit) = ctx.relays.try_acquire() else {
        telemetry::queue::dropped("mesh_relays");
        tracing::warn!(node = %ctx.node, peer = %from.peer, %target, "too many relayed channels, rejecting a new one");
        return channel.refuse(codes::BUSY);
    };
    let link = ctx.peers.link(target).filter(|link| link.is_healthy() && *target != from.peer);
    let Some(link) = link else { return channel.refuse(codes::NO_ROUTE) };
    let _link_guards = (from.hold(), link.hold());
    let onward = async {
        let (send, recv) = link.connection.open_bi().await.ok()?;
        let mut onward = Channel::direct(target.clone(), send, recv, None);
        onward.halves().0.send(StreamHeader::Relayed(from.peer.clone()).to_bytes()).await.ok()?;
        onward.into_raw()
    };
    let Some(mut outbound) = timeout(STREAM_TIMEOUT, onward).await.ok().flatten() else {
        return channel.refuse(codes::NO_ROUTE);
    };
    let Some(inbound) = channel.into_raw() else { return };
    tracing::debug!(node = %ctx.node, peer = %from.peer, %target, "relaying");
    if !inbound.buffered.is_empty() && outbound.send.write_chunk(inbound.buffered).await.is_err() {
        return;
    }
    tokio::join!(pump(inbound.recv, outbound.send), pump(outbound.recv, inbound.send));
}

/// Forwards one direction. Backpressure propagates, because nothing more is read until the write
/// completes.
async fn pump(mut from: RecvStream, mut to: SendStream) {
    let stopped = to.stopped();
    tokio::pin!(stopped);
    loop {
        let mut chunks = [const { Bytes::new() }; READ_CHUNKS_MAX];
        let read = tokio::select! {
            read = from.read_chunks(&mut chunks) => read,
            code = &mut stopped => {
                let _ = from.stop(code.ok().flatten().unwrap_or(codes::ABORTED));
                return;
            }
        };
        match read {
            Ok(Some(count)) => {
                if to.write_all_chunks(&mut chunks[..count]).await.is_err() {
                    let _ = from.stop(codes::ABORTED);
                    return;
                }
            }
            Ok(None) => {
                let _ = to.finish();
                let _ = stopped.await;
                return;
            }
            Err(ReadError::Reset(code)) => {
                let _ = to.reset(code);
                return;
            }
            Err(_) => {
                let _ = to.reset(codes::ABORTED);
                return;
            }
        }
    }
}

/// Accepts a relayed stream at the target. `via` claims that it comes from `origin`, which the TLS
/// handshake must confirm.
pub(crate) async fn accept_relayed(
    ctx: &NodeContext,
    via: &Arc<Link>,
    origin: &NodeId,
    channel: Channel,
) {
    let accepted = timeout(HEADER_TIMEOUT, handshake(ctx, via, origin, channel)).await;
    let (peer, purpose, channel) = match accepted {
        Ok(Ok(arrival)) => arrival,
        // Invalid certificates and records are reported as `InvalidData`.
        Ok(Err(RelayError::Tls(error))) if error.kind() != std::io::ErrorKind::InvalidData => {
            tracing::debug!(node = %ctx.node, via = %via.peer, %origin, %error, "relayed handshake interrupted");
            return;
        }
        Ok(Err(error)) => {
            tracing::warn!(node = %ctx.node, via = %via.peer, %origin, %error, "relayed channel rejected");
            return;
        }
        Err(_) => {
            tracing::warn!(node = %ctx.node, via = %via.peer, %origin, "relayed channel rejected: handshake timed out");
            return;
        }
    };
    if peer != *origin {
        tracing::warn!(node = %ctx.node, via = %via.peer, %origin, proven = %peer, "the origin reported by the relay does not match the certificate");
        return channel.refuse(codes::ID_MISMATCH);
    }
    ctx.enqueue_incoming((peer, purpose, channel));
}

async fn handshake(
    ctx: &NodeContext,
    via: &Arc<Link>,
    origin: &NodeId,
    channel: Channel,
) -> Result<(NodeId, Purpose, Channel), RelayError> {
    let raw = channel.into_raw().ok_or(RelayError::UnexpectedStream)?;
    let acceptor = TlsAcceptor::from(Arc::new(ctx.tls().relayed_server()?));
    let tunnel = acceptor.accept(raw.into_pipe()).await?;
    let peer_chain = tunnel.get_ref().1.peer_certificates();
    let subject = tls::verified_subject(peer_chain)?;
    ctx.admission().check(origin, peer_chain.unwrap_or_default())?;
    if !edge_pool::is_confirmed(ctx, origin) {
        return Err(NotAdmitted::Unconfirmed(origin.clone()).into());
    }
    let mut channel = Channel::relayed(origin.clone(), TlsStream::Server(tunnel), via.hold());
    let (peer, header) = wildcard::identify(&ctx.node, &subject, &mut channel).await?;
    let StreamHeader::Open { purpose, .. } = header else {
        return Err(RelayError::UnexpectedStream);
    };
    Ok((peer, purpose, channel))
}
