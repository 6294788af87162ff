//! Takes each hold through its [phases](Phase). Every phase begins by waiting until the consumers
//! can no longer have the previous one cached.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::json;
use service::audit;
use wire::command::Refusal;
use wire::{ConversationId, TenantId};

use super::CONCURRENCY;
use super::catalogue::Catalogue;
use super::index::{self, Index};
use super::{
    Action, Hold, LIST_TTL, Phase, RELEASED_PREFIX, Scope, TABLE, all, key, ledger, snapshot,
    table, whole_tenant,
};
use crate::archive::found;
use crate::jobs::Outcome;
use crate::steps::{Steps, call_everywhere};
use crate::{Shared, history};

pub(super) async fn run(shared: Arc<Shared>, tenant: TenantId) -> Outcome {
    let mut steps = Steps::new(TABLE, |shared, tenant, (id, phase): &(String, Phase)| {
        Box::pin(advance(shared, tenant, id, *phase))
    });
    loop {
        let holds = all(&shared, &tenant).await?.into_iter();
        let due: Vec<_> =
            holds.filter(|it| it.phase != Phase::Active).map(|it| (it.id, it.phase)).collect();
        if due.is_empty() {
            return Ok(None);
        }
        steps.drive(&shared, &tenant, due).await;
    }
}

async fn advance(
    shared: &Shared,
    tenant: &TenantId,
    id: &str,
    phase: Phase,
) -> Result<(), Refusal> {
    let (table, key) = (table(shared, tenant), key(id));
    let hold = table.get::<Hold>(&key).await?;
    let Some(hold) = hold.filter(|hold| hold.phase == phase) else { return Ok(()) };
    let caches_expired = tokio::time::sleep(LIST_TTL);
    if phase == Phase::Listing {
        // The request may have been interrupted before it recorded the hold.
        Box::pin(ledger::record(shared, tenant, &hold)).await?;
    }
    for action in &hold.unaudited {
        if action.name == ledger::RELEASE_ACTION {
            // Likewise for its release.
            Box::pin(ledger::record_release(shared, tenant, id, action.ts_ms)).await;
        }
        Box::pin(write_audit(shared, tenant, id, action)).await?;
    }
    caches_expired.await;
    let next = match phase {
        Phase::Listing => Box::pin(list(shared, tenant, &hold)).await.map(|()| Phase::Copying)?,
        Phase::Copying => Box::pin(copy(shared, tenant, &hold)).await.map(|()| Phase::Active)?,
        Phase::Active => return Ok(()),
        Phase::Released => return Box::pin(remove(shared, tenant, id)).await,
    };
    let enter = |hold: Hold| if hold.phase == phase { Hold { phase: next, ..hold } } else { hold };
    table.update(&key, |hold| Ok(hold.map(enter))).await.map(drop)
}

async fn write_audit(
    shared: &Shared,
    tenant: &TenantId,
    id: &str,
    action: &Action,
) -> Result<(), Refusal> {
    let scope = Scope::of(shared, tenant, id).await?;
    let detail = json!({
        "legal_hold_id": id,
        "users": scope.users.len(),
        "conversations": scope.conversations.len(),
        "tenant": scope.is_whole_tenant,
    });
    let Action { name, by, ts_ms } = action.clone();
    let entry = audit::Entry { ts_ms, by: Some(by), action: name, detail };
    audit::append(&shared.context, tenant, &entry).await?;
    let remove = |mut hold: Option<Hold>| {
        hold.iter_mut().for_each(|hold| hold.unaudited.retain(|it| it != action));
        Ok(hold)
    };
    table(shared, tenant).update(&key(id), remove).await.map(drop)
}

async fn list(shared: &Shared, tenant: &TenantId, hold: &Hold) -> Result<(), Refusal> {
    if hold.is_whole_tenant {
        return whole_tenant::start(shared, tenant, hold).await;
    }
    let scope = Scope::of(shared, tenant, &hold.id).await?;
    if !scope.users.is_empty() {
        // The consumers see all joins from now on. Earlier ones must have reached the user streams.
        history::wait_for_consumer(shared, tenant, history::INBOX_CONSUMER).await?;
    }
    let index = &Index::default();
    let add = |id| async move {
        if index.entry(shared, tenant, hold, id).await?.is_none()
            && let Some(entry) = found(snapshot::entry_at_head(shared, id).await)?
            && shared.context.tenant_of_chat(id).await? == *tenant
        {
            index::write(shared, tenant, hold, id, entry).await?;
        }
        Ok(())
    };
    let ids = conversations(shared, &scope).await?;
    let joined: Vec<ConversationId> = ids.difference(&scope.conversations).copied().collect();
    ledger::record_coverage(shared, tenant, hold, &joined, hold.placed_ms).await;
    stream::iter(ids).map(Ok).try_for_each_concurrent(CONCURRENCY, add).await
}

async fn copy(shared: &Shared, tenant: &TenantId, hold: &Hold) -> Result<(), Refusal> {
    if hold.is_whole_tenant {
        return whole_tenant::copy(shared, tenant, hold).await;
    }
    let (scope, index) = (Scope::of(shared, tenant, &hold.id).await?, &Index::default());
    let copy = |id| async move {
        let entry = index.entry(shared, tenant, hold, id).await?;
        let Some(entry) = entry.filter(|it| it.snapshot_after.is_some()) else { return Ok(()) };
        Box::pin(snapshot::complete(shared, tenant, hold, id, entry)).await
    };
    let ids = conversations(shared, &scope).await?;
    stream::iter(ids).map(Ok).try_for_each_concurrent(CONCURRENCY, copy).await
}

async fn conversations(
    shared: &Shared,
    scope: &Scope,
) -> Result<BTreeSet<ConversationId>, Refusal> {
    let streams: Vec<ConversationId> = scope.users.values().copied().collect();
    let mut lists =
        stream::iter(streams).map(|id| history::conversations_of(shared, id)).buffered(CONCURRENCY);
    let mut all = scope.conversations.clone();
    while let Some(list) = lists.try_next().await? {
        all.extend(list);
    }
    Ok(all)
}

/// Deletes a released hold. It is retried until a region that is away has returned.
async fn remove(shared: &Shared, tenant: &TenantId, id: &str) -> Result<(), Refusal> {
    call_everywhere(shared, tenant, "holds.destroy", vec![id.to_owned()]).await?;
    Catalogue::new(shared, tenant, id).clear().await?;
    let table = table(shared, tenant);
    table.put(&format!("{RELEASED_PREFIX}{id}"), &true).await?;
    Scope::table(shared, tenant, id).delete(Scope::KEY).await?;
    table.delete(&key(id)).await
}
