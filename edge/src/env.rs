//! The identity, limits and runtime handles of an edge. They are available to every layer.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use conversation::rights::users_may;
use mesh::Mesh;
use parking_lot::RwLock;
use tasks::Tasks;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use topology::World;
use wire::command::{Actor, Refusal, UserCommand};
use wire::service::STORED_LISTS;
use wire::{ConversationId, ErrorCode, NodeId, NodeRole, RegionId, Restore, TenantId, ZoneId};

use crate::options::Limits;
use crate::send_metrics::SendMetrics;

/// Returns the region and URL of each known edge that clients can be redirected to. The list may
/// include this edge. Its URL appears more than once if other edges serve behind the same load
/// balancer. While no core is reachable, it must include the edges that seem to be down.
pub type EdgeUrls = Arc<dyn Fn() -> Vec<(RegionId, String)> + Send + Sync>;

/// Translates the URL of an edge into the `host:port` of its MQTT listener.
pub type MqttAddress = Arc<dyn Fn(&str) -> Option<String> + Send + Sync>;

pub(crate) struct Env {
    pub(crate) node: NodeId,
    pub(crate) region_name: String,
    pub(crate) world: Arc<World>,
    pub(crate) mesh: Mesh,
    pub(crate) public_url: String,
    pub(crate) edges: EdgeUrls,
    pub(crate) configured_edges: EdgeUrls,
    pub(crate) limits: Limits,
    pub(crate) sends: Arc<SendMetrics>,
    /// Supervises every task of this edge.
    pub(crate) tasks: Tasks,
    /// Cancelled when the edge stops.
    pub(crate) stop: CancellationToken,
    pub(crate) started: Instant,
    /// Whether no core has been reachable for a while.
    pub(crate) is_isolated: AtomicBool,
    /// The last restore of each zone, as reported in the responses to watches.
    pub(crate) restores: watch::Sender<HashMap<ZoneId, Restore>>,
    /// The conversations whose erasure is in its grace period.
    pub(crate) read_only: RwLock<HashMap<TenantId, HashSet<ConversationId>>>,
}

impl Env {
    pub(crate) fn is_isolated(&self) -> bool {
        self.is_isolated.load(Ordering::Relaxed)
    }

    /// Returns the last restore of a tenant's zone, or `None` until an owner has reported it.
    pub(crate) fn restore_of(&self, tenant: &TenantId) -> Option<Restore> {
        let zone = self.world.tenancy(tenant)?.zone;
        self.restores.borrow().get(&zone).copied()
    }

    /// Returns whether the nodes of a tenant's zone are known to run without the layer of services,
    /// as they do in the simulator. Nobody can then be erased or suspended.
    pub(crate) fn lacks_stored_lists(&self, tenant: &TenantId) -> bool {
        let Some(zone) = self.world.zone_of(tenant) else { return true };
        let peers = self.mesh.links().into_iter().map(|link| link.peer);
        let nodes =
            peers.filter(|it| it.role != NodeRole::Edge && zone.regions.contains(&it.region));
        nodes.filter_map(|node| self.mesh.offers(&node, STORED_LISTS)).max() == Some(false)
    }

    /// Returns whether a conversation's erasure is in its grace period.
    pub(crate) fn is_read_only(&self, tenant: &TenantId, id: &ConversationId) -> bool {
        self.read_only.read().get(tenant).is_some_and(|all| all.contains(id))
    }

    /// Checks a client's command against the tenant's `users_may`.
    pub(crate) fn check_users_may(
        &self,
        actor: &Actor,
        command: &UserCommand,
    ) -> Result<(), Refusal> {
        users_may::check_command(self.world.users_may(actor), &actor.user, command)
    }

    /// Records an owner's report, and returns whether it is new.
    pub(crate) fn record_restore(&self, zone: ZoneId, restore: Restore) -> bool {
        self.restores.send_if_modified(|restores| {
            let is_new = restores.get(&zone).is_none_or(|known| known.era < restore.era);
            restores.extend(is_new.then_some((zone, restore)));
            is_new
        })
    }

    /// Returns milliseconds on this edge's monotonic clock. The value is never 0.
    pub(crate) fn now_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX).saturating_add(1)
    }

    /// Checks that a conversation ID from a user can belong to their tenant. An ID that fails this
    /// check never reaches a home.
    ///
    /// # Errors
    /// `not_found`, like every other resource outside the tenant.
    pub(crate) fn check_conversation(
        &self,
        tenant: &TenantId,
        conversation: &ConversationId,
    ) -> Result<(), Refusal> {
        let zone = self.world.tenancy(tenant).map(|tenant| tenant.zone);
        let is_valid = zone == Some(conversation.shard.zone)
            && self.world.has_shard(&conversation.shard)
            && conversation.kind.is_chat();
        if is_valid {
            Ok(())
        } else {
            Err(Refusal::new(ErrorCode::NotFound, "no such conversation"))
        }
    }
}
