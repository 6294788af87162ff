//! Removes unused files and restarts checks that were interrupted by a crash or an unavailable
//! scanner.
//!
//! Markers in the storage list the pending work, so a sweep never reads the records of files that
//! need none. Every node of a region sweeps, and the steps are idempotent. The record is deleted
//! first and the marker last.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::BoxStream;
use futures_util::{StreamExt as _, TryStreamExt as _};
use object_store::path::Path;
use objects::{Storage, failed};
use topology::world::Tenant;
use wire::command::Refusal;
use wire::service::CallHead;
use wire::{ErrorCode, RegionId, TenantId};

use crate::record::{Record, State};
use crate::shared::{File, Shared, cutoff_ms};
use crate::storage::{DUE_MARKERS, SCAN_MARKERS};
use crate::{access, pipeline, quota};

/// Table of the files whose region was unreachable when their last message was deleted, keyed by
/// `REGION/STRIPE`. A value holds about 3,000 ids. When it is full, the consumer waits.
const DEFERRED: &str = "media/deferred";
/// Time for which the consumer waits for a review before deferring it.
const REVIEW_TIMEOUT: Duration = Duration::from_secs(5);
pub(crate) const CONCURRENT_REVIEWS_MAX: usize = 8;

pub(crate) async fn run(shared: Arc<Shared>) {
    let (world, region) = (&shared.context.world, shared.context.node.region);
    loop {
        tokio::time::sleep(Duration::from_secs(shared.config.sweep_interval_s.into())).await;
        shared.bandwidth.evict_expired(std::time::Instant::now());
        for tenant in &world.current_tenants() {
            if world.zones_of(region).any(|zone| zone.id == tenant.zone)
                && let Err(error) = sweep(&shared, tenant).await
            {
                tracing::warn!(%error, tenant = %tenant.id, "media sweep failed, retrying in the next sweep");
            }
        }
    }
}

async fn sweep(shared: &Arc<Shared>, tenant: &Tenant) -> Result<(), Refusal> {
    let Some(storage) = shared.existing_storage(tenant.zone).await? else { return Ok(()) };
    let older_than =
        |area, age_s| marked_files(shared, storage, &tenant.id, area, cutoff_ms(age_s));
    let mut unfinished = older_than(SCAN_MARKERS, shared.config.sweep_interval_s);
    while let Some(file) = unfinished.try_next().await? {
        pipeline::begin(&file, None);
    }
    let due = older_than(DUE_MARKERS, shared.config.orphan_ttl_s);
    due.try_for_each_concurrent(CONCURRENT_REVIEWS_MAX, |file| async move {
        if let Err(error) = process_due(&file).await {
            tracing::warn!(%error, media = %file.id, "media review failed, retrying in the next sweep");
        }
        Ok(())
    })
    .await?;
    review_deferred(shared, &tenant.id).await
}

pub(crate) async fn review_deferred(
    shared: &Arc<Shared>,
    tenant: &TenantId,
) -> Result<(), Refusal> {
    let table = shared.context.table(tenant, DEFERRED);
    let deferred = table.list::<BTreeSet<String>>(&prefix(shared.context.node.region)).await?;
    for (key, ids) in deferred {
        for id in &ids {
            review(&shared.file(tenant, id)?).await?;
        }
        let rest = |all: Option<BTreeSet<String>>| {
            Ok(all.map(|all| &all - &ids).filter(|it| !it.is_empty()))
        };
        table.update(&key, rest).await?;
    }
    Ok(())
}

/// Streams the files whose markers were written at or before the cutoff.
pub(crate) fn marked_files(
    shared: &Arc<Shared>,
    storage: &Storage,
    tenant: &TenantId,
    area: &str,
    cutoff_ms: u64,
) -> BoxStream<'static, Result<File, Refusal>> {
    let markers = storage.objects.list(Some(&Path::from_iter([area, tenant.as_str()])));
    let (shared, tenant) = (shared.clone(), tenant.clone());
    let files = markers.map_err(failed).try_filter_map(move |marker| {
        let is_old = marker.last_modified.timestamp_millis().unsigned_abs() <= cutoff_ms;
        let id = marker.location.filename().filter(|_| is_old);
        std::future::ready(Ok(id.and_then(|id| shared.file(&tenant, id).ok())))
    });
    files.boxed()
}

