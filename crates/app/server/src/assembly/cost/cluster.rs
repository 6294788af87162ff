//! The nodes and clients that the cost test measures. The clients do as little as possible.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use auth::{DevIssuer, StreamKey};
use boxed_async::boxed_async;
use futures_util::{SinkExt as _, StreamExt as _};
use mesh::{MeshCa, MeshOptions};
use net::{Conditions, MemoryNet, Net as _, Stream};
use serde_json::{Value, json};
use store::simulated::{FaultProfile, Simulated, SimulatedOptions};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{Instant, sleep, timeout};
use tokio_tungstenite::tungstenite::ClientRequestBuilder;
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;
use tokio_tungstenite::{WebSocketStream, client_async_with_config};
use topology::World;
use wire::{NodeId, NodeRole, TenantId};

use crate::assembly::{ComponentPlan, CorePlan, EdgePlan, Node, Plan, verifier};
use crate::services::Services;

const WORLD: &str = r#"
name = "cost"
region = [
    { id = 1, name = "one", lat = 1.0, lon = 1.0, cores = 1 },
    { id = 2, name = "two", lat = 2.0, lon = 2.0, cores = 1 },
    { id = 3, name = "three", lat = 3.0, lon = 3.0, cores = 1 },
]
zone = [{ id = 1, name = "all", regions = ["one", "two", "three"], shards = 1 }]

[[tenant]]
name = "demo"
zone = "all"
durability = "multi-region"
sends_per_second = 60000
sends_burst = 60000
frames_per_second = 60000
"#;
const RECEIVERS: usize = 10;
const SETTLE_TIME: Duration = Duration::from_secs(3);

pub(super) struct Cluster {
    nodes: Vec<Node>,
    edges: Vec<SocketAddr>,
    net: MemoryNet,
    group: Value,
    /// The first one sends.
    sessions: Vec<WebSocketStream<Stream>>,
}

impl Cluster {
    /// Starts the nodes in the current directory, and connects the members of one group.
    pub(super) async fn start() -> Self {
        admin::telemetry::metrics();
        let net = MemoryNet::new(Conditions::new(0), 1);
        let nodes = Box::pin(start_nodes(&net)).await;
        let edges = nodes.iter().filter(|node| node.id.role == NodeRole::Edge);
        let edges = edges.map(|node| address(&node.id)).collect();
        let mut cluster = Self { nodes, edges, net, group: Value::Null, sessions: Vec::new() };
        sleep(SETTLE_TIME).await;
        let members: Vec<_> = (1..=RECEIVERS).map(user).collect();
        let group = json!({"name": "cost", "members": members}).to_string();
        cluster.group = cluster.request("POST /v1/groups", &group).await["conversation_id"].take();
        for n in 0..=RECEIVERS {
            Box::pin(cluster.connect(n)).await;
        }
        sleep(SETTLE_TIME).await;
        cluster
    }

    async fn connect(&mut self, n: usize) {
        let stream = self.net.connect(self.edges[n % self.edges.len()]).await.unwrap();
        let request = ClientRequestBuilder::new("ws://localhost/v1/stream".parse().unwrap())
            .with_header("Authorization", bearer(n));
        let config = Some(WebSocketConfig::default().read_buffer_size(1_024));
        self.sessions.push(client_async_with_config(request, stream, config).await.unwrap().0);
    }

    /// Makes an HTTP request as the sender.
    pub(super) async fn request(&self, line: &str, body: &str) -> Value {
        let (bearer, length) = (bearer(0), body.len());
        let request = format!(
            "{line} HTTP/1.0\r\nHost: localhost\r\nAuthorization: {bearer}\r\n\
             Content-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}"
        );
        let mut stream = self.net.connect(self.edges[0]).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        assert!(response.starts_with("HTTP/1.0 20"), "{response}");
        serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap()
    }

    /// Sends a message, and waits until every session has received it.
    pub(super) async fn send(&mut self, n: u32) {
        let (group, body) = (&self.group, "The quick brown fox jumps over the dogs. ".repeat(6));
        let frame = format!(
            r#"{{"type":"message.send","conversation_id":{group},"client_msg_id":"m{n}","payload":{{"body":"{body}{n}"}}}}"#
        );
        self.sessions[0].send(frame.into()).await.unwrap();
        let received = async {
            for session in &mut self.sessions {
                while !session
                    .next()
                    .await
                    .unwrap()
                    .unwrap()
                    .into_text()
                    .unwrap()
                    .contains("message.new")
                {}
            }
        };
        timeout(SETTLE_TIME, received).await.unwrap();
    }

