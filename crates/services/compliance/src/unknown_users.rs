//! Finds the ids in a request of which the tenant has no trace, such as a display name that was
//! entered by mistake. A user's stream records their memberships, profile, settings and blocks.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::timeout;
use wire::change::Event;
use wire::command::{Answer, Query, Refusal};
use wire::{TenantId, UserId};

use crate::{Shared, history};

const CONCURRENT_LOOKUPS_MAX: usize = 64;
const TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for new memberships to reach the streams. Those of a region that is away never do.
const MEMBERSHIPS_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the unknown ids in ascending order, or `None` if a stream cannot be read. An outage must
/// not prevent an erasure or a legal hold.
pub(crate) async fn find(
    shared: &Shared,
    tenant: &TenantId,
    users: BTreeSet<UserId>,
) -> Option<Vec<UserId>> {
    let search = async {
        let unknown = filter(shared, tenant, Vec::from_iter(users)).await?;
        if unknown.is_empty() {
            return Ok(unknown);
        }
        let memberships = history::wait_for_consumer(shared, tenant, history::INBOX_CONSUMER);
        let _ = timeout(MEMBERSHIPS_TIMEOUT, memberships).await;
        filter(shared, tenant, unknown).await
    };
    timeout(TIMEOUT, Box::pin(search)).await.ok()?.ok()
}

async fn filter(
    shared: &Shared,
    tenant: &TenantId,
    users: Vec<UserId>,
) -> Result<Vec<UserId>, Refusal> {
    let look_up = |user: UserId| async move {
        Ok::<_, Refusal>(is_unknown(shared, tenant, &user).await?.then_some(user))
    };
    let lookups = stream::iter(users).map(look_up).buffered(CONCURRENT_LOOKUPS_MAX);
    let unknown: Vec<Option<UserId>> = lookups.try_collect().await?;
    Ok(unknown.into_iter().flatten().collect())
}

async fn is_unknown(shared: &Shared, tenant: &TenantId, user: &UserId) -> Result<bool, Refusal> {
    let Some(stream) = shared.context.world.user_stream_id(tenant, user) else { return Ok(true) };
    let query = Query::Changes { after_ver: 0, limit: 1 };
    let Answer::Changes { changes, .. } = shared.context.query(stream, None, query).await? else {
        return Err(service::unexpected_answer());
    };
    // An erasure closes even an empty stream, which must not make the id known to its retry.
    Ok(changes.first().is_none_or(|first| matches!(first.change.event, Event::Closed(_))))
}
