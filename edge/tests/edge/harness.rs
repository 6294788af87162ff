//! Test harness with one edge, one or two cores, and helpers for tokens and conversations.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use auth::{DevIssuer, StreamKey, Verifier, VerifierOptions};
use hearth_edge::{Edge, EdgeContext, EdgeOptions, Limits, Proxies, Tls};
use mesh::{Mesh, MeshCa, MeshOptions};
use net::{Net, OsNet};
use region_cache::RegionCache;
use topology::World;
use wire::change::Role;
use wire::command::{Actor, Answer, Draft, UserCommand};
use wire::{ClientMsgId, ConversationId, Durability, NodeId, RegionId, TenantId, UserId};

use crate::owner::Owner;
use crate::socket::Client;

/// Timeout for every wait in these tests.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

const WORLD: &str = r#"
name = "test"
[[region]]
id = 1
name = "here"
lat = 0.0
lon = 0.0
cores = 2
edges = 1
[[region]]
id = 2
name = "there"
lat = 0.0
lon = 10.0
cores = 1
edges = 1
[[zone]]
id = 1
name = "open"
regions = ["here"]
[[zone]]
id = 2
name = "closed"
regions = ["there"]
transit = "deny"
[[tenant]]
name = "demo"
zone = "open"
durability = "region"
[[tenant]]
name = "other"
zone = "open"
durability = "region"
[[tenant]]
name = "small"
zone = "open"
durability = "region"
conversations_per_user = 2
[[tenant]]
name = "pinned"
zone = "closed"
durability = "region"
"#;

pub(crate) struct Harness {
    pub(crate) edge: Edge,
    pub(crate) owner: Owner,
    pub(crate) world: Arc<World>,
    pub(crate) cores: Vec<Option<Mesh>>,
    issuer: DevIssuer,
    ca: MeshCa,
    regional: RegionCache,
    mesh: Mesh,
}

/// See [`Harness::remote_edge`].
pub(crate) struct RemoteEdge {
    pub(crate) edge: Edge,
    mesh: Mesh,
}

impl RemoteEdge {
    /// Stops the node immediately, without notifying its peers.
    pub(crate) fn crash(self) {
        self.mesh.crash();
    }
}

pub(crate) fn tenant(name: &str) -> TenantId {
    TenantId::new(name).unwrap()
}

pub(crate) fn user(name: &str) -> UserId {
    UserId::new(name).unwrap()
}

fn actor(name: &str) -> Actor {
    Actor { tenant: tenant("demo"), user: user(name), device: None }
}

pub(crate) fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64
}

/// Waits until the condition holds. Panics after [`TIMEOUT`].
pub(crate) async fn wait_until(description: &str, mut condition: impl FnMut() -> bool) {
    let wait = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, wait)
        .await
        .unwrap_or_else(|_| panic!("timed out waiting until {description}"));
}

/// Starts a mesh node with `others` as its peers.
fn join_mesh(ca: &MeshCa, name: &str, others: &[Mesh]) -> Mesh {
    Mesh::start(mesh_options(ca, name, others)).unwrap()
}

fn mesh_options(ca: &MeshCa, name: &str, others: &[Mesh]) -> MeshOptions {
    let node: NodeId = name.parse().unwrap();
    let identity = ca.issue(&node).unwrap();
    let bind_addr = "127.0.0.1:0".parse().unwrap();
    let peers = others.iter().map(|other| (other.node().clone(), other.local_addr())).collect();
    MeshOptions { peers, ..MeshOptions::new(node, identity, bind_addr, Arc::new(OsNet)) }
}

