//! The storage quotas of a tenant and of each user. A file counts from the creation of its upload
//! until its removal.
//!
//! The tenant's counter is striped, so that concurrent uploads rarely write the same key.

use wire::ErrorCode;
use wire::command::Refusal;

use crate::record::Record;
use crate::shared::File;

/// The tenant's table, and the key in each user's own table.
const TABLE: &str = "media/usage";

/// Reserves quota for a file.
///
/// # Errors
/// `quota_exceeded`, in which case the bytes are released again.
pub(crate) async fn reserve(file: &File, record: &Record) -> Result<(), Refusal> {
    let (bytes, quota) = (record.declared.bytes, file.shared.config.user_quota_bytes);
    let add = |used: u64| {
        used.checked_add(bytes).filter(|used| *used <= quota).ok_or_else(|| {
            let message = format!("a user's files may use at most {quota} bytes");
            Refusal::new(ErrorCode::QuotaExceeded, message)
        })
    };
    update_user_usage(file, record, add).await?;
    // The bytes are added before the check, so that concurrent uploads cannot jointly exceed the
    // quota.
    if let Err(refusal) = update_usage(file, |used| used.saturating_add(bytes)).await {
        update_user_usage(file, record, |used| Ok(used.saturating_sub(bytes))).await?;
        return Err(refusal);
    }
    let result = check(file).await;
    if result.is_err() {
        release(file, record).await?;
    }
    result
}

pub(crate) async fn release(file: &File, record: &Record) -> Result<(), Refusal> {
    let bytes = record.declared.bytes;
    let (tenant, user) = tokio::join!(
        Box::pin(update_usage(file, |used| used.saturating_sub(bytes))),
        Box::pin(update_user_usage(file, record, |used| Ok(used.saturating_sub(bytes)))),
    );
    // An erased user's counter is removed with their stream.
    tenant.and(user.or_else(|it| if it.code == ErrorCode::Erased { Ok(()) } else { Err(it) }))
}

async fn update_user_usage(
    file: &File,
    record: &Record,
    change: impl Fn(u64) -> Result<u64, Refusal> + Send + Sync,
) -> Result<(), Refusal> {
    if record.owner.is_erased() || record.owner.is_app() {
        return Ok(());
    }
    let table = file.shared.context.user_table(&file.tenant, &record.owner);
    table.update(TABLE, |used: Option<u64>| change(used.unwrap_or(0)).map(Some)).await.map(drop)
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
