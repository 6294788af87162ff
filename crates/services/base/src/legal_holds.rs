//! Lets a service wait for the compliance service before it removes what a legal hold may need.

use std::time::Duration;

use consumer::{ConsumerContext, ConsumerError};
use serde::de::IgnoredAny;
use store::Mark;
use tasks::Backoff;
use wire::command::Refusal;
use wire::{Position, TenantId};

use crate::context::ServiceContext;

/// The tenant's table of holds.
pub const TABLE: &str = "legal-holds";
/// The key prefix of a hold in [`TABLE`].
pub const HOLD_PREFIX: &str = "hold/";
/// The consumer that copies the held conversations.
pub const CONSUMER: &str = "compliance-holds";

/// Returns whether the tenant has a hold, including one whose release is in progress.
///
/// # Errors
/// `home_unavailable` if the table cannot be read.
pub async fn exist(context: &ServiceContext, tenant: &TenantId) -> Result<bool, Refusal> {
    let table = context.table(tenant, TABLE);
    Ok(!Box::pin(table.page::<IgnoredAny>(HOLD_PREFIX, None, 1)).await?.is_empty())
}

/// Waits until the tenant's holds have copied the consumer's shard up to and including the frame at
/// `at`. It does not wait if the tenant has no holds.
pub async fn wait_until_copied(
    context: &ServiceContext,
    consumer: &ConsumerContext,
    tenant: &TenantId,
    at: Position,
) -> Result<(), ConsumerError> {
    let mark = Mark::Consumer(CONSUMER.into());
    let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_millis(500));
    while context.world.tenancy(tenant).is_some() {
        if !exist(context, tenant).await?
            || consumer.store().mark(consumer.shard(), &mark).await? > Some(at)
        {
            break;
        }
        backoff.pause().await;
    }
    Ok(())
}
