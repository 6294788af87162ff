//! Dispatches the streams that a peer opens on a link. Each starts with a header that identifies
//! its type.

use std::sync::Arc;

use quinn::{RecvStream, SendStream};
use tokio::time::timeout;
use wire::codec::CodecError;
use wire::stream::{HEADER_BYTES_MAX, StreamHeader};

use crate::channel::Channel;
use crate::codes;
use crate::context::NodeContext;
use crate::link::Link;
use crate::relay;
use crate::stream_header::HEADER_TIMEOUT;

/// Reads a stream's header and dispatches the stream. Any error resets only this stream.
pub(crate) async fn serve(
    ctx: Arc<NodeContext>,
    link: Arc<Link>,
    send: SendStream,
    recv: RecvStream,
) {
    let mut channel = Channel::direct(link.peer.clone(), send, recv, Some(link.hold()));
    let refusal = match timeout(HEADER_TIMEOUT, read_header(&mut channel)).await {
        Ok(Ok(StreamHeader::Open { purpose, .. })) => {
            return ctx.enqueue_incoming((link.peer.clone(), purpose, channel));
        }
        Ok(Ok(StreamHeader::Relay(target))) => {
            return relay::forward(&ctx, &link, &target, channel).await;
        }
        Ok(Ok(StreamHeader::Relayed(origin))) => {
            return relay::accept_relayed(&ctx, &link, &origin, channel).await;
        }
        Ok(Ok(StreamHeader::Unknown(_))) => codes::UNSUPPORTED,
        Ok(Ok(
            StreamHeader::Control | StreamHeader::Between { .. } | StreamHeader::Probe { .. },
        ))
        | Err(_) => codes::PROTOCOL,
        Ok(Err(_)) if link.connection.close_reason().is_some() => return,
        Ok(Err(_)) => codes::MALFORMED,
    };
    let (node, peer, reason) = (&ctx.node, &link.peer, codes::name(refusal));
    tracing::warn!(%node, %peer, reason, "rejected a stream");
    channel.refuse(refusal);
}

/// Reads the stream header, which is the first frame.
async fn read_header(channel: &mut Channel) -> Result<StreamHeader, CodecError> {
    match channel.halves().1.recv_up_to(HEADER_BYTES_MAX).await {
        Ok(Some(frame)) => StreamHeader::from_bytes(&frame),
        Ok(None) | Err(_) => Err(CodecError::Short),
    }
}
