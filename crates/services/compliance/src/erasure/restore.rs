//! Repeats the erasures that the ledger lists but the store has lost, because it was restored from
//! a backup.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, join, join_all};
use tokio::sync::Semaphore;
use tokio::time::sleep;
use wire::command::Refusal;
use wire::{ConversationId, TenantId};

use super::gate::StoreState;
use super::ledger::{self, Listing, Milestone};
use super::records::{Record, Records};
use super::scheduled::Pending;
use super::{catch_up, gate};
use crate::barrier::Blocked;
use crate::erasure_queue::{ErasureId, Job, Queue, table_name};
use crate::jobs::retry;
use crate::no_tenant;
use crate::{Shared, decisions, restores};

const JOB_NAME: &str = "erasure-ledger";
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const CONCURRENT_READS_MAX: usize = 32;

/// Marks the tenants as unchecked at once. The future compares their ledgers with the store.
pub(crate) fn check_ledgers(shared: &Arc<Shared>, tenants: &[TenantId]) -> BoxFuture<'static, ()> {
    let permits = Arc::new(Semaphore::new(CONCURRENT_READS_MAX));
    let mut checks = Vec::new();
    for tenant in tenants {
        shared.erasures.gate.set_state(tenant, StoreState::Unchecked);
        shared.erasures.gate.set_catching_up(tenant, true);
        checks.push(check(shared.clone(), tenant.clone(), permits.clone()));
    }
    join_all(checks).map(drop).boxed()
}

/// Runs [`maintain`] for the tenants whose check is complete.
pub(crate) async fn maintain_ledgers(shared: &Shared, tenants: &[TenantId]) {
    let permits = &Semaphore::new(CONCURRENT_READS_MAX);
    let mut runs = Vec::new();
    for tenant in tenants {
        if shared.erasures.gate.state(tenant) == StoreState::Current {
            runs.push(retry(shared, JOB_NAME, tenant, move || {
                maintain(shared, tenant, permits).boxed()
            }));
        }
    }
    join_all(runs).await;
}

async fn check(shared: Arc<Shared>, tenant: TenantId, permits: Arc<Semaphore>) {
    // A restore cannot be ruled out until the ledger is readable.
    let load = || load_ledger(&shared, &tenant, &permits).boxed();
    let Some(listing) = retry(&shared, JOB_NAME, &tenant, load).await else { return };
    shared.erasures.gate.add(&tenant, listing.keys().filter_map(ErasureId::rejected));
    restores::checked(&shared, &tenant).await;
    if shared.erasures.gate.state(&tenant) == StoreState::Restored {
        retry(&shared, JOB_NAME, &tenant, || gate::refresh(&shared, &tenant).boxed()).await;
    }
    let compare = || repeat(&shared, &tenant, &listing).boxed();
    let caught_up = async {
        catch_up::wait_for_missed(&shared, &tenant, &listing, &permits).boxed().await;
        shared.erasures.gate.set_catching_up(&tenant, false);
    };
    join(retry(&shared, JOB_NAME, &tenant, compare), caught_up).await;
    let tasks = shared.context.tasks.clone();
    tasks.spawn_until_stop("erasure ledger refill", async move {
        let maintain = || maintain(&shared, &tenant, &permits).boxed();
        retry(&shared, JOB_NAME, &tenant, maintain).await;
    });
}

/// Refills the ledger, which can also be lost while its nodes run, and deletes its expired entries.
async fn maintain(shared: &Shared, tenant: &TenantId, permits: &Semaphore) -> Result<(), Refusal> {
    let listing = load_ledger(shared, tenant, permits).await?;
    catch_up::refill_ledger(shared, tenant, &listing, permits).await?;
    let _permit = permits.acquire().await;
    decisions::expire(shared, tenant).await
}

/// Makes the edges stop serving a tenant until its lost erasures are hidden again.
pub(crate) fn withhold(shared: &Shared, tenant: &TenantId) {
    shared.erasures.gate.set_state(tenant, StoreState::Restored);
}

