//! Calls [`Handler::forget`] and [`Handler::purge`] on the services of a zone. Only the zone's cores
//! and workers may make these calls. A service that is down fails the call; it is never skipped.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use shard_client::calls;
use topology::World;
use wire::command::Refusal;
use wire::service::{ACCOUNTS, CallHead, NAMES};
use wire::{Era, ErrorCode, NodeId, NodeRole, RegionId, TenantId, ZoneId};

use crate::call::{Call, Forget, Forgotten, Handler, Reply, Target, bad_request};
use crate::context::ServiceContext;
use crate::nodes::{Nodes, Scope};
use crate::table::Table;

/// The operation that carries both calls. It never reaches [`Handler::call`].
pub(crate) const OPERATION: &str = "node.maintain";
/// The service whose indexes are derived from the log, and are therefore purged after it.
const SEARCH: &str = "search";
/// The services that store everything in tables, which any of their nodes can change.
const TABLES_ONLY: [&str; 3] = ["push", "hooks", "moderation"];
const REPLY_BYTES_MAX: usize = 64 << 20;

/// Some services have not finished. The others have, and the call may be repeated.
#[derive(Debug, thiserror::Error)]
#[error("{refusal}")]
pub struct Unfinished {
    /// The regions of the nodes that failed. Empty if no node was called.
    pub regions: BTreeSet<RegionId>,
    /// The first error.
    pub refusal: Refusal,
}

impl From<Refusal> for Unfinished {
    fn from(refusal: Refusal) -> Self {
        Self { regions: BTreeSet::new(), refusal }
    }
}

impl From<Unfinished> for Refusal {
    fn from(unfinished: Unfinished) -> Self {
        unfinished.refusal
    }
}

#[derive(Serialize, Deserialize)]
enum Request {
    Forget(Forget),
    ForgetTenant(TenantId),
    Purge(ZoneId),
    CopyFiles(ZoneId),
}

impl ServiceContext {
    /// Makes all services in all regions of the tenant's zone forget the target. Idempotent.
    pub async fn forget(
        &self,
        tenant: &TenantId,
        target: &Target,
        erasure_id: &str,
    ) -> Result<Forgotten, Unfinished> {
        let zone = self.world.zone_of(tenant).ok_or_else(|| bad_request("no such tenant"))?;
        let nodes = Box::pin(Nodes::load(self, zone.id, &zone.regions)).await?;
        let services = NAMES.map(|name| {
            let scope = if TABLES_ONLY.contains(&name) { Scope::Zone } else { Scope::Region };
            (name, nodes.covering(name, scope))
        });
        let mut services = services.to_vec();
        // Only the nodes of the simulator lack this service.
        if self.mesh.offers(&self.node, ACCOUNTS) == Some(true) {
            services.push((ACCOUNTS, vec![self.node.clone()]));
        }
        let (tenant, target, erasure_id) = (tenant.clone(), target.clone(), erasure_id.to_owned());
        let request = Request::Forget(Forget { tenant, zone: zone.id, target, erasure_id });
        self.call_all(&services, &request).await
    }

    /// Calls [`Handler::forget_tenant`] in every region of the tenant's zone. Idempotent.
    pub async fn forget_tenant(&self, tenant: &TenantId) -> Result<(), Unfinished> {
        let zone = self.world.zone_of(tenant).ok_or_else(|| bad_request("no such tenant"))?;
        let nodes = Box::pin(Nodes::load(self, zone.id, &zone.regions)).await?;
        let services = NAMES.map(|name| (name, nodes.covering(name, Scope::Region)));
        self.call_all(&services, &Request::ForgetTenant(tenant.clone())).await.map(drop)
    }

    /// Purges this region's services, except for search. This deletes table entries, so it must
    /// precede the purge of the store.
    pub async fn purge_services(&self, zone: ZoneId) -> Result<(), Refusal> {
        let nodes = Box::pin(Nodes::load(self, zone, &[self.node.region])).await?;
        let mut services = NAMES.map(|name| (name, nodes.covering(name, Scope::Region))).to_vec();
        services.retain(|(name, _)| *name != SEARCH);
        self.call_all(&services, &Request::Purge(zone)).await?;
        Ok(())
    }

    /// Returns the file that exists while the services directory is an older copy that has not been
    /// purged again.
    #[must_use]
    pub fn older_copy_marker(&self) -> std::path::PathBuf {
        self.dir.with_file_name(store::embedded::OLDER_COPY)
    }

    /// Returns the zone's era, which each restore and each accepted loss raises.
    pub async fn era(&self, zone: ZoneId) -> Result<Era, Refusal> {
        let last = store::restore::last(&*self.store, zone).await;
        let last =
            last.map_err(|error| Refusal::new(ErrorCode::HomeUnavailable, error.to_string()))?;
        Ok(last.era)
    }

    /// Purges this region's search indexes. This may rebuild them, so the logs must be trimmed
    /// first.
    pub async fn purge_indexes(&self, zone: ZoneId) -> Result<(), Refusal> {
        let nodes = Box::pin(Nodes::load(self, zone, &[self.node.region])).await?;
        self.call_all(&[(SEARCH, nodes.covering(SEARCH, Scope::Node))], &Request::Purge(zone))
            .await?;
        Ok(())
    }

