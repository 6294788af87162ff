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
    pub(crate) part: PartPlan,
}

/// What it does, and what it needs for that.
#[allow(clippy::large_enum_variant, reason = "there is one a node")]
pub(crate) enum PartPlan {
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
    pub(crate) part: Part,
    /// The tasks of its services; an edge has none.
    services: Option<tasks::Tasks>,
}

/// What a node does.
#[derive(Clone)]
pub(crate) enum Part {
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
        let Plan { world, mesh: mut options, part } = plan;
        if let PartPlan::Core(core) | PartPlan::Worker(core) = &part {
            core.services.offer(&mut options.features);
        }
        let (id, net) = (options.node.clone(), Arc::clone(&options.net));
        let mesh = Mesh::start(options)?;
        let (part, services) = match part {
            PartPlan::Core(CorePlan { store, limits, services }) => {
                let (site, consumers) =
                    services.start(world.clone(), mesh.clone(), store.clone(), net).await?;
                let consumers = consumers.with(InboxNotifier::of_core());
                let options = CoreOptions::new(id.clone(), world, mesh.clone(), store, consumers);
                (Part::Core(Core::start(CoreOptions { limits, ..options })), Some(site.tasks))
            }
            PartPlan::Worker(CorePlan { store, services, .. }) => {
                let (site, consumers) = services.start(world, mesh.clone(), store, net).await?;
                (Part::Worker(Box::new(Worker::start(&site, &consumers))), Some(site.tasks))
            }
            PartPlan::Edge(EdgePlan { bind, edges, options }) => {
                let listener =
                    net.listen(bind).await.with_context(|| format!("cannot listen on {bind}"))?;
                let (node, edges) = (id.clone(), edges(&mesh));
                let context = EdgeContext { node, world, mesh: mesh.clone(), listener, edges };
                (Part::Edge(Edge::start(context, options)?), None)
            }
        };
        Ok(Self { id, mesh, part, services })
    }

    /// Gives its shards to others, or asks its sessions to leave, spread over `spread`. Resolves
    /// when that is through, which is never if nobody takes over; it runs on, with nothing to do.
    /// Dropped, it goes on refusing what is new.
    pub(crate) async fn drain(&self, spread: Duration) {
        self.mesh.set_draining(true);
        match &self.part {
            Part::Core(core) => core.drain().await,
            Part::Edge(edge) => edge.drain(spread).await,
            Part::Worker(worker) => worker.drain().await,
        }
    }

    /// Takes shards or sessions again.
    pub(crate) fn undrain(&self) {
        match &self.part {
            Part::Core(core) => core.undrain(),
            Part::Edge(edge) => edge.undrain(),
            Part::Worker(worker) => worker.undrain(),
        }
        self.mesh.set_draining(false);
    }

    /// Ends it in order; what has not ended after `wait` is dropped where it stands.
    pub(crate) async fn stop(&self, wait: Duration) {
        match &self.part {
            Part::Core(core) => core.stop(wait).await,
            Part::Edge(edge) => edge.stop(wait).await,
            // It ends with its services.
            Part::Worker(_) => {}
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
        match &self.part {
            Part::Core(_) | Part::Worker(_) => None,
            Part::Edge(edge) => Some(edge.status().sessions as u64),
        }
    }

    /// The shards that it serves.
    pub(crate) fn serves(&self) -> Vec<ShardStatus> {
        let Part::Core(core) = &self.part else { return Vec::new() };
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
        match &self.part {
            Part::Core(core) => {
                if self.is_held_dead() {
                    troubles.push("mesh: every other core holds this one for dead".to_owned());
                }
                let status = core.status();
                panicked.extend(&status.panicked);
                if !status.is_settled() {
                    troubles.push("shards are being claimed".to_owned());
                }
            }
            Part::Edge(edge) => panicked.extend(edge.status().panicked),
            Part::Worker(_) => {}
        }
        troubles.extend(panicked.into_iter().map(panic_trouble));
        troubles
    }
}

/// What `/readyz` says of a task that has panicked.
pub(crate) fn panic_trouble(task: &str) -> String {
    format!("task {task} has panicked; restart the node")
}
