//! The calls of `hearth admin tenant`.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use service::{Call, Reply};
use tasks::clock::unix_ms;
use tokio::time::{Instant, sleep};
use wire::command::Refusal;
use wire::{ErrorCode, TenantId, UserId};

use super::{Api, Erasure, ErasureState};
use crate::erasure::grace::Grace;
use crate::erasure_queue::{ErasureId, Job};
use crate::no_tenant;
use crate::signing::{self, AttestationKeys};
use crate::{Shared, holds, restores};

/// Time after which a waiting call reports that the erasure is still running.
const REPLY_WAIT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Deserialize)]
struct Selection {
    tenant: TenantId,
    #[serde(default)]
    wait: bool,
}

#[derive(Serialize)]
struct Status {
    #[serde(flatten)]
    erasure: Erasure,
    /// The holds that stop the erasure.
    legal_hold_ids: Vec<String>,
    /// Whether the erasure is due, and waits for neither a hold nor a region.
    running: bool,
    /// Verifies the attestations after the tenant has been removed.
    #[serde(flatten)]
    keys: Option<AttestationKeys>,
}

pub(super) async fn erase(shared: &Shared, call: Call) -> Result<Reply, Refusal> {
    let tenant = &selection(shared, &call)?.tenant;
    restores::replayed(shared, tenant).await?;
    let (grace, id) = (Grace::new(shared, tenant), ErasureId::of_tenant(tenant));
    let held = holds::live_ids(shared, tenant).await?;
    if !held.is_empty() && !grace.has_started(&id).await? {
        let message = format!("a legal hold is active: release {} first", held.join(", "));
        return Err(Refusal::new(ErrorCode::Conflict, message));
    }
    // The ledger requires a target. This stream never exists.
    let target = shared.context.world.user_stream_id(tenant, &UserId::everyone());
    let api = Api { shared, tenant, sees_confidential: true };
    grace.schedule(&Job::new(api.request(id, target.ok_or_else(no_tenant)?)?)).await?;
    Box::pin(status(shared, call)).await
}

pub(super) async fn status(shared: &Shared, call: Call) -> Result<Reply, Refusal> {
    let Selection { tenant, wait } = selection(shared, &call)?;
    let (id, deadline) = (ErasureId::of_tenant(&tenant), Instant::now() + REPLY_WAIT);
    let api = Api { shared, tenant: &tenant, sees_confidential: true };
    loop {
        let Some(erasure) = api.find(&id).await? else {
            return Err(Refusal::new(ErrorCode::NotFound, "this tenant has no erasure"));
        };
        let legal_hold_ids = holds::live_ids(shared, &tenant).await?;
        let running = matches!(erasure.state, ErasureState::Pending)
            && erasure.effective_ms <= unix_ms()
            && erasure.waiting_for.is_empty()
            && legal_hold_ids.is_empty();
        if !(wait && running && Instant::now() < deadline) {
            let mut status = Status { erasure, legal_hold_ids, running, keys: None };
            if !status.erasure.attestations.is_empty() {
                status.keys = Some(signing::keys(shared, &tenant).await?);
            }
            return Ok(Reply::json(200, &status));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// An operator's call is routed by any tenant of the zone, so a parameter names the intended one.
fn selection(shared: &Shared, call: &Call) -> Result<Selection, Refusal> {
    let selection: Selection = call.parameters()?;
    let is_local = shared.zone_of(&selection.tenant)?.id == shared.zone_of(&call.head.tenant)?.id;
    is_local.then_some(selection).ok_or_else(no_tenant)
}
