//! Requests from a service to the edges of its region.

use std::time::Duration;

use wire::command::Refusal;
use wire::stream::{NodeReply, NodeRequest, Purpose};
use wire::{ErrorCode, NodeId, NodeRole, ZoneId};

use crate::context::ServiceContext;

/// Allows for Redis to rewrite its files.
const PURGE_TIMEOUT: Duration = Duration::from_secs(360);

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
        if edges.is_empty() && self.mesh.links().iter().any(|link| is_local(&link.peer)) {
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

    async fn request_cache_purge(
        &self,
        edge: &NodeId,
        zone: ZoneId,
    ) -> Option<Result<(), Refusal>> {
        let (mut sender, mut receiver) = self.mesh.open(edge, Purpose::Control).await.ok()?.split();
        sender.send(NodeRequest::PurgeCaches { rid: 1, zone }.to_bytes()).await.ok()?;
        let reply = NodeReply::from_bytes(&receiver.recv().await.ok()??).ok()?;
        if let NodeReply::Done { result, .. } = reply { Some(result) } else { None }
    }
}
