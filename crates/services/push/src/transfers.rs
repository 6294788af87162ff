//! Takes a newly registered address away from the users of all other tenants. Other zones receive
//! only a [`BlindedClaim`], and do not report whether it matched. Failures are retried from the
//! user's table, so that another tenant's outage cannot prevent a registration.
//!
//! An unchanged registration is a claim too: another tenant may have registered the address in the
//! meantime, without its claim having arrived here.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use serde::{Deserialize, Serialize};
use serde_json::json;
use service::server::PUSH_TRANSFER;
use service::{Call, Reply, ServiceContext};
use tasks::clock::unix_ms;
use tokio::time::timeout;
use topology::world::Transit;
use wire::command::Refusal;
use wire::service::CallHead;
use wire::{ErrorCode, RegionId, TenantId, UserId, ZoneId};

use crate::owners::{self, BlindedClaim, Claim};
use crate::recipient::Recipient;
use crate::shared::retrying;

/// Each tenant has its own records, so a claim costs a query for every other one that uses push.
const CONCURRENT_TENANTS_MAX: usize = 64;
/// Maximum time by which other tenants can delay a registration.
const FIRST_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of unfinished claims per user. A further one replaces the oldest.
const CLAIMS_MAX: usize = 16;
const RETRY_PERIOD_MS: u64 = 7 * 24 * 3_600_000;

/// A user's claims that have not reached every other tenant, newest first.
#[derive(Serialize, Deserialize)]
pub(crate) struct Transfers {
    pub(crate) user: UserId,
    pub(crate) due_ms: u64,
    claims: Vec<Transfer>,
}

impl Transfers {
    pub(crate) const KEY: &str = "push/transfers";
}

#[derive(Clone, Serialize, Deserialize)]
struct Transfer {
    #[serde(flatten)]
    claim: Claim,
    /// The zones that a retry skips.
    #[serde(default)]
    finished: BTreeSet<ZoneId>,
}

/// Makes the first attempt, and stores the claim if another is needed.
pub(crate) async fn begin(recipient: &Recipient, claim: Claim) -> Result<(), Refusal> {
    let mut transfer = Transfer { claim, finished: BTreeSet::new() };
    if timeout(FIRST_ATTEMPT_TIMEOUT, attempt(recipient, &mut transfer)).await.unwrap_or(false) {
        return Ok(());
    }
    store(recipient, &[], &[transfer]).await
}

pub(crate) async fn retry(recipient: &Recipient, now_ms: u64) -> Result<(), Refusal> {
    let stored = retrying(|| recipient.table.get::<Transfers>(Transfers::KEY)).await?;
    let Some(stored) = stored.filter(|it| it.due_ms <= now_ms) else { return Ok(()) };
    let (mut attempted, mut unfinished) = (Vec::new(), Vec::new());
    for mut transfer in stored.claims {
        attempted.push(transfer.claim);
        let is_expired = transfer.claim.claimed_ms + RETRY_PERIOD_MS < now_ms;
        if !attempt(recipient, &mut transfer).await && !is_expired {
            unfinished.push(transfer);
        }
    }
    retrying(|| store(recipient, &attempted, &unfinished)).await
}

/// Handles [`PUSH_TRANSFER`], which applies to the whole zone of the call's tenant.
pub(crate) async fn serve(context: &ServiceContext, mut call: Call) -> Result<Reply, Refusal> {
    let claim: BlindedClaim = call.json().await?;
    let tenants = tenants_in_zone_of(context, &call.head.tenant).await?;
    apply(context, &tenants, &claim).await?;
    Ok(Reply::empty())
}

