//! Takes a newly registered address away from the users of other tenants. Each removal runs in a
//! region that both zones include, so the hash of the address leaves neither. Failures are retried
//! from the user's table, so that another tenant's outage cannot prevent a registration.

use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use serde_json::json;
use service::{Call, Reply, ServiceContext};
use tasks::clock::unix_ms;
use tokio::time::timeout;
use wire::command::Refusal;
use wire::service::CallHead;
use wire::{ErrorCode, TenantId, UserId};

use crate::owners::{Claim, Owner, Slot};
use crate::recipient::Recipient;
use crate::shared::retrying;

/// The operation that runs one removal in another region.
pub(crate) const OPERATION: &str = "transfer.admin";
/// Each tenant has its own records, so a claim costs a query for every other tenant.
const OTHER_TENANTS_MAX: usize = 64;
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of unfinished claims per user. A further one replaces the oldest.
const CLAIMS_MAX: usize = 16;
const RETRY_PERIOD_MS: u64 = 7 * 24 * 3_600_000;

/// A user's claims that have not reached every other tenant, newest first.
#[derive(Serialize, Deserialize)]
pub(crate) struct Transfers {
    pub(crate) user: UserId,
    pub(crate) due_ms: u64,
    claims: Vec<Claim>,
}

impl Transfers {
    pub(crate) const KEY: &str = "push/transfers";
}

#[derive(Serialize, Deserialize)]
struct Removal {
    tenant: TenantId,
    claim: Claim,
}

/// Makes the first attempt, and stores the claim if another is needed.
pub(crate) async fn begin(recipient: &Recipient, claim: Claim) -> Result<(), Refusal> {
    if attempt(recipient, claim).await {
        return Ok(());
    }
    store(recipient, Some(claim), &[]).await
}

pub(crate) async fn retry(recipient: &Recipient, now_ms: u64) -> Result<(), Refusal> {
    let stored = retrying(|| recipient.table.get::<Transfers>(Transfers::KEY)).await?;
    let Some(stored) = stored.filter(|it| it.due_ms <= now_ms) else { return Ok(()) };
    let mut finished = Vec::new();
    for claim in stored.claims {
        if attempt(recipient, claim).await || claim.claimed_ms + RETRY_PERIOD_MS < now_ms {
            finished.push(claim);
        }
    }
    retrying(|| store(recipient, None, &finished)).await
}

/// Handles [`OPERATION`].
pub(crate) async fn serve(context: &ServiceContext, mut call: Call) -> Result<Reply, Refusal> {
    let removal: Removal = call.json().await?;
    remove_here(context, removal).await.map(|()| Reply::empty())
}

/// The write sets the next timer, whose delay grows with the age of the newest claim.
async fn store(
    recipient: &Recipient,
    new: Option<Claim>,
    finished: &[Claim],
) -> Result<(), Refusal> {
    let update = |stored: Option<Transfers>| {
        let mut claims = Vec::from_iter(new);
        claims.extend(stored.map(|it| it.claims).unwrap_or_default());
        claims.retain(|claim| !finished.contains(claim));
        claims.truncate(CLAIMS_MAX);
        let Some(newest) = claims.first() else { return Ok(None) };
        let now_ms = unix_ms();
        let due_ms = now_ms + (now_ms.saturating_sub(newest.claimed_ms) / 8).clamp(1_000, 300_000);
        Ok(Some(Transfers { user: recipient.actor.user.clone(), due_ms, claims }))
    };
    recipient.table.update(Transfers::KEY, update).await.map(drop)
}

/// Returns `false` if a removal must be repeated.
async fn attempt(recipient: &Recipient, claim: Claim) -> bool {
    let (context, own) = (&recipient.shared.context, &recipient.actor.tenant);
    let mut removals = Vec::new();
    for other in context.world.current_tenants() {
        if other.id != *own && removals.len() < OTHER_TENANTS_MAX {
            removals.push(remove(context, own, Removal { tenant: other.id.clone(), claim }));
        }
    }
    let Ok(results) = timeout(ATTEMPT_TIMEOUT, join_all(removals)).await else { return false };
    !results.into_iter().filter_map(Result::err).any(|refusal| refusal.code.is_retryable())
}

async fn remove(context: &ServiceContext, own: &TenantId, removal: Removal) -> Result<(), Refusal> {
    let regions_of = |tenant: &TenantId| {
        context.world.zone_of(tenant).map(|zone| zone.regions.clone()).unwrap_or_default()
    };
    let (own_regions, mut common) = (regions_of(own), regions_of(&removal.tenant));
    common.retain(|region| own_regions.contains(region));
    if common.is_empty() {
        return Ok(());
    }
    if common.contains(&context.node.region) {
        return remove_here(context, removal).await;
    }
    let region = common.into_iter().find(|region| context.can_call("push", *region));
    if region.is_none() {
        return Err(Refusal::new(ErrorCode::HomeUnavailable, "no common region is reachable"));
    }
    let head = CallHead { region, ..CallHead::new("push", OPERATION, own.clone()) };
    let body = json!(removal).to_string();
    context.call(head, service::body(body)).await.map(drop)
}

async fn remove_here(context: &ServiceContext, removal: Removal) -> Result<(), Refusal> {
    let Removal { tenant, claim } = removal;
    // A late retry must not take the address from a user who has registered it since.
    let is_earlier = |owner: &Owner| owner.claimed_ms <= claim.claimed_ms;
    Slot::new(context, &tenant, &claim.hash).remove_if(is_earlier).await
}
