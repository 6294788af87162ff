//! The `/status` response, which has the same format in a deployment and in `hearth up`.

use std::collections::BTreeMap;

use admin::Readiness;
use admin::console::State;
use core_region::Stage;
use limits::overload::Work;
use serde::Serialize;
use topology::World;
use wire::{NodeId, NodeRole};

use crate::assembly::{Component, Node};

/// The body of `GET /status`.
#[derive(Debug, Serialize)]
pub(crate) struct Status {
    /// The display name, such as `eu-west/core/1`.
    node: String,
    /// The internal ID, such as `r1/core/1`.
    id: String,
    region: String,
    role: NodeRole,
    version: &'static str,
    /// The digest of the node's world, which other nodes compare with their own.
    world: String,
    state: State,
    /// Whether the node is draining, drained or shutting down.
    draining: bool,
    ready: bool,
    reasons: Vec<String>,
    /// Other nodes that are alive.
    peers_up: Vec<Peer>,
    /// The nodes in `nodes.toml` that are not alive.
    pub(crate) peers_missing: Vec<String>,
    /// All shards that the node serves or may have to serve. Cores only.
    #[serde(skip_serializing_if = "Option::is_none")]
    shards: Option<Vec<Shard>>,
    /// Current problems with the store. Not reported by deployed edges.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) store_troubles: Option<Vec<String>>,
    /// The single-region shards of other regions that the node replicates. Cores only.
    #[serde(skip_serializing_if = "Option::is_none")]
    replication: Option<Vec<Replica>>,
    /// For each consumer, the shards on which it runs here. Workers only.
    #[serde(skip_serializing_if = "Option::is_none")]
    leases: Option<BTreeMap<&'static str, Vec<String>>>,
    /// Number of open sessions. Edges only.
    #[serde(skip_serializing_if = "Option::is_none")]
    sessions: Option<u64>,
    /// The kinds of work that the node is shedding because it is overloaded. Edges only.
    #[serde(skip_serializing_if = "Option::is_none")]
    shed: Option<Vec<&'static str>>,
    /// The shards to which the node has sent requests so far. Edges only.
    #[serde(skip_serializing_if = "Option::is_none")]
    links: Option<Vec<Link>>,
}

#[derive(Debug, Serialize)]
struct Peer {
    node: String,
    draining: bool,
    /// The round-trip time, if there is a direct link.
    #[serde(skip_serializing_if = "Option::is_none")]
    rtt_ms: Option<f64>,
    /// The fraction of this node's recent datagrams that the link lost.
    #[serde(skip_serializing_if = "Option::is_none")]
    loss: Option<f64>,
    /// The link's congestion window.
    #[serde(skip_serializing_if = "Option::is_none")]
    window_bytes: Option<u64>,
}

#[derive(Debug, Serialize)]
struct Shard {
    shard: String,
    /// `starting`, `elsewhere`, `claiming`, `serving` or `handing-over`.
    stage: &'static str,
    /// The cause and duration of an unusually long delay of writes.
    #[serde(skip_serializing_if = "Option::is_none")]
    stalled: Option<String>,
    /// The current owner, as far as this core knows.
    owner: Option<String>,
    /// The last epoch in which this core served the shard, or 0 if it never has.
    epoch: u64,
    /// The highest slot that this core has acknowledged, or `None` if there is none yet.
    committed: Option<u64>,
    /// The highest slot that this core has projected.
    projected: Option<u64>,
    /// The kinds of work being shed because requests are queued for too long.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    shed: Vec<&'static str>,
    /// Number of forks whose stranded changes have yet to be salvaged from a lost region.
    #[serde(skip_serializing_if = "is_zero")]
    forks: usize,
}

#[derive(Debug, Serialize)]
struct Replica {
    shard: String,
    /// Number of acknowledged frames that have not yet been replicated and projected here.
    lag_frames: u64,
    /// Time at which the latest replicated frame was sequenced, in Unix milliseconds. `None` if
    /// there is none yet.
    last_ts_ms: Option<u64>,
}

#[derive(Debug, Serialize)]
struct Link {
    shard: String,
    owner: Option<String>,
    /// Number of requests awaiting a response.
    pending: usize,
    /// Number of watched conversations.
    watched: usize,
}

