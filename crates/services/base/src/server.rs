//! Accepts service calls from the mesh. Rejects calls that would take data out of a tenant's zone,
//! and callers that have too many calls in progress.

use std::collections::HashMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::stream::{self, StreamExt as _};
use limits::{KeyedSemaphore, Permit};
use mesh::{Channel, Receiver, Sender};
use shard_client::calls::{self, Body, Chunks};
use topology::{ServeDecision, World};
use wire::command::Refusal;
use wire::service::CallHead;
use wire::stream::CallFrame;
use wire::{ErrorCode, NodeId, NodeRole, RegionId};

use crate::call::{Call, Handler, Reply};
use crate::context::ServiceContext;

/// Maximum number of concurrent authenticated calls per node, per tenant and per user. Further
/// calls fail with `overloaded`.
const CALLS_MAX: [u32; 3] = [512, 256, 64];
/// Maximum number of concurrent calls without a user, for each operation, per node and per tenant.
/// They are counted separately, so that unauthenticated clients cannot starve users and neither can
/// starve an edge's poll for suspensions.
const OPERATION_CALLS_MAX: [u32; 2] = [128, 64];

/// The channel of a call, used first by the request body and then by the reply.
type SharedChannel = Arc<tokio::sync::Mutex<(Sender, Receiver)>>;

struct Server {
    context: ServiceContext,
    handlers: HashMap<&'static str, Arc<dyn Handler>>,
    permits: KeyedSemaphore<String>,
}

/// Serves calls until the context's tasks are stopped.
pub fn start(context: &ServiceContext, handlers: HashMap<&'static str, Arc<dyn Handler>>) {
    let server =
        Arc::new(Server { context: context.clone(), handlers, permits: KeyedSemaphore::default() });
    context.tasks.spawn_until_stop("calls", async move {
        while let Some(channel) = server.context.mesh.accept_call().await {
            server.context.tasks.spawn_until_stop("call", server.clone().serve(channel));
        }
    });
}

impl Server {
    async fn serve(self: Arc<Self>, channel: Channel) {
        let peer = channel.peer().clone();
        let (sender, mut receiver) = channel.split();
        let Ok(CallFrame::Call(head)) = calls::receive(&mut receiver).await else { return };
        // Read the first chunk now. Left unread, it would fill the flow-control window of a link
        // that also carries chat messages.
        let Ok((first, is_last)) = calls::receive_chunk(&mut receiver).await else { return };
        let channel: SharedChannel = Arc::new((sender, receiver).into());
        let rest = later_chunks((!is_last).then(|| channel.clone()));
        let call = Call { head: *head, body: calls::body(first).chain(rest).boxed() };
        let result = self.handle(&peer, call, &channel).await;
        let Some(channel) = Arc::into_inner(channel) else { return };
        let (mut sender, _receiver) = channel.into_inner();
        // The caller may have disconnected.
        if let Err(refusal) = result {
            let _ = calls::send(&mut sender, &CallFrame::Refused(refusal)).await;
        }
        let _ = sender.finish().await;
    }

    async fn handle(
        &self,
        peer: &NodeId,
        call: Call,
        channel: &SharedChannel,
    ) -> Result<(), Refusal> {
        let head = &call.head;
        check_zone(&self.context.world, self.context.node.region, peer, head)?;
        // A caller that connects through a relay cannot know which services this node runs.
        let handler = self.handlers.get(head.service.as_str());
        let handler = handler.ok_or_else(|| {
            Refusal::new(ErrorCode::HomeUnavailable, "this node does not run the service")
        })?;
        let _permits = admit(&self.permits, head)?;
        let reply = handler.call(call);
        let reply = AssertUnwindSafe(reply).catch_unwind().await;
        let reply = reply.map_err(|_| Refusal::new(ErrorCode::Internal, "the service failed"))?;
        send_reply(reply?, channel).await
    }
}

fn admit(
    permits: &KeyedSemaphore<String>,
    head: &CallHead,
) -> Result<Vec<Permit<String>>, Refusal> {
    let CallHead { tenant, service, operation, .. } = head;
    let overloaded = || Refusal::new(ErrorCode::Overloaded, "too many concurrent requests");
    let acquire = |(key, max)| permits.try_acquire(key, max).ok_or_else(overloaded);
    let Some(caller) = &head.caller else {
        let keys = [format!("{service}/{operation}"), format!("{service}/{operation}/{tenant}")];
        return keys.into_iter().zip(OPERATION_CALLS_MAX).map(acquire).collect();
    };
    let user = &caller.actor.user;
    let keys = [String::new(), format!("tenant/{tenant}"), format!("user/{tenant}/{user}")];
    keys.into_iter().zip(CALLS_MAX).map(acquire).collect()
}

