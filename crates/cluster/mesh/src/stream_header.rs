//! The first frame of a channel, on a direct link or through a relay.

use std::time::Duration;

use wire::stream::{Purpose, StreamHeader};

/// A stream is reset if its header does not arrive within this time.
pub(crate) const HEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// Encodes the stream header, with the channel's purpose.
pub(crate) fn open_header(purpose: &Purpose) -> bytes::Bytes {
    StreamHeader::Open { purpose: purpose.clone(), reserved: Vec::new() }.to_bytes()
}
