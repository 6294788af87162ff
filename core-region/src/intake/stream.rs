//! Serves one shard stream, from the first frame, which names the shard, until the term ends or the
//! peer disconnects. A stream is served in order by a single term.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use mesh::{Channel, Receiver, Sender};
use tokio::sync::mpsc;
use wire::codec::CodecError;
use wire::command::Refusal;
use wire::limits::MESH_FRAME_BYTES;
use wire::stream::{FromOwner, StreamEnd, ToOwner, feed_frame};
use wire::{ErrorCode, NodeId, NodeRole, ShardId};

use super::{Intake, gate};
use crate::input::{Input, OwnerRequest};
use crate::outbox::{Outbox, Outgoing};
use crate::shard_table::NotOwner;

/// Maximum bytes of deliveries in one feed frame. A single delivery always fits.
const FEED_FRAME_BYTES: usize = 128 * 1024;
/// Timeout for sending the last frames of a stream.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for the store read that finds a draining owner.
const LEASE_READ_TIMEOUT: Duration = Duration::from_secs(1);

/// The kind of traffic on a stream.
pub(super) enum StreamKind {
    /// All requests to the owner of a shard, with its replies and its feed.
    All(ShardId),
    /// Only the feed of this owner, sent by the owner itself or by its relay in another region.
    FeedBatch { shard: ShardId, owner: NodeId },
}

/// Serves the stream until it ends.
pub(super) async fn run(
    intake: Arc<Intake>,
    stream_kind: StreamKind,
    peer: NodeId,
    channel: Channel,
) {
    let limits = &intake.limits;
    let (sender, receiver) = channel.split();
    let outbox =
        Arc::new(Outbox::new(peer, limits.outstanding_per_stream, limits.feed_bytes_per_stream));
    outbox.track();
    let writer = tokio::spawn(write(outbox.clone(), sender));
    // No shutdown check is needed: a stopping core ends its terms, and each term closes its streams
    // after the last reply.
    match serve(&intake, &stream_kind, &outbox, receiver).await {
        // If the term has already queued its own end frame, this one is discarded.
        CloseCause::Term(end) => outbox.end(end),
        CloseCause::Peer => outbox.abandon(),
    }
    let abort = writer.abort_handle();
    if tokio::time::timeout(CLOSE_TIMEOUT, writer).await.is_err() {
        abort.abort();
    }
}

/// The reason why a stream ended.
enum CloseCause {
    /// This node no longer serves the shard, or never did.
    Term(StreamEnd),
    /// The peer disconnected or violated the protocol.
    Peer,
}

async fn serve(
    intake: &Intake,
    stream_kind: &StreamKind,
    outbox: &Arc<Outbox>,
    receiver: Receiver,
) -> CloseCause {
    let world = &intake.world;
    let local = intake.mesh.node();
    let peer = outbox.peer();
    let may_open = match stream_kind {
        StreamKind::All(shard) => gate::may_open(world, shard, peer),
        StreamKind::FeedBatch { shard, owner } => gate::may_feed(world, shard, owner, local, peer),
    };
    if !may_open {
        tracing::warn!("rejected a stream from a node that may not carry this zone's data");
        return CloseCause::Term(StreamEnd::NotOwner { owner: None });
    }
    let term = match stream_kind {
        StreamKind::FeedBatch { shard, owner } if owner != local => {
            Ok(intake.relays.term(*shard, owner))
        }
        StreamKind::FeedBatch { shard, .. } | StreamKind::All(shard) => {
            intake.shard_table.term(shard, &intake.limits).await
        }
    };
    let term = match term {
        Ok(term) => term,
        Err(NotOwner { mut owner }) => {
            if let (None, StreamKind::All(shard)) = (&owner, stream_kind) {
                owner = draining_owner(intake, *shard).await;
            }
            return CloseCause::Term(StreamEnd::NotOwner { owner });
        }
    };
    let attach = Input::new(outbox.clone(), OwnerRequest::Attach, 0);
    if term.inputs.send(attach).await.is_err() {
        return CloseCause::Term(StreamEnd::Stopping);
    }
    let cause = read(intake, stream_kind, outbox, receiver, &term.inputs).await;
    if matches!(cause, CloseCause::Peer) {
        // If the term has ended, it has already removed the stream.
        let detach = Input::new(outbox.clone(), OwnerRequest::Detach, 0);
        let _ = term.inputs.send(detach).await;
    }
    cause
}

