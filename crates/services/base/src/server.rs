//! Accepts service calls from the mesh. Rejects calls that would take data out of a tenant's zone,
//! and callers that have too many calls in progress.

use std::collections::HashMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt as _};
use mesh::{Channel, Receiver, Sender};
use parking_lot::Mutex;
use shard_client::calls::{self, Body, Chunks};
use telemetry::queue;
use telemetry::requests::{Outcome, SERVICE};
use topology::{ServeDecision, World};
use wire::command::Refusal;
use wire::service::{CallHead, NAMES};
use wire::stream::CallFrame;
use wire::{ErrorCode, NodeId, NodeRole, RegionId, TenantId, UserId};

use crate::call::{CALLS, Call, Handler, Reply};
use crate::context::ServiceContext;
use crate::known_urls::KnownUrls;
use crate::pools::{self, Capacity, Pool, PoolPermit};
use crate::{forget, nodes};

/// The one operation that a core or worker outside the tenant's zone may call. It carries a blinded
/// push address into the zone, and its reply is empty.
pub const PUSH_TRANSFER: &str = "transfer.admin";

/// When there are this many pools, the unused ones are removed.
const POOLS_MAX: usize = 256;

type Slot = PoolPermit<TenantId, Client>;

/// The holder of a slot within a tenant.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Client {
    User(UserId),
    /// A [known](KnownUrls) secret URL.
    Url(String),
    /// All other URLs together, because they may be guesses.
    UnknownUrls,
    /// A node's own calls, which clients must not be able to block.
    Node,
}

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
struct Slots(Mutex<HashMap<String, Pool<TenantId, Client>>>);

/// Serves calls until the context's tasks are stopped.
pub fn start(context: &ServiceContext, handlers: HashMap<&'static str, Arc<dyn Handler>>) {
    let channels: usize = handlers.values().map(|handler| handler.channels_max()).sum();
    debug_assert!(channels <= mesh::CHANNELS_PER_LINK as usize / 4 * 3, "shards need channels too");
    let enabled = handlers.keys().filter(|name| NAMES.contains(*name));
    nodes::register(context, &enabled.map(ToString::to_string).collect());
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
        let timer = SERVICE.start(&call.head.service);
        let reply = self.handle(&peer, call).await;
        timer.finish(Outcome::of(&reply));
        let result = match reply {
            Ok((reply, _slots)) => send_reply(reply, &channel).await,
            Err(refusal) => Err(refusal),
        };
        let Some(channel) = Arc::into_inner(channel) else { return };
        let (mut sender, _receiver) = channel.into_inner();
        // The caller may have disconnected.
        if let Err(refusal) = result {
            let _ = calls::send(&mut sender, &CallFrame::Refused(refusal)).await;
        }
        let _ = sender.finish().await;
    }

    /// Returns the reply, and the slots that must be held until it has been sent.
    async fn handle(&self, peer: &NodeId, call: Call) -> Result<(Reply, Vec<Slot>), Refusal> {
        if call.operation() == forget::OPERATION {
            let reply = forget::serve(&self.context, self.handler(&call.head)?, peer, call);
            return Ok((catch_panic(Box::pin(reply)).await?, Vec::new()));
        }
        let head = &call.head;
        check_zone(&self.context.world, self.context.node.region, peer, head)?;
        if peer.role == NodeRole::Edge && is_operators(&head.operation) {
            return Err(Refusal::new(ErrorCode::Forbidden, "an edge may not make this call"));
        }
        let handler = self.handler(head)?;
        let (client, secret) = (Client::of(head, &self.context.known_urls), secret(head).cloned());
        let slots =
            self.slots.acquire(peer, head, &client, handler.calls(), handler.channels_max())?;
        let reply = catch_panic(handler.call(call)).await;
        if let Some(secret) = secret.filter(|_| reply.is_ok()) {
            self.context.known_urls.on_served(&secret);
        }
        Ok((reply?, slots))
    }

    fn handler(&self, head: &CallHead) -> Result<&dyn Handler, Refusal> {
        // A caller that connects through a relay cannot know which services this node runs.
        self.handlers.get(head.service.as_str()).map(Arc::as_ref).ok_or_else(|| {
            Refusal::new(ErrorCode::HomeUnavailable, "this node does not run the service")
        })
    }
}