/// Queues the erasures that have taken effect according to the ledger, but are not hidden.
pub(crate) async fn requeue_lost(shared: &Shared, tenant: &TenantId) -> Result<(), Refusal> {
    let listing = ledger::list(shared, tenant).await?;
    let unfinished = unfinished_locally(shared, tenant, &listing).await?;
    let lost = unfinished.iter().map(|(id, _)| (id.clone(), listing[id])).collect();
    Ok(requeue(shared, tenant, lost).await?)
}

async fn load_ledger(
    shared: &Shared,
    tenant: &TenantId,
    permits: &Semaphore,
) -> Result<Listing, Refusal> {
    let _permit = permits.acquire().await;
    let listed = ledger::list(shared, tenant).await;
    listed
        .inspect_err(|error| tracing::error!(%tenant, %error, "failed to read the erasure ledger"))
}

async fn repeat(shared: &Shared, tenant: &TenantId, listing: &Listing) -> Result<(), Refusal> {
    let (gate, records) = (&shared.erasures.gate, Records::new(shared, tenant));
    gate.set_pending(tenant, Pending::load_local(shared, tenant).await?);
    let unfinished = unfinished_locally(shared, tenant, listing).await?;
    // The jobs that a failed attempt has queued may have recreated their records.
    let is_confirmed = gate.state(tenant) == StoreState::Restored;
    let mut restored = Vec::new();
    for (id, local) in &unfinished {
        // The local replica may merely lag.
        if is_confirmed
            || (is_behind(local.as_ref(), listing[id])
                && is_behind(records.get(id).await?.as_ref(), listing[id]))
        {
            restored.push(id);
        }
    }
    if restored.is_empty() {
        gate.set_state(tenant, StoreState::Current);
    } else {
        gate.set_state(tenant, StoreState::Restored);
        let erasures = restored.len();
        tracing::warn!(%tenant, erasures, "the store is older than the erasure ledger, erasing again");
    }
    requeue(shared, tenant, unfinished.iter().map(|(id, _)| (id.clone(), listing[id])).collect())
        .await?;
    for id in restored {
        while !matches!(records.get(id).await, Ok(Some(Record { hidden_ms: Some(_), .. }))) {
            sleep(POLL_INTERVAL).await;
        }
    }
    gate.set_state(tenant, StoreState::Current);
    Ok(())
}

/// Returns whether a record is older than the ledger, which is always written after it.
fn is_behind(record: Option<&Record>, milestone: Milestone) -> bool {
    record.is_none_or(|record| record.hidden_ms.is_none() && milestone == Milestone::Hidden)
}

/// Returns the listed erasures that are not hidden in this region's replica. It needs no shard
/// owner, so an ordinary restart does not depend on other regions.
async fn unfinished_locally(
    shared: &Shared,
    tenant: &TenantId,
    listing: &Listing,
) -> Result<Vec<(ErasureId, Option<Record>)>, Blocked> {
    let mut tables = BTreeMap::<ConversationId, Vec<&ErasureId>>::new();
    for id in listing.keys() {
        let table = shared.context.world.table_id(tenant, &table_name(id));
        tables.entry(table.ok_or_else(no_tenant)?).or_default().push(id);
    }
    let mut unfinished = Vec::new();
    for (table, ids) in tables {
        let entries = service::table::stored_entries(&*shared.context.store.local(), table).await?;
        let entries = entries.into_iter().map(|stored| (stored.key, stored.value));
        let mut entries: BTreeMap<_, _> = entries.collect();
        for id in ids {
            let value = entries.remove(id.to_string().as_str()).flatten();
            let record = value.and_then(|value| serde_json::from_slice::<Record>(&value).ok());
            if is_behind(record.as_ref(), Milestone::Hidden) {
                unfinished.push((id.clone(), record));
            }
        }
    }
    Ok(unfinished)
}

async fn requeue(shared: &Shared, tenant: &TenantId, entries: Listing) -> Result<(), Blocked> {
    if entries.is_empty() {
        return Ok(());
    }
    for request in Box::pin(ledger::read(shared, tenant, &entries)).await? {
        Queue::new(shared, tenant).add(Job::new(request)).await?;
    }
    Ok(())
}
