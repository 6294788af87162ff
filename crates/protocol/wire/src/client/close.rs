//! WebSocket close codes: those of RFC 6455, section 7.4, and Hearth's own from 4000.
//!
//! The two paragraphs of each comment become the meaning and remedy in the error reference.

/// The edge is draining or shutting down, or is full and needs the session's slot for another user.
///
/// Reconnect, preferably to one of the `alternatives` in `goaway`.
pub const GOING_AWAY: u16 = 1001;
/// The client violated the WebSocket protocol.
///
/// Fix the client or the proxy in between.
pub const PROTOCOL: u16 = 1002;
/// The client sent a binary frame.
///
/// Send text frames only.
pub const UNSUPPORTED: u16 = 1003;
/// A text frame was not valid UTF-8.
///
/// Fix the client's encoding.
pub const NOT_UTF8: u16 = 1007;
/// The client sent too many malformed frames, or kept sending far above its rate limit.
///
/// Fix the frames that were rejected with `bad_frame`, and wait for `retry_after_ms`.
pub const POLICY: u16 = 1008;
/// A frame exceeded the size limit.
///
/// Stay within `limits.frame_bytes` from `hello`.
pub const TOO_LARGE: u16 = 1009;
/// The token expired or was revoked, its signing key was withdrawn, or an operator ended the
/// session.
///
/// Reconnect with a new token. Send `token.renew` in time to avoid expiry.
pub const TOKEN_EXPIRED: u16 = 4001;
/// Another connection resumed the session, the device was removed, or the user was signed out,
/// suspended or erased.
///
/// Do not reconnect automatically.
pub const SESSION_MOVED: u16 = 4003;
/// The client was silent for two heartbeat intervals.
///
/// Reconnect, and send a frame at least every `heartbeat_ms`.
pub const HEARTBEAT_MISSED: u16 = 4008;
/// The client read too slowly for too long.
///
/// Reconnect and catch up with `resume` or `sync`.
pub const TOO_SLOW: u16 = 4030;
