//! Removes the files of an erased user, conversation or tenant, and purges unused files. Each
//! region handles the files that it stores.

use std::sync::Arc;

use futures_util::TryStreamExt as _;
use object_store::path::Path;
use service::{Forget, Target};
use wire::command::Refusal;
use wire::{ErrorCode, TenantId, ZoneId};

use crate::consumer::wait_for_references;
use crate::index::{self, Entry};
use crate::record::{Record, Reference};
use crate::shared::{File, Shared, not_found};
use crate::storage::{AREAS, DUE_MARKERS};
use crate::sweeper::{self, CONCURRENT_REVIEWS_MAX};
use crate::{losses, removal, repair};

pub(crate) async fn forget(shared: &Arc<Shared>, request: &Forget) -> Result<(), Refusal> {
    let Forget { zone, tenant, target, .. } = request;
    if shared.existing_storage(*zone).await?.is_none() {
        return Ok(());
    }
    wait_for_references(shared, *zone).await?;
    let entries = Box::pin(index::entries(shared, *zone, tenant, target)).await?;
    let forget = |entry| Box::pin(forget_file(entry, target));
    entries.try_for_each_concurrent(CONCURRENT_REVIEWS_MAX, forget).await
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
    // A failure must not delay the removal of other files.
    let detached = Box::pin(losses::detach_files(shared, zone)).await;
    for tenant in sweeper::tenants_with_media(shared).await {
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
    for &area in AREAS {
        storage.destroy_earlier_versions(&area.into()).await?;
    }
    detached
}

/// Deletes the entry last, so that a later call resumes an unfinished removal.
async fn forget_file(entry: Entry, target: &Target) -> Result<(), Refusal> {
    let forget = |record: &mut Record| {
        record.forget(target);
        Ok(())
    };
    if entry.file.update(forget).await?.is_some_and(|record| !record.is_posted()) {
        Box::pin(removal::review(&entry.file)).await?;
    }
    entry.delete().await
}

async fn purge_file(file: File) -> Result<(), Refusal> {
    match file.record().await? {
        Some(record) if record.is_posted() => Ok(()),
        Some(record) => {
            Box::pin(forget_failed_sends(&file, &record)).await?;
            removal::review(&file).await
        }
        // Keep the marker, because an upload may have just written it.
        None => {
            let storage = file.own_storage().await?;
            storage.delete_under(&file.keys.incoming).await?;
            storage.delete_under(&file.keys.attempts).await
        }
    }
}

/// Removes the pending references to erased conversations. The index does not list those.
async fn forget_failed_sends(file: &File, record: &Record) -> Result<(), Refusal> {
    for reference in record.references.values() {
        let Reference::Pending { conversation, .. } = *reference else { continue };
        let rows = file.shared.context.store.conversation(conversation).await;
        let rows = rows.map_err(|it| Refusal::new(ErrorCode::HomeUnavailable, it.to_string()))?;
        if rows.is_some_and(|rows| rows.closed.is_some()) {
            let forget = |record: &mut Record| {
                record.forget(&Target::Conversation(conversation));
                Ok(())
            };
            file.update(forget).await?;
        }
    }
    Ok(())
}
