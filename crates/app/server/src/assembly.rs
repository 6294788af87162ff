//! Builds a node of any role: its mesh endpoint, and the core, edge or worker on top of it. The
//! same code serves a node with its own process ([`crate::node_process`]) and one that shares a
//! process with the whole mesh ([`crate::local_mesh`]).

mod commands;
#[cfg(test)]
mod cost;
#[cfg(test)]
mod tests;
mod verifier;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Context as _;
use control_api::ShardStatus;
use core_region::{Core, CoreOptions, CoreStatus, InboxNotifier, Stall};
use edge::{Edge, EdgeContext, EdgeOptions, EdgeUrls, MqttAddress, MqttListener};
use mesh::{Mesh, MeshOptions};
use service::{ServiceContext, Worker};
use store::Store;
use tokio::runtime::Handle;
use topology::World;
pub(crate) use verifier::{fetch, verifier};
use wire::{NodeId, NodeRole, ShardId};

use crate::services::Services;

/// Timeout for leaving the mesh.
const LEAVE_WAIT: Duration = Duration::from_secs(1);

/// The `/readyz` reason of an edge or worker that cannot reach any core.
pub(crate) const NO_CORE: &str = "mesh: no core is up";

/// The inputs for starting a node.
pub(crate) struct Plan {
    pub(crate) world: Arc<World>,
    pub(crate) mesh: MeshOptions,
    pub(crate) component: ComponentPlan,
}

/// The node's role and the inputs for that role.
#[allow(clippy::large_enum_variant, reason = "only one value exists per node")]
pub(crate) enum ComponentPlan {
    Core(CorePlan),
    Edge(EdgePlan),
    /// A worker ignores the plan's limits.
    Worker(CorePlan),
}

/// The inputs for starting a core or a worker.
pub(crate) struct CorePlan {
    pub(crate) mesh_id: topology::MeshId,
    pub(crate) founding: Arc<dyn service::FoundingRecord>,
    /// The store, as accessed from the node's region.
    pub(crate) store: Arc<dyn Store>,
    pub(crate) limits: core_region::Limits,
    pub(crate) services: Services,
}

/// The inputs for starting an edge.
pub(crate) struct EdgePlan {
    pub(crate) bind: SocketAddr,
    /// The address of the MQTT listener, and the lookup of those of other edges.
    pub(crate) mqtt: Option<(SocketAddr, MqttAddress)>,
    /// Builds the lookup of live edges to which clients can be redirected.
    pub(crate) edges: Box<dyn FnOnce(&Mesh) -> EdgeUrls + Send>,
    pub(crate) options: EdgeOptions,
}

/// A handle to a running node. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) mesh: Mesh,
    pub(crate) component: Component,
    /// The context of the node's services. `None` for an edge.
    pub(crate) services: Option<ServiceContext>,
    pub(crate) runtime: Handle,
}

/// The role-specific part of a node.
#[derive(Clone)]
pub(crate) enum Component {
    Core(Core),
    Edge(Edge),
    Worker(Box<Worker>),
}

