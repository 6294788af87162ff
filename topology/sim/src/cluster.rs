//! The simulated cluster: its machines, network, store replicas and virtual time. Each
//! [`Cluster::step`] delivers the due packets, runs every machine for one tick in a new random
//! order, and collects the packets that they send.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use core_region::Core;
use mesh::Mesh;
use parking_lot::MutexGuard;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom as _;
use rand::{Rng as _, SeedableRng as _};
use store::Store;
use store::simulated::Simulated;
use tokio::sync::watch;
use topology::{RegionState, World};
use wire::{NodeId, RegionId};

use crate::datacenters::{self, StoreLink};
use crate::fabric::Fabric;
use crate::machine::Machine;
use crate::mutant::{Mutant, Mutation};
use crate::nodes::{self, NodeResources, NodeService, NodeSlot, RunningNode};
use crate::timeline;

/// Address of the machine that runs the replicas. It is in region 0, which no world has.
const STORE_IP: std::net::Ipv4Addr = std::net::Ipv4Addr::new(10, 0, 0, 1);

pub struct Cluster {
    /// The world, keys and certificates that the nodes share.
    pub resources: Arc<NodeResources>,
    /// The world of nodes that start from now on. At first it lacks a joining region and those
    /// that are listed after it.
    pub world: Arc<World>,
    pub fabric: Fabric,
    pub store: Arc<Simulated>,
    /// Each region's object storage. Empty unless the cores run the compliance service.
    objects: BTreeMap<RegionId, Arc<objects::Storage>>,
    nodes: BTreeMap<NodeId, Node>,
    clients: BTreeMap<RegionId, Machine>,
    store_machine: Machine,
    tick: Duration,
    now: Duration,
    rng: SmallRng,
    mutation: Option<Arc<Mutation>>,
}

struct Node {
    machine: Machine,
    slot: NodeSlot,
    store_link: watch::Sender<StoreLink>,
    store_requests: Arc<AtomicU64>,
}

impl Cluster {
    /// Creates the machines of `world`. Only the replicas' machine is started.
    ///
    /// # Errors
    /// Fails if keys or runtimes cannot be created.
    pub fn new(
        world: &Arc<World>,
        seed: u64,
        tick: Duration,
        mutant: Option<Mutant>,
    ) -> anyhow::Result<Self> {
        let mut rng = SmallRng::seed_from_u64(seed);
        let ids = world.nodes();
        let mut addresses = vec![(STORE_IP.into(), RegionId(0))];
        addresses.extend(ids.iter().map(|node| (nodes::node_ip(node), node.region)));
        addresses
            .extend(world.regions.iter().map(|region| (nodes::clients_ip(region.id), region.id)));
        let (mut fabric, hosts) = Fabric::new(rng.random(), &addresses, tick);
        let mut machines = addresses.iter().zip(hosts).map(|((ip, _), host)| (*ip, host));
        let mut machine = |name: String, seed: u64| -> anyhow::Result<Machine> {
            let (ip, host) = machines.next().context("fewer hosts than machines")?;
            Ok(Machine::new(name, ip, host, seed))
        };
        let mut store_machine = machine("store".into(), rng.random())?;
        store_machine.start(&fabric, async {})?;
        let mut nodes = BTreeMap::new();
        for id in ids {
            let machine = machine(id.to_string(), rng.random())?;
            let store_link = watch::Sender::new(StoreLink::Up);
            let (slot, store_requests) = Default::default();
            nodes.insert(id, Node { machine, slot, store_link, store_requests });
        }
        let mut clients = BTreeMap::new();
        for region in &world.regions {
            clients
                .insert(region.id, machine(format!("clients of {}", region.name), rng.random())?);
        }
        configure_links(world, &mut fabric);
        let store = Arc::new(datacenters::replicas(world, rng.random()));
        let initial_regions =
            world.regions.iter().take_while(|it| it.state != RegionState::Joining).count();
        let initial = Arc::new(with_first_regions(world, initial_regions));
        initial.zones.iter().for_each(|zone| store.set_zone(zone.id, &zone.regions));
        world.retired.iter().for_each(|region| store.retire(region.id));
        let resources = Arc::new(NodeResources::generate(Arc::clone(world))?);
        let mutation = mutant.map(|mutant| Mutation::new(mutant, Arc::clone(&store)));
        let now = Duration::ZERO;
        Ok(Self {
            resources,
            world: initial,
            fabric,
            store,
            objects: BTreeMap::new(),
            nodes,
            clients,
            store_machine,
            tick,
            now,
            rng,
            mutation,
        })
    }

