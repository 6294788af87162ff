//! Records which nodes run which services, in each zone's table. Gossip forgets a dead node, so it
//! cannot distinguish a service that is down from one that was never enabled.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tasks::{Backoff, retry};
use wire::change::Stored;
use wire::command::Refusal;
use wire::service::NAMES;
use wire::{ErrorCode, NodeId, NodeRole, RegionId, TenantId, ZoneId};

use crate::context::ServiceContext;

const PREFIX: &str = "services/";
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

/// Records this node's services in the background. It writes only if they have changed.
pub(crate) fn register(context: &ServiceContext, services: &BTreeSet<String>) {
    for zone in context.world.zones_of(context.node.region) {
        let (table, key) = (context.zone_table(zone.id), format!("{PREFIX}{}", context.node));
        let entry = (!services.is_empty()).then(|| services.clone());
        context.tasks.spawn_until_stop("register services", async move {
            let write = || Box::pin(table.update(&key, |_| Ok(entry.clone())));
            // Cannot fail, because every error is retried.
            let _ = retry::forever(BACKOFF, |_: &Refusal| true, write).await;
        });
    }
}

/// Returns whether an entry of a zone's table records that a node runs this service.
#[must_use]
pub fn registers(entry: &Stored, service: &str) -> bool {
    let value = entry.value.as_deref().unwrap_or_default();
    entry.key.starts_with(PREFIX)
        && serde_json::from_slice::<BTreeSet<String>>(value).is_ok_and(|all| all.contains(service))
}

impl ServiceContext {
    /// Returns `home_unavailable` if a service is enabled in the region or, without one, anywhere in
    /// the tenant's zone. Use it after a call has returned `not_found`, which happens both if the
    /// service is disabled and if gossip has forgotten its dead nodes.
    pub async fn require_disabled(
        &self,
        service: &str,
        tenant: &TenantId,
        region: Option<RegionId>,
    ) -> Result<(), Refusal> {
        let Some(zone) = self.world.zone_of(tenant) else { return Ok(()) };
        let regions = region.map_or_else(|| zone.regions.clone(), |region| vec![region]);
        let nodes = Box::pin(Nodes::load(self, zone.id, &regions)).await?;
        if nodes.covering(service, Scope::Zone).is_empty() {
            return Ok(());
        }
        Err(Refusal::new(ErrorCode::HomeUnavailable, format!("the {service} service is down")))
    }
}

/// The extent of the state that the nodes of a service share.
#[derive(Clone, Copy)]
pub(crate) enum Scope {
    Zone,
    Region,
    Node,
}

/// The cores and workers of a zone.
#[derive(Default)]
pub(crate) struct Nodes {
    services: BTreeMap<NodeId, BTreeSet<String>>,
    /// Whether each member of the mesh is reachable.
    members: BTreeMap<NodeId, bool>,
}

impl Nodes {
    /// Returns the nodes in these regions of the zone.
    pub(crate) async fn load(
        context: &ServiceContext,
        zone: ZoneId,
        regions: &[RegionId],
    ) -> Result<Self, Refusal> {
        let (mut nodes, mesh) = (Self::default(), &context.mesh);
        for (key, services) in context.zone_table(zone).list(PREFIX).await? {
            nodes.services.extend(key[PREFIX.len()..].parse().map(|node: NodeId| (node, services)));
        }
        let peers = mesh.links().into_iter().map(|it| (it.peer, it.up || it.relayed_via.is_some()));
        nodes.members.extend(peers.chain([(context.node.clone(), true)]));
        // A node that has just started may not have registered yet.
        for node in nodes.members.keys().filter(|node| node.role != NodeRole::Edge) {
            let offered = NAMES.into_iter().filter(|name| mesh.offers(node, name) == Some(true));
            nodes.services.entry(node.clone()).or_default().extend(offered.map(String::from));
        }
        nodes.services.retain(|node, _| regions.contains(&node.region));
        Ok(nodes)
    }

    /// Returns one node for each copy of the service's state. If all nodes of a copy are down, one
    /// of them is still returned, so that the call fails.
    pub(crate) fn covering(&self, service: &str, scope: Scope) -> Vec<NodeId> {
        let running = self.services.iter().filter(|(_, services)| services.contains(service));
        let mut nodes: Vec<_> = running.map(|(node, _)| node.clone()).collect();
        nodes.sort_by_key(|node| std::cmp::Reverse(self.members.get(node)));
        let mut regions = BTreeSet::new();
        match scope {
            Scope::Zone => nodes.truncate(1),
            Scope::Region => nodes.retain(|node| regions.insert(node.region)),
            // A node that has left the mesh counts as replaced if its region has another one.
            Scope::Node => {
                nodes.retain(|it| regions.insert(it.region) || self.members.contains_key(it))
            }
        }
        nodes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_whose_nodes_are_down_is_not_skipped() {
        let mut nodes = Nodes::default();
        let [down, up, replaced, lost]: [NodeId; 4] =
            ["r1/core/1", "r1/core/2", "r1/core/3", "r2/worker/1"].map(|it| it.parse().unwrap());
        for node in [&down, &up, &replaced, &lost] {
            nodes.services.insert(node.clone(), ["search".to_owned()].into());
        }
        nodes.members.extend([(down.clone(), false), (up.clone(), true)]);
        assert_eq!(nodes.covering("search", Scope::Zone), std::slice::from_ref(&up));
        assert_eq!(nodes.covering("search", Scope::Region), [up.clone(), lost.clone()]);
        assert_eq!(nodes.covering("search", Scope::Node), [up, down, lost]);
        assert_eq!(nodes.covering("media", Scope::Region), []);
        nodes.members.clear();
        assert_eq!(nodes.covering("search", Scope::Zone).len(), 1);
    }
}