/// Processes a file whose marker is due. A posted file needs no marker, because deleting its last
/// message requests a review.
async fn process_due(file: &File) -> Result<(), Refusal> {
    let posted = file.record().await?.filter(Record::is_posted);
    if let Some(content) = posted.as_ref().and_then(Record::content) {
        let storage = file.storage().await?;
        storage.delete_under(&file.keys.incoming).await?;
        file.keys.keep_only(storage, &content.attempt).await?;
        storage.delete(&file.keys.due_marker).await?;
        // A concurrent deletion may have renewed the marker.
        if file.record().await?.is_some_and(|record| record.is_posted()) {
            return Ok(());
        }
    }
    review(file).await
}

/// Requests a review from a node that can access the file's data. If that fails, defers the review
/// to a later sweep.
pub(crate) async fn request_review(file: &File) -> Result<(), Refusal> {
    let context = &file.shared.context;
    // A call always runs to completion, so the timeout cannot interrupt a review between deleting
    // the record and releasing the quota.
    let head = CallHead::new("media", "review", file.tenant.clone());
    let head = CallHead { region: file.storage_region(), path: vec![file.id.to_string()], ..head };
    let reviewed = tokio::time::timeout(REVIEW_TIMEOUT, context.call(head, service::body("")));
    if matches!(reviewed.await, Ok(Ok(_))) {
        return Ok(());
    }
    let key = format!("{}{:x}", prefix(file.id.region()), file.id.stripe());
    let add = |ids: Option<BTreeSet<String>>| {
        Ok(Some(ids.into_iter().flatten().chain([file.id.to_string()]).collect()))
    };
    context.table(&file.tenant, DEFERRED).update(&key, add).await.map(drop)
}

/// Removes the file unless it is in use. A file that is kept is reviewed again later.
pub(crate) async fn review(file: &File) -> Result<(), Refusal> {
    let storage = file.storage().await?;
    storage.mark(&file.keys.due_marker).await?;
    let mut may_get_writes = false;
    if let Some(record) = file.record().await? {
        if !access::is_unused(file, record.clone()).await? || !delete_record(file, &record).await? {
            return Ok(());
        }
        may_get_writes = record.created_ms > cutoff_ms(file.shared.config.orphan_ttl_s)
            || record.state == State::Uploading;
    }
    storage.delete_under(&file.keys.incoming).await?;
    storage.delete_under(&file.keys.attempts).await?;
    // A presigned URL may still be used to write. In that case, keep the marker for one more sweep.
    if may_get_writes { Ok(()) } else { storage.delete(&file.keys.due_marker).await }
}

/// Deletes the record if it still equals `expected`. Returns `false` if it has changed, for example
/// through a send, or if another node deleted it first.
async fn delete_record(file: &File, expected: &Record) -> Result<bool, Refusal> {
    let delete = |current: Option<Record>| match current.as_ref() == Some(expected) {
        true => Ok(None),
        false => Err(Refusal::new(ErrorCode::Conflict, "the record has changed")),
    };
    match file.table().update(&file.id.to_string(), delete).await {
        Err(refusal) if refusal.code == ErrorCode::Conflict => return Ok(false),
        deleted => deleted?,
    };
    metrics::counter!("hearth_media_removed_total").increment(1);
    // The quota of a rejected file has already been released.
    if !matches!(expected.state, State::Rejected(_)) {
        quota::release(file, expected).await?;
    }
    Ok(true)
}

fn prefix(region: RegionId) -> String {
    format!("{}/", region.0)
}
