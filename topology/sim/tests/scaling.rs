//! Counts the work of the busiest node while a region and its load grow in proportion, and
//! shows that the nodes of a region take over each other's reads and presence.
//!
//! This is a separate test binary with a single test, because fail points are global to the
//! process.

#![allow(clippy::unwrap_used)]

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use client::{Client, Event};
use hearth_sim::cluster::Cluster;
use hearth_sim::ledger::Ledger;
use hearth_sim::nodes::{NodeService, node_ip};
use hearth_sim::timeline::Timeline;
use hearth_sim::workload::{Phase, Workload, user};
use hearth_sim::{hooks, machine, observe};
use parking_lot::Mutex;
use rand::Rng as _;
use tokio::sync::watch;
use tokio::time::sleep;
use topology::World;
use wire::client::event::PresenceState;
use wire::client::request::PresenceChoice;
use wire::{ConversationId, NodeId, NodeRole, RegionId, TenantId, UserId};

const REGIONS: [&str; 3] = ["west", "middle", "east"];
const SHARDS_PER_CORE: usize = 4;
const PHONES_PER_EDGE: usize = 24;
const WATCHERS: usize = 60;
const CONTACTS: usize = 3;
const SEND_INTERVAL: Duration = Duration::from_secs(2);
const WINDOW: Duration = Duration::from_secs(10);

struct Simulation {
    cluster: Cluster,
    workloads: Vec<Workload>,
    phase: watch::Sender<Phase>,
}

/// Runs `test` on a mesh with `size` cores and as many edges in each region.
fn simulate<T: Send + 'static>(size: usize, test: fn(&mut Simulation, usize) -> T) -> T {
    let run = move || {
        hooks::begin(1);
        hooks::set_clocks(Duration::from_secs(1), machine::EPOCH);
        let mut simulation = Simulation::start(size);
        let result = test(&mut simulation, size);
        drop(simulation.workloads);
        simulation.cluster.teardown();
        hooks::end();
        result
    };
    std::thread::Builder::new().stack_size(16 << 20).spawn(run).unwrap().join().unwrap()
}

fn world(size: usize) -> World {
    let mut text = String::from("name = 'scaling'\n");
    for (name, id) in REGIONS.iter().zip(1..) {
        let place = format!("id = {id}\nname = '{name}'\nlat = 50\nlon = {}", id * 30);
        text += &format!("[[region]]\n{place}\ncores = {size}\nedges = {size}\n");
    }
    let shards = size * SHARDS_PER_CORE;
    text += &format!("[[zone]]\nid = 1\nname = 'all'\nregions = {REGIONS:?}\nshards = {shards}\n");
    World::parse(&format!(
        "{text}[[tenant]]\nname = 'demo'\nzone = 'all'\ndurability = 'multi-region'\n"
    ))
    .unwrap()
}

fn tenant() -> TenantId {
    TenantId::new("demo").unwrap()
}

impl Simulation {
    fn start(size: usize) -> Self {
        let world = Arc::new(world(size));
        let mut cluster = Cluster::new(&world, 1, Duration::from_millis(5), None).unwrap();
        let (phase, ledger) =
            (watch::Sender::new(Phase::Settle), Ledger::new(Timeline::new(false)));
        let mut workloads = Vec::new();
        for region in world.regions.iter().map(|region| region.id) {
            cluster.start_clients(region).unwrap();
            let (phase, flap) = (phase.subscribe(), watch::channel(None).1);
            let runtime = cluster.clients(region).unwrap().handle().unwrap();
            let _guard = runtime.enter();
            workloads.push(Workload::new(region, &cluster.resources, ledger.clone(), phase, flap));
        }
        world.nodes().iter().for_each(|node| cluster.start(node).unwrap());
        let mut simulation = Self { cluster, workloads, phase };
        simulation.run_until(|it| observe::unserved(&it.cluster).is_empty());
        simulation.run_for(WINDOW);
        simulation
    }

    fn run_for(&mut self, time: Duration) {
        let end = self.cluster.now() + time;
        while self.cluster.now() < end {
            self.cluster.step();
        }
    }

    fn run_until(&mut self, is_done: impl Fn(&Self) -> bool) {
        let deadline = self.cluster.now() + Duration::from_secs(120);
        while !is_done(self) {
            assert!(self.cluster.now() < deadline);
            self.run_for(Duration::from_millis(500));
        }
    }

