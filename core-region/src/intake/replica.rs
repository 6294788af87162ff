//! A channel on which an edge asks what this region has of conversations that others serve.

use std::sync::Arc;

use mesh::Channel;
use wire::command::{Actor, Query, Refusal};
use wire::stream::{AsOf, FromOwner, ToOwner, ToReplica};
use wire::{ConversationId, ErrorCode, NodeId};

use super::{Intake, gate, stream};
use crate::outbox::Outcome;

/// Serves the channel until the edge closes it, one answer after the other.
pub(super) async fn run(intake: Arc<Intake>, peer: NodeId, channel: Channel) {
    let (mut sender, mut receiver) = channel.split();
    let stopping = intake.tasks.stopping();
    while let Some(Ok(Some(bytes))) = stopping.run_until_cancelled(receiver.recv()).await {
        let answer = match ToReplica::from_bytes(&bytes) {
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
                tracing::warn!(%error, "malformed frame, closing the channel of a replica");
                return;
            }
        };
        if sender.send(answer).await.is_err() {
            return;
        }
    }
}

/// Refuses what an owner would refuse this peer, and what may not rest in this region.
async fn read(
    intake: &Intake,
    peer: &NodeId,
    (reader, conversation): (Actor, ConversationId),
    query: Query,
    as_of: AsOf,
) -> Outcome {
    let shard = conversation.shard;
    if ![peer, intake.mesh.node()].iter().all(|node| gate::may_open(&intake.world, &shard, node)) {
        let message = "one of the two nodes may not carry this zone";
        return Err(Refusal::new(ErrorCode::ResidencyDenied, message));
    }
    let (actor, asked) = (Some(reader.clone()), query.clone());
    let asked = ToOwner::Query { rid: 0, actor, conversation, query: asked };
    gate::is_known(intake.mesh.features(), &asked)?;
    gate::check(&intake.world, &shard, peer, &asked)?;
    intake.replica.answer(reader, conversation, query, as_of).await
}
