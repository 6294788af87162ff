//! Reviews a file, and removes it from every region if it is unused. The steps are idempotent.
//!
//! The record is deleted first and the marker last. Before that, every region that stores the file
//! gets a marker or a deferred review, because it could not find its replica otherwise.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use wire::command::Refusal;
use wire::{ErrorCode, RegionId, TenantId};

use crate::index::Entry;
use crate::record::{Record, State};
use crate::shared::{File, SERVICE, Shared, cutoff_ms};
use crate::{access, quota};

pub(crate) const REVIEW: &str = "review";
pub(crate) const MARK: &str = "mark.admin";
/// Table of the files that a region must review because it was unreachable earlier, keyed by
/// `REGION/STRIPE`. A value holds about 3,000 ids. When it is full, the consumer waits.
pub(crate) const DEFERRED: &str = "media/deferred";
/// Time for which the consumer waits for a review before deferring it.
const REVIEW_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) async fn review_deferred(
    shared: &Arc<Shared>,
    tenant: &TenantId,
) -> Result<(), Refusal> {
    let table = shared.context.table(tenant, DEFERRED);
    let deferred = table.list::<BTreeSet<String>>(&prefix(shared.context.node.region)).await?;
    for (key, ids) in deferred {
        for id in &ids {
            Box::pin(review(&shared.file(tenant, id)?)).await?;
        }
        let rest = |all: Option<BTreeSet<String>>| {
            Ok(all.map(|all| &all - &ids).filter(|it| !it.is_empty()))
        };
        table.update(&key, rest).await?;
    }
    Ok(())
}

/// Requests a review in every region that stores the file.
pub(crate) async fn request_reviews(file: &File, record: &Record) -> Result<(), Refusal> {
    for region in file.regions(record.content()) {
        Box::pin(request(file, REVIEW, region)).await?;
    }
    Ok(())
}

/// Calls [`REVIEW`] or [`MARK`] in a region. If that fails, defers a review to its next sweep.
pub(crate) async fn request(file: &File, operation: &str, region: RegionId) -> Result<(), Refusal> {
    let context = &file.shared.context;
    if context.can_call(SERVICE, region) {
        // A call always runs to completion, so the timeout cannot interrupt a review between
        // deleting the record and releasing the quota.
        let call = context.call(file.call_head(operation, region, &[]), service::body(""));
        if matches!(tokio::time::timeout(REVIEW_TIMEOUT, call).await, Ok(Ok(_))) {
            return Ok(());
        }
    }
    let key = format!("{}{:x}", prefix(region), file.id.stripe());
    let add = |ids: Option<BTreeSet<String>>| {
        Ok(Some(ids.into_iter().flatten().chain([file.id.to_string()]).collect()))
    };
    context.table(&file.tenant, DEFERRED).update(&key, add).await.map(drop)
}

/// Makes this region's next purge, or a later sweep, review the file.
pub(crate) async fn mark(file: &File) -> Result<(), Refusal> {
    file.own_storage().await?.mark(&file.keys.due_marker).await
}

/// Removes the file unless it is in use or is evidence. A file that is kept is reviewed again later.
pub(crate) async fn review(file: &File) -> Result<(), Refusal> {
    mark(file).await?;
    let storage = file.own_storage().await?;
    let (mut may_get_writes, mut others) = (false, Vec::new());
    if let Some(record) = file.record().await? {
        if !record.reports.is_empty() || !access::is_unused(file, record.clone()).await? {
            return Ok(());
        }
        let pending = file.shared.context.pending_evidence(&file.tenant);
        if !pending.page::<bool>(&format!("{}/", file.id), None, 1).await?.is_empty() {
            return Ok(());
        }
        others = file.regions(record.content());
        others.retain(|region| *region != file.shared.context.node.region);
        for &region in &others {
            Box::pin(request(file, MARK, region)).await?;
        }
        if !delete_record(file, &record).await? && file.record().await?.is_some() {
            return Ok(());
        }
        may_get_writes = record.created_ms > cutoff_ms(file.shared.config.orphan_ttl_s)
            || record.state == State::Uploading;
    }
    storage.delete_under(&file.keys.incoming).await?;
    storage.delete_under(&file.keys.attempts).await?;
    for region in others {
        Box::pin(request(file, REVIEW, region)).await?;
    }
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
    quota::prepare_release(file, expected).await?;
    match file.table().update(&file.id.to_string(), delete).await {
        Err(refusal) if refusal.code == ErrorCode::Conflict => return Ok(false),
        deleted => deleted?,
    };
    metrics::counter!("hearth_media_removed_total").increment(1);
    quota::release(file, expected).await?;
    for entry in Entry::of_record(file, expected) {
        entry.delete().await?;
    }
    Ok(true)
}

fn prefix(region: RegionId) -> String {
    format!("{}/", region.0)
}