    /// Calls [`Handler::copy_files`] in every region of the zone. A leaving region is first, so that
    /// the others make a second copy of what they receive from it.
    pub async fn copy_files(&self, zone: &topology::Zone) -> Result<(), Refusal> {
        let regions: Vec<RegionId> =
            zone.standby.into_iter().chain(zone.active_regions()).collect();
        for region in regions {
            let nodes = Box::pin(Nodes::load(self, zone.id, &[region])).await?;
            let services = NAMES.map(|name| (name, nodes.covering(name, Scope::Region)));
            self.call_all(&services, &Request::CopyFiles(zone.id)).await?;
        }
        Ok(())
    }

    /// Returns whether any report that an erasure has kept is still open.
    pub async fn keeps_reports(
        &self,
        tenant: &TenantId,
        erasure_id: &str,
    ) -> Result<bool, Refusal> {
        Ok(!self.kept_reports(tenant, erasure_id).page::<bool>("", None, 1).await?.is_empty())
    }

    /// Returns the table whose keys are the ids of the open reports that an erasure has kept.
    #[must_use]
    pub fn kept_reports(&self, tenant: &TenantId, erasure_id: &str) -> Table {
        self.table(tenant, &format!("kept-reports/{erasure_id}"))
    }

    async fn call_all(
        &self,
        services: &[(&str, Vec<NodeId>)],
        request: &Request,
    ) -> Result<Forgotten, Unfinished> {
        let mut running = Vec::new();
        for (name, nodes) in services {
            for node in nodes {
                running.push(async move { (name, node, self.call_one(name, node, request).await) });
            }
        }
        let (mut all, mut unfinished) = (Forgotten::default(), None::<Unfinished>);
        for (name, node, result) in join_all(running).await {
            match result {
                Ok(forgotten) => {
                    all.kept.extend(forgotten.kept);
                    all.conversations.extend(forgotten.conversations);
                }
                Err(refusal) => {
                    let message = format!("{name} on {node}: {}", refusal.message);
                    let first = unfinished.get_or_insert(Refusal { message, ..refusal }.into());
                    first.regions.insert(node.region);
                }
            }
        }
        unfinished.map_or(Ok(all), Err)
    }

    async fn call_one(
        &self,
        service: &str,
        node: &NodeId,
        request: &Request,
    ) -> Result<Forgotten, Refusal> {
        let head = CallHead::new(service, OPERATION, shard_client::system_actor().tenant);
        let body = calls::body(serde_json::to_vec(request).map_err(bad_request)?);
        let mut response = Box::pin(calls::call_node(&self.mesh, node, head, body)).await?;
        serde_json::from_slice(&calls::read(&mut response.body, REPLY_BYTES_MAX).await?)
            .map_err(|_| Refusal::new(ErrorCode::Internal, "failed to decode the reply"))
    }
}

/// Handles [`OPERATION`].
pub(crate) async fn serve(
    context: &ServiceContext,
    handler: &dyn Handler,
    peer: &NodeId,
    mut call: Call,
) -> Result<Reply, Refusal> {
    let request: Request = call.json().await?;
    if ![peer, &context.node].iter().all(|node| is_authorized(&context.world, node, &request)) {
        return Err(Refusal::new(
            ErrorCode::Forbidden,
            "only the zone's cores and workers may do this",
        ));
    }
    let forgotten = match request {
        Request::Forget(request) => handler.forget(&request).await?,
        Request::ForgetTenant(tenant) => {
            handler.forget_tenant(&tenant).await.map(|()| Forgotten::default())?
        }
        Request::Purge(zone) => handler.purge(zone).await.map(|()| Forgotten::default())?,
        Request::CopyFiles(zone) => {
            handler.copy_files(zone).await.map(|()| Forgotten::default())?
        }
    };
    Ok(Reply::json(200, &forgotten))
}

fn is_authorized(world: &World, node: &NodeId, request: &Request) -> bool {
    let zone = match request {
        Request::Forget(it) => world.zone_of(&it.tenant).filter(|zone| zone.id == it.zone),
        Request::ForgetTenant(tenant) => world.zone_of(tenant),
        Request::Purge(zone) | Request::CopyFiles(zone) => world.zone(*zone),
    };
    node.role != NodeRole::Edge && zone.is_some_and(|zone| zone.regions.contains(&node.region))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edges_and_nodes_outside_the_zone_can_neither_forget_nor_purge() {
        let world = World::default_world();
        let [pinned, global] = ["eu", "global"].map(|it| world.zone_by_name(it).unwrap().id);
        let forget = |zone| {
            let (tenant, target) =
                ("demo-eu".parse().unwrap(), Target::User("ann".parse().unwrap()));
            Request::Forget(Forget { tenant, zone, target, erasure_id: String::new() })
        };
        let authorized = |request: Request| {
            ["r1/core/1", "r1/worker/1", "r1/edge/1", "r2/core/1"]
                .map(|node| is_authorized(&world, &node.parse().unwrap(), &request))
        };
        assert_eq!(authorized(forget(pinned)), [true, true, false, false]);
        assert_eq!(authorized(Request::Purge(pinned)), [true, true, false, false]);
        assert_eq!(authorized(forget(global)), [false; 4]);
    }
}
