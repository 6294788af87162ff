//! A world of cores over one store.
//!
//! A `start_paused` test runs on an in-memory network, and a `multi_thread` test on loopback
//! sockets.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use consumer::Consumers;
use hearth_core_region::{Core, CoreOptions, InboxNotifier, Limits, ShardStatus};
use mesh::{Mesh, MeshCa, MeshOptions};
use net::{Conditions, MemoryNet, Net, OsNet};
use store::Store;
use store::embedded::{Embedded, EmbeddedOptions};
use store::simulated::{FaultProfile, Simulated, SimulatedOptions};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::time::Instant;
use topology::World;
use wire::{NodeId, RegionId, ShardId};

use super::edge::Edge;

/// The timeout for any wait in a test.
pub(crate) const DEADLINE: Duration = Duration::from_secs(30);

/// Returns the consumers that every core runs by default.
pub(crate) fn consumers() -> Consumers {
    Consumers::new().with(InboxNotifier::factory())
}

/// One region with two cores.
pub(crate) const ONE: &str = r#"
name = "one"
[[region]]
id = 1
name = "here"
lat = 1.0
lon = 1.0
cores = 2
edges = 1
[[zone]]
id = 1
name = "all"
regions = ["here"]
shards = 2
[[tenant]]
name = "demo"
zone = "all"
durability = "region"
[[tenant]]
name = "other"
zone = "all"
durability = "region"
"#;

/// Three regions with one core each. The tenant determines the durability.
pub(crate) const THREE: &str = r#"
name = "three"
[[region]]
id = 1
name = "one"
lat = 1.0
lon = 1.0
cores = 1
successors = ["two", "three"]
[[region]]
id = 2
name = "two"
lat = 2.0
lon = 2.0
cores = 1
[[region]]
id = 3
name = "three"
lat = 3.0
lon = 3.0
cores = 1
[[zone]]
id = 1
name = "all"
regions = ["one", "two", "three"]
shards = 1
[[tenant]]
name = "demo"
zone = "all"
durability = "multi-region"
[[tenant]]
name = "local"
zone = "all"
durability = "region"
"#;

/// Like [`THREE`], with a second core in the home region, so that takeovers happen both within and
/// across regions.
pub(crate) const TWO_AT_HOME: &str = r#"
name = "chaos"
[[region]]
id = 1
name = "one"
lat = 1.0
lon = 1.0
cores = 2
successors = ["two", "three"]
[[region]]
id = 2
name = "two"
lat = 2.0
lon = 2.0
cores = 1
[[region]]
id = 3
name = "three"
lat = 3.0
lon = 3.0
cores = 1
[[zone]]
id = 1
name = "all"
regions = ["one", "two", "three"]
shards = 1
[[tenant]]
name = "demo"
zone = "all"
durability = "multi-region"
"#;
/// The cores of a test, with their store and mesh.
pub(crate) struct Harness {
    pub(crate) world: Arc<World>,
    ca: MeshCa,
    stores: Stores,
    pub(crate) cores: BTreeMap<NodeId, Running>,
    peers: Vec<(NodeId, SocketAddr)>,
    /// The consumers for cores that are started from now on.
    pub(crate) consumers: Consumers,
    conditions: Conditions,
}

/// The store backend of all regions.
enum Stores {
    Simulated(Arc<Simulated>),
    Embedded(Arc<Embedded>),
}

/// A core and its mesh node.
pub(crate) struct Running {
    pub(crate) core: Core,
    pub(crate) mesh: Mesh,
}

pub(crate) fn node(text: &str) -> NodeId {
    text.parse().unwrap()
}

impl Harness {
    /// Creates a harness on the simulated store, without any core.
    pub(crate) fn empty(world: &str) -> Self {
        init_log();
        let world = Arc::new(World::parse(world).unwrap());
        let simulated = Simulated::new(SimulatedOptions {
            seed: 7,
            sync_all: false,
            regions: world.regions.iter().map(|region| region.id).collect(),
            zones: world.zones.iter().map(|zone| (zone.id, zone.regions.clone())).collect(),
            fault_profile: FaultProfile {
                delay: Duration::ZERO..Duration::from_millis(1),
                sync: Duration::from_micros(50)..Duration::from_micros(500),
                ..FaultProfile::calm()
            },
        });
        Self::with_stores(world, Stores::Simulated(Arc::new(simulated)))
    }

