//! Starts and ends faults in a [`Cluster`].

mod region_change;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::FutureExt as _;
use store::simulated::{Crash, ReplicaFaults};
use tokio::sync::watch;
use topology::World;
use wire::{NodeId, RegionId};

use crate::cluster::Cluster;
use crate::datacenters::StoreLink;
use crate::fault::{CutDirection, CutTraffic, Fault};
use crate::mutant::Mutant;
use crate::nodes::NodeService;

/// Period over which a draining edge redirects its sessions.
const DRAIN_WINDOW: Duration = Duration::from_secs(2);
/// Timeout for each step of a graceful shutdown.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval at which an unfinished failover or failback command is retried on the next core.
const COMMAND_RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Delay between starting one node and stopping the next in a rolling restart.
const RESTART_GRACE: Duration = Duration::from_secs(2);

/// Interval at which a [`Fault::FalseGossip`] node sends false gossip.
const FALSE_GOSSIP_INTERVAL: Duration = Duration::from_millis(200);

/// The state of the active faults.
pub struct Injector {
    flaps: BTreeMap<RegionId, watch::Sender<Option<u64>>>,
    replica_faults: BTreeMap<RegionId, ReplicaFaults>,
    /// Number of active partitions per link. They may overlap, and the last one to end heals the
    /// link.
    mesh_cuts: BTreeMap<(RegionId, RegionId), u32>,
    store_cuts: BTreeMap<(RegionId, RegionId), u32>,
    rolling: Option<Rolling>,
    changes: region_change::Changes,
    commands: Vec<FailoverCommand>,
    false_gossipers: Vec<NodeId>,
    last_false_gossip: Duration,
}

/// A pending admin command to fail a region over or back.
struct FailoverCommand {
    region: RegionId,
    is_failover: bool,
    due: Duration,
    attempts: usize,
    is_done: Arc<AtomicBool>,
}

struct Rolling {
    remaining: VecDeque<NodeId>,
    current: Option<(NodeId, Stage)>,
}

enum Stage {
    Stopping { since: Duration, is_done: Arc<AtomicBool> },
    Started { since: Duration },
}

impl Injector {
    /// Creates an injector. `flaps` sets the reconnect interval of each region's clients.
    #[must_use]
    pub fn new(
        flaps: BTreeMap<RegionId, watch::Sender<Option<u64>>>,
        mutant: Option<Mutant>,
    ) -> Self {
        let (mesh_cuts, store_cuts) = (BTreeMap::new(), BTreeMap::new());
        Self {
            flaps,
            replica_faults: BTreeMap::new(),
            mesh_cuts,
            store_cuts,
            rolling: None,
            changes: region_change::Changes::new(mutant),
            commands: Vec::new(),
            false_gossipers: Vec::new(),
            last_false_gossip: Duration::ZERO,
        }
    }

    /// Starts a fault.
    ///
    /// # Errors
    /// Fails if the fault names a node or region that is not in the world.
    pub fn begin(&mut self, cluster: &mut Cluster, fault: &Fault) -> anyhow::Result<()> {
        match fault {
            Fault::Kill { node } => cluster.kill(node, false),
            Fault::PowerLoss { node } => cluster.kill(node, true),
            Fault::Pause { node } => pause(cluster, node, true),
            Fault::Clock { node, rate, jump_ms } => {
                if let Some(machine) = cluster.machine(node) {
                    machine.set_clock(*rate, *jump_ms);
                }
            }
            Fault::Isolate { node } => cluster.set_isolated(node, true),
            Fault::NoStore { node } => cluster.set_store_link(node, StoreLink::Down),
            Fault::SlowStore { node, delay_ms, above_bytes } => {
                let (delay, above_bytes) = (Duration::from_millis(*delay_ms), *above_bytes);
                cluster.set_store_link(node, StoreLink::Slow { delay, above_bytes });
            }
            Fault::FalseGossip { node } => self.false_gossipers.push(node.clone()),
            Fault::Drain { node } => drain(cluster, std::slice::from_ref(node)),
            Fault::DrainRegion { region } => drain(cluster, &cluster.nodes_of(*region)),
            Fault::LoseRegion { region } => {
                for node in cluster.nodes_of(*region) {
                    cluster.kill(&node, false);
                }
                cluster.store.crash(*region, Crash::Process);
            }
            Fault::FailOver { region } => self.queue_command(cluster, *region, true),
            Fault::ChangeRegion { region, direction } => self.changes.queue(*region, *direction),
            Fault::Cut { a, b, direction, traffic } => {
                for link in directions(*a, *b, *direction) {
                    self.cut(cluster, link, *traffic, true);
                }
            }
            Fault::Loss { a, b, share } => {
                update_both_links(cluster, *a, *b, |link, _| link.loss = *share)
            }
            Fault::Delay { a, b, extra_ms } => {
                delay(cluster, *a, *b, Duration::from_millis(*extra_ms))
            }
            Fault::ReplicaDown { region, power_loss } => {
                cluster
                    .store
                    .crash(*region, if *power_loss { Crash::Machine } else { Crash::Process });
            }
            Fault::SlowDisk { .. } | Fault::LateWrites { .. } | Fault::Diverge { .. } => {
                self.set_replica_fault(cluster, fault, true)
            }
            Fault::Flap { region, every_ms } => self.flap(*region, Some(*every_ms)),
            Fault::RollingRestart => {
                let remaining = cluster.alive().cloned().collect();
                self.rolling = Some(Rolling { remaining, current: None });
            }
        }
        Ok(())
    }

