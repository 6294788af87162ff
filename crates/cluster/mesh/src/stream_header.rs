//! The first frame of a channel, on a direct link or through a relay.

use std::time::Duration;

use wire::stream::{Purpose, StreamHeader};

use crate::context::NodeContext;

/// A stream is reset if its header does not arrive within this time.
pub(crate) const HEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// Encodes the stream header, with the channel's purpose and this node's features.
pub(crate) fn open_header(ctx: &NodeContext, purpose: &Purpose) -> bytes::Bytes {
    StreamHeader::Open { purpose: purpose.clone(), features: ctx.features.clone() }.to_bytes()
}
