//! Handles the erasures that the store has but this region's ledger lacks, because the region was
//! down when they were requested or because its ledger was lost.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use wire::TenantId;
use wire::change::Stored;
use wire::command::Refusal;
use wire::service::LateJoin;

use super::ledger::{self, Listing, Milestone};
use super::records::{INDEX, Listed, Record, Records};
use crate::Shared;
use crate::barrier::Blocked;
use crate::erasure_queue::{BUCKET_PREFIX, ErasureId, Job, Queue, Request, Stage};
use crate::no_tenant;

/// Timeout for finding the missed erasures. A region that is cut off must still start.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for applying them, which may depend on another region that is still down.
const APPLY_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const ENTRIES_PER_READ: u16 = 256;

/// Waits until the erasures that this region has missed are applied to their conversations.
pub(super) async fn wait_for_missed(
    shared: &Shared,
    tenant: &TenantId,
    listing: &Listing,
    permits: &Semaphore,
) {
    let read = read_table(shared, tenant, LateJoin::TABLE, permits);
    let Ok(Ok(entries)) = timeout(READ_TIMEOUT, read).await else {
        tracing::info!(%tenant, "cannot check for missed erasures, serving the tenant");
        return;
    };
    let queue = Queue::new(shared, tenant);
    let is_applied = |job: Option<Job>| job.is_none_or(|job| job.progress.stage >= Stage::Clear);
    let applied = async {
        for id in missed(entries, listing) {
            while !queue.jobs.get(&id).await.is_ok_and(is_applied) {
                sleep(POLL_INTERVAL).await;
            }
        }
    };
    if timeout(APPLY_TIMEOUT, Box::pin(applied)).await.is_err() {
        tracing::warn!(%tenant, "a missed erasure is still pending, serving the tenant");
    }
}

fn missed(queue: Vec<Stored>, listing: &Listing) -> Vec<ErasureId> {
    let buckets = queue.into_iter().filter(|it| it.key.starts_with(BUCKET_PREFIX));
    buckets
        .filter_map(|it| serde_json::from_slice::<BTreeMap<ErasureId, Job>>(&it.value?).ok())
        .flat_map(BTreeMap::into_keys)
        .filter(|id| !listing.contains_key(id))
        .collect()
}

/// Adds the hidden erasures that the ledger lacks. Pending ones are added by their jobs.
pub(super) async fn refill_ledger(
    shared: &Shared,
    tenant: &TenantId,
    listing: &Listing,
    permits: &Semaphore,
) -> Result<(), Refusal> {
    if read_table(shared, tenant, INDEX, permits).await?.is_empty() {
        return Ok(());
    }
    let (records, mut after) = (Records::new(shared, tenant), None);
    loop {
        let page = records.page(after.as_ref(), ENTRIES_PER_READ).await?;
        if page.is_empty() {
            return Ok(());
        }
        for (entry, Listed { id, .. }) in page {
            after = Some(entry);
            if listing.get(&id) == Some(&Milestone::Hidden) {
                continue;
            }
            let record = records.get(&id).await?;
            if let Some(Record {
                target: Some(target),
                hidden_ms: Some(_),
                requested_ms,
                delay_ms,
                ..
            }) = record
            {
                let request = Request { erasure_id: id, target, requested_ms, delay_ms };
                ledger::write_local(shared, tenant, &request, Milestone::Hidden).await?;
            }
        }
    }
}

/// Reads a table from the store, so that an ordinary start does not wait for the table's owner.
async fn read_table(
    shared: &Shared,
    tenant: &TenantId,
    table: &str,
    permits: &Semaphore,
) -> Result<Vec<Stored>, Blocked> {
    let _permit = permits.acquire().await;
    let id = shared.context.world.table_id(tenant, table).ok_or_else(no_tenant)?;
    Ok(service::table::stored_entries(&*shared.context.store, id).await?)
}