    pub(super) fn packets(&self) -> u64 {
        self.nodes.iter().map(|node| MemoryNet::datagrams_to(address(&node.id))).sum()
    }
}

pub(super) fn store_requests() -> u64 {
    let metrics = admin::telemetry::metrics().render();
    let series = metrics.lines().filter(|line| line.starts_with("hearth_store_requests_total"));
    series.map(|line| line.rsplit_once(' ').unwrap().1.parse::<u64>().unwrap()).sum()
}

async fn start_nodes(net: &MemoryNet) -> Vec<Node> {
    let world = Arc::new(World::parse(WORLD).unwrap());
    let (zone, none) = (&world.zones[0], Duration::ZERO..Duration::ZERO);
    let store = Simulated::new(SimulatedOptions {
        seed: 1,
        regions: zone.regions.to_vec(),
        zones: vec![(zone.id, zone.regions.to_vec())],
        fault_profile: FaultProfile { delay: none.clone(), sync: none, ..FaultProfile::calm() },
        sync_all: false,
    });
    let (ca, origin, mut nodes) = (MeshCa::create().unwrap(), Instant::now(), Vec::new());
    for (seed, id) in (0..).zip(world.nodes()) {
        let identity = ca.issue(&id).unwrap();
        let mut mesh = MeshOptions::new(id.clone(), identity, address(&id), Arc::new(net.clone()));
        let others = world.nodes().into_iter().filter(|other| *other != id);
        mesh.peers = others.map(|other| (other.clone(), address(&other))).collect();
        (mesh.seed, mesh.timings.origin) = (seed, Some(origin));
        let component = match id.role {
            NodeRole::Core | NodeRole::Worker => ComponentPlan::Core(core_plan(&id, &store)),
            NodeRole::Edge => ComponentPlan::Edge(edge_plan(&id, &world)),
        };
        let plan = Plan { world: world.clone(), mesh, component };
        nodes.push(Box::pin(Node::start(plan)).await.unwrap());
    }
    nodes
}

fn core_plan(id: &NodeId, store: &Simulated) -> CorePlan {
    let dir = std::path::absolute(format!("{}/services", id.region.0)).unwrap();
    CorePlan {
        mesh_id: topology::MeshId::default(),
        founding: Arc::new(NoRecord),
        store: store.store(id.region),
        // The regions are near each other, as in `hearth up`.
        limits: core_region::Limits { voter_rtt_min: SETTLE_TIME, ..Default::default() },
        services: Services::default().with_defaults().for_local_core(dir, true, 0),
    }
}

fn edge_plan(id: &NodeId, world: &World) -> EdgePlan {
    let (dev, stream) = (Some(issuer().public_key()), StreamKey::from_seed([2; 32]));
    let options = edge::EdgeOptions {
        tls: None,
        proxies: edge::Proxies::default(),
        public_url: format!("http://{}", address(id)),
        regional: region_cache::RegionCache::in_process(),
        limits: edge::Limits::default(),
        verifier: Arc::new(verifier(world, Path::new(""), dev, None, stream).unwrap()),
        origins: Arc::new(|_| true),
        configured_edges: Arc::new(Vec::new),
        fetch: None,
        web: Default::default(),
        backups: Arc::default(),
        dev_login: None,
    };
    EdgePlan { bind: address(id), mqtt: None, edges: Box::new(|_| Arc::new(Vec::new)), options }
}

fn address(id: &NodeId) -> SocketAddr {
    ([127, 2, id.region.0 as u8, (id.role == NodeRole::Edge).into()], 7400).into()
}

fn issuer() -> DevIssuer {
    DevIssuer::from_seed([1; 32])
}

fn user(n: usize) -> String {
    format!("user-{n}")
}

fn bearer(n: usize) -> String {
    let (tenant, user) = ("demo".parse().unwrap(), user(n).parse().unwrap());
    format!("Bearer {}", issuer().issue(&tenant, &user, None, 3_600, tasks::clock::unix_ms()))
}

struct NoRecord;

#[boxed_async]
impl service::FoundingRecord for NoRecord {
    async fn mark_erased(&self, _: &TenantId) -> Result<(), String> {
        Err("this mesh has no founding record".to_owned())
    }
}
