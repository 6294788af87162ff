//! Accepts service calls from the mesh. Rejects calls that would take data out of a tenant's zone,
//! and callers that have too many calls in progress.

use std::collections::HashMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::stream::{self, StreamExt as _};
use mesh::{Channel, Receiver, Sender};
use parking_lot::Mutex;
use shard_client::calls::{self, Body, Chunks};
use topology::{ServeDecision, World};
use wire::command::Refusal;
use wire::service::CallHead;
use wire::stream::CallFrame;
use wire::{ErrorCode, NodeId, NodeRole, RegionId, TenantId};

use crate::call::{Call, Handler, Reply};
use crate::context::ServiceContext;
use crate::pools::{self, Capacity, Pool, PoolPermit};

/// The concurrent calls of one operation on a node. Calls cannot be evicted, because a handler runs
/// to completion.
const CALLS: Capacity = Capacity::new(512).per_tenant(256).per_user(32);
/// When there are this many pools, the unused ones are removed.
const POOLS_MAX: usize = 256;

type Slot = PoolPermit<TenantId, String>;

/// The channel of a call, used first by the request body and then by the reply.
type SharedChannel = Arc<tokio::sync::Mutex<(Sender, Receiver)>>;

struct Server {
    context: ServiceContext,
    handlers: HashMap<&'static str, Arc<dyn Handler>>,
    slots: Slots,
}

/// The calls in progress. Each operation has its own pool, so that a slow one delays no other.
/// Each service also has a pool for each peer, which is its share of that link's channels.
#[derive(Default)]
struct Slots(Mutex<HashMap<String, Pool<TenantId, String>>>);

/// Serves calls until the context's tasks are stopped.
pub fn start(context: &ServiceContext, handlers: HashMap<&'static str, Arc<dyn Handler>>) {
    let server = Arc::new(Server { context: context.clone(), handlers, slots: Slots::default() });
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
        let _slot = self.slots.acquire(peer, head)?;
        let reply = handler.call(call);
        let reply = AssertUnwindSafe(reply).catch_unwind().await;
        let reply = reply.map_err(|_| Refusal::new(ErrorCode::Internal, "the service failed"))?;
        send_reply(reply?, channel).await
    }
}

impl Slots {
    fn acquire(&self, peer: &NodeId, head: &CallHead) -> Result<Vec<Slot>, Refusal> {
        let CallHead { tenant, service, operation, caller, path, public_url, .. } = head;
        let mut needed = vec![(format!("{service}/{operation}"), CALLS)];
        // Without a token, the secret in the path identifies the client. A call without a public URL
        // is a node's own, which clients must not be able to block.
        let secret = path.first().filter(|_| !public_url.is_empty()).cloned();
        let client = caller.as_ref().map(|it| it.actor.user.to_string()).or(secret);
        if client.is_some() {
            needed.push((format!("{service} for {peer}"), Capacity::new(channels_max(service))));
        }
        let bound = if client.is_some() { CALLS.per_user } else { CALLS.total };
        let (client, mut all) = (client.unwrap_or_default(), self.0.lock());
        if all.len() >= POOLS_MAX {
            all.retain(|_, pool| pool.usage().held > 0);
        }
        let acquire = |(name, capacity): (String, Capacity)| {
            all.entry(name)
                .or_insert_with(|| Pool::reserving(capacity))
                .try_acquire_within(tenant.clone(), client.clone(), 1, bound)
                .map_err(|bound| pools::rejected("calls", bound))
        };
        needed.into_iter().map(acquire).collect()
    }
}

/// Returns how many of a link's [channels](mesh::CHANNELS_PER_LINK) the clients of a service may
/// use. All services together leave a quarter of them for the shards.
fn channels_max(service: &str) -> usize {
    match service {
        "media" => 320,
        "hooks" => 208,
        _ => 80,
    }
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
    use wire::UserId;
    use wire::command::Actor;
    use wire::service::Caller;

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

    fn head(service: &str, operation: &str, tenant: usize, user: usize) -> CallHead {
        let tenant = TenantId::new(format!("t{tenant}")).unwrap();
        let user = UserId::new(format!("u{user}")).unwrap();
        let actor = Actor { tenant: tenant.clone(), user, device: None };
        let caller = Some(Caller { actor, roles: Vec::new() });
        CallHead { caller, ..CallHead::new(service, operation, tenant) }
    }

    fn acquire(slots: &Slots, edge: usize, head: &CallHead) -> Result<Vec<Slot>, Refusal> {
        slots.acquire(&format!("r1/edge/{edge}").parse().unwrap(), head)
    }

    fn fill(slots: &Slots, edge: usize, head: &CallHead) -> Vec<Vec<Slot>> {
        std::iter::from_fn(|| acquire(slots, edge, head).ok()).collect()
    }

    #[test]
    fn users_who_hold_calls_open_leave_room_for_other_users_tenants_and_operations() {
        let slots = Slots::default();
        let slow = |tenant, user| head("media", "slow", tenant, user);
        let mut held: Vec<_> = (0..8).map(|user| fill(&slots, 1, &slow(0, user))).collect();
        assert_eq!(held[0].len(), CALLS.per_user);
        assert_eq!(acquire(&slots, 1, &slow(0, 0)).unwrap_err().code, ErrorCode::RateLimited);
        assert!(acquire(&slots, 1, &slow(0, 8)).is_ok());
        held.extend((8..999).map(|user| fill(&slots, 1, &slow(0, user))));
        assert!(acquire(&slots, 1, &slow(1, 0)).is_ok());
        assert!(acquire(&slots, 1, &head("media", "other", 0, 999)).is_ok());
    }

    #[test]
    fn clients_leave_channels_of_a_link_for_other_services_shards_and_nodes() {
        let (slots, mut held) = (Slots::default(), Vec::new());
        for service in ["media", "hooks", "search", "push", "moderation"] {
            assert!(acquire(&slots, 1, &head(service, "a", 0, 0)).is_ok());
            for n in 0..999 {
                held.extend(fill(&slots, 1, &head(service, ["a", "b", "c"][n % 3], n, n)));
            }
        }
        assert_eq!(held.len(), mesh::CHANNELS_PER_LINK as usize / 4 * 3);
        assert!(acquire(&slots, 2, &head("hooks", "a", 0, 999)).is_ok());
        let own = CallHead::new("hooks", "check_bot", TenantId::new("t0").unwrap());
        assert!(acquire(&slots, 1, &CallHead { path: vec!["bot:1".into()], ..own }).is_ok());
    }
}