/// The write sets the next timer, whose delay grows with the age of the newest claim.
async fn store(
    recipient: &Recipient,
    removed: &[Claim],
    added: &[Transfer],
) -> Result<(), Refusal> {
    let update = |stored: Option<Transfers>| {
        let mut claims = stored.map(|it| it.claims).unwrap_or_default();
        claims.retain(|it| !removed.contains(&it.claim));
        claims.extend_from_slice(added);
        claims.sort_by_key(|it| std::cmp::Reverse(it.claim.claimed_ms));
        claims.truncate(CLAIMS_MAX);
        let Some(newest) = claims.first().map(|it| it.claim) else { return Ok(None) };
        let now_ms = unix_ms();
        let due_ms = now_ms + (now_ms.saturating_sub(newest.claimed_ms) / 8).clamp(1_000, 300_000);
        Ok(Some(Transfers { user: recipient.actor.user.clone(), due_ms, claims }))
    };
    recipient.table.update(Transfers::KEY, update).await.map(drop)
}

/// Returns `false` if a zone is still unfinished. Cancel safe: progress is recorded in `transfer`.
async fn attempt(recipient: &Recipient, transfer: &mut Transfer) -> bool {
    let (context, own) = (&recipient.shared.context, &recipient.actor.tenant);
    let claim = &BlindedClaim::new(transfer.claim);
    let mut covered = transfer.finished.clone();
    let mut running = FuturesUnordered::new();
    // A call is routed by tenant, so one tenant represents each zone.
    for zone in &context.world.zones {
        let zone = zone.id;
        if let Some(other) = context.world.any_tenant_in(zone)
            && covered.insert(zone)
        {
            running.push(async move { send(context, own, &other, claim).await.then_some(zone) });
        }
    }
    while let Some(finished) = running.next().await {
        transfer.finished.extend(finished);
    }
    transfer.finished == covered
}

/// Applies a claim of `own` in the zone of `other`, and returns `false` if that must be repeated.
async fn send(
    context: &ServiceContext,
    own: &TenantId,
    other: &TenantId,
    claim: &BlindedClaim,
) -> bool {
    let world = &context.world;
    let (Some(from), Some(to)) = (world.zone_of(own), world.zone_of(other)) else { return true };
    if from.id == to.id {
        let Ok(mut neighbours) = tenants_in_zone_of(context, own).await else { return false };
        neighbours.retain(|tenant| tenant != own);
        return apply(context, &neighbours, claim).await.is_ok();
    }
    let mut regions = world.nearest_first(context.node.region, &to.regions);
    regions.retain(|region| from.transit == Transit::Allow || from.regions.contains(region));
    if let Some(&reachable) = regions.iter().find(|region| context.can_call("push", **region)) {
        return call(context, other, reachable, claim).await.is_ok();
    }
    for region in regions {
        let Err(refusal) = call(context, other, region, claim).await else { return true };
        // A region that does not run the service returns the same error as one with no known node.
        if refusal.code != ErrorCode::NotFound || context.regions_away(to.id).contains(&region) {
            return false;
        }
    }
    true
}

async fn call(
    context: &ServiceContext,
    tenant: &TenantId,
    region: RegionId,
    claim: &BlindedClaim,
) -> Result<(), Refusal> {
    let head =
        CallHead { region: Some(region), ..CallHead::new("push", PUSH_TRANSFER, tenant.clone()) };
    context.call(head, service::body(json!(claim).to_string())).await.map(drop)
}

/// Applies a claim to every tenant, even if some are unavailable.
async fn apply(
    context: &ServiceContext,
    tenants: &[TenantId],
    claim: &BlindedClaim,
) -> Result<(), Refusal> {
    let (mut waiting, mut running) = (tenants.iter(), FuturesUnordered::new());
    let mut result = Ok(());
    loop {
        for tenant in waiting.by_ref().take(CONCURRENT_TENANTS_MAX - running.len()) {
            running.push(claim.apply(context, tenant));
        }
        match running.next().await {
            Some(Err(refusal)) if refusal.code.is_retryable() => result = Err(refusal),
            Some(_) => {}
            None => return result,
        }
    }
}

/// Omits the tenants that have never registered an address.
async fn tenants_in_zone_of(
    context: &ServiceContext,
    tenant: &TenantId,
) -> Result<Vec<TenantId>, Refusal> {
    let Some(tenancy) = context.world.tenancy(tenant) else { return Ok(Vec::new()) };
    context.tenants_with_table(tenancy.zone, owners::TABLE).await
}
