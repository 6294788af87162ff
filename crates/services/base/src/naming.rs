//! Applies the rules of [`conversation::naming`] to the ids in a request to a service.

use std::time::Duration;

use boxed_async::boxed_async;
use conversation::naming::{Population, Verdict, is_plausible};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::timeout;
use wire::command::{Actor, Answer, NamedUser, Query, Refusal};
use wire::{ErrorCode, TenantId, UserId};

use crate::context::ServiceContext;

const CONCURRENT_LOOKUPS: usize = 64;
const TIMEOUT: Duration = Duration::from_secs(3);

/// Returns `not_found` for an id that belongs to nobody, in a tenant that has only built-in accounts.
#[boxed_async]
pub async fn check_exist(
    context: &ServiceContext,
    tenant: &TenantId,
    users: &[UserId],
) -> Result<(), Refusal> {
    if !context.world.has_only_accounts(tenant) {
        return Ok(());
    }
    let late = |_| Err(Refusal::new(ErrorCode::HomeUnavailable, "a user cannot be looked up now"));
    let named = match timeout(TIMEOUT, ask(context, tenant, users)).await.unwrap_or_else(late) {
        Err(_) if users.iter().all(is_plausible) => return Ok(()),
        named => named?,
    };
    let mut named = users.iter().zip(named);
    named.try_for_each(|(user, it)| Verdict::new(it, Population::Accounts).check_exists(user))
}

/// Returns what the stream of each id records about it, in the same order.
#[boxed_async]
pub async fn ask(
    context: &ServiceContext,
    tenant: &TenantId,
    users: &[UserId],
) -> Result<Vec<NamedUser>, Refusal> {
    let lookups: Vec<_> = users.iter().map(|user| ask_one(context, tenant, user)).collect();
    stream::iter(lookups).buffered(CONCURRENT_LOOKUPS).try_collect().await
}

async fn ask_one(
    context: &ServiceContext,
    tenant: &TenantId,
    user: &UserId,
) -> Result<NamedUser, Refusal> {
    let Some(stream) = context.world.user_stream_id(tenant, user) else {
        return Ok(NamedUser::Absent);
    };
    let actor = Actor { tenant: tenant.clone(), user: user.clone(), device: None };
    let query = Query::MayAdd { user: user.clone() };
    let Answer::Named(named) = context.query(stream, Some(actor), query).await? else {
        return Err(crate::unexpected_answer());
    };
    Ok(named)
}