    /// Ends a fault.
    ///
    /// # Errors
    /// Fails if a node cannot be restarted.
    pub fn end(&mut self, cluster: &mut Cluster, fault: &Fault) -> anyhow::Result<()> {
        match fault {
            Fault::Kill { node } | Fault::PowerLoss { node } => cluster.start(node)?,
            Fault::Pause { node } => pause(cluster, node, false),
            Fault::Clock { node, .. } => {
                if let Some(machine) = cluster.machine(node) {
                    machine.set_clock(1.0, 0);
                }
            }
            Fault::Isolate { node } => cluster.set_isolated(node, false),
            Fault::NoStore { node } | Fault::SlowStore { node, .. } => {
                cluster.set_store_link(node, StoreLink::Up)
            }
            Fault::FalseGossip { node } => self.false_gossipers.retain(|liar| liar != node),
            Fault::Drain { node } => undrain(cluster, std::slice::from_ref(node)),
            Fault::DrainRegion { region } => undrain(cluster, &cluster.nodes_of(*region)),
            Fault::LoseRegion { region } => {
                cluster.store.restart(*region);
                for node in cluster.nodes_of(*region) {
                    cluster.start(&node)?;
                }
            }
            Fault::FailOver { region } => self.queue_command(cluster, *region, false),
            Fault::Cut { a, b, direction, traffic } => {
                for link in directions(*a, *b, *direction) {
                    self.cut(cluster, link, *traffic, false);
                }
            }
            Fault::Loss { a, b, .. } => {
                update_both_links(cluster, *a, *b, |link, world| link.loss = world.loss(*a, *b))
            }
            Fault::Delay { a, b, .. } => delay(cluster, *a, *b, Duration::ZERO),
            Fault::ReplicaDown { region, .. } => cluster.store.restart(*region),
            Fault::SlowDisk { .. } | Fault::LateWrites { .. } | Fault::Diverge { .. } => {
                self.set_replica_fault(cluster, fault, false)
            }
            Fault::Flap { region, .. } => self.flap(*region, None),
            // These end when their last step is done.
            Fault::RollingRestart | Fault::ChangeRegion { .. } => {}
        }
        Ok(())
    }

    /// Advances the faults that span several steps. Call this at every step.
    ///
    /// # Errors
    /// Fails if a node cannot be restarted.
    pub fn advance(&mut self, cluster: &mut Cluster) -> anyhow::Result<()> {
        self.send_commands(cluster);
        self.send_false_gossip(cluster);
        self.advance_change(cluster)?;
        let Some(rolling) = &mut self.rolling else { return Ok(()) };
        match rolling.current.take() {
            None => match rolling.remaining.pop_front() {
                Some(node) => {
                    let is_done = stop(cluster, &node);
                    rolling.current =
                        Some((node, Stage::Stopping { since: cluster.now(), is_done }));
                }
                None => self.rolling = None,
            },
            Some((node, Stage::Stopping { since, is_done })) => {
                if is_done.load(Ordering::Relaxed) || cluster.now() > since + 3 * STOP_TIMEOUT {
                    cluster.kill(&node, false);
                    cluster.start(&node)?;
                    rolling.current = Some((node, Stage::Started { since: cluster.now() }));
                } else {
                    rolling.current = Some((node, Stage::Stopping { since, is_done }));
                }
            }
            Some((node, Stage::Started { since })) => {
                if cluster.now() < since + RESTART_GRACE {
                    rolling.current = Some((node, Stage::Started { since }));
                }
            }
        }
        Ok(())
    }

