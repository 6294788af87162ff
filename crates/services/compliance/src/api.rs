//! Passes each call to the module that its operation names, such as `erasure.create`.

use std::collections::BTreeSet;
use std::sync::Arc;

use boxed_async::boxed_async;
use service::{Call, Forget, Forgotten, Handler, Reply};
use wire::command::Refusal;
use wire::{TenantId, ZoneId};

use crate::archive::{HOLDS, TAKEOUTS};
use crate::cold::ColdHistory;
use crate::holds::repair::{Mode, repair_zone};
use crate::{Shared, archive};

pub(crate) struct Api(pub(crate) Arc<Shared>);

#[boxed_async]
impl Handler for Api {
    async fn call(&self, call: Call) -> Result<Reply, Refusal> {
        let shared = &self.0;
        match call.operation().split('.').next().unwrap_or_default() {
            "retention" => Box::pin(crate::retention::call(shared, call)).await,
            "evidence" => Box::pin(crate::retention::evidence::cutoffs(shared, call)).await,
            "erasure" => Box::pin(crate::erasure::call(shared, call)).await,
            "decisions" => Box::pin(crate::decisions::call(shared, call)).await,
            "holds" => Box::pin(crate::holds::call(shared, call)).await,
            "takeout" => Box::pin(crate::takeout::call(shared, call)).await,
            "audit" => Box::pin(crate::audit::call(shared, call)).await,
            "cold" => Box::pin(crate::cold::call(shared, call)).await,
            "purge" => Box::pin(crate::purge::call(shared, call)).await,
            "residency" => Box::pin(crate::residency::call(shared, call)).await,
            "signing" => Box::pin(crate::signing::call(shared, call)).await,
            _ => Err(call.unsupported()),
        }
    }

    /// The erasure job handles this service's own state.
    async fn forget(&self, request: &Forget) -> Result<Forgotten, Refusal> {
        if let service::Target::User(user) = &request.target {
            let subject = wire::Subject::of(&request.tenant, user);
            service::revocations::forget(&self.0.context, &request.tenant, &subject).await?;
        }
        Ok(Forgotten::default())
    }

    async fn forget_tenant(&self, tenant: &TenantId) -> Result<(), Refusal> {
        let objects = self.0.archives.of(tenant).await?;
        objects.delete_under(&archive::prefix(archive::HOLDS, tenant)).await?;
        objects.delete_under(&archive::prefix(archive::TAKEOUTS, tenant)).await
    }

    async fn copy_files(&self, zone: ZoneId) -> Result<(), Refusal> {
        let (world, region) = (&self.0.context.world, self.0.context.node.region);
        if let Some(zone) = world.zone(zone).filter(|_| !world.is_leaving(region)) {
            let cold = ColdHistory::new(&self.0, zone);
            if cold.exists().await? {
                cold.create_folder().await?;
                cold.repair(&cold.long_chats(&[]).await?, region).await?;
            }
        }
        Box::pin(repair_zone(&self.0, zone, Mode::Routine)).await.map(drop)
    }

    async fn purge(&self, zone: ZoneId) -> Result<(), Refusal> {
        // After a restore, objects can exist without records.
        let archive = self.0.archives.open(zone).await?;
        let mut stored = BTreeSet::from_iter(archive.tenants(HOLDS).await?);
        stored.extend(archive.tenants(TAKEOUTS).await?);
        stored.retain(|tenant| {
            self.0.context.world.tenancy(tenant).is_some_and(|it| it.zone == zone)
        });
        for tenant in stored {
            Box::pin(crate::holds::sweep(&self.0, &tenant)).await?;
            Box::pin(crate::takeout::sweep(&self.0, &tenant)).await?;
        }
        self.0.context.purge_edges(zone).await?;
        let Some(zone) = self.0.context.world.zone(zone) else { return Ok(()) };
        ColdHistory::new(&self.0, zone).sweep().await?;
        archive.destroy_earlier_versions(zone.id).await
    }
}