/// Returns the shard's owner if that is another core that is draining. Such a core keeps the shards
/// that have no successor, but placement ignores it, so only the lease row identifies it.
async fn draining_owner(intake: &Intake, shard: ShardId) -> Option<NodeId> {
    let membership = intake.mesh.membership().borrow().clone();
    let is_draining_peer = |node: &NodeId| {
        node.role == NodeRole::Core
            && node != intake.mesh.node()
            && membership.nodes.get(node).is_some_and(|state| state.draining)
    };
    if !membership.nodes.keys().any(is_draining_peer) || !intake.shard_table.contains(&shard) {
        return None;
    }
    let lease = tokio::time::timeout(LEASE_READ_TIMEOUT, intake.store.lease(shard)).await;
    lease.ok()?.ok()?.owner.filter(is_draining_peer)
}

async fn read(
    intake: &Intake,
    stream_kind: &StreamKind,
    outbox: &Arc<Outbox>,
    mut receiver: Receiver,
    inputs: &mpsc::Sender<Input>,
) -> CloseCause {
    let ended = inputs.closed();
    tokio::pin!(ended);
    loop {
        let received = tokio::select! {
            biased;
            () = &mut ended => return CloseCause::Term(StreamEnd::Stopping),
            received = receiver.recv() => received,
        };
        let bytes = match received {
            Ok(Some(bytes)) => bytes,
            Ok(None) => return CloseCause::Peer,
            Err(error) => {
                tracing::debug!(%error, "stream broken");
                return CloseCause::Peer;
            }
        };
        let frame_bytes = bytes.len();
        let request = match decode_and_authorize(intake, stream_kind, outbox, bytes) {
            Ok(Some(request)) => request,
            Ok(None) => continue,
            Err(error) => {
                tracing::warn!(%error, "malformed frame, closing the stream");
                return CloseCause::Peer;
            }
        };
        if !matches!(request, OwnerRequest::Unwatch { .. } | OwnerRequest::Signal { .. }) {
            tokio::select! {
                () = &mut ended => return CloseCause::Term(StreamEnd::Stopping),
                () = outbox.admit() => {}
            }
        }
        let input = Input::new(outbox.clone(), request, frame_bytes);
        if inputs.send(input).await.is_err() {
            return CloseCause::Term(StreamEnd::Stopping);
        }
    }
}

/// Decodes and authorizes a frame. Returns the request for the owner task, if any. Unauthorized
/// requests are rejected here.
fn decode_and_authorize(
    intake: &Intake,
    stream_kind: &StreamKind,
    outbox: &Outbox,
    bytes: Bytes,
) -> Result<Option<OwnerRequest>, CodecError> {
    let frame = ToOwner::from_bytes(&bytes)?;
    let verdict = match stream_kind {
        StreamKind::All(shard) => gate::check(&intake.world, shard, outbox.peer(), &frame),
        StreamKind::FeedBatch { shard, .. } => gate::check_feed(&intake.world, shard, &frame),
    };
    Ok(match frame {
        ToOwner::Command { rid, actor, conversation, command, trace } => {
            accept_or_reject(outbox, rid, "command", verdict).then_some(OwnerRequest::Command {
                rid,
                actor,
                conversation,
                command,
                trace,
            })
        }
        ToOwner::Query { rid, actor, conversation, query } => {
            accept_or_reject(outbox, rid, "query", verdict).then_some(OwnerRequest::Query {
                rid,
                actor,
                conversation,
                query,
            })
        }
        ToOwner::Watch { rid, conversation, after_ver, users, after_epoch, relayed } => {
            accept_or_reject(outbox, rid, "watch", verdict).then_some(OwnerRequest::Watch {
                rid,
                conversation,
                after_ver,
                users,
                after_epoch,
                relayed,
            })
        }
        ToOwner::Unwatch { conversation } => Some(OwnerRequest::Unwatch { conversation }),
        ToOwner::Signal { actor, conversation, signal } => {
            verdict.is_ok().then_some(OwnerRequest::Signal { actor, conversation, signal })
        }
        ToOwner::Unsupported { kind } => {
            tracing::debug!(kind, "the peer does not support a frame kind");
            None
        }
        ToOwner::Unknown(unknown) => {
            if !unknown.is_skippable() {
                tracing::debug!(kind = unknown.kind, "unsupported frame from a newer node");
                outbox.unsupported(unknown.kind);
            }
            None
        }
    })
}