    /// Makes the cores that start from now on run the compliance service.
    pub fn enable_compliance(&mut self) {
        for region in &self.resources.world.regions {
            self.objects.insert(region.id, Arc::new(objects::Storage::in_memory()));
        }
    }

    /// Returns the virtual time since the start of the run.
    #[must_use]
    pub fn now(&self) -> Duration {
        self.now
    }

    /// Advances the simulation by one tick.
    pub fn step(&mut self) {
        self.fabric.deliver_until(self.now);
        let clients = self.clients.values_mut();
        let nodes = self.nodes.values_mut().map(|node| &mut node.machine);
        let mut order: Vec<&mut Machine> =
            clients.chain(nodes).chain([&mut self.store_machine]).collect();
        order.shuffle(&mut self.rng);
        for machine in order {
            timeline::enter(&machine.name);
            machine.run(&self.fabric, self.tick);
        }
        timeline::leave();
        self.fabric.collect();
        self.now += self.tick;
    }

    /// Starts a process on a node's machine, unless it has one or its region is not in service.
    ///
    /// # Errors
    /// Fails if the node is not in the world or its runtime cannot be created.
    pub fn start(&mut self, id: &NodeId) -> anyhow::Result<()> {
        let incarnation = nodes::IncarnationOptions {
            world: Arc::clone(&self.world),
            seed: self.rng.random(),
            objects: self.objects.get(&id.region).cloned(),
        };
        let store = self.store_of(id.region)?;
        let node = self.nodes.get_mut(id).with_context(|| format!("no node {id}"))?;
        let store =
            datacenters::over_link(store, node.store_link.subscribe(), node.store_requests.clone());
        if node.machine.is_on() || self.world.region(id.region).is_none() {
            return Ok(());
        }
        self.fabric.set_disconnected(node.machine.ip, false);
        let main = nodes::main(
            Arc::clone(&self.resources),
            id.clone(),
            incarnation,
            store,
            Arc::clone(&node.slot),
        );
        node.machine.start(&self.fabric, main)?;
        Ok(())
    }

    /// Kills a node's process. If `disconnected` is set, its machine is powered off too and sends
    /// no TCP resets.
    pub fn kill(&mut self, id: &NodeId, disconnected: bool) {
        self.resources.set_open(id, false);
        let Some(node) = self.nodes.get_mut(id) else { return };
        if disconnected {
            self.fabric.set_disconnected(node.machine.ip, true);
        }
        let running = node.slot.lock().take();
        if let Some(running) = &running {
            running.mesh.crash();
        }
        node.machine.kill(&self.fabric);
    }

    /// Isolates a live node from all other nodes and clients, or reconnects it. It can still reach
    /// the store.
    pub fn set_isolated(&mut self, id: &NodeId, is_isolated: bool) {
        let Some(node) = self.nodes.get(id) else { return };
        if node.machine.is_on() {
            self.fabric.set_disconnected(node.machine.ip, is_isolated);
        }
    }

    /// Sets the state of a node's connection to the store. It survives a restart of the node.
    pub fn set_store_link(&self, id: &NodeId, link: StoreLink) {
        if let Some(node) = self.nodes.get(id) {
            node.store_link.send_replace(link);
        }
    }

    /// Returns the number of requests that a node's processes have made to the store.
    #[must_use]
    pub fn store_requests(&self, id: &NodeId) -> u64 {
        self.nodes.get(id).map_or(0, |node| node.store_requests.load(Ordering::Relaxed))
    }

    /// Returns a node's machine.
    pub fn machine(&mut self, id: &NodeId) -> Option<&mut Machine> {
        self.nodes.get_mut(id).map(|node| &mut node.machine)
    }