async fn catch_panic(reply: BoxFuture<'_, Result<Reply, Refusal>>) -> Result<Reply, Refusal> {
    let reply = AssertUnwindSafe(reply).catch_unwind().await;
    reply.map_err(|_| Refusal::new(ErrorCode::Internal, "the service failed"))?
}

impl Slots {
    fn acquire(
        &self,
        peer: &NodeId,
        head: &CallHead,
        client: &Client,
        calls: Capacity,
        channels_max: usize,
    ) -> Result<Vec<Slot>, Refusal> {
        let CallHead { tenant, service, operation, .. } = head;
        let mut needed = vec![(format!("{service}/{operation}"), calls)];
        if *client != Client::Node {
            needed.push((format!("{service} for {peer}"), Capacity::new(channels_max)));
        }
        let bound = match client {
            Client::User(user) if user.is_app() => CALLS.per_tenant,
            Client::User(_) | Client::Url(_) => CALLS.per_user,
            // This includes the first use of a valid URL without a tag.
            Client::UnknownUrls => channels_max * 2 / 5,
            Client::Node => CALLS.total,
        };
        let mut all = self.0.lock();
        if all.len() >= POOLS_MAX {
            all.retain(|_, pool| pool.usage().held > 0);
        }
        let acquire = |(name, capacity): (String, Capacity)| {
            all.entry(name)
                .or_insert_with(|| queue::pool("service_calls", Pool::reserving(capacity)))
                .try_acquire_within(tenant.clone(), client.clone(), 1, bound)
                .map_err(|bound| pools::rejected("calls", bound))
        };
        needed.into_iter().map(acquire).collect()
    }
}

impl Client {
    fn of(head: &CallHead, known_urls: &KnownUrls) -> Self {
        match (&head.caller, secret(head)) {
            (Some(caller), _) if caller.actor.is_acting() => Self::User(UserId::app()),
            (Some(caller), _) => Self::User(caller.actor.user.clone()),
            (None, Some(secret)) if known_urls.contains(secret) => Self::Url(secret.clone()),
            (None, Some(_)) => Self::UnknownUrls,
            (None, None) => Self::Node,
        }
    }
}

/// Returns the secret in the path of a client's call without a token. A call without a public URL
/// is a node's own.
fn secret(head: &CallHead) -> Option<&String> {
    head.path.first().filter(|_| head.caller.is_none() && !head.public_url.is_empty())
}