async fn start(
    world: &Arc<World>,
    mesh: &Mesh,
    issuer: &DevIssuer,
    (limits, tls, proxies): (Limits, Option<Tls>, Proxies),
    regional: &RegionCache,
) -> Edge {
    let options = VerifierOptions {
        tenants: world.tenants.iter().map(|tenant| tenant.id.clone()).collect(),
        issuers: Vec::new(),
        dev: Some(issuer.public_key()),
        stream: StreamKey::from_seed([8; 32]),
    };
    let listener = OsNet.listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
    let public_url = format!("http://{}", listener.local_addr().unwrap());
    let context = EdgeContext {
        node: mesh.node().clone(),
        world: world.clone(),
        mesh: mesh.clone(),
        listener,
        mqtt: None,
        edges: Arc::new(|| {
            vec![(RegionId(2), "http://there".into()), (RegionId(1), "http://here-2".into())]
        }),
    };
    let options = EdgeOptions {
        fetch: None,
        web: static_files::Bundle::new(&[("index.html", b"<!doctype html>")]),
        public_url,
        tls,
        proxies,
        verifier: Arc::new(Verifier::new(options).unwrap()),
        origins: Arc::new(|origin| origin == "https://chat.example.org"),
        configured_edges: context.edges.clone(),
        backups: Arc::default(),
        dev_login: Some(issuer.clone()),
        regional: regional.clone(),
        limits,
    };
    Edge::start(context, options).unwrap()
}

impl Harness {
    pub(crate) async fn start() -> Self {
        Self::with_limits(Limits::default()).await
    }

    /// Starts the harness with custom limits, so that a test can reach them.
    pub(crate) async fn with_limits(limits: Limits) -> Self {
        Self::with_tls(limits, None).await
    }

    /// Starts the harness with custom limits and optional TLS.
    pub(crate) async fn with_tls(limits: Limits, tls: Option<Tls>) -> Self {
        Self::with_proxies(limits, tls, Proxies::default()).await
    }

    /// Starts the harness with custom limits, optional TLS and trusted proxies.
    pub(crate) async fn with_proxies(limits: Limits, tls: Option<Tls>, proxies: Proxies) -> Self {
        Self::in_world(WORLD, limits, tls, proxies).await
    }