impl Node {
    /// Starts the node on the current runtime.
    ///
    /// # Errors
    /// Fails if a socket cannot be bound or a certificate is rejected.
    pub(crate) async fn start(plan: Plan) -> anyhow::Result<Self> {
        let Plan { world, mesh: mut options, mut component } = plan;
        if let ComponentPlan::Core(core) | ComponentPlan::Worker(core) = &mut component {
            core.services.advertise(&mut options.offers);
        }
        let (id, net) = (options.node.clone(), Arc::clone(&options.net));
        let mesh = Mesh::start(options)?;
        if let ComponentPlan::Core(core) | ComponentPlan::Worker(core) = &mut component {
            let client = service::ServiceClient::new(world.clone(), mesh.clone());
            let cached_bytes = core.limits.cached_cold_bytes();
            let store = compliance::cold::through_mesh(core.store.clone(), client, cached_bytes);
            core.store = store::metered(store);
        }
        let (component, services) = match component {
            ComponentPlan::Core(CorePlan { mesh_id, founding, store, limits, services }) => {
                let (service_context, consumers) = services
                    .start(world.clone(), mesh_id, founding, mesh.clone(), store.clone(), net)
                    .await?;
                let consumers = consumers
                    .with(InboxNotifier::factory())
                    .with(service::groups::GroupLister::factory(service_context.clone()));
                let options = CoreOptions::new(id.clone(), world, mesh.clone(), store, consumers);
                (
                    Component::Core(Core::start(CoreOptions { limits, ..options })),
                    Some(service_context),
                )
            }
            ComponentPlan::Worker(CorePlan { mesh_id, founding, store, services, .. }) => {
                let (service_context, consumers) =
                    services.start(world, mesh_id, founding, mesh.clone(), store, net).await?;
                (
                    Component::Worker(Box::new(Worker::start(&service_context, &consumers))),
                    Some(service_context),
                )
            }
            ComponentPlan::Edge(EdgePlan { bind, mqtt, edges, options }) => {
                let net = &net;
                let listen = |bind| async move {
                    net.listen(bind).await.with_context(|| format!("cannot listen on {bind}"))
                };
                let listener = listen(bind).await?;
                let mqtt = match mqtt {
                    Some((bind, address_of)) => {
                        Some(MqttListener { socket: listen(bind).await?, address_of })
                    }
                    None => None,
                };
                let (node, edges) = (id.clone(), edges(&mesh));
                let context =
                    EdgeContext { node, world, mesh: mesh.clone(), listener, mqtt, edges };
                (Component::Edge(Edge::start(context, options)?), None)
            }
        };
        Ok(Self { id, mesh, component, services, runtime: Handle::current() })
    }

    /// Hands the node's shards over to other nodes, or closes its sessions gradually over `spread`.
    ///
    /// Resolves when the drain is complete, which may be never if no other node takes over. The
    /// node keeps running afterwards. If the future is dropped, the node continues to reject new
    /// work.
    pub(crate) async fn drain(&self, spread: Duration) {
        self.mesh.set_draining(true);
        match &self.component {
            Component::Core(core) => core.drain().await,
            Component::Edge(edge) => edge.drain(spread).await,
            Component::Worker(worker) => worker.drain().await,
        }
    }

    /// Resumes accepting shards or sessions.
    pub(crate) fn undrain(&self) {
        match &self.component {
            Component::Core(core) => core.undrain(),
            Component::Edge(edge) => edge.undrain(),
            Component::Worker(worker) => worker.undrain(),
        }
        self.mesh.set_draining(false);
    }

    /// Shuts the node down gracefully. Tasks that are still running after `wait` are aborted.
    pub(crate) async fn stop(&self, wait: Duration) {
        match &self.component {
            Component::Core(core) => core.stop(wait).await,
            Component::Edge(edge) => edge.stop(wait).await,
            // A worker stops with its services.
            Component::Worker(_) => {}
        }
        if let Some(services) = &self.services {
            services.tasks.stop(wait).await;
        }
        self.mesh.shutdown(LEAVE_WAIT).await;
    }

    /// Returns the number of other nodes that this node considers alive.
    pub(crate) fn peers_up(&self) -> usize {
        self.mesh.membership().borrow().nodes.len().saturating_sub(1)
    }

    /// Returns whether the node may still have to repeat erasures after a restore, or to read the jumps
    /// of the clock.
    pub(crate) fn is_restoring(&self) -> bool {
        self.services.as_ref().is_some_and(|services| {
            let mut zones = services.world.zones_of(self.id.region);
            services.is_restoring.load(Ordering::Relaxed)
                || !zones.all(|zone| self.mesh.wall_clock().has_timeline(zone.id))
        })
    }

    /// Returns whether the node is a core that has given up its shards because it cannot commit.
    pub(crate) fn has_stepped_down(&self) -> bool {
        matches!(&self.component, Component::Core(core) if core.status().stepped_down.is_some())
    }

    /// Returns the number of open sessions, or `None` if the node is not an edge.
    pub(crate) fn sessions(&self) -> Option<u64> {
        match &self.component {
            Component::Core(_) | Component::Worker(_) => None,
            Component::Edge(edge) => Some(edge.status().sessions as u64),
        }
    }