    /// Runs a client in one of the regions, which take turns.
    fn spawn<F>(
        &mut self,
        turn: usize,
        client: impl FnOnce(Workload) -> F,
    ) -> tokio::task::JoinHandle<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let workload = self.workloads[turn % REGIONS.len()].clone();
        self.cluster.clients(workload.region).unwrap().handle().unwrap().spawn(client(workload))
    }

    /// Returns each node's mesh packets and store requests per second of the next window.
    fn rates(&mut self) -> Vec<(NodeId, [f64; 2])> {
        let totals = |cluster: &Cluster, node: &NodeId| {
            [cluster.fabric.datagrams(node_ip(node)), cluster.store_requests(node)]
        };
        let nodes = self.cluster.world.nodes();
        let before: Vec<_> = nodes.iter().map(|node| totals(&self.cluster, node)).collect();
        self.run_for(WINDOW);
        let rate = |(node, before): (NodeId, [u64; 2])| {
            let after = totals(&self.cluster, &node);
            (node, [0, 1].map(|n| (after[n] - before[n]) as f64 / WINDOW.as_secs_f64()))
        };
        nodes.into_iter().zip(before).map(rate).collect()
    }

    fn remembered(&self, node: &NodeId) -> f64 {
        match &self.cluster.running(node).unwrap().as_ref().unwrap().service {
            NodeService::Core(core) => core.remembered_heads() as f64,
            NodeService::Edge(edge) => edge.hub_users() as f64,
        }
    }
}

/// Watches the presence of its contacts anywhere in the world, writes to them, and reads history.
async fn phone(workload: Workload, n: usize, size: usize, ready: Arc<AtomicUsize>) {
    let name = |n| user(&format!("phone-{n}"));
    let phones = size * REGIONS.len() * PHONES_PER_EDGE;
    let contacts =
        [(); CONTACTS].map(|()| name((n + rand::rng().random_range(1..phones)) % phones));
    let edge = Arc::new(AtomicUsize::new(n / REGIONS.len() % size));
    let (client, mut events) =
        Client::connect(workload.options(&tenant(), &name(n), &edge, n as u64));
    tokio::spawn(async move { while events.next().await.is_some() {} });
    let mut conversations = Vec::new();
    for contact in &contacts {
        conversations
            .push(client.http().open_direct(contact.as_str()).await.unwrap().conversation_id);
    }
    client.watch_presence(contacts);
    ready.fetch_add(1, Ordering::Relaxed);
    workload.wait_for(Phase::Load).await;
    sleep(SEND_INTERVAL.mul_f64(rand::random())).await;
    let mut ticks = tokio::time::interval(SEND_INTERVAL);
    for id in conversations.into_iter().cycle() {
        ticks.tick().await;
        let ack = client.send(id, "hello").await.unwrap();
        assert!(client.http().history(id, None, None, 10).await.unwrap().head_seq >= ack.seq);
        ready.fetch_add(1, Ordering::Relaxed);
    }
}

const COUNTS: [&str; 7] = [
    "packets/s of a core, above idle",
    "packets/s of an edge, above idle",
    "store requests/s of a core",
    "heads that a core remembers",
    "users that an edge is the hub of",
    "packets/s of an idle core",
    "packets/s of an idle edge",
];

/// Returns the [`COUNTS`] of the busiest nodes.
fn measure(simulation: &mut Simulation, size: usize) -> [f64; COUNTS.len()] {
    let (phones, steps) = (size * REGIONS.len() * PHONES_PER_EDGE, Arc::new(AtomicUsize::new(0)));
    let start = |n| simulation.spawn(n, |workload| phone(workload, n, size, steps.clone()));
    let tasks: Vec<_> = (0..phones).map(start).collect();
    simulation.run_until(|_| steps.load(Ordering::Relaxed) == phones);
    simulation.run_for(WINDOW / 2);
    let idle = simulation.rates();
    simulation.phase.send_replace(Phase::Load);
    let busy = simulation.rates();
    assert!(steps.load(Ordering::Relaxed) > 5 * phones && !tasks.iter().any(|it| it.is_finished()));
    let mut most = [0.0; COUNTS.len()];
    for ((node, [packets, requests]), (_, [idle, _])) in busy.into_iter().zip(idle) {
        let (added, remembered) = (packets - idle, simulation.remembered(&node));
        let counts = match node.role {
            NodeRole::Core => [added, 0.0, requests, remembered, 0.0, idle, 0.0],
            _ => [0.0, added, 0.0, 0.0, remembered, 0.0, idle],
        };
        most.iter_mut().zip(counts).for_each(|(most, count)| *most = count.max(*most));
    }
    most
}

/// Sends to each conversation in the first region, and then reads it in the last, where no edge is
/// subscribed to it. Returns how many pages lack the new message.
async fn stale_pages(sender: Workload, reader: Workload, ids: Vec<ConversationId>) -> usize {
    let ann = user("ann");
    let (client, _events) =
        Client::connect(sender.options(&tenant(), &ann, &Arc::default(), rand::random()));
    let (http, mut stale) = (reader.http(&tenant(), &ann, 1), 0);
    for id in ids {
        let ack = client.send(id, "hello").await.unwrap();
        sleep(Duration::from_millis(500)).await;
        stale += usize::from(http.history(id, None, None, 10).await.unwrap().head_seq < ack.seq);
    }
    client.close().await;
    stale
}

