//! Accepts calls from the mesh. It refuses what would leave a tenant's zone, and callers who have
//! too many calls open.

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
use crate::site::Site;

/// Open calls with a user: of a node, of a tenant, and of that user. Full: `overloaded`.
const OPEN_MAX: [u32; 3] = [512, 256, 64];
/// Open calls of one operation without a user: of a node, and of a tenant. They count apart. So
/// strangers cannot crowd out users, and neither can crowd out an edge's poll of suspensions.
const OPERATION_OPEN_MAX: [u32; 2] = [128, 64];

/// The body of a call uses it first, then the reply.
type SharedChannel = Arc<tokio::sync::Mutex<(Sender, Receiver)>>;

struct Server {
    site: Site,
    handlers: HashMap<&'static str, Arc<dyn Handler>>,
    open: KeyedSemaphore<String>,
}

/// Answers calls until the site's tasks stop.
pub fn start(site: &Site, handlers: HashMap<&'static str, Arc<dyn Handler>>) {
    let server = Arc::new(Server { site: site.clone(), handlers, open: KeyedSemaphore::default() });
    site.tasks.spawn_until_stop("calls", async move {
        while let Some(channel) = server.site.mesh.accept_call().await {
            server.site.tasks.spawn_until_stop("call", server.clone().serve(channel));
        }
    });
}

impl Server {
    async fn serve(self: Arc<Self>, channel: Channel) {
        let peer = channel.peer().clone();
        let (sender, mut receiver) = channel.split();
        let Ok(CallFrame::Call(head)) = calls::receive(&mut receiver).await else { return };
        // Unread, it would fill the window of a link that messages share.
        let Ok((first, is_last)) = calls::receive_chunk(&mut receiver).await else { return };
        let channel: SharedChannel = Arc::new((sender, receiver).into());
        let rest = later_chunks((!is_last).then(|| channel.clone()));
        let call = Call { head: *head, body: calls::body(first).chain(rest).boxed() };
        let answered = self.answer(&peer, call, &channel).await;
        let Some(channel) = Arc::into_inner(channel) else { return };
        let (mut sender, _receiver) = channel.into_inner();
        // The caller may be gone.
        if let Err(refusal) = answered {
            let _ = calls::send(&mut sender, &CallFrame::Refused(refusal)).await;
        }
        let _ = sender.finish().await;
    }

    async fn answer(
        &self,
        peer: &NodeId,
        call: Call,
        channel: &SharedChannel,
    ) -> Result<(), Refusal> {
        let head = &call.head;
        check_zone(&self.site.world, self.site.node.region, peer, head)?;
        // A caller who comes through a relay cannot know what runs here.
        let handler = self.handlers.get(head.service.as_str());
        let handler = handler
            .ok_or_else(|| Refusal::new(ErrorCode::HomeUnavailable, "this node does not run it"))?;
        let _permits = admit(&self.open, head)?;
        let reply = handler.call(call);
        let reply = AssertUnwindSafe(reply).catch_unwind().await;
        let reply =
            reply.map_err(|_| Refusal::new(ErrorCode::Internal, "the service has failed"))?;
        send_reply(reply?, channel).await
    }
}

fn admit(open: &KeyedSemaphore<String>, head: &CallHead) -> Result<Vec<Permit<String>>, Refusal> {
    let CallHead { tenant, service, operation, .. } = head;
    let overloaded = || Refusal::new(ErrorCode::Overloaded, "too many requests at once");
    let take = |(key, max)| open.try_acquire(key, max).ok_or_else(overloaded);
    let Some(caller) = &head.caller else {
        let keys = [format!("{service}/{operation}"), format!("{service}/{operation}/{tenant}")];
        return keys.into_iter().zip(OPERATION_OPEN_MAX).map(take).collect();
    };
    let user = &caller.actor.user;
    let keys = [String::new(), format!("tenant/{tenant}"), format!("user/{tenant}/{user}")];
    keys.into_iter().zip(OPEN_MAX).map(take).collect()
}

fn check_zone(
    world: &World,
    here: RegionId,
    peer: &NodeId,
    head: &CallHead,
) -> Result<(), Refusal> {
    let is_allowed = world.zone_of(&head.tenant).is_some_and(|zone| {
        let may_ask = if peer.role == NodeRole::Edge {
            world.edge_serves(peer.region, zone.id) == ServeDecision::Yes
        } else {
            zone.regions.contains(&peer.region)
        };
        may_ask && zone.regions.contains(&here)
    });
    if is_allowed && head.caller.as_ref().is_none_or(|caller| caller.actor.tenant == head.tenant) {
        return Ok(());
    }
    tracing::warn!(target: "hearth::residency", evidence = "refused", tenant = %head.tenant, %peer, "a call from outside the zone was refused");
    Err(Refusal::new(ErrorCode::ResidencyDenied, "one of the two nodes may not carry this zone"))
}

/// Each is asked for when the handler wants it.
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
        // A chunk that the handler asked for and did not read comes first.
        while calls::receive(receiver).await? != CallFrame::Next {}
    }
}

#[cfg(test)]
mod tests {
    use wire::TenantId;

    use super::*;

    #[test]
    fn a_pinned_tenants_call_is_taken_only_inside_its_zone_and_from_inside() {
        let world = World::default_world();
        let head = CallHead::new("search", "search", TenantId::new("demo-eu").unwrap());
        let takes = |here, peer: &str| {
            check_zone(&world, RegionId(here), &peer.parse().unwrap(), &head).is_ok()
        };
        assert!(takes(1, "r1/edge/1") && takes(1, "r1/core/2"));
        assert!(!takes(2, "r1/edge/1") && !takes(1, "r2/edge/1") && !takes(1, "r2/core/1"));
    }

    #[test]
    fn strangers_leave_room_for_users_and_both_for_the_poll_of_suspensions() {
        let open = KeyedSemaphore::default();
        let head = |operation, tenant: usize| {
            CallHead::new("any", operation, TenantId::new(format!("t{tenant}")).unwrap())
        };
        let fill = |head: CallHead| Vec::from_iter(std::iter::from_fn(|| admit(&open, &head).ok()));
        let of_user = |tenant| {
            let caller =
                wire::service::Caller { actor: shard_client::system_actor(), roles: Vec::new() };
            CallHead { caller: Some(caller), ..head("test", tenant) }
        };
        let _strangers: Vec<_> = (0..9).map(|tenant| fill(head("post", tenant))).collect();
        let users: Vec<_> = (0..9).flat_map(|tenant| fill(of_user(tenant))).collect();
        assert_eq!(users.len(), 512);
        assert!(admit(&open, &head("poll_suspensions", 0)).is_ok());
        drop(users);
        assert_eq!(fill(of_user(0)).len(), 64);
    }
}
