//! The replica channel, on which an edge reads this region's copy of conversations that are served
//! in other regions.

use std::sync::Arc;

use mesh::Channel;
use wire::command::{Actor, Query, Refusal};
use wire::stream::{AsOf, FromOwner, ToOwner, ToReplica};
use wire::{ConversationId, ErrorCode, NodeId};

use super::{Intake, gate, stream};
use crate::outbox::Outcome;

/// Serves the channel until the edge closes it, one request at a time.
pub(super) async fn run(intake: Arc<Intake>, peer: NodeId, channel: Channel) {
    let (mut sender, mut receiver) = channel.split();
    let stopping = intake.tasks.stopping();
    while let Some(Ok(Some(bytes))) = stopping.run_until_cancelled(receiver.recv()).await {
        let reply = match ToReplica::from_bytes(&bytes) {
            Ok(ToReplica::Read { rid, reader, conversation, query, as_of }) => {
                let outcome = read(&intake, &peer, (reader, conversation), query, as_of).await;
                stream::reply(rid, outcome)
            }
            Ok(ToReplica::Unsupported { .. }) => continue,
            Ok(ToReplica::Unknown(unknown)) if unknown.is_skippable() => continue,
            Ok(ToReplica::Unknown(unknown)) => {
                FromOwner::Unsupported { kind: unknown.kind }.to_bytes()
            }
            Err(error) => {
                tracing::warn!(%error, "malformed frame, closing the replica channel");
                return;
            }
        };
        if sender.send(reply).await.is_err() {
            return;
        }
    }
}

/// Serves one read. Applies the same authorization as an owner, and also rejects zones whose data
/// this region may not store.
async fn read(
    intake: &Intake,
    peer: &NodeId,
    (reader, conversation): (Actor, ConversationId),
    query: Query,
    as_of: AsOf,
) -> Outcome {
    let shard = conversation.shard;
    if ![peer, intake.mesh.node()].iter().all(|node| gate::may_open(&intake.world, &shard, node)) {
        let message = "this node or the peer may not carry this zone's data";
        return Err(Refusal::new(ErrorCode::ResidencyDenied, message));
    }
    let (actor, request) = (Some(reader.clone()), query.clone());
    let request = ToOwner::Query { rid: 0, actor, conversation, query: request };
    gate::check_feature(intake.mesh.features(), &request)?;
    gate::check(&intake.world, &shard, peer, &request)?;
    intake.replica.serve(reader, conversation, query, as_of).await
}
