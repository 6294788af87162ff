//! The simulated clients, their conversations and their shared state. Each region's clients run on
//! a separate machine.
//!
//! | Module | Purpose |
//! |---|---|
//! | [`population`] | Generates the users and plans their conversations |
//! | [`setup`] | Creates the conversations over HTTP |
//! | [`writer`] | An SDK client that sends, retries, reconnects and switches edges |
//! | [`watcher`] | A client without the SDK that detects protocol errors of edges |
//! | [`operations`] | Changes members and reads history |
//! | [`amendments`] | Edits, deletes and reacts to messages |
//! | [`agreements`] | Renames groups and pins messages |
//! | [`erasures`] | Erases users and checks that nothing of them remains |
//! | [`external_ids`] | Creates groups by external ID from two regions at once |
//! | [`forks`] | Makes scripted requests on both sides of a fork |
//! | [`mls`] | Races MLS commits and claims key packages |
//! | [`probes`] | Provokes rejections and requests without effect |

pub mod agreements;
pub mod amendments;
pub mod erasures;
pub mod external_ids;
pub mod forks;
pub mod mls;
pub mod operations;
pub mod population;
pub mod probes;
mod requests;
pub mod setup;
pub mod watcher;
pub mod writer;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::Context as _;
use client::{Endpoints, Http, TokenError, Tokens};
use tokio::sync::watch;
use tokio::time::Instant;
use topology::{ServeDecision, World};
use wire::{ConversationId, DeviceId, NodeRole, RegionId, TenantId, UserId};

use crate::backend::Backend;
use crate::ledger::Ledger;
use crate::net::SimNet;
use crate::nodes::NodeResources;
use crate::observe::millis;

/// Lifetime of a token. It can be short, because each connection requests a new one.
const TOKEN_TTL_S: u64 = 15 * 60;

/// The phase of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Clients connect.
    Settle,
    /// Clients send messages.
    Load,
    /// Clients stop sending new messages and wait for outstanding acks.
    Quiesce,
}

/// A conversation that has been created.
#[derive(Clone, Debug)]
pub struct SimConversation {
    pub id: ConversationId,
    pub tenant: TenantId,
    pub members: Vec<UserId>,
    /// The creator, who is also the owner of a group.
    pub owner: UserId,
    /// Whether this is a group. Only groups have membership changes.
    pub is_group: bool,
}

/// The state shared by one region's clients. Cheap to clone.
#[derive(Clone)]
pub struct Workload {
    pub region: RegionId,
    pub world: Arc<World>,
    /// The ledger of the run.
    pub ledger: Ledger,
    /// The current phase.
    pub phase: watch::Receiver<Phase>,
    /// Interval in milliseconds at which each client reconnects, or `None` to stay connected.
    pub flap: watch::Receiver<Option<u64>>,
    resources: Arc<NodeResources>,
    started: Instant,
}

impl Workload {
    /// Creates the shared state. Call this on the clients' machine at the start of the run.
    #[must_use]
    pub fn new(
        region: RegionId,
        resources: &Arc<NodeResources>,
        ledger: Ledger,
        phase: watch::Receiver<Phase>,
        flap: watch::Receiver<Option<u64>>,
    ) -> Self {
        let world = Arc::clone(&resources.world);
        Self {
            region,
            world,
            ledger,
            phase,
            flap,
            resources: Arc::clone(resources),
            started: Instant::now(),
        }
    }