    /// Returns whether a rolling restart or an admin command is still in progress.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        self.rolling.is_some() || !self.commands.is_empty() || self.unfinished_step().is_some()
    }

    /// Queues a failover or failback command, replacing any earlier command for the region.
    fn queue_command(&mut self, cluster: &Cluster, region: RegionId, is_failover: bool) {
        self.commands.retain(|command| command.region != region);
        self.commands.push(FailoverCommand {
            region,
            is_failover,
            due: cluster.now(),
            attempts: 0,
            is_done: Arc::default(),
        });
    }

    fn send_false_gossip(&mut self, cluster: &Cluster) {
        if self.false_gossipers.is_empty()
            || cluster.now() < self.last_false_gossip + FALSE_GOSSIP_INTERVAL
        {
            return;
        }
        self.last_false_gossip = cluster.now();
        for node in &self.false_gossipers {
            with_node(cluster, node, |mesh, _| mesh.send_false_gossip());
        }
    }

    fn send_commands(&mut self, cluster: &mut Cluster) {
        self.commands.retain(|command| !command.is_done.load(Ordering::Relaxed));
        let now = cluster.now();
        for command in self.commands.iter_mut().filter(|command| command.due <= now) {
            command.due = now + COMMAND_RETRY_INTERVAL;
            let cores: Vec<NodeId> = cluster.cores().map(|(node, ..)| node.clone()).collect();
            let in_other_region = |node: &&NodeId| node.region != command.region;
            let others: Vec<&NodeId> = cores.iter().filter(in_other_region).collect();
            let Some(index) = command.attempts.checked_rem(others.len()) else { continue };
            command.attempts += 1;
            let (region, is_failover, is_done) =
                (command.region, command.is_failover, Arc::clone(&command.is_done));
            spawn(cluster, others[index], |_, service| async move {
                let NodeService::Core(core) = service else { return };
                let result = if is_failover {
                    core.fail_over(region, true).await
                } else {
                    core.fail_back(region).await
                };
                match result {
                    Ok(_) => is_done.store(true, Ordering::Relaxed),
                    Err(error) => {
                        tracing::info!(region = region.0, is_failover, %error, "failover or failback command did not complete, retrying")
                    }
                }
            });
        }
    }

    fn cut(
        &mut self,
        cluster: &mut Cluster,
        (from, to): (RegionId, RegionId),
        traffic: CutTraffic,
        is_cut: bool,
    ) {
        let count = |cuts: &mut BTreeMap<(RegionId, RegionId), u32>| {
            let cuts = cuts.entry((from, to)).or_default();
            *cuts = if is_cut { *cuts + 1 } else { cuts.saturating_sub(1) };
            *cuts > 0
        };
        if traffic != CutTraffic::Store {
            let is_cut = count(&mut self.mesh_cuts);
            cluster.fabric.update_link(from, to, |link| link.is_cut = is_cut);
        }
        if traffic != CutTraffic::Mesh {
            if count(&mut self.store_cuts) {
                cluster.store.cut_one_way(from, to);
            } else {
                cluster.store.heal_one_way(from, to);
            }
        }
    }

    fn set_replica_fault(&mut self, cluster: &Cluster, fault: &Fault, is_active: bool) {
        let (Fault::SlowDisk { region, .. }
        | Fault::LateWrites { region, .. }
        | Fault::Diverge { region, .. }) = fault
        else {
            return;
        };
        let faults = self.replica_faults.entry(*region).or_default();
        match fault {
            Fault::SlowDisk { sync_ms, .. } => {
                faults.sync = is_active.then(|| Duration::from_millis(*sync_ms))
            }
            Fault::LateWrites { share, delay_ms, .. } => {
                faults.late_rate = if is_active { *share } else { 0.0 };
                faults.late_by = Duration::from_millis(*delay_ms);
            }
            Fault::Diverge { share, .. } => faults.loss_rate = if is_active { *share } else { 0.0 },
            _ => {}
        }
        cluster.store.set_replica_faults(*region, faults.clone());
    }

    fn flap(&self, region: RegionId, every_ms: Option<u64>) {
        if let Some(flap) = self.flaps.get(&region) {
            flap.send_replace(every_ms);
        }
    }
}

