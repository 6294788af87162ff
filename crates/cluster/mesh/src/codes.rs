//! QUIC application error codes for closing links and streams.

use quinn::VarInt;

/// The link was closed because the node is shutting down.
pub(crate) const SHUTDOWN: VarInt = VarInt::from_u32(1);
/// The link was rejected because the claimed node id does not match the certificate.
pub(crate) const ID_MISMATCH: VarInt = VarInt::from_u32(2);
/// The link was closed in favor of another link to the same node.
pub(crate) const SUPERSEDED: VarInt = VarInt::from_u32(3);
/// The link or stream was closed because the peer violated the protocol.
pub(crate) const PROTOCOL: VarInt = VarInt::from_u32(4);
/// The link was rejected or closed because the node is not on the allowlist or its certificate is
/// revoked.
pub(crate) const NOT_ADMITTED: VarInt = VarInt::from_u32(5);
/// The link was rejected because a newer incarnation of the same node is connected.
pub(crate) const STALE_INCARNATION: VarInt = VarInt::from_u32(6);
/// The link was rejected because the node's world (topology file) has different founding values.
pub(crate) const WORLD_MISMATCH: VarInt = VarInt::from_u32(7);
/// The link was rejected because the node's clock is at least a day ahead.
pub(crate) const CLOCK: VarInt = VarInt::from_u32(8);
/// The link was rejected because the node's store belongs to another mesh.
pub(crate) const FOREIGN: VarInt = VarInt::from_u32(9);
/// The stream was rejected because a queue is full.
pub(crate) const BUSY: VarInt = VarInt::from_u32(16);
/// The stream was reset because of a malformed frame or header.
pub(crate) const MALFORMED: VarInt = VarInt::from_u32(17);
/// The relayed stream was rejected because the relay has no link to the target.
pub(crate) const NO_ROUTE: VarInt = VarInt::from_u32(18);
/// The stream was rejected because its header is from a later protocol version.
pub(crate) const UNSUPPORTED: VarInt = VarInt::from_u32(19);
/// The channel was rejected because only newer nodes know its purpose.
pub(crate) const PURPOSE: VarInt = VarInt::from_u32(21);
/// The stream was aborted by the application.
pub(crate) const ABORTED: VarInt = VarInt::from_u32(20);

/// Returns whether a link that was closed with `code` needs an operator's attention.
pub(crate) fn is_refusal(code: VarInt) -> bool {
    [ID_MISMATCH, PROTOCOL, NOT_ADMITTED, STALE_INCARNATION, WORLD_MISMATCH, CLOCK, FOREIGN]
        .contains(&code)
}

/// Returns a human-readable description of `code`.
pub(crate) fn name(code: VarInt) -> String {
    let code = u32::try_from(code.into_inner()).unwrap_or(u32::MAX);
    match VarInt::from_u32(code) {
        SHUTDOWN => "the node is shutting down".to_owned(),
        ID_MISMATCH => "the claimed node id does not match the certificate".to_owned(),
        SUPERSEDED => "superseded by another link".to_owned(),
        NOT_ADMITTED => "not admitted".to_owned(),
        STALE_INCARNATION => "a newer incarnation of the node is connected".to_owned(),
        WORLD_MISMATCH => "the worlds have different founding values".to_owned(),
        CLOCK => "the node's clock is too far ahead".to_owned(),
        FOREIGN => "the stores have different mesh IDs".to_owned(),
        PROTOCOL => "protocol violation".to_owned(),
        BUSY => "busy: a queue is full".to_owned(),
        MALFORMED => "malformed".to_owned(),
        NO_ROUTE => "the relay has no link to the target".to_owned(),
        UNSUPPORTED => "unsupported stream type".to_owned(),
        PURPOSE => "unknown channel purpose".to_owned(),
        ABORTED => "aborted by the application".to_owned(),
        _ => format!("code {code}"),
    }
}