fn check_zone(
    world: &World,
    local_region: RegionId,
    peer: &NodeId,
    head: &CallHead,
) -> Result<(), Refusal> {
    let is_allowed = world.zone_of(&head.tenant).is_some_and(|zone| {
        let peer_allowed = if peer.role == NodeRole::Edge {
            world.edge_serves(peer.region, zone.id) == ServeDecision::Yes
        } else {
            zone.regions.contains(&peer.region)
        };
        peer_allowed && zone.regions.contains(&local_region)
    });
    if is_allowed && head.caller.as_ref().is_none_or(|caller| caller.actor.tenant == head.tenant) {
        return Ok(());
    }
    tracing::warn!(target: "hearth::residency", evidence = "refused", tenant = %head.tenant, %peer, "rejected a call from outside the zone");
    Err(Refusal::new(
        ErrorCode::ResidencyDenied,
        "this node or the peer may not carry this zone's data",
    ))
}

/// Returns the remaining chunks of the request body. Each chunk is requested only when the handler
/// polls for it.
fn later_chunks(channel: Option<SharedChannel>) -> Body {
    let chunks = stream::try_unfold(channel, |channel| async {
        let Some(channel) = channel else { return Ok(None) };
        let (bytes, is_last) = {
            let (sender, receiver) = &mut *channel.lock().await;
            calls::send(sender, &CallFrame::Next).await?;
            calls::receive_chunk(receiver).await?
        };
        Ok(Some((bytes, (!is_last).then_some(channel))))
    });
    chunks.boxed()
}

async fn send_reply(reply: Reply, channel: &SharedChannel) -> Result<(), Refusal> {
    let Reply { status, headers, body } = reply;
    let (sender, receiver) = &mut *channel.lock().await;
    calls::send(sender, &CallFrame::Reply { status, headers }).await?;
    let mut chunks = Chunks::new(body);
    loop {
        let chunk = chunks.next_frame().await?;
        calls::send(sender, &chunk).await?;
        if matches!(chunk, CallFrame::Chunk { is_last: true, .. }) {
            return Ok(());
        }
        // A chunk that the handler requested but did not read may arrive first; skip it.
        while calls::receive(receiver).await? != CallFrame::Next {}
    }
}

#[cfg(test)]
mod tests {
    use wire::TenantId;

    use super::*;

    #[test]
    fn a_pinned_tenants_call_is_accepted_only_if_both_nodes_are_in_its_zone() {
        let world = World::default_world();
        let head = CallHead::new("search", "search", TenantId::new("demo-eu").unwrap());
        let accepts = |local_region, peer: &str| {
            check_zone(&world, RegionId(local_region), &peer.parse().unwrap(), &head).is_ok()
        };
        assert!(accepts(1, "r1/edge/1") && accepts(1, "r1/core/2"));
        assert!(!accepts(2, "r1/edge/1") && !accepts(1, "r2/edge/1") && !accepts(1, "r2/core/1"));
    }

    #[test]
    fn unauthenticated_calls_user_calls_and_suspension_polls_have_separate_limits() {
        let permits = KeyedSemaphore::default();
        let head = |operation, tenant: usize| {
            CallHead::new("any", operation, TenantId::new(format!("t{tenant}")).unwrap())
        };
        let fill =
            |head: CallHead| Vec::from_iter(std::iter::from_fn(|| admit(&permits, &head).ok()));
        let user_head = |tenant| {
            let caller =
                wire::service::Caller { actor: shard_client::system_actor(), roles: Vec::new() };
            CallHead { caller: Some(caller), ..head("test", tenant) }
        };
        let _anonymous: Vec<_> = (0..9).map(|tenant| fill(head("post", tenant))).collect();
        let users: Vec<_> = (0..9).flat_map(|tenant| fill(user_head(tenant))).collect();
        assert_eq!(users.len(), 512);
        assert!(admit(&permits, &head("poll_suspensions", 0)).is_ok());
        drop(users);
        assert_eq!(fill(user_head(0)).len(), 64);
    }
}