    /// Returns the shards that this node serves.
    pub(crate) fn served_shards(&self) -> Vec<ShardStatus> {
        let Component::Core(core) = &self.component else { return Vec::new() };
        let status = core.status();
        let served = status.serving().map(|shard| ShardStatus {
            shard: shard.shard.to_string(),
            node: self.id.to_string(),
            epoch: shard.epoch,
            committed: shard.committed.checked_sub(1),
            forks: shard.forks,
        });
        served.collect()
    }

    /// Returns whether all other live cores have recently declared this node dead.
    fn is_declared_dead(&self) -> bool {
        let reporters = self.mesh.declared_dead_by();
        let membership = self.mesh.membership();
        let members = membership.borrow();
        let mut others = members
            .nodes
            .keys()
            .filter(|node| node.role == NodeRole::Core && **node != self.id)
            .peekable();
        others.peek().is_some() && others.all(|node| reporters.contains(node))
    }

    /// Describes each shard that this core should serve, but whose log is damaged.
    pub(crate) fn damaged_shards(&self) -> Vec<String> {
        let Component::Core(core) = &self.component else { return Vec::new() };
        let describe = |status: core_region::ShardStatus| {
            let (shard, damage) = (status.shard, status.damage?);
            Some(format!("shard {shard}: {damage}; see docs/runbooks/shards-unavailable.md"))
        };
        core.status().shards.into_iter().filter_map(describe).collect()
    }

    /// Returns the reasons why the node is not ready, based on its own state.
    pub(crate) fn problems(&self) -> Vec<String> {
        let mut panicked = self.mesh.panicked();
        panicked.extend(self.services.iter().flat_map(|services| services.tasks.panicked()));
        let mut problems = Vec::new();
        if let Some(reason) = self.mesh.superseded_reason() {
            problems.push(format!("mesh: every other node rejects this one: {reason}"));
        }
        match &self.component {
            Component::Core(core) => {
                if self.is_declared_dead() {
                    problems.push("mesh: every other core considers this one dead".to_owned());
                }
                let status = core.status();
                panicked.extend(&status.panicked);
                problems.extend(self.damaged_shards());
                problems.extend(stall_problems(&status));
                if !status.is_settled() {
                    problems.push("shards are being claimed".to_owned());
                }
            }
            Component::Edge(edge) => {
                let status = edge.status();
                panicked.extend(status.panicked);
                if edge.is_isolated() {
                    problems.push(NO_CORE.to_owned());
                }
                if !status.accepting {
                    problems.push("the edge cannot accept connections".to_owned());
                }
            }
            Component::Worker(_) => {}
        }
        problems.extend(panicked.into_iter().map(panic_problem));
        problems
    }
}

/// Returns the shards whose writes have stalled for long enough to be reported.
pub(crate) fn stalled_shards(status: &CoreStatus) -> impl Iterator<Item = (ShardId, Stall)> {
    // The duration lags by up to two seconds, so every stall of ten seconds is reported.
    const REPORTED_AFTER: Duration = Duration::from_secs(8);
    let stalls = status.shards.iter().filter_map(|it| Some((it.shard, it.stall?)));
    stalls.filter(|(_, stall)| stall.duration >= REPORTED_AFTER)
}

/// Returns the `/readyz` reasons of a core that has stepped down or whose writes have stalled.
fn stall_problems(status: &CoreStatus) -> impl Iterator<Item = String> {
    let stepped_down = status.stepped_down.map(|shard| {
        format!("writes to shard {shard} stalled, so this core has stepped down until they succeed")
    });
    let longest = stalled_shards(status).max_by_key(|(_, stall)| stall.duration);
    let stalled = longest.map(|(shard, stall)| {
        let count = stalled_shards(status).count();
        format!("writes have stalled on {count} of this core's shards: {shard} is {stall}")
    });
    let problems = stepped_down.into_iter().chain(stalled);
    problems.map(|problem| format!("{problem}; see docs/runbooks/writes-stalled.md"))
}

/// Returns the `/readyz` reason for a task that has panicked.
pub(crate) fn panic_problem(task: &str) -> String {
    format!("task {task} has panicked; restart the node")
}