fn accept_or_reject(
    outbox: &Outbox,
    rid: u64,
    operation: &str,
    verdict: Result<(), Refusal>,
) -> bool {
    outbox.start_timer(rid, operation);
    match verdict {
        Ok(()) => true,
        Err(refusal) => {
            outbox.refuse(rid, refusal);
            false
        }
    }
}

/// Drains the outbox until it is closed or the peer disconnects.
async fn write(outbox: Arc<Outbox>, mut sender: Sender) {
    let mut taken = VecDeque::new();
    while outbox.take(&mut taken).await {
        if let Err(error) = write_all(&mut sender, &mut taken).await {
            tracing::debug!(%error, "stream broken");
            outbox.abandon();
            return;
        }
    }
    // Best effort: the peer may have closed first.
    let _ = sender.finish().await;
}

async fn write_all(
    sender: &mut Sender,
    taken: &mut VecDeque<Outgoing>,
) -> Result<(), mesh::SendError> {
    let mut feed = FeedBatch::default();
    for out in taken.drain(..) {
        let frame = match out {
            Outgoing::Delivery(bytes) => {
                feed.add(sender, bytes).await?;
                continue;
            }
            Outgoing::Reply { rid, outcome, .. } => reply(rid, outcome),
            Outgoing::Moved { rid, conversation, placement } => {
                FromOwner::Moved { rid, conversation, placement }.to_bytes()
            }
            Outgoing::Provisional { rid, at, ack } => {
                FromOwner::Provisional { rid, at, ack }.to_bytes()
            }
            Outgoing::Signal(frame) => frame,
            Outgoing::Lagged(conversation) => FromOwner::Lagged { conversation }.to_bytes(),
            Outgoing::Unsupported(kind) => FromOwner::Unsupported { kind }.to_bytes(),
            Outgoing::End(end) => FromOwner::End(end).to_bytes(),
        };
        feed.flush(sender).await?;
        sender.feed(frame).await?;
    }
    feed.flush(sender).await?;
    sender.flush().await
}

pub(super) fn reply(rid: u64, outcome: crate::outbox::Outcome) -> Bytes {
    let bytes = FromOwner::Reply { rid, result: outcome }.to_bytes();
    if bytes.len() <= MESH_FRAME_BYTES {
        return bytes;
    }
    tracing::error!(
        bytes = bytes.len(),
        "response exceeds the mesh frame size, sending an error instead"
    );
    let result = Err(Refusal::new(ErrorCode::Internal, "the response is too large"));
    FromOwner::Reply { rid, result }.to_bytes()
}

/// Collects deliveries into one feed frame.
#[derive(Default)]
struct FeedBatch {
    encoded: Vec<Bytes>,
    bytes: usize,
}

impl FeedBatch {
    async fn add(&mut self, sender: &mut Sender, delivery: Bytes) -> Result<(), mesh::SendError> {
        if self.bytes + delivery.len() > FEED_FRAME_BYTES {
            self.flush(sender).await?;
        }
        self.bytes += delivery.len();
        self.encoded.push(delivery);
        Ok(())
    }

    async fn flush(&mut self, sender: &mut Sender) -> Result<(), mesh::SendError> {
        if self.encoded.is_empty() {
            return Ok(());
        }
        let frame = feed_frame(&self.encoded);
        self.encoded.clear();
        self.bytes = 0;
        sender.feed(frame).await
    }
}