    /// Creates a harness on the embedded store in `dir`, without any core.
    pub(crate) fn on_disk(world: &str, dir: &Path) -> Self {
        init_log();
        let world = Arc::new(World::parse(world).unwrap());
        let regions = world.regions.iter().map(|region| (region.id, region.name.clone())).collect();
        let zones = world.zones.iter().map(|zone| (zone.id, zone.regions.clone())).collect();
        let (embedded, _) = Embedded::open(EmbeddedOptions::new(dir, regions, zones)).unwrap();
        Self::with_stores(world, Stores::Embedded(embedded))
    }

    fn with_stores(world: Arc<World>, stores: Stores) -> Self {
        let ca = MeshCa::create().unwrap();
        Self {
            world,
            ca,
            stores,
            cores: BTreeMap::new(),
            peers: Vec::new(),
            consumers: consumers(),
            conditions: Conditions::new(7),
        }
    }

    /// Returns the simulated store, for fault injection.
    pub(crate) fn simulated(&self) -> &Simulated {
        match &self.stores {
            Stores::Simulated(simulated) => simulated,
            Stores::Embedded(_) => panic!("the embedded store does not support fault injection"),
        }
    }

    /// Sets the one-way delay between any two regions, for the mesh and the simulated store.
    pub(crate) fn set_distance(&self, delay: Duration) {
        let regions = || self.world.regions.iter().map(|region| region.id);
        for from in regions() {
            for to in regions().filter(|to| *to != from) {
                self.conditions.set_delay(from.0, to.0, delay);
                self.simulated().set_delay(from, to, delay);
            }
        }
    }

    /// Returns the store handle of a region.
    pub(crate) fn store(&self, region: RegionId) -> Arc<dyn Store> {
        match &self.stores {
            Stores::Simulated(simulated) => simulated.store(region),
            Stores::Embedded(embedded) => embedded.store(region),
        }
    }

    /// Starts all cores of the topology.
    pub(crate) fn add_all(&mut self) {
        for node in self.world.nodes() {
            if node.role == wire::NodeRole::Core {
                self.add(&node);
            }
        }
    }

    /// Starts all cores of the topology and waits until every shard has an owner.
    pub(crate) async fn start(world: &str) -> Self {
        let mut harness = Self::empty(world);
        harness.add_all();
        harness.wait_for_owners().await;
        harness
    }

    /// Starts a core.
    pub(crate) fn add(&mut self, node: &NodeId) -> Core {
        let store = self.store(node.region);
        self.add_with(node, store, Limits::default())
    }

    /// Starts a core with a custom store and custom limits.
    pub(crate) fn add_with(
        &mut self,
        node: &NodeId,
        store: Arc<dyn Store>,
        limits: Limits,
    ) -> Core {
        let mesh = self.join(node, true);
        let options = CoreOptions {
            limits,
            ..CoreOptions::new(
                node.clone(),
                self.world.clone(),
                mesh.clone(),
                store,
                self.consumers.clone(),
            )
        };
        let core = Core::start(options);
        self.cores.insert(node.clone(), Running { core: core.clone(), mesh });
        core
    }

    /// Starts a core that has no peers.
    pub(crate) fn add_alone(&mut self, node: &NodeId) -> Core {
        let mesh = self.join(node, false);
        let store = self.store(node.region);
        let core = Core::start(CoreOptions::new(
            node.clone(),
            self.world.clone(),
            mesh.clone(),
            store,
            self.consumers.clone(),
        ));
        self.cores.insert(node.clone(), Running { core: core.clone(), mesh });
        core
    }

