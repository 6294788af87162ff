//! Runs production cores and edges on simulated machines, assembled as `hearth up` does.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context as _;
use auth::{DevIssuer, StreamKey, Verifier, VerifierOptions};
use consumer::Consumers;
use core_region::{Core, CoreOptions, InboxNotifier};
use edge::{Edge, EdgeContext, EdgeOptions};
use mesh::{Identity, Mesh, MeshCa, MeshOptions};
use net::Net as _;
use parking_lot::{Mutex, MutexGuard};
use region_cache::RegionCache;
use service::{Egress, Handler, ServiceContext, ServiceContextOptions};
use store::Store;
use topology::World;
use wire::service::CHECKS;
use wire::{NodeId, NodeRole, RegionId};

use crate::backend::Backend;
use crate::net::SimNet;

const COMPLIANCE: &str = "compliance";
/// Mesh port of every node.
const MESH_PORT: u16 = 7_000;
/// First port on which an edge tries to listen for clients.
const CLIENT_PORT: u16 = 8_080;

/// Maximum number of times that an edge can be started in one run.
const INCARNATIONS_MAX: u16 = 200;

/// A running node.
pub struct RunningNode {
    /// The node's mesh handle.
    pub mesh: Mesh,
    pub service: NodeService,
}

/// The service that a node runs, depending on its role.
#[derive(Clone)]
pub enum NodeService {
    /// Sequences messages.
    Core(Core),
    /// Terminates client connections.
    Edge(Edge),
}

/// Holds a node from the time it has started until it is killed.
pub type NodeSlot = Arc<Mutex<Option<RunningNode>>>;

/// The world, keys and certificates that all nodes share.
pub struct NodeResources {
    pub world: Arc<World>,
    /// Signs client tokens.
    pub issuer: DevIssuer,
    pub(crate) backend: Option<Arc<Backend>>,
    verifier: Arc<Verifier>,
    identities: BTreeMap<NodeId, Identity>,
    /// The state that each region's edges share. It survives their restarts, as an external server
    /// would.
    regional: BTreeMap<RegionId, RegionCache>,
    open_edges: Mutex<BTreeMap<NodeId, String>>,
    urls: Mutex<BTreeMap<NodeId, String>>,
}

impl NodeResources {
    /// Generates keys and certificates for all nodes.
    ///
    /// # Errors
    /// Fails if a key or certificate cannot be generated.
    pub fn generate(world: Arc<World>) -> anyhow::Result<Self> {
        let ca = MeshCa::create()?;
        let mut identities = BTreeMap::new();
        for node in world.nodes() {
            let identity = ca
                .issue(&node)
                .with_context(|| format!("cannot issue a certificate for {node}"))?;
            identities.insert(node, identity);
        }
        let issuer = DevIssuer::from_seed(rand::random());
        let backend = Backend::new(&world).map(Arc::new);
        let options = VerifierOptions {
            tenants: world.tenants.iter().map(|tenant| tenant.id.clone()).collect(),
            issuers: backend.iter().map(|it| it.issuer()).collect::<Result<_, _>>()?,
            dev: Some(issuer.public_key()),
            stream: StreamKey::from_seed(rand::random()),
        };
        let verifier = Arc::new(Verifier::new(options)?);
        let regional = world.regions.iter().map(|region| (region.id, RegionCache::in_process()));
        Ok(Self {
            regional: regional.collect(),
            world,
            issuer,
            backend,
            verifier,
            identities,
            open_edges: Mutex::default(),
            urls: Mutex::default(),
        })
    }

    fn lock_open_edges(&self) -> MutexGuard<'_, BTreeMap<NodeId, String>> {
        self.open_edges.lock()
    }

    fn urls(&self) -> MutexGuard<'_, BTreeMap<NodeId, String>> {
        self.urls.lock()
    }

    /// Returns the current or most recent URL of an edge, as DNS would.
    #[must_use]
    pub fn edge_url(&self, node: &NodeId) -> String {
        let known = self.urls().get(node).cloned();
        known.unwrap_or_else(|| format!("http://{}", SocketAddr::new(node_ip(node), CLIENT_PORT)))
    }

    /// Sets whether the node is advertised to new clients.
    pub fn set_open(&self, node: &NodeId, is_open: bool) {
        if is_open && node.role == NodeRole::Edge {
            let url = self.edge_url(node);
            self.lock_open_edges().insert(node.clone(), url);
        } else {
            self.lock_open_edges().remove(node);
        }
    }

    fn advertised_edges(&self) -> Vec<(RegionId, String)> {
        self.lock_open_edges().iter().map(|(node, url)| (node.region, url.clone())).collect()
    }
}

/// Returns the IP address of a node's machine.
#[must_use]
pub fn node_ip(node: &NodeId) -> IpAddr {
    let n = node.name.as_str().parse().unwrap_or(0);
    let role = if node.role == NodeRole::Core { 1 } else { 2 };
    ip(node.region, role, n)
}

/// Returns the IP address of the machine that runs a region's clients.
#[must_use]
pub fn clients_ip(region: RegionId) -> IpAddr {
    ip(region, 9, 1)
}

/// Returns an address that encodes the region and role. A world has fewer than 256 regions. With
/// more, two machines would share an address, which the network rejects at startup.
fn ip(region: RegionId, role: u8, n: u8) -> IpAddr {
    Ipv4Addr::new(10, u8::try_from(region.0).unwrap_or(u8::MAX), role, n).into()
}