    /// Starts in a zone that offers multi-region durability. Only its first region has nodes.
    pub(crate) async fn with_three_regions() -> Self {
        let zone = WORLD.replace(r#"["here"]"#, r#"["here", "there", "far"]"#);
        let region = "[[region]]\nid = 3\nname = \"far\"\nlat = 0.0\nlon = 20.0\n";
        Self::in_world(&(zone + region), Limits::default(), None, Proxies::default()).await
    }

    async fn in_world(world: &str, limits: Limits, tls: Option<Tls>, proxies: Proxies) -> Self {
        let world = Arc::new(World::parse(world).unwrap());
        let ca = MeshCa::create().unwrap();
        let owner = Owner::new(world.clone());
        let cores: Vec<Mesh> =
            ["r1/core/1", "r1/core/2"].iter().map(|name| join_mesh(&ca, name, &[])).collect();
        for core in &cores {
            for other in &cores {
                if core.node() != other.node() {
                    core.add_peer(other.node(), other.local_addr());
                }
            }
            tokio::spawn(owner.clone().run(core.clone()));
        }
        let regional = RegionCache::in_process();
        let mesh = join_mesh(&ca, "r1/edge/1", &cores);
        let cores = cores.into_iter().map(Some).collect();
        let issuer = DevIssuer::from_seed([7; 32]);
        let config = (limits, tls, proxies);
        let edge = start(&world, &mesh, &issuer, config, &regional).await;
        Self { edge, owner, world, cores, issuer, ca, regional, mesh }
    }

    /// Starts a second edge in the same region. It runs until the returned mesh node is dropped.
    pub(crate) async fn another_edge(&self) -> (Edge, Mesh) {
        self.another_edge_with(&self.regional).await
    }

    /// Starts a second edge that uses the given region cache.
    pub(crate) async fn another_edge_with(&self, regional: &RegionCache) -> (Edge, Mesh) {
        let cores: Vec<_> = self.cores.iter().flatten().cloned().collect();
        let mesh = join_mesh(&self.ca, "r1/edge/2", &cores);
        let config = (Limits::default(), None, Proxies::default());
        let edge = start(&self.world, &mesh, &self.issuer, config, regional).await;
        (edge, mesh)
    }

    /// Starts an edge in another region of the same mesh, and waits until both edges consider each
    /// other alive.
    pub(crate) async fn remote_edge(&self) -> RemoteEdge {
        let mut peers: Vec<Mesh> = self.cores.iter().flatten().cloned().collect();
        peers.push(self.mesh.clone());
        let mesh = join_mesh(&self.ca, "r2/edge/1", &peers);
        // Make the edge wait for the client's first frame, however loaded the machine is.
        let limits = Limits { first_frame_wait: TIMEOUT, ..Limits::default() };
        let config = (limits, None, Proxies::default());
        let regional = RegionCache::in_process();
        let edge = start(&self.world, &mesh, &self.issuer, config, &regional).await;
        wait_until("the edges see each other", || {
            let sees = |one: &Mesh, other: &Mesh| {
                one.membership().borrow().is_alive(other.node()) && !one.active_peers().is_empty()
            };
            sees(&mesh, &self.mesh) && sees(&self.mesh, &mesh)
        })
        .await;
        RemoteEdge { edge, mesh }
    }

    /// Starts a worker's mesh node that offers a service, and waits until the edge knows it.
    pub(crate) async fn worker(&self, service: &str) -> Mesh {
        let mut peers: Vec<Mesh> = self.cores.iter().flatten().cloned().collect();
        peers.push(self.mesh.clone());
        let mut options = mesh_options(&self.ca, "r1/worker/1", &peers);
        options.offers.add(service);
        let mesh = Mesh::start(options).unwrap();
        let is_offered = || shard_client::calls::is_offered(&self.mesh, service);
        wait_until("the edge knows the service", is_offered).await;
        mesh
    }

    pub(crate) fn device_token(&self, user_name: &str, device: &str) -> String {
        let device = wire::DeviceId::new(device).unwrap();
        self.issuer.issue(&tenant("demo"), &user(user_name), Some(&device), 3_600, now_ms())
    }

    pub(crate) fn token(&self, user: &str) -> String {
        self.tenant_token("demo", user, 3_600)
    }

    pub(crate) fn tenant_token(&self, tenant_name: &str, user_name: &str, ttl_s: u64) -> String {
        self.issuer.issue(&tenant(tenant_name), &user(user_name), None, ttl_s, now_ms())
    }

    /// Opens a session and consumes its `hello`.
    pub(crate) async fn session(&self, user: &str) -> Client {
        let mut client = Client::open(self.edge.local_addr(), &self.token(user)).await.unwrap();
        let hello = client.next().await.unwrap();
        assert_eq!(hello["type"], "hello");
        client
    }

    /// Creates a group as if through another edge.
    pub(crate) fn group(&self, owner: &str, members: &[&str]) -> ConversationId {
        self.group_with(Durability::Region, owner, members)
    }

    /// Creates a group whose members have all written, and therefore see each other's presence.
    pub(crate) fn active_group(&self, owner: &str, members: &[&str]) -> ConversationId {
        let id = self.group(owner, members);
        for member in members {
            self.send_message(member, id, "greeting", "hello");
        }
        id
    }

    pub(crate) fn group_with(
        &self,
        durability: Durability,
        owner: &str,
        members: &[&str],
    ) -> ConversationId {
        static GROUPS: AtomicU64 = AtomicU64::new(1);
        let random = u128::from(GROUPS.fetch_add(1, Ordering::Relaxed)).to_be_bytes();
        let id = self.world.new_group_id(&tenant("demo"), RegionId(1), durability, random).unwrap();
        let members = members.iter().map(|name| user(name)).collect();
        self.execute(owner, id, UserCommand::create_group("tea", members));
        id
    }

    /// Executes a command as if it had been sent through another edge.
    pub(crate) fn execute(
        &self,
        user_name: &str,
        id: ConversationId,
        command: UserCommand,
    ) -> Answer {
        self.owner.homes().command(&self.world, &actor(user_name), id, command).unwrap()
    }

    /// Sends a message as if through another edge.
    pub(crate) fn send_message(&self, user_name: &str, id: ConversationId, name: &str, body: &str) {
        let client_msg_id = ClientMsgId::new(name).unwrap();
        let draft = Draft::text(client_msg_id, body);
        self.execute(user_name, id, UserCommand::Send(draft));
    }

    /// Changes the members of a group as if through another edge.
    pub(crate) fn change_members(
        &self,
        user_name: &str,
        id: ConversationId,
        add: &[&str],
        remove: &[&str],
    ) {
        let users = |names: &[&str]| names.iter().map(|name| user(name)).collect::<Vec<_>>();
        let roles: Vec<(UserId, Role)> = Vec::new();
        self.execute(user_name, id, UserCommand::change_members(users(add), users(remove), roles));
    }
}
