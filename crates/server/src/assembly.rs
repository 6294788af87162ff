//! One node, of any kind, put together the same way whether it has a process of its own
//! ([`crate::node_process`]) or shares one with the whole mesh ([`crate::local_mesh`]): its place in the
//! mesh, and the core, edge or worker on it.

mod commands;
mod verifier;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use control_api::ShardStatus;
use core_region::{Core, CoreOptions, InboxNotifier};
use edge::{Edge, EdgeContext, EdgeOptions, EdgeUrls};
use mesh::{Mesh, MeshOptions};
use service::Worker;
use store::Store;
use topology::World;
pub(crate) use verifier::{fetch, verifier};
use wire::{NodeId, NodeRole};

use crate::services::Services;

/// Leaving the mesh may take so long.
const LEAVE_WAIT: Duration = Duration::from_secs(1);

/// What a node is made of.
pub(crate) struct Plan {
    pub(crate) world: Arc<World>,
    pub(crate) mesh: MeshOptions,
    pub(crate) component: ComponentPlan,
}

/// What it does, and what it needs for that.
#[allow(clippy::large_enum_variant, reason = "there is one a node")]
pub(crate) enum ComponentPlan {
    Core(CorePlan),
    Edge(EdgePlan),
    /// It has no use for the limits.
    Worker(CorePlan),
}

/// What a core needs.
pub(crate) struct CorePlan {
    /// Its region's view of the store.
    pub(crate) store: Arc<dyn Store>,
    pub(crate) limits: core_region::Limits,
    pub(crate) services: Services,
}

/// What an edge needs.
pub(crate) struct EdgePlan {
    pub(crate) bind: SocketAddr,
    /// The edges that clients may be sent to, given who lives.
    pub(crate) edges: Box<dyn FnOnce(&Mesh) -> EdgeUrls + Send>,
    pub(crate) options: EdgeOptions,
}

/// A running node; cheap to clone.
#[derive(Clone)]
pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) mesh: Mesh,
    pub(crate) component: Component,
    /// The tasks of its services; an edge has none.
    services: Option<tasks::Tasks>,
}

/// What a node does.
#[derive(Clone)]
pub(crate) enum Component {
    Core(Core),
    Edge(Edge),
    Worker(Box<Worker>),
}

impl Node {
    /// Starts it inside the current runtime.
    ///
    /// # Errors
    /// When a socket cannot be bound or a certificate is refused.
    pub(crate) async fn start(plan: Plan) -> anyhow::Result<Self> {
        let Plan { world, mesh: mut options, component } = plan;
        if let ComponentPlan::Core(core) | ComponentPlan::Worker(core) = &component {
            core.services.offer(&mut options.features);
        }
        let (id, net) = (options.node.clone(), Arc::clone(&options.net));
        let mesh = Mesh::start(options)?;
        let (component, services) = match component {
            ComponentPlan::Core(CorePlan { store, limits, services }) => {
                let (site, consumers) =
                    services.start(world.clone(), mesh.clone(), store.clone(), net).await?;
                let consumers = consumers.with(InboxNotifier::of_core());
                let options = CoreOptions::new(id.clone(), world, mesh.clone(), store, consumers);
                (Component::Core(Core::start(CoreOptions { limits, ..options })), Some(site.tasks))
            }
            ComponentPlan::Worker(CorePlan { store, services, .. }) => {
                let (site, consumers) = services.start(world, mesh.clone(), store, net).await?;
                (Component::Worker(Box::new(Worker::start(&site, &consumers))), Some(site.tasks))
            }
            ComponentPlan::Edge(EdgePlan { bind, edges, options }) => {
                let listener =
                    net.listen(bind).await.with_context(|| format!("cannot listen on {bind}"))?;
                let (node, edges) = (id.clone(), edges(&mesh));
                let context = EdgeContext { node, world, mesh: mesh.clone(), listener, edges };
                (Component::Edge(Edge::start(context, options)?), None)
            }
        };
        Ok(Self { id, mesh, component, services })
    }

    /// Gives its shards to others, or asks its sessions to leave, spread over `spread`. Resolves
    /// when that is through, which is never if nobody takes over; it runs on, with nothing to do.
    /// Dropped, it goes on refusing what is new.
    pub(crate) async fn drain(&self, spread: Duration) {
        self.mesh.set_draining(true);
        match &self.component {
            Component::Core(core) => core.drain().await,
            Component::Edge(edge) => edge.drain(spread).await,
            Component::Worker(worker) => worker.drain().await,
        }
    }

    /// Takes shards or sessions again.
    pub(crate) fn undrain(&self) {
        match &self.component {
            Component::Core(core) => core.undrain(),
            Component::Edge(edge) => edge.undrain(),
            Component::Worker(worker) => worker.undrain(),
        }
        self.mesh.set_draining(false);
    }

    /// Ends it in order; what has not ended after `wait` is dropped where it stands.
    pub(crate) async fn stop(&self, wait: Duration) {
        match &self.component {
            Component::Core(core) => core.stop(wait).await,
            Component::Edge(edge) => edge.stop(wait).await,
            // It ends with its services.
            Component::Worker(_) => {}
        }
        if let Some(services) = &self.services {
            services.stop(wait).await;
        }
        self.mesh.shutdown(LEAVE_WAIT).await;
    }

    /// How many other nodes it sees alive.
    pub(crate) fn peers_up(&self) -> usize {
        self.mesh.membership().borrow().nodes.len().saturating_sub(1)
    }

    /// Open sessions; for edges.
    pub(crate) fn sessions(&self) -> Option<u64> {
        match &self.component {
            Component::Core(_) | Component::Worker(_) => None,
            Component::Edge(edge) => Some(edge.status().sessions as u64),
        }
    }

    /// The shards that it serves.
    pub(crate) fn serves(&self) -> Vec<ShardStatus> {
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

    /// Whether all cores that this one sees have lately said that it is dead.
    fn is_held_dead(&self) -> bool {
        let says_so = self.mesh.held_dead_by();
        let membership = self.mesh.membership();
        let living = membership.borrow();
        let mut others = living
            .nodes
            .keys()
            .filter(|node| node.role == NodeRole::Core && **node != self.id)
            .peekable();
        others.peek().is_some() && others.all(|node| says_so.contains(node))
    }

    /// Why it should get no work, as far as it knows by itself.
    pub(crate) fn troubles(&self) -> Vec<String> {
        let mut panicked = self.mesh.panicked();
        panicked.extend(self.services.iter().flat_map(tasks::Tasks::panicked));
        let mut troubles = Vec::new();
        if let Some(why) = self.mesh.outlived() {
            troubles.push(format!("mesh: every other node refuses this one: {why}"));
        }
        match &self.component {
            Component::Core(core) => {
                if self.is_held_dead() {
                    troubles.push("mesh: every other core holds this one for dead".to_owned());
                }
                let status = core.status();
                panicked.extend(&status.panicked);
                if !status.is_settled() {
                    troubles.push("shards are being claimed".to_owned());
                }
            }
            Component::Edge(edge) => panicked.extend(edge.status().panicked),
            Component::Worker(_) => {}
        }
        troubles.extend(panicked.into_iter().map(panic_trouble));
        troubles
    }
}

/// What `/readyz` says of a task that has panicked.
pub(crate) fn panic_trouble(task: &str) -> String {
    format!("task {task} has panicked; restart the node")
}
