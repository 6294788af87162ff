//! The identity, limits and runtime handles of an edge. They are fixed at startup and available to
//! every layer.

use std::sync::Arc;
use std::time::Instant;

use mesh::Mesh;
use tasks::Tasks;
use tokio_util::sync::CancellationToken;
use topology::World;
use wire::command::Refusal;
use wire::{ConversationId, ErrorCode, NodeId, RegionId, TenantId};

use crate::options::Limits;

/// The edges that clients may be sent to instead: region and URL, as far as known now. This edge
/// may be among them.
pub type EdgeUrls = Arc<dyn Fn() -> Vec<(RegionId, String)> + Send + Sync>;

pub(crate) struct Env {
    pub(crate) node: NodeId,
    pub(crate) region_name: String,
    pub(crate) world: Arc<World>,
    pub(crate) mesh: Mesh,
    pub(crate) public_url: String,
    pub(crate) edges: EdgeUrls,
    pub(crate) limits: Limits,
    /// Supervises every task of this edge.
    pub(crate) tasks: Tasks,
    /// Cancelled when the edge stops.
    pub(crate) stop: CancellationToken,
    pub(crate) started: Instant,
}

impl Env {
    /// Milliseconds on this edge's own clock, never 0.
    pub(crate) fn now_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX).saturating_add(1)
    }

    /// Whether a conversation that a user has named can belong to their tenant. An id that
    /// fails here is never asked of a home.
    ///
    /// # Errors
    /// `not_found`, as for everything that is not in the tenant.
    pub(crate) fn check_conversation(
        &self,
        tenant: &TenantId,
        conversation: &ConversationId,
    ) -> Result<(), Refusal> {
        let zone = self.world.tenancy(tenant).map(|tenant| tenant.zone);
        let fits = zone == Some(conversation.shard.zone)
            && self.world.has_shard(&conversation.shard)
            && conversation.kind.is_chat();
        if fits { Ok(()) } else { Err(Refusal::new(ErrorCode::NotFound, "no such conversation")) }
    }
}