impl Status {
    /// Builds the status. `node` is `None` if the node is not running. The caller fills in
    /// `peers_missing` and `store_troubles`.
    pub(crate) fn new(
        world: &World,
        id: &NodeId,
        node: Option<&Node>,
        (state, Readiness { ready, reasons }): (State, Readiness),
    ) -> Self {
        let has_stepped_down = state == State::Serving && node.is_some_and(Node::has_stepped_down);
        let state = if has_stepped_down { State::Draining } else { state };
        Self {
            node: world.name_of(id),
            id: id.to_string(),
            region: world.region_name(id.region),
            role: id.role,
            version: env!("CARGO_PKG_VERSION"),
            world: format!("{:016x}", digest(node, world)),
            state,
            draining: state.is_leaving(),
            ready,
            reasons,
            peers_up: node.map(|node| peers_up(world, node)).unwrap_or_default(),
            peers_missing: Vec::new(),
            shards: node.and_then(|node| shards(world, node)),
            store_troubles: None,
            replication: node.and_then(replication),
            leases: node.and_then(leases),
            sessions: node.and_then(Node::sessions),
            shed: node.and_then(shed),
            links: node.and_then(|node| links(world, node)),
        }
    }
}

fn peers_up(world: &World, node: &Node) -> Vec<Peer> {
    let membership = node.mesh.membership().borrow().clone();
    let links = node.mesh.links();
    let direct = |id: &NodeId| links.iter().find(|link| link.peer == *id && link.up);
    let others = membership.nodes.iter().filter(|(id, _)| **id != node.id);
    let peers = others.map(|(id, state)| Peer {
        node: world.name_of(id),
        draining: state.draining,
        rtt_ms: direct(id).and_then(|link| link.rtt).map(|rtt| rtt.as_secs_f64() * 1000.0),
        loss: direct(id).and_then(|link| link.loss),
        window_bytes: direct(id).and_then(|link| link.window_bytes),
    });
    peers.collect()
}

fn leases(node: &Node) -> Option<BTreeMap<&'static str, Vec<String>>> {
    let Component::Worker(worker) = &node.component else { return None };
    let mut leases = BTreeMap::<_, Vec<_>>::new();
    for (consumer, shard) in worker.running() {
        leases.entry(consumer).or_default().push(shard.to_string());
    }
    Some(leases)
}

fn shards(world: &World, node: &Node) -> Option<Vec<Shard>> {
    let Component::Core(core) = &node.component else { return None };
    let shards = core.status().shards.into_iter().map(|shard| Shard {
        shard: shard.shard.to_string(),
        stage: stage(shard.stage),
        stalled: shard.stall.as_ref().map(ToString::to_string),
        owner: shard.owner.as_ref().map(|owner| world.name_of(owner)),
        epoch: shard.epoch,
        committed: shard.committed.checked_sub(1),
        projected: shard.projected.checked_sub(1),
        shed: names(shard.shed),
        forks: shard.forks,
    });
    Some(shards.collect())
}

fn links(world: &World, node: &Node) -> Option<Vec<Link>> {
    let Component::Edge(edge) = &node.component else { return None };
    let links = edge.status().links.into_iter().map(|link| Link {
        shard: link.shard.to_string(),
        owner: link.owner.as_ref().map(|owner| world.name_of(owner)),
        pending: link.pending,
        watched: link.watched,
    });
    Some(links.collect())
}

/// Returns the world digest that the node advertises, or will advertise once it has started.
fn digest(node: Option<&Node>, world: &World) -> u64 {
    node.map_or_else(|| world.digests(), |node| node.mesh.world()).digest
}

fn shed(node: &Node) -> Option<Vec<&'static str>> {
    let Component::Edge(edge) = &node.component else { return None };
    Some(names(edge.status().shed))
}

fn names(shed: &[Work]) -> Vec<&'static str> {
    shed.iter().map(|work| work.name()).collect()
}

/// Returns a core's replication progress, excluding the shards that it serves itself.
fn replication(node: &Node) -> Option<Vec<Replica>> {
    let Component::Core(core) = &node.component else { return None };
    let followers = core.status().followers.into_iter().filter(|follower| !follower.serves);
    let followers = followers.map(|follower| Replica {
        shard: follower.shard.to_string(),
        lag_frames: follower.committed.saturating_sub(follower.next),
        last_ts_ms: follower.last_ts_ms,
    });
    Some(followers.collect())
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_zero(count: &usize) -> bool {
    *count == 0
}

fn stage(stage: Stage) -> &'static str {
    match stage {
        Stage::Starting => "starting",
        Stage::Elsewhere => "elsewhere",
        Stage::Claiming => "claiming",
        Stage::Serving => "serving",
        Stage::HandingOver => "handing-over",
    }
}
