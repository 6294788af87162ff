//! Makes the media service keep the files of an open report, and lets moderators read them.
//!
//! A report lists its files before they are kept and until they are released, so no file is kept
//! without an open report through which a moderator can release it.

use service::ServiceContext;
use service::journal::EntryId;
use wire::command::Refusal;
use wire::service::CallHead;
use wire::{ErrorCode, MessageId, TenantId};

use super::evidence::Evidence;
use super::{Reports, Row};

const MEDIA: &str = "media";

/// Keeps the files of a report that has just been stored, unless it is already resolved.
pub(crate) async fn keep(
    context: &ServiceContext,
    tenant: &TenantId,
    id: &EntryId,
    evidence: &Evidence,
) -> Result<(), Refusal> {
    if evidence.media_ids().is_empty() {
        return Ok(());
    }
    let reports = Reports::new(context, tenant);
    let files = reports.row(id).await?.files;
    let kept = call(context, tenant, "keep.admin", &[id.to_string()], &files).await;
    if kept.is_err() {
        // The entries protect the files until a retry succeeds. They are written only after a
        // failure, because deleted keys take room until the next purge. If this fails too, the
        // caller must still receive the retryable error.
        let _ = set_pending(context, tenant, (id, files.as_slice()), true).await;
        if !reports.row(id).await?.files.is_empty() {
            return kept;
        }
    }
    set_pending(context, tenant, (id, evidence.media_ids()), false).await?;
    // A moderator may have resolved the report in the meantime.
    if reports.row(id).await?.files.is_empty() {
        call(context, tenant, "release.admin", &[id.to_string()], &files).await?;
    }
    Ok(())
}

/// Releases the report's files, and then applies `change` to the stored report.
pub(super) async fn release(
    context: &ServiceContext,
    tenant: &TenantId,
    (id, row): (&EntryId, &Row),
    change: impl Fn(&mut Row),
) -> Result<Row, Refusal> {
    set_pending(context, tenant, (id, row.files.as_slice()), false).await?;
    call(context, tenant, "release.admin", &[id.to_string()], &row.files).await?;
    let unlist = |row: &mut Row| {
        row.files.clear();
        change(row);
    };
    let updated = Reports::new(context, tenant).update(id, unlist).await?;
    // A concurrent `keep` may have run between the two steps.
    call(context, tenant, "release.admin", &[id.to_string()], &row.files).await?;
    Ok(updated)
}

/// Adds a reposted message to the references of its files, which could otherwise be removed as
/// unused when the report releases them.
pub(super) async fn repost(
    context: &ServiceContext,
    tenant: &TenantId,
    row: &Row,
    message: MessageId,
) -> Result<(), Refusal> {
    let path =
        [row.report.conversation_id.to_string(), message.to_string(), row.report.seq.to_string()];
    call(context, tenant, "repost.admin", &path, &row.files).await
}

async fn set_pending(
    context: &ServiceContext,
    tenant: &TenantId,
    (id, files): (&EntryId, &[String]),
    is_pending: bool,
) -> Result<(), Refusal> {
    let table = context.pending_evidence(tenant);
    for file in files {
        let set = |_: Option<bool>| Ok(is_pending.then_some(true));
        Box::pin(table.update(&format!("{file}/{id}"), set)).await?;
    }
    Ok(())
}

async fn call(
    context: &ServiceContext,
    tenant: &TenantId,
    operation: &str,
    path: &[String],
    files: &[String],
) -> Result<(), Refusal> {
    if files.is_empty() {
        return Ok(());
    }
    let path = [path, files].concat();
    let head = CallHead { path, ..CallHead::new(MEDIA, operation, tenant.clone()) };
    let Err(refusal) = context.call(head, service::body("")).await.map(drop) else { return Ok(()) };
    if refusal.code == ErrorCode::NotFound {
        return context.require_disabled(MEDIA, tenant, None).await;
    }
    // Hundreds of other open reports already keep the file.
    if refusal.code == ErrorCode::QuotaExceeded { Ok(()) } else { Err(refusal) }
}