/// Returns whether an operation is reserved for cores and workers. A compromised edge must not be
/// able to obtain an attestation, for example.
fn is_operators(operation: &str) -> bool {
    operation.starts_with("purge.")
        || operation.starts_with("cold.")
        || operation.ends_with(".admin")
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
                || reports_own_refusals(peer, head)
        } else {
            zone.regions.contains(&peer.region)
                || (head.service == "push" && head.operation == PUSH_TRANSFER)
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

/// Returns whether this is the one call that an edge may make for a tenant that it does not serve.
/// It carries only a count into the zone, and nothing out of it.
fn reports_own_refusals(peer: &NodeId, head: &CallHead) -> bool {
    head.service == "compliance"
        && head.operation == wire::service::REPORT_REFUSALS
        && head.path == [peer.to_string()]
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
    use wire::command::Actor;
    use wire::service::Caller;

    use super::*;

    const CHANNELS: usize = 320;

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
    fn an_edge_outside_the_zone_may_only_report_its_own_refusals() {
        let (world, peer) = (World::default_world(), "r2/edge/1".parse().unwrap());
        let accepts = |operation, edge: &str| {
            let head = CallHead::new("compliance", operation, TenantId::new("demo-eu").unwrap());
            let head = CallHead { path: vec![edge.into()], ..head };
            check_zone(&world, RegionId(1), &peer, &head).is_ok()
        };
        assert!(accepts("residency.refuse", "r2/edge/1"));
        assert!(!accepts("residency.refuse", "r3/edge/1") && !accepts("erasure.poll", "r2/edge/1"));
    }

    #[test]
    fn a_core_outside_the_zone_may_only_transfer_a_push_address() {
        let world = World::default_world();
        let accepts = |operation, peer: &str| {
            let head = CallHead::new("push", operation, TenantId::new("demo-eu").unwrap());
            check_zone(&world, RegionId(1), &peer.parse().unwrap(), &head).is_ok()
        };
        assert!(accepts(PUSH_TRANSFER, "r2/core/1"));
        assert!(!accepts(PUSH_TRANSFER, "r2/edge/1") && !accepts("devices", "r2/core/1"));
    }

    fn head(service: &str, operation: &str, tenant: usize, user: usize) -> CallHead {
        let tenant = TenantId::new(format!("t{tenant}")).unwrap();
        let user = UserId::new(format!("u{user}")).unwrap();
        let actor = Actor { tenant: tenant.clone(), user, device: None };
        let caller = Some(Caller { actor, roles: Vec::new() });
        CallHead { caller, ..CallHead::new(service, operation, tenant) }
    }

    fn acquire(slots: &Slots, edge: usize, head: &CallHead) -> Result<Vec<Slot>, Refusal> {
        let known_urls = KnownUrls::new(topology::MeshId(1));
        known_urls.on_served("valid");
        let peer = format!("r1/edge/{edge}").parse().unwrap();
        slots.acquire(&peer, head, &Client::of(head, &known_urls), CALLS, CHANNELS)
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
        for service in ["media", "hooks"] {
            assert!(acquire(&slots, 1, &head(service, "a", 0, 0)).is_ok());
            for n in 0..999 {
                held.extend(fill(&slots, 1, &head(service, ["a", "b", "c"][n % 3], n, n)));
            }
        }
        assert_eq!(held.len(), 2 * CHANNELS);
        assert!(acquire(&slots, 2, &head("hooks", "a", 0, 999)).is_ok());
        let own = CallHead::new("hooks", "check_bot", TenantId::new("t0").unwrap());
        assert!(acquire(&slots, 1, &CallHead { path: vec!["bot:1".into()], ..own }).is_ok());
    }

    #[test]
    fn a_url_is_known_at_a_node_that_did_not_issue_it() {
        let [issuer, other, foreign] = [1, 1, 2].map(|id| KnownUrls::new(topology::MeshId(id)));
        let url = issuer.issue("t-0.any.secret-1.x");
        assert!(other.contains(&url) && !foreign.contains(&url));
        assert!(!other.contains(&url.replace("secret", "guess")));
        let parse = wire::service::parse_locator;
        assert_eq!(parse(&url), Some((TenantId::new("t-0").unwrap(), None, "secret-1.x")));
    }

    #[test]
    fn guessed_urls_leave_room_for_valid_urls_and_users() {
        let (slots, user) = (Slots::default(), head("hooks", "post", 0, 0));
        let post = |secret: String| CallHead {
            caller: None,
            path: vec![secret],
            public_url: "https://chat.example".into(),
            ..user.clone()
        };
        let guesses: Vec<_> =
            (0..999).flat_map(|n| fill(&slots, 1, &post(n.to_string()))).collect();
        assert_eq!(guesses.len(), 128);
        assert_eq!(fill(&slots, 1, &post("valid".into())).len(), CALLS.per_user);
        assert_eq!(fill(&slots, 1, &user).len(), CALLS.per_user);
    }
}
