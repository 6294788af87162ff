//! Requests from a service to edges.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use topology::ServeDecision;
use wire::command::Refusal;
use wire::stream::{NodeReply, NodeRequest, Purpose};
use wire::{ErrorCode, NodeId, NodeRole, TenantId, UserId, ZoneId};

use crate::context::ServiceContext;

/// Allows for Redis to rewrite its files.
const PURGE_TIMEOUT: Duration = Duration::from_secs(360);
const IDLE_TIME_TIMEOUT: Duration = Duration::from_secs(3);

impl ServiceContext {
    /// Removes a zone's erased users and cached history from the edges of this region and from
    /// their region cache. Idempotent.
    ///
    /// # Errors
    /// Fails if a live edge does not confirm, or if all edges of the region are down, because only
    /// an edge can reach Redis.
    pub async fn purge_edges(&self, zone: ZoneId) -> Result<(), Refusal> {
        let unavailable = |message: String| Refusal::new(ErrorCode::HomeUnavailable, message);
        let is_local =
            |node: &NodeId| node.role == NodeRole::Edge && node.region == self.node.region;
        let members = self.mesh.membership().borrow().clone();
        let edges: Vec<_> = members.nodes.keys().filter(|node| is_local(node)).collect();
        let has_edges =
            self.mesh.has_edge_pool() || self.mesh.links().iter().any(|link| is_local(&link.peer));
        if edges.is_empty() && has_edges {
            return Err(unavailable("no edge of this region is running".to_owned()));
        }
        // One at a time, because the edges share a Redis server that runs one rewrite at a time.
        for edge in edges {
            let request = Box::pin(self.request_cache_purge(edge, zone));
            let response = tokio::time::timeout(PURGE_TIMEOUT, request).await.ok().flatten();
            response.ok_or_else(|| unavailable(format!("{edge} did not purge its caches")))??;
        }
        Ok(())
    }

    /// Returns the time since the user last had an attended session, or `None` if no reachable
    /// edge remembers one. Sends a request to every edge that serves the tenant.
    pub async fn idle_ms(&self, tenant: &TenantId, user: &UserId) -> Option<u64> {
        let ask = |edge: NodeId| async move {
            let request =
                NodeRequest::IdleTime { rid: 1, tenant: tenant.clone(), user: user.clone() };
            let reply = Box::pin(self.request_edge(&edge, request));
            let reply = tokio::time::timeout(IDLE_TIME_TIMEOUT, reply).await.ok()??;
            if let NodeReply::IdleTime { idle_ms, .. } = reply { idle_ms } else { None }
        };
        let edges = self.serving_edges(tenant).into_keys();
        join_all(edges.map(ask)).await.into_iter().flatten().min()
    }

    /// Returns a value that changes when an edge of the tenant starts or stops, after which
    /// [`Self::idle_ms`] may be too high.
    #[must_use]
    pub fn edges_fingerprint(&self, tenant: &TenantId) -> u64 {
        self.serving_edges(tenant).into_values().fold(0, u64::wrapping_add)
    }

    /// Returns the live edges that serve a tenant, with their incarnations.
    fn serving_edges(&self, tenant: &TenantId) -> BTreeMap<NodeId, u64> {
        let Some(zone) = self.world.zone_of(tenant).map(|zone| zone.id) else {
            return BTreeMap::new();
        };
        let members = self.mesh.membership().borrow().clone();
        let edges = members.nodes.iter().filter(|(node, _)| {
            node.role == NodeRole::Edge
                && self.world.edge_serves(node.region, zone) == ServeDecision::Yes
        });
        edges.map(|(node, state)| (node.clone(), state.incarnation)).collect()
    }

    async fn request_cache_purge(
        &self,
        edge: &NodeId,
        zone: ZoneId,
    ) -> Option<Result<(), Refusal>> {
        let reply = self.request_edge(edge, NodeRequest::PurgeCaches { rid: 1, zone }).await?;
        if let NodeReply::Done { result, .. } = reply { Some(result) } else { None }
    }

    async fn request_edge(&self, edge: &NodeId, request: NodeRequest) -> Option<NodeReply> {
        let (mut sender, mut receiver) = self.mesh.open(edge, Purpose::Control).await.ok()?.split();
        sender.send(request.to_bytes()).await.ok()?;
        NodeReply::from_bytes(&receiver.recv().await.ok()??).ok()
    }
}