/// Returns the number of stale pages while a core of the readers' region fails and returns.
fn read_across_a_failure(simulation: &mut Simulation, _: usize) -> usize {
    fn finish<T>(simulation: &mut Simulation, task: tokio::task::JoinHandle<T>) -> T {
        simulation.run_until(|_| task.is_finished());
        futures_util::FutureExt::now_or_never(task).unwrap().unwrap()
    }
    let creation = simulation.spawn(0, async |workload| {
        let (http, mut ids) = (workload.http(&tenant(), &user("ann"), 1), Vec::new());
        for contact in (0..16).map(|n| UserId::new(format!("contact-{n}")).unwrap()) {
            ids.push(http.open_direct(contact.as_str()).await.unwrap().conversation_id);
        }
        ids
    });
    let ids = finish(simulation, creation);
    let reader = simulation.workloads[2].clone();
    let nodes = simulation.cluster.nodes_of(RegionId(3));
    let core = nodes.iter().find(|node| node.role == NodeRole::Core).unwrap();
    let mut stale = 0;
    for round in 0..5 {
        match round {
            1 => simulation.cluster.kill(core, true),
            3 => simulation.cluster.start(core).unwrap(),
            _ => {}
        }
        let reads = simulation.spawn(0, |sender| stale_pages(sender, reader.clone(), ids.clone()));
        stale += finish(simulation, reads);
    }
    stale
}

/// Watches the next user, and records that user's states.
async fn watcher(workload: Workload, n: usize, states: Arc<Mutex<Vec<PresenceState>>>) {
    let [me, next] = [n, (n + 1) % WATCHERS].map(|n| user(&format!("phone-{n}")));
    // No client uses a region's first edge.
    let edge = Arc::new(AtomicUsize::new(1 + n % 2));
    let (client, mut events) = Client::connect(workload.options(&tenant(), &me, &edge, n as u64));
    let direct = client.http().open_direct(next.as_str()).await.unwrap().conversation_id;
    client.send(direct, "hello").await.unwrap();
    sleep(SEND_INTERVAL).await;
    let previous = format!("phone-{}", (n + WATCHERS - 1) % WATCHERS);
    let direct = client.http().open_direct(&previous).await.unwrap().conversation_id;
    client.send(direct, "hello").await.unwrap();
    client.watch_presence([next.clone()]);
    tokio::spawn(async move {
        while let Some(event) = events.next().await {
            if let Event::Presence(presence) = event
                && presence.user_id == next.as_str()
            {
                states.lock().push(presence.state);
            }
        }
    });
    workload.wait_for(Phase::Quiesce).await;
    client.set_presence(PresenceChoice::Away);
    std::future::pending().await
}

/// A hub's users stay online when it fails and returns, and their next change arrives.
fn watch_across_a_failure(simulation: &mut Simulation, _: usize) {
    let states = Arc::new(Mutex::new(Vec::new()));
    for n in 0..WATCHERS {
        simulation.spawn(n, |workload| watcher(workload, n, states.clone()));
    }
    simulation.run_for(WINDOW);
    let nodes = simulation.cluster.nodes_of(RegionId(1));
    let edge = nodes.iter().find(|node| node.role == NodeRole::Edge).unwrap();
    assert!((1.0..WATCHERS as f64 / 2.0).contains(&simulation.remembered(edge)));
    states.lock().clear();
    simulation.cluster.kill(edge, true);
    simulation.run_for(WINDOW * 2);
    simulation.cluster.start(edge).unwrap();
    simulation.run_for(WINDOW);
    simulation.phase.send_replace(Phase::Quiesce);
    simulation.run_for(WINDOW);
    assert_eq!(*states.lock(), [PresenceState::Away; WATCHERS]);
}

#[test]
#[ignore = "soak: scaling"]
fn more_nodes_share_the_work() {
    simulate(3, watch_across_a_failure);
    assert_eq!(simulate(2, read_across_a_failure), 0);
    let mutant = |simulation: &mut Simulation, size| {
        // A core starts with all origins, so an earlier mutation would have no effect.
        fail::cfg("new-origins-not-subscribed", "return").unwrap();
        read_across_a_failure(simulation, size)
    };
    assert_ne!(simulate(2, mutant), 0, "the mutant is not detected");
    fail::remove("new-origins-not-subscribed");

    let counts = [2, 8, 32].map(|size| simulate(size, measure));
    println!("{:36}{:>8}{:>8}{:>8}", "cores and edges in each region", 2, 8, 32);
    for (n, name) in COUNTS.iter().enumerate() {
        let [few, some, many] = counts.map(|it| it[n]);
        println!("{name:36}{few:8.0}{some:8.0}{many:8.0}");
    }
    for (n, name) in COUNTS.iter().enumerate().filter(|(_, name)| !name.contains("an idle")) {
        // Work that a node does for its whole region would grow 16-fold. Some growth remains: the
        // busiest of 96 nodes is further from the average, and fewer messages share a packet.
        assert!(counts[2][n] <= 3.0 * counts[0][n], "{name}");
    }
}