/// Options for one incarnation of a node.
#[derive(Clone)]
pub struct IncarnationOptions {
    /// The world file at the time when the node starts.
    pub world: Arc<World>,
    /// Seed for the mesh's random choices.
    pub seed: u64,
    /// The region's object storage, if its cores run the compliance service.
    pub objects: Option<Arc<objects::Storage>>,
}

/// The main task of a node's process. Assembles the node and stores it in `slot`.
pub async fn main(
    resources: Arc<NodeResources>,
    node: NodeId,
    incarnation: IncarnationOptions,
    store: Arc<dyn Store>,
    slot: NodeSlot,
) {
    match assemble(&resources, &node, incarnation, store).await {
        Ok(running) => {
            resources.set_open(&node, true);
            *slot.lock() = Some(running);
        }
        Err(error) => {
            tracing::error!(%node, error = format!("{error:#}"), "simulated node failed to start")
        }
    }
}

async fn assemble(
    resources: &Arc<NodeResources>,
    node: &NodeId,
    incarnation: IncarnationOptions,
    store: Arc<dyn Store>,
) -> anyhow::Result<RunningNode> {
    let address = |node: &NodeId| SocketAddr::new(node_ip(node), MESH_PORT);
    let identity = resources.identities.get(node).context("the node is not in the world")?.clone();
    let mut options = MeshOptions::new(node.clone(), identity, address(node), Arc::new(SimNet));
    let world = incarnation.world;
    let others = world.nodes().into_iter().filter(|other| other != node);
    options.peers = others.map(|other| (other.clone(), address(&other))).collect();
    options.admission.allowlist = Some(world.nodes().into_iter().collect());
    options.world = world.digests();
    options.seed = incarnation.seed;
    let objects = incarnation.objects.filter(|_| node.role == NodeRole::Core);
    if objects.is_some() {
        options.offers.add(COMPLIANCE);
        if resources.backend.is_some() {
            options.offers.add(CHECKS);
        }
    }
    let mesh = Mesh::start(options)?;
    let service = match node.role {
        NodeRole::Core => {
            let consumers = match objects {
                Some(objects) => {
                    let backend = resources.backend.clone();
                    start_services(world.clone(), mesh.clone(), store.clone(), &objects, backend)?
                }
                None => Consumers::new(),
            };
            let consumers = consumers.with(InboxNotifier::factory());
            let options = CoreOptions::new(node.clone(), world, mesh.clone(), store, consumers);
            NodeService::Core(Core::start(options))
        }
        NodeRole::Worker => unreachable!("a world starts with cores and edges only"),
        NodeRole::Edge => {
            let listener = listen(node_ip(node)).await?;
            let public_url = format!("http://{}", listener.local_addr()?);
            resources.urls().insert(node.clone(), public_url.clone());
            let lookup = Arc::clone(resources);
            let edges = Arc::new(move || lookup.advertised_edges());
            let context = EdgeContext {
                node: node.clone(),
                world,
                mesh: mesh.clone(),
                listener,
                mqtt: None,
                edges,
            };
            let options = EdgeOptions {
                fetch: None,
                web: Default::default(),
                tls: None,
                proxies: edge::Proxies::default(),
                public_url,
                verifier: Arc::clone(&resources.verifier),
                origins: Arc::new(|_| true),
                configured_edges: Arc::new(Vec::new),
                backups: Arc::default(),
                dev_login: None,
                regional: resources.regional.get(&node.region).cloned().unwrap_or_default(),
                limits: edge::Limits::default(),
            };
            NodeService::Edge(Edge::start(context, options)?)
        }
    };
    Ok(RunningNode { mesh, service })
}

/// Starts the compliance service and send checks, and returns the consumers that the core must run.
fn start_services(
    world: Arc<World>,
    mesh: Mesh,
    store: Arc<dyn Store>,
    objects: &Arc<objects::Storage>,
    backend: Option<Arc<Backend>>,
) -> anyhow::Result<Consumers> {
    let (net, dir, config_dir) = (Arc::new(SimNet), PathBuf::new(), PathBuf::new());
    let egress = Egress::new(service::egress::Config::default(), &dir, &world, net.clone())?;
    let mesh_id = topology::MeshId::default();
    let options =
        ServiceContextOptions { world, mesh_id, mesh, store, net, egress, dir, config_dir };
    let context = ServiceContext::new(options);
    let service = compliance::start_for_simulation(context.clone(), objects);
    let handlers = service.handler.into_iter().map(|handler| (COMPLIANCE, handler));
    let checks = backend.map(|backend| (CHECKS, backend as Arc<dyn Handler>));
    service::server::start(&context, handlers.chain(checks).collect());
    Ok(service.consumers)
}

/// Listens on the first port that is not held by a connection of an earlier process. In the
/// simulated kernel, a half-closed connection holds its port forever.
async fn listen(ip: IpAddr) -> io::Result<net::Listener> {
    let mut last_error = io::ErrorKind::AddrInUse.into();
    for port in CLIENT_PORT..CLIENT_PORT + INCARNATIONS_MAX {
        match SimNet.listen(SocketAddr::new(ip, port)).await {
            Ok(listener) => return Ok(listener),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}
