//! Records holds as [decisions], and repeats holds and releases after a restore.

use serde_json::{Value, json};
use service::decisions::{self, Decision};
use wire::TenantId;
use wire::command::Refusal;

use super::{Hold, Phase, RELEASED_PREFIX, Scope, key, table};
use crate::Shared;

pub(super) const RELEASE_ACTION: &str = "legal_hold.release";

/// The fields of [`Decision::Hold`].
pub(crate) struct Placement {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) is_confidential: bool,
    pub(crate) scope: Value,
}

pub(super) async fn record(shared: &Shared, tenant: &TenantId, hold: &Hold) -> Result<(), Refusal> {
    let scope = json!(*Scope::of(shared, tenant, &hold.id).await?);
    let Hold { id, name, is_confidential, placed_ms, .. } = hold.clone();
    crate::witness::hold(shared, placed_ms).await;
    // The ledger is not encrypted.
    let is_encrypted = shared.context.world.zone_of(tenant).is_some_and(|zone| zone.is_encrypted);
    let name = if is_encrypted { id.clone() } else { name };
    let decision = Decision::Hold { id, name, is_confidential, scope };
    decisions::record(&shared.context, tenant, placed_ms, decision).await
}

pub(super) async fn record_release(
    shared: &Shared,
    tenant: &TenantId,
    id: &str,
    ts_ms: u64,
) -> Result<(), Refusal> {
    decisions::record(&shared.context, tenant, ts_ms, Decision::Release { id: id.to_owned() }).await
}

/// Places a hold again, unless the store has it or its release.
pub(crate) async fn repeat_placement(
    shared: &Shared,
    tenant: &TenantId,
    Placement { id, name, is_confidential, scope }: Placement,
    placed_ms: u64,
) -> Result<(), Refusal> {
    let table = table(shared, tenant);
    if table.get::<Hold>(&key(&id)).await?.is_some()
        || table.get::<bool>(&format!("{RELEASED_PREFIX}{id}")).await?.is_some()
    {
        return Ok(());
    }
    Scope::table(shared, tenant, &id).put(Scope::KEY, &scope).await?;
    let (phase, unaudited) = (Phase::Listing, Vec::new());
    let hold = Hold { id, name, is_confidential, placed_ms, phase, unaudited };
    table.put(&key(&hold.id), &hold).await
}

pub(crate) async fn repeat_release(
    shared: &Shared,
    tenant: &TenantId,
    id: &str,
) -> Result<(), Refusal> {
    let release = |hold: Hold| Hold { name: String::new(), phase: Phase::Released, ..hold };
    table(shared, tenant).update(&key(id), |hold| Ok(hold.map(release))).await.map(drop)
}