fn directions(a: RegionId, b: RegionId, direction: CutDirection) -> Vec<(RegionId, RegionId)> {
    match direction {
        CutDirection::Both => vec![(a, b), (b, a)],
        CutDirection::AToB => vec![(a, b)],
    }
}

fn update_both_links(
    cluster: &mut Cluster,
    a: RegionId,
    b: RegionId,
    change: impl Fn(&mut crate::fabric::LinkState, &World),
) {
    let world = Arc::clone(&cluster.resources.world);
    for (from, to) in [(a, b), (b, a)] {
        cluster.fabric.update_link(from, to, |link| change(link, &world));
    }
}

fn delay(cluster: &mut Cluster, a: RegionId, b: RegionId, extra: Duration) {
    update_both_links(cluster, a, b, |link, world| link.delay = world.delay(a, b) + extra);
    let delay = cluster.resources.world.delay(a, b) + extra;
    cluster.store.set_delay(a, b, delay);
    cluster.store.set_delay(b, a, delay);
}

fn pause(cluster: &mut Cluster, node: &NodeId, is_paused: bool) {
    if let Some(machine) = cluster.machine(node) {
        machine.set_paused(is_paused);
    }
}

/// Drains `nodes`. All are marked as draining first, so that none hands over to another of them.
fn drain(cluster: &mut Cluster, nodes: &[NodeId]) {
    for node in nodes {
        cluster.resources.set_open(node, false);
        with_node(cluster, node, |mesh, _| mesh.set_draining(true));
    }
    for node in nodes {
        spawn(cluster, node, |_, service| async move {
            match service {
                NodeService::Core(core) => core.drain().await,
                NodeService::Edge(edge) => edge.drain(DRAIN_WINDOW).await,
            }
        });
    }
}

fn undrain(cluster: &mut Cluster, nodes: &[NodeId]) {
    for node in nodes {
        let is_alive = with_node(cluster, node, |mesh, _| mesh.set_draining(false));
        // A paused node runs the drain and undrain tasks in order when it resumes.
        spawn(cluster, node, |_, service| async move {
            match service {
                NodeService::Core(core) => core.undrain(),
                NodeService::Edge(edge) => edge.undrain(),
            }
        });
        cluster.resources.set_open(node, is_alive.is_some());
    }
}

/// Shuts a process down gracefully. The returned flag is set when the shutdown is complete.
fn stop(cluster: &mut Cluster, node: &NodeId) -> Arc<AtomicBool> {
    cluster.resources.set_open(node, false);
    let is_done = Arc::new(AtomicBool::new(false));
    let done = Arc::clone(&is_done);
    let spawned = spawn(cluster, node, |mesh, service| async move {
        mesh.set_draining(true);
        match service {
            NodeService::Core(core) => {
                // Shards that are not taken over in time are released, which loses no data.
                let _ = tokio::time::timeout(STOP_TIMEOUT, core.drain()).await;
                core.stop(STOP_TIMEOUT).await;
            }
            NodeService::Edge(edge) => {
                let _ = tokio::time::timeout(STOP_TIMEOUT, edge.drain(DRAIN_WINDOW)).await;
                edge.stop(STOP_TIMEOUT).await;
            }
        }
        mesh.shutdown(Duration::from_secs(1)).await;
        done.store(true, Ordering::Relaxed);
    });
    if spawned.is_none() {
        is_done.store(true, Ordering::Relaxed);
    }
    is_done
}

fn with_node<T>(
    cluster: &Cluster,
    node: &NodeId,
    action: impl FnOnce(&mesh::Mesh, &NodeService) -> T,
) -> Option<T> {
    let slot = cluster.running(node)?;
    slot.as_ref().map(|running| action(&running.mesh, &running.service))
}

fn spawn<F>(
    cluster: &mut Cluster,
    node: &NodeId,
    task: impl FnOnce(mesh::Mesh, NodeService) -> F,
) -> Option<()>
where
    F: Future<Output = ()> + Send + 'static,
{
    let (mesh, service) =
        with_node(cluster, node, |mesh, service| (mesh.clone(), service.clone()))?;
    let handle = cluster.machine(node)?.handle()?;
    handle.spawn(task(mesh, service).boxed());
    Some(())
}