    /// Returns the machine that runs a region's clients.
    pub fn clients(&mut self, region: RegionId) -> Option<&mut Machine> {
        self.clients.get_mut(&region)
    }

    /// Starts the process that runs a region's clients.
    ///
    /// # Errors
    /// Fails if the region is not in the world or the runtime cannot be created.
    pub fn start_clients(&mut self, region: RegionId) -> anyhow::Result<()> {
        let machine = self.clients.get_mut(&region).context("the region is not in the world")?;
        Ok(machine.start(&self.fabric, async {})?)
    }

    /// Returns the node if it has finished starting and has not been killed.
    #[must_use]
    pub fn running(&self, id: &NodeId) -> Option<MutexGuard<'_, Option<RunningNode>>> {
        let node = self.nodes.get(id).filter(|node| node.machine.is_on())?;
        let slot = node.slot.lock();
        slot.is_some().then_some(slot)
    }

    /// Returns the nodes that have a process, running or paused.
    pub fn alive(&self) -> impl Iterator<Item = &NodeId> {
        self.nodes.iter().filter(|(_, node)| node.machine.is_on()).map(|(id, _)| id)
    }

    /// Returns the nodes of a region.
    #[must_use]
    pub fn nodes_of(&self, region: RegionId) -> Vec<NodeId> {
        self.nodes.keys().filter(|node| node.region == region).cloned().collect()
    }

    /// Returns the running cores, each with its mesh handle.
    pub fn cores(&self) -> impl Iterator<Item = (&NodeId, Mesh, Core)> {
        let running = self.nodes.iter().filter(|(_, node)| node.machine.is_running());
        running.filter_map(|(id, _)| match self.running(id)?.as_ref()? {
            RunningNode { mesh, service: NodeService::Core(core) } => {
                Some((id, mesh.clone(), core.clone()))
            }
            RunningNode { service: NodeService::Edge(_), .. } => None,
        })
    }

    /// Returns the highest number of tasks on any node, and that node.
    #[must_use]
    pub fn most_tasks(&self) -> Option<(usize, &NodeId)> {
        self.nodes.iter().map(|(id, node)| (node.machine.tasks(), id)).max()
    }

    /// Returns a region's store handle, whose operations run on the replicas' machine.
    ///
    /// # Errors
    /// Fails if the replicas' machine is not running.
    pub fn store_of(&self, region: RegionId) -> anyhow::Result<Arc<dyn Store>> {
        let runtime = self.store_machine.handle().context("the replicas are not running")?;
        Ok(datacenters::remote(region, self.store.store(region), runtime, self.mutation.clone()))
    }

    /// Kills all processes, so that their sockets are closed before the network is dropped.
    pub fn teardown(mut self) {
        let ids: Vec<NodeId> = self.nodes.keys().cloned().collect();
        for id in ids {
            self.kill(&id, false);
        }
        for machine in self.clients.values_mut().chain([&mut self.store_machine]) {
            machine.kill(&self.fabric);
        }
    }

    /// Returns the runtime of the replicas' machine, for reading them directly.
    #[must_use]
    pub fn store_runtime(&self) -> Option<tokio::runtime::Handle> {
        self.store_machine.handle()
    }
}

/// Returns the world when only its first `count` regions have been added.
pub(crate) fn with_first_regions(world: &World, count: usize) -> World {
    let mut world = world.clone();
    let absent = world.regions.split_off(count);
    for region in world.regions.iter_mut().filter(|it| it.state == RegionState::Joining) {
        region.state = RegionState::Active;
    }
    let leaving = world.regions.iter().find(|it| it.state == RegionState::Leaving);
    for zone in &mut world.zones {
        zone.regions.retain(|region| absent.iter().all(|it| it.id != *region));
        zone.standby = zone.standby.and(leaving.map(|it| it.id));
    }
    world
}

/// Applies the world's delays and loss rates to the network.
fn configure_links(world: &World, fabric: &mut Fabric) {
    for a in &world.regions {
        for b in world.regions.iter().filter(|b| b.id != a.id) {
            fabric.update_link(a.id, b.id, |link| {
                link.delay = world.delay(a.id, b.id);
                link.loss = world.loss(a.id, b.id);
            });
        }
    }
}
