//! The calls with which edges store and poll revoked tokens. The edge has checked the caller's role.

use std::time::Duration;

use boxed_async::boxed_async;
use serde::de::DeserializeOwned;
use serde_json::json;
use service::{Call, Reply, ServiceContext, audit, revocations};
use tokio::time::timeout;
use wire::command::{Actor, Refusal};
use wire::revocation::{
    ADD_OPERATION, PARTITION_OPERATION, Partition, Request, TokenRevocation, VERSIONS_OPERATION,
    Versions,
};
use wire::{Part, Subject, TenantId};

use super::StoredLists;
use crate::clock::Clock;

/// After this time, a table is read from the store instead.
const OWNER_TIMEOUT: Duration = Duration::from_secs(1);

#[boxed_async]
impl StoredLists {
    pub(super) async fn serve_revocations(&self, mut call: Call) -> Result<Reply, Refusal> {
        let tenant = call.head.tenant.clone();
        match call.operation() {
            ADD_OPERATION => {
                let request = call.json().await?;
                self.revoke(&tenant, request).await.map(|it| Reply::json(200, &it.number))
            }
            VERSIONS_OPERATION => {
                let (versions, _) =
                    values::<(String, u64)>(self, &tenant, revocations::INDEX, Part::ROOT).await?;
                Ok(Reply::json(200, &Versions::from_iter(versions)))
            }
            PARTITION_OPERATION => {
                let (table, part) = revocations::locate(call.path(0)?)
                    .ok_or_else(|| service::bad_request("no such partition"))?;
                let (users, is_current) = values(self, &tenant, &table, part).await?;
                Ok(Reply::json(200, &Partition { users, is_current }))
            }
            _ => Err(call.unsupported()),
        }
    }

    async fn revoke(
        &self,
        tenant: &TenantId,
        request: Request,
    ) -> Result<TokenRevocation, Refusal> {
        let Request { user, device, before_ms, admin, is_remote_removal, postdated, stand_in } =
            request;
        let context = &self.0;
        let subject = Subject::of(tenant, &user);
        let mut revocation = TokenRevocation::new(subject, device.as_ref(), before_ms);
        revocation.is_remote_removal = is_remote_removal;
        revocation.postdated = postdated;
        revocation.stand_in = stand_in;
        // Such a request only corrects dates.
        if before_ms == 0 {
            return revocations::add(context, tenant, &revocation).await.map(|()| revocation);
        }
        // The clock may be behind, so the cutoff covers a provider's tokens from before it was set back.
        if !user.is_account()
            && !user.is_bot()
            && let Some(shown) = Box::pin(self.clock(tenant)).await.and_then(|it| it.shown_before())
        {
            (revocation.reached_ms, revocation.before_ms) = (shown.start, before_ms.max(shown.end));
        }
        let store = revocations::issue(context, tenant, revocation);
        let Some(admin) = admin else { return store.await };
        let admin = Actor { tenant: tenant.clone(), user: admin, device: None };
        let action = if user.is_bot() { "bot.revoke_tokens" } else { "user.sign_out" };
        let detail = json!({"user_id": user});
        audit::perform(context, &admin, action, detail, store).await
    }

    /// Returns `None` if the zone's record is unavailable, which must not prevent a revocation.
    async fn clock(&self, tenant: &TenantId) -> Option<Clock> {
        let ServiceContext { world, store, .. } = &self.0;
        let zone = world.zone(world.tenancy(tenant)?.zone)?;
        timeout(OWNER_TIMEOUT, Clock::read(&**store, zone)).await.ok()?.ok()
    }
}

/// Returns the values of a part of a table, and whether they came from its owner.
async fn values<T: DeserializeOwned>(
    lists: &StoredLists,
    tenant: &TenantId,
    name: &str,
    part: Part,
) -> Result<(Vec<T>, bool), Refusal> {
    let table = lists.0.table(tenant, name);
    if let Ok(Ok((values, _))) = timeout(OWNER_TIMEOUT, table.list_part::<T>(part, "")).await {
        return Ok((values, true));
    }
    Ok((lists.read::<T>(tenant, name, part).await?.values, false))
}
