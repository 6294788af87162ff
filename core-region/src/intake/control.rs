//! The control channel, for node-to-node requests that do not concern a conversation. An owner that
//! releases a shard notifies its successor here, so that the successor claims it without waiting
//! for gossip.

use std::sync::Arc;

use mesh::Channel;
use telemetry::requests::{CORE, Outcome};
use wire::command::Refusal;
use wire::stream::{NodeReply, NodeRequest};
use wire::{Durability, ErrorCode, NodeId, Position, ShardId};

use super::{Intake, gate};

/// Serves the channel until the peer closes it.
pub(super) async fn run(intake: Arc<Intake>, peer: NodeId, channel: Channel) {
    let (mut sender, mut receiver) = channel.split();
    let stopping = intake.tasks.stopping();
    while let Some(Ok(Some(bytes))) = stopping.run_until_cancelled(receiver.recv()).await {
        let reply = match NodeRequest::from_bytes(&bytes) {
            Ok(NodeRequest::Handover { rid, shard, committed }) => {
                let timer = CORE.start("handover");
                let result = handover(&intake, &peer, shard, committed);
                timer.finish(Outcome::of(&result));
                NodeReply::Done { rid, result }
            }
            Ok(
                NodeRequest::EndSession { rid, .. }
                | NodeRequest::Revoked { rid, .. }
                | NodeRequest::IdleTime { rid, .. }
                | NodeRequest::PurgeCaches { rid, .. },
            ) => {
                let refusal = Refusal::new(ErrorCode::Forbidden, "a core has no sessions");
                NodeReply::Done { rid, result: Err(refusal) }
            }
            Ok(NodeRequest::Unknown(unknown)) if unknown.is_skippable() => continue,
            Ok(NodeRequest::Unknown(unknown)) => NodeReply::Unsupported { kind: unknown.kind },
            Err(error) => {
                tracing::warn!(%error, "malformed frame, closing the control channel");
                return;
            }
        };
        if sender.send(reply.to_bytes()).await.is_err() {
            return;
        }
    }
}

fn handover(
    intake: &Intake,
    peer: &NodeId,
    shard: ShardId,
    committed: Option<Position>,
) -> Result<(), Refusal> {
    let refused = || {
        Refusal::new(
            ErrorCode::Forbidden,
            "the peer may not hand over this shard, or this core cannot serve it",
        )
    };
    if !gate::may_own(&intake.world, &shard, peer) {
        return Err(refused());
    }
    // A failover waits for the home's timed leases, so even a draining core must release the shard.
    let is_failover =
        shard.durability == Durability::Region && peer.region != intake.mesh.node().region;
    if !intake.mesh.membership().borrow().is_serving(intake.mesh.node()) && !is_failover {
        return Err(Refusal::new(ErrorCode::Draining, "this core is draining"));
    }
    let handoff = intake.handoffs.get(&shard).ok_or_else(refused)?;
    intake.standby.raise_committed(shard, committed.unwrap_or_default());
    // If the queue is full, a handover is already pending.
    let _ = handoff.try_send(peer.clone());
    Ok(())
}
