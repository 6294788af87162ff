//! Finds the ids in a request of which the tenant has no trace, such as a display name that was
//! entered by mistake. A user's stream records their sign-in, memberships, profile, settings and blocks.

use std::collections::BTreeSet;
use std::time::Duration;

use service::naming;
use tokio::time::timeout;
use wire::command::{NamedUser, Refusal};
use wire::{TenantId, UserId};

use crate::{Shared, history};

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
    let named = naming::ask(&shared.context, tenant, &users).await?;
    let unknown = users.into_iter().zip(named).filter(|(_, named)| *named == NamedUser::Absent);
    Ok(unknown.map(|(user, _)| user).collect())
}
