//! Identifies the ends of a TLS session that uses a wildcard certificate.
//!
//! A wildcard certificate proves only a region and a role, so the opener starts the session by
//! naming both ends. This lets the acceptor reject a session that a stale address or a dishonest
//! relay has delivered to the wrong holder of the certificate.

use rustls_pki_types::CertificateDer;
use wire::stream::StreamHeader;
use wire::{NodeId, NodePattern};

use crate::channel::Channel;
use crate::error::SendError;
use crate::handshake::{self, HandshakeError};
use crate::tls::{self, Tls};

/// Names both ends if either has a wildcard certificate. `tls` must be the one that the session was
/// opened with.
pub(crate) async fn introduce(
    (origin, tls): (&NodeId, &Tls),
    peer_chain: Option<&[CertificateDer<'_>]>,
    channel: &mut Channel,
) -> Result<(), SendError> {
    let is_peer_named = tls::verified_subject(peer_chain).is_ok_and(|peer| peer.name.is_some());
    if is_peer_named && tls.subject.name.is_some() {
        return Ok(());
    }
    let header = StreamHeader::Between { origin: origin.clone(), target: channel.peer().clone() };
    channel.halves().0.feed(header.to_bytes()).await
}

/// Reads the start of a session whose opener has a certificate for `subject`. Returns the opener's
/// id and the stream's header.
pub(crate) async fn identify(
    me: &NodeId,
    subject: &NodePattern,
    channel: &mut Channel,
) -> Result<(NodeId, StreamHeader), HandshakeError> {
    let first = StreamHeader::from_bytes(&handshake::recv_frame(channel).await?)?;
    let StreamHeader::Between { origin, target } = first else {
        return Ok((subject.node().ok_or(HandshakeError::Missing)?, first));
    };
    if !subject.matches(&origin) {
        return Err(HandshakeError::IdMismatch { claimed: origin, verified: subject.clone() });
    }
    if target != *me {
        return Err(HandshakeError::Misdirected { target, actual: me.clone() });
    }
    Ok((origin, StreamHeader::from_bytes(&handshake::recv_frame(channel).await?)?))
}