    /// Returns the virtual milliseconds since the start of the run.
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        millis(self.started.elapsed())
    }

    /// Returns the URLs of the edges that may serve this tenant, nearest region first.
    #[must_use]
    pub fn edges(&self, tenant: &TenantId) -> Vec<String> {
        let Some(zone) = self.world.tenant(tenant).map(|tenant| tenant.zone) else {
            return Vec::new();
        };
        let serving: Vec<RegionId> = self.world.regions.iter().map(|region| region.id).collect();
        let mut regions = self.world.nearest_first(self.region, &serving);
        regions.retain(|region| self.world.edge_serves(*region, zone) == ServeDecision::Yes);
        // Prefer regions inside the zone, and points of presence.
        regions.sort_by_key(|region| {
            !self.world.zone(zone).is_some_and(|zone| zone.regions.contains(region))
                && !self.world.is_point_of_presence(*region)
        });
        let nodes = regions
            .iter()
            .filter_map(|region| self.world.region(*region))
            .flat_map(|region| region.nodes());
        nodes
            .filter(|node| node.role == NodeRole::Edge)
            .map(|node| self.resources.edge_url(&node))
            .collect()
    }

    /// Returns [`Self::edges`] as SDK endpoints, rotated left by the current value of `rotation`.
    #[must_use]
    pub fn rotated_edges(
        &self,
        tenant: &TenantId,
        rotation: &Arc<AtomicUsize>,
    ) -> Arc<dyn Endpoints> {
        let (workload, tenant, rotation) = (self.clone(), tenant.clone(), Arc::clone(rotation));
        Arc::new(move || {
            let mut edges = workload.edges(&tenant);
            let offset = rotation.load(Ordering::Relaxed) % edges.len().max(1);
            edges.rotate_left(offset);
            std::future::ready(edges)
        })
    }

    /// Issues a token, as the tenant's identity provider would.
    #[must_use]
    pub fn token(&self, tenant: &TenantId, user: &UserId, device: &DeviceId) -> String {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        self.resources.issuer.issue(tenant, user, Some(device), TOKEN_TTL_S, millis(now))
    }

    /// Like [`Self::token`], for a user with roles in the tenant.
    #[must_use]
    pub fn token_with_roles(&self, tenant: &TenantId, user: &UserId, roles: &[String]) -> String {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        if let Some(backend) = self.resources.backend.as_ref().filter(|_| user.is_app()) {
            return backend.token(TOKEN_TTL_S, millis(now));
        }
        self.resources.issuer.issue_with_roles(tenant, user, None, roles, TOKEN_TTL_S, millis(now))
    }

    pub(crate) fn backend(&self) -> anyhow::Result<&Backend> {
        self.resources.backend.as_deref().context("the world lacks the backend's tenant")
    }

    /// Returns a token source for the SDK that issues a new token for each connection.
    #[must_use]
    pub fn tokens(&self, tenant: &TenantId, user: &UserId, device: &DeviceId) -> Arc<dyn Tokens> {
        let (workload, tenant, user, device) =
            (self.clone(), tenant.clone(), user.clone(), device.clone());
        Arc::new(move || {
            std::future::ready(Ok::<_, TokenError>(workload.token(&tenant, &user, &device)))
        })
    }

    /// Returns the options for this user's SDK client, with its random choices seeded by `seed`.
    #[must_use]
    pub fn options(
        &self,
        tenant: &TenantId,
        user: &UserId,
        rotation: &Arc<AtomicUsize>,
        seed: u64,
    ) -> client::Options {
        let tokens = self.tokens(tenant, user, &device());
        let options =
            client::Options::new(Arc::new(SimNet), self.rotated_edges(tenant, rotation), tokens);
        client::Options { seed: Some(seed), discovery: false, ..options }
    }

    /// Returns an HTTP client for this user that tries the nearest edge first.
    #[must_use]
    pub fn http(&self, tenant: &TenantId, user: &UserId, seed: u64) -> Http {
        Http::new(&self.options(tenant, user, &Arc::default(), seed))
    }

    /// Waits until the run reaches `target` or a later phase.
    pub async fn wait_for(&self, target: Phase) {
        // This cannot fail, because the run that holds the sender outlives its clients.
        let _ = self.phase.clone().wait_for(|phase| *phase >= target).await;
    }
}

/// Returns the device ID that all simulated users have.
#[must_use]
pub fn device() -> DeviceId {
    DeviceId::new("phone-1").expect("the ID is short and ASCII")
}

/// Returns the user ID for `name`. Names are built from region and tenant names, so they fit the
/// length limit.
#[must_use]
pub fn user(name: &str) -> UserId {
    UserId::new(name).expect("the name is within the length limit")
}

/// Returns the marker that appears in every message of the tenant's zone and nowhere else.
#[must_use]
pub fn marker(world: &World, tenant: &TenantId) -> String {
    let zone = world.zone_of(tenant).map(|zone| zone.name.clone()).unwrap_or_default();
    format!("only-in-{zone}:")
}
