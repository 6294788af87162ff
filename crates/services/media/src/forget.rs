//! Removes the files of an erased user, conversation or tenant, and purges unused files. Each
//! region handles the files that it stores.
//!
//! Records are indexed neither by owner nor by conversation, so an erasure reads all of them.

use std::sync::Arc;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::path::Path;
use service::{Forget, legal_holds};
use wire::command::Refusal;
use wire::{TenantId, ZoneId};

use crate::record::Record;
use crate::shared::{File, Shared, not_found};
use crate::storage::{AREAS, COPIES, DUE_MARKERS, record_tables};
use crate::sweeper::{self, CONCURRENT_REVIEWS_MAX};
use crate::{consumer, removal, repair};

const PAGE_RECORDS: u16 = 500;

pub(crate) async fn forget(shared: &Arc<Shared>, request: &Forget) -> Result<(), Refusal> {
    let Some(storage) = shared.existing_storage(request.zone).await? else { return Ok(()) };
    // A file loses its marker only after it has a copy, so this order misses none.
    let mut tables = record_tables(storage, DUE_MARKERS, &request.tenant).await?;
    tables.extend(record_tables(storage, COPIES, &request.tenant).await?);
    if tables.is_empty() {
        return Ok(());
    }
    wait_for_references(shared, request.zone).await?;
    let forget = |name| Box::pin(forget_in(shared, request, name));
    stream::iter(tables).map(Ok).try_for_each_concurrent(CONCURRENT_REVIEWS_MAX, forget).await
}

pub(crate) async fn forget_tenant(shared: &Shared, tenant: &TenantId) -> Result<(), Refusal> {
    let zone = shared.context.world.zone_of(tenant).ok_or_else(not_found)?.id;
    let Some(storage) = shared.existing_storage(zone).await? else { return Ok(()) };
    for &area in AREAS {
        storage.delete_under(&Path::from_iter([area, tenant.as_str()])).await?;
    }
    Ok(())
}

/// Removes every file that is no longer used. A recent upload that was never used is kept, because
/// its owner may be about to post it.
pub(crate) async fn purge(shared: &Arc<Shared>, zone: ZoneId) -> Result<(), Refusal> {
    let Some(storage) = shared.existing_storage(zone).await? else { return Ok(()) };
    wait_for_references(shared, zone).await?;
    for tenant in shared.context.world.current_tenants() {
        if tenant.zone == zone {
            Box::pin(removal::review_deferred(shared, &tenant.id)).await?;
            // The files that an older copy has brought back have no markers.
            if shared.context.older_copy_marker().exists() {
                for id in repair::stored_ids(shared, zone, &tenant.id).await? {
                    let Ok(file) = shared.file(&tenant.id, &id.to_string()) else { continue };
                    Box::pin(purge_file(file)).await?;
                }
            }
            sweeper::marked_files(shared, storage, &tenant.id, DUE_MARKERS, u64::MAX)
                .try_for_each_concurrent(CONCURRENT_REVIEWS_MAX, |file| Box::pin(purge_file(file)))
                .await?;
        }
    }
    shared.repair_requested.notify_one();
    Ok(())
}

/// Waits until the records reflect the log, and legal holds have copied the files that they need.
async fn wait_for_references(shared: &Shared, zone: ZoneId) -> Result<(), Refusal> {
    shared.context.wait_for_consumers(zone, &[consumer::NAME, legal_holds::CONSUMER]).await
}

async fn forget_in(shared: &Arc<Shared>, request: &Forget, table: String) -> Result<(), Refusal> {
    let (table, mut after) = (shared.context.table(&request.tenant, &table), None::<String>);
    let forget = |record: &mut Record| {
        record.forget(&request.target);
        Ok(())
    };
    loop {
        let page = table.page::<Record>("", after.as_deref(), PAGE_RECORDS).await?;
        after = page.get(usize::from(PAGE_RECORDS) - 1).map(|(id, _)| id.clone());
        for (id, mut record) in page {
            // The second condition resumes a removal that an earlier call left unfinished.
            if record.forget(&request.target) || (record.was_detached && !record.is_posted()) {
                let file = shared.file(&request.tenant, &id)?;
                file.update(forget).await?;
                Box::pin(removal::review(&file)).await?;
            }
        }
        if after.is_none() {
            return Ok(());
        }
    }
}

async fn purge_file(file: File) -> Result<(), Refusal> {
    match file.record().await? {
        Some(record) if record.is_posted() => Ok(()),
        Some(_) => removal::review(&file).await,
        // Keep the marker, because an upload may have just written it.
        None => {
            let storage = file.own_storage().await?;
            storage.delete_under(&file.keys.incoming).await?;
            storage.delete_under(&file.keys.attempts).await
        }
    }
}