    pub(crate) fn join(&mut self, node: &NodeId, with_peers: bool) -> Mesh {
        let identity = self.ca.issue(node).unwrap();
        let bind = SocketAddr::from(([127, 0, 0, 1], 0));
        let net: Arc<dyn Net> = match Handle::current().runtime_flavor() {
            RuntimeFlavor::CurrentThread => {
                Arc::new(MemoryNet::new(self.conditions.clone(), node.region.0))
            }
            _ => Arc::new(OsNet),
        };
        let mut options = MeshOptions::new(node.clone(), identity, bind, net);
        if with_peers {
            options.peers = self.peers.clone();
        }
        let mesh = Mesh::start(options).unwrap();
        if with_peers {
            self.peers.retain(|(known, _)| known != node);
            self.peers.push((node.clone(), mesh.local_addr()));
        }
        mesh
    }

    /// Starts an edge whose only peers are these cores.
    pub(crate) fn edge_to(&mut self, node: &NodeId, cores: &[&NodeId]) -> Edge {
        let mesh = self.join(node, false);
        for core in cores {
            mesh.add_peer(core, self.cores[*core].mesh.local_addr());
        }
        Edge::new(self.world.clone(), mesh)
    }

    /// Starts an edge.
    pub(crate) fn edge(&mut self, node: &NodeId) -> Edge {
        let mesh = self.join(node, true);
        Edge::new(self.world.clone(), mesh)
    }

    /// Kills a core and its mesh node without a graceful shutdown.
    pub(crate) fn kill(&mut self, node: &NodeId) {
        if let Some(running) = self.cores.remove(node) {
            running.mesh.crash();
        }
        self.peers.retain(|(known, _)| known != node);
    }

    /// Returns the cores that serve the shard.
    pub(crate) fn owners(&self, shard: &ShardId) -> Vec<NodeId> {
        let serves = |running: &Running| {
            running.core.status().serving().any(|serving| serving.shard == *shard)
        };
        self.cores
            .iter()
            .filter(|(_, running)| serves(running))
            .map(|(node, _)| node.clone())
            .collect()
    }

    /// Waits until exactly one core serves the shard.
    pub(crate) async fn owner(&self, shard: &ShardId) -> NodeId {
        eventually("one owner", || match &self.owners(shard)[..] {
            [owner] => Some(owner.clone()),
            _ => None,
        })
        .await
    }

    /// Waits until every shard that a live core may serve has exactly one owner.
    pub(crate) async fn wait_for_owners(&self) {
        eventually("an owner of every shard", || {
            let served = self.world.all_shards().iter().all(|shard| {
                let orphan = shard.durability == wire::Durability::Region
                    && !self.cores.keys().any(|node| node.region == shard.home);
                orphan || self.owners(shard).len() == 1
            });
            served.then_some(())
        })
        .await;
    }

    /// Returns the status of a shard on a core.
    pub(crate) fn status(&self, node: &NodeId, shard: &ShardId) -> ShardStatus {
        let status = self.cores[node].core.status();
        status.shards.into_iter().find(|status| status.shard == *shard).unwrap()
    }

    /// Returns the shard with number `n` that is homed in region `home`. If there is one per
    /// durability, returns the last.
    pub(crate) fn shard(&self, home: u16, n: u16) -> ShardId {
        let shards = self.world.shards_homed_in(RegionId(home));
        *shards.iter().rfind(|shard| shard.n == n).unwrap()
    }
}

/// Polls `check` until it returns a value. Panics at the deadline.
pub(crate) async fn eventually<T>(description: &str, mut check: impl FnMut() -> Option<T>) -> T {
    let started_at = Instant::now();
    loop {
        if let Some(found) = check() {
            return found;
        }
        assert!(started_at.elapsed() < DEADLINE, "waited too long for {description}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

fn init_log() {
    let filter = tracing_subscriber::EnvFilter::from_default_env();
    // Only the first test in the process installs the subscriber.
    let _ = tracing_subscriber::fmt().with_env_filter(filter).with_test_writer().try_init();
}
