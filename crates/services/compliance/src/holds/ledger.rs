//! Records holds as [decisions], so that a ledger that outlives its store has the holds that preceded
//! its erasures, and repeats them.

use serde_json::{Value, json};
use service::decisions::Decision;
use wire::command::Refusal;
use wire::{ConversationId, TenantId};

use super::{Hold, LIST_TTL, Phase, RELEASED_PREFIX, Scope, find, index, key, snapshot, table};
use crate::Shared;
use crate::archive::found;
use crate::decisions::{self, may_have_backup};

pub(super) const RELEASE_ACTION: &str = "legal_hold.release";
/// An entry must fit into a table value.
const CONVERSATIONS_PER_ENTRY: usize = 128;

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
    // The ledger is neither encrypted nor purged, so it gets no text that a backup could not have.
    let is_encrypted = shared.context.world.zone_of(tenant).is_some_and(|zone| zone.is_encrypted);
    let keeps_name = !is_encrypted && may_have_backup(shared, tenant).await.unwrap_or(true);
    let name = if keeps_name { name } else { id.clone() };
    let decision = Decision::Hold { id, name, is_confidential, scope };
    decisions::record(shared, tenant, placed_ms, decision).await;
    Ok(())
}

/// Records that a hold covers conversations from this time on.
pub(super) async fn record_coverage(
    shared: &Shared,
    tenant: &TenantId,
    hold: &Hold,
    ids: &[ConversationId],
    ts_ms: u64,
) {
    for ids in ids.chunks(CONVERSATIONS_PER_ENTRY) {
        let decision = Decision::Coverage { hold: hold.id.clone(), conversations: ids.to_vec() };
        decisions::record(shared, tenant, ts_ms, decision).await;
    }
}

pub(super) async fn record_release(shared: &Shared, tenant: &TenantId, id: &str, ts_ms: u64) {
    decisions::record(shared, tenant, ts_ms, Decision::Release { id: id.to_owned() }).await;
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
    let scope: Scope = serde_json::from_value(scope).map_err(service::bad_request)?;
    Scope::table(shared, tenant, &id).put(Scope::KEY, &scope).await?;
    let hold = Hold {
        id,
        name,
        is_confidential,
        is_whole_tenant: scope.is_whole_tenant,
        placed_ms,
        phase: Phase::Listing,
        index_version: 0,
        unaudited: Vec::new(),
    };
    table.put(&key(&hold.id), &hold).await
}

/// Copies a restored conversation into a hold, and makes the consumers follow it.
pub(crate) async fn repeat_coverage(
    shared: &Shared,
    tenant: &TenantId,
    hold: &str,
    id: ConversationId,
) -> Result<(), Refusal> {
    let Some(hold) = found(find(shared, tenant, hold).await)? else { return Ok(()) };
    let entry = match index::read(shared, tenant, &hold, id).await? {
        Some(entry) => Some(entry),
        None => found(snapshot::entry_at_head(shared, id).await)?,
    };
    let Some(entry) = entry.filter(|it| it.snapshot_after.is_some()) else { return Ok(()) };
    index::write(shared, tenant, &hold, id, entry).await?;
    let advance = |hold: Hold| Hold { index_version: hold.index_version + 1, ..hold };
    table(shared, tenant).update(&key(&hold.id), |hold| Ok(hold.map(advance))).await?;
    tokio::time::sleep(LIST_TTL).await;
    Box::pin(snapshot::complete(shared, tenant, &hold, id, entry)).await
}

pub(crate) async fn repeat_release(
    shared: &Shared,
    tenant: &TenantId,
    id: &str,
) -> Result<(), Refusal> {
    let release = |hold: Hold| Hold { name: String::new(), phase: Phase::Released, ..hold };
    table(shared, tenant).update(&key(id), |hold| Ok(hold.map(release))).await.map(drop)
}
