//! The replica channel, on which an edge reads this region's copy of conversations, or a core
//! subscribes to this core's announcements or looks up the heads that it knows.

use std::sync::Arc;
use std::time::Duration;

use mesh::Channel;
use telemetry::requests::{CORE, Outcome};
use tokio::time::timeout;
use wire::command::{Actor, Query, Refusal};
use wire::stream::{Announcement, FromOwner, ToOwner, ToReplica};
use wire::{ConversationId, ErrorCode, NodeId, NodeRole, ShardId};

use super::{Intake, gate, stream};
use crate::heads::lookup::{LOOKUPS_MAX, Responder};

/// Edges abandon a replica read after this long, so it is cancelled to free its permits.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// Serves the channel until the edge closes it, one request at a time.
pub(super) async fn run(intake: Arc<Intake>, peer: NodeId, channel: Channel) {
    let (mut sender, mut receiver) = channel.split();
    let stopping = intake.tasks.stopping();
    let is_local_core = peer.role == NodeRole::Core && peer.region == intake.mesh.node().region;
    let mut lookups = Responder::new(&intake.heads);
    while let Some(Ok(Some(bytes))) = stopping.run_until_cancelled(receiver.recv()).await {
        let reply = match ToReplica::from_bytes(&bytes) {
            Ok(ToReplica::Read { rid, reader, conversation, query, as_of }) => {
                let timer = CORE.start("replica_read");
                let outcome = match check(&intake, &peer, (&reader, conversation), &query) {
                    Ok(()) => timeout(
                        READ_TIMEOUT,
                        intake.replica.serve(reader, conversation, query, as_of),
                    )
                    .await
                    .unwrap_or_else(|_| Err(timed_out())),
                    Err(refusal) => Err(refusal),
                };
                timer.finish(classify(&outcome));
                stream::reply(rid, outcome)
            }
            Ok(ToReplica::ReadLatest { rid, reader, conversation, shard, query, at_least_ver }) => {
                let place = (conversation, shard);
                let timer = CORE.start("replica_read");
                let outcome = match check(&intake, &peer, (&reader, conversation), &query) {
                    Ok(()) => timeout(
                        READ_TIMEOUT,
                        intake.replica.serve_latest(reader, place, query, at_least_ver),
                    )
                    .await
                    .unwrap_or_else(|_| Err(timed_out())),
                    Err(refusal) => Err(refusal),
                };
                timer.finish(classify(&outcome));
                stream::reply(rid, outcome)
            }
            Ok(ToReplica::Positions { rid, reader, left_after_ms }) => {
                let timer = CORE.start("replica_read");
                let outcome = positions(&intake, &peer, &reader, left_after_ms).await;
                timer.finish(classify(&outcome));
                stream::reply(rid, outcome)
            }
            Ok(ToReplica::Locate { rid, reader, conversation }) => {
                let read = async {
                    check(&intake, &peer, (&reader, conversation), &Query::membership_check())?;
                    intake.replica.serve_home(&reader, conversation).await
                };
                let outcome = timeout(READ_TIMEOUT, read).await;
                stream::reply(rid, outcome.unwrap_or_else(|_| Err(timed_out())))
            }
            Ok(ToReplica::Subscribe { origins: Some(origins) }) if peer.role == NodeRole::Core => {
                let Intake { world, mesh, heads, .. } = &*intake;
                let origins = origins.into_iter().filter(|shard| world.has_shard(shard)).collect();
                let may_see = |shard: &ShardId| gate::may_open(world, shard, &peer);
                let serving = heads.announcer.serve(sender, receiver, mesh, origins, may_see);
                stopping.run_until_cancelled(serving).await;
                return;
            }
            Ok(ToReplica::LookUp { conversations, reads_times })
                if is_local_core && conversations.len() <= LOOKUPS_MAX =>
            {
                let (heads, has_failed) = lookups.look_up(&conversations, reads_times).await;
                Announcement::Heads { heads, has_failed }.to_bytes()
            }
            Ok(ToReplica::Learn { heads }) => {
                lookups.learn(&heads);
                continue;
            }
            Ok(ToReplica::Subscribe { .. } | ToReplica::LookUp { .. }) => return,
            Ok(ToReplica::Resume | ToReplica::Unsupported { .. }) => continue,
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

async fn positions(
    intake: &Intake,
    peer: &NodeId,
    reader: &Actor,
    left_after_ms: u64,
) -> crate::outbox::Outcome {
    let stream = intake.world.user_stream_id(&reader.tenant, &reader.user);
    let stream = stream.ok_or_else(|| Refusal::new(ErrorCode::NotFound, "no such tenant"))?;
    check(intake, peer, (reader, stream), &Query::Inbox { after: None, limit: 0 })?;
    let region = intake.mesh.node().region;
    let zone = intake.world.zone(stream.shard.zone);
    // A region that is joining has only some of the rows.
    if !zone.is_some_and(|zone| zone.active_regions().any(|active| active == region)) {
        return Err(Refusal::new(ErrorCode::HomeUnavailable, "this region is not active"));
    }
    let read = Box::pin(intake.replica.serve_positions(reader, stream, left_after_ms));
    timeout(READ_TIMEOUT, read).await.unwrap_or_else(|_| Err(timed_out()))
}

/// A replica that is behind only redirects the edge to the owner, which is not a failure.
fn classify(result: &crate::outbox::Outcome) -> Outcome {
    match result {
        Ok(_) => Outcome::Ok,
        Err(refusal) if *refusal == timed_out() => Outcome::Failed,
        Err(_) => Outcome::Rejected,
    }
}

fn timed_out() -> Refusal {
    Refusal::new(ErrorCode::HomeUnavailable, "this region's replica did not respond in time")
}

/// Applies the same authorization as an owner, and also rejects zones whose data
/// this region may not store.
fn check(
    intake: &Intake,
    peer: &NodeId,
    (reader, conversation): (&Actor, ConversationId),
    query: &Query,
) -> Result<(), Refusal> {
    let shard = conversation.shard;
    if ![peer, intake.mesh.node()].iter().all(|node| gate::may_open(&intake.world, &shard, node)) {
        let message = "this node or the peer may not carry this zone's data";
        return Err(Refusal::new(ErrorCode::ResidencyDenied, message));
    }
    let (actor, request) = (Some(reader.clone()), query.clone());
    let request = ToOwner::Query { rid: 0, actor, conversation, query: request };
    gate::check(&intake.world, &shard, peer, &request)
}
