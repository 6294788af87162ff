//! A tenant's storage quota. A file counts from the creation of its upload until its removal.
//!
//! The counter is striped, so that concurrent uploads rarely write the same key.

use wire::ErrorCode;
use wire::command::Refusal;

use crate::shared::File;

const TABLE: &str = "media/usage";

/// Reserves quota. The bytes are added before the check, so that concurrent uploads cannot jointly
/// exceed the quota.
///
/// # Errors
/// `quota_exceeded`, in which case the bytes are released again.
pub(crate) async fn reserve(file: &File, bytes: u64) -> Result<(), Refusal> {
    update_usage(file, |used| used.saturating_add(bytes)).await?;
    let result = check(file).await;
    if result.is_err() {
        release(file, bytes).await?;
    }
    result
}

pub(crate) async fn release(file: &File, bytes: u64) -> Result<(), Refusal> {
    update_usage(file, |used| used.saturating_sub(bytes)).await
}

async fn check(File { shared, tenant, .. }: &File) -> Result<(), Refusal> {
    let Some(quota) = shared.config.quotas.get(tenant).copied().or(shared.config.quota_bytes)
    else {
        return Ok(());
    };
    let stripes = shared.context.table(tenant, TABLE).list::<u64>("").await?;
    if stripes.iter().map(|(_, used)| used).sum::<u64>() <= quota {
        return Ok(());
    }
    let message = format!("the tenant's files may use at most {quota} bytes");
    Err(Refusal::new(ErrorCode::QuotaExceeded, message))
}

async fn update_usage(
    file: &File,
    change: impl Fn(u64) -> u64 + Send + Sync,
) -> Result<(), Refusal> {
    let table = file.shared.context.table(&file.tenant, TABLE);
    let key = format!("{}/{:x}", file.id.region().0, file.id.stripe());
    table.update(&key, |used: Option<u64>| Ok(Some(change(used.unwrap_or(0))))).await.map(drop)
}
