//! Erasure of users, conversations and tenants.
//!
//! | module | purpose |
//! |---|---|
//! | [`api`] | accepts requests and reports their state |
//! | [`grace`], [`scheduled`] | delays an erasure, and cancels it |
//! | [`operator`] | `hearth admin erasure cancel` |
//! | [`records`] | the permanent record of each erasure |
//! | [`ledger`] | each region's copy of the requests, outside the store |
//! | [`gate`] | the list of erased users that edges poll |
//! | [`stored`] | the same list while this service is unreachable |
//! | [`runner`] | schedules the work in the [queue](crate::erasure_queue) |
//! | [`job`], [`walk`] | the steps of an erasure, and its passes over conversations |
//! | [`mentions`] | finds the ids that were written after these passes |
//! | [`tenant`] | the steps that erase a whole tenant |
//! | [`restore`] | repeats the erasures that the store has lost |
//! | [`catch_up`] | handles the erasures that a starting region's ledger lacks |
//!
//! Only the schedule and the queue contain a user id, and neither does once an erasure is `hidden`.

mod api;
mod catch_up;
mod gate;
mod grace;
mod job;
mod ledger;
mod mentions;
mod operator;
mod records;
mod restore;
mod runner;
mod scheduled;
mod stored;
mod tenant;
mod walk;

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use service::Cache;
use service::pools::Pacer;
use tokio::time::{Instant, sleep};
use wire::command::Refusal;
use wire::{ConversationId, RegionId, Subject, TenantId, UserId, ZoneId};

pub(crate) use self::api::call;
#[cfg(feature = "schema")]
pub(crate) use self::api::{CreateErasure, ErasurePage};
pub(crate) use self::gate::announce_restore;
pub(crate) use self::grace::{Grace, JOB as GRACE_JOB};
pub(crate) use self::ledger::ledger_key;
pub(crate) use self::mentions::LateMentions;
pub use self::operator::parse_time;
pub use self::records::is_attested;
use self::records::{Attested, Record, Records};
pub(crate) use self::restore::{check_ledgers, maintain_ledgers, requeue_lost, withhold};
pub(crate) use self::runner::JOB;
pub(crate) use self::scheduled::Scheduled;
pub(crate) use self::stored::mark_checked;
pub use self::stored::stored_lists;
pub(crate) use self::tenant::sweep_again as sweep_tenant_again;
use crate::barrier::Blocked;
use crate::erasure_queue::{ErasureId, Queue};
use crate::{Shared, history};

/// Maximum number of records that one operation reads concurrently.
const READS_MAX: usize = 32;
const LATE_JOINS_WAIT: Duration = Duration::from_secs(10);

/// The erasure state of one node.
pub(crate) struct Erasures {
    gate: gate::Gate,
    pacer: Pacer<()>,
    /// Lets concurrent jobs share one barrier.
    barriers: Cache<ZoneId, Result<(), Blocked>>,
}

impl Default for Erasures {
    fn default() -> Self {
        let barriers = Cache::new(usize::MAX, Duration::ZERO);
        Self { gate: gate::Gate::default(), pacer: Pacer::new(Duration::ZERO), barriers }
    }
}

/// An erasure that is hidden but not yet purged.
pub(crate) struct Hidden {
    pub(crate) id: ErasureId,
    pub(crate) hidden_ms: u64,
    pub(crate) attested: BTreeSet<RegionId>,
    /// Omits confidential holds, because every admin can read an attestation.
    pub(crate) kept: Vec<&'static str>,
}

/// Names the data that an erasure leaves by design.
async fn kept(
    shared: &Shared,
    tenant: &TenantId,
    id: &ErasureId,
    record: &Record,
    shows_confidential: bool,
) -> Result<Vec<&'static str>, Refusal> {
    let mut kept = vec!["audit"];
    if record.has_reports && shared.context.keeps_reports(tenant, &id.to_string()).await? {
        kept.push("reports");
    }
    if record.holds.is_kept(shared, tenant, shows_confidential).await? {
        kept.push("legal_hold");
    }
    Ok(kept)
}

/// Waits until the late mentions of the users who await an attestation have been queued.
pub(crate) async fn wait_for_mentions(shared: &Shared, tenant: &TenantId) -> Result<(), Refusal> {
    // No erasure becomes `purged` while a region is away, and its consumers would never catch up.
    let is_complete = shared.context.regions_away(shared.zone_of(tenant)?.id).is_empty();
    if is_complete && !Records::new(shared, tenant).unpurged().all().await?.is_empty() {
        history::wait_for_consumer(shared, tenant, mentions::CONSUMER).await?;
    }
    Ok(())
}

/// Returns the erasures that await an attestation. First waits briefly for the removal of erased
/// users who were added or mentioned again, and omits those for whom it is unfinished.
pub(crate) async fn hidden(shared: &Shared, tenant: &TenantId) -> Result<Vec<Hidden>, Refusal> {
    let records = &Records::new(shared, tenant);
    let mut unpurged = records.unpurged().all().await?;
    let (queue, deadline) = (Queue::new(shared, tenant), Instant::now() + LATE_JOINS_WAIT);
    while Instant::now() < deadline && !queue.late_joins(None).await?.is_empty() {
        sleep(LATE_JOINS_WAIT / 40).await;
    }
    for (_, join) in queue.late_joins(None).await? {
        let unfinished = ErasureId::User(Subject::of(tenant, &join.user));
        unpurged.retain(|(id, ())| *id != unfinished);
    }
    let read = |(id, ()): (ErasureId, ())| async move {
        let Some(record) = records.get(&id).await? else { return Ok(None) };
        if let Some(purged_ms) = record.purged_ms {
            // The last call of `attest` was interrupted.
            return retire(shared, tenant, &id, purged_ms).await.map(|()| None);
        }
        let attested = record.attestations.iter().map(|it| it.region).collect();
        let kept = Box::pin(kept(shared, tenant, &id, &record, false)).await?;
        Ok(record.hidden_ms.map(|hidden_ms| Hidden { id, hidden_ms, attested, kept }))
    };
    let reads = stream::iter(unpurged).map(read).buffered(READS_MAX);
    Ok(reads.try_collect::<Vec<_>>().await?.into_iter().flatten().collect())
}

/// Adds a region's attestation to a hidden erasure, unless it already has one. The last region of
/// the zone makes the erasure `purged`.
pub(crate) async fn attest(
    shared: &Shared,
    tenant: &TenantId,
    id: &ErasureId,
    region: RegionId,
    jws: String,
    purged_ms: u64,
) -> Result<(), Refusal> {
    let (records, zone) = (Records::new(shared, tenant), shared.zone_of(tenant)?);
    let attested = Attested { region, jws, purged_ms };
    let record = records.update(id, |record| record.attest(&attested, &zone.regions)).await?;
    match record.purged_ms {
        Some(purged_ms) => retire(shared, tenant, id, purged_ms).await,
        None => Ok(()),
    }
}

async fn retire(
    shared: &Shared,
    tenant: &TenantId,
    id: &ErasureId,
    purged_ms: u64,
) -> Result<(), Refusal> {
    if id.is_tenant() {
        tenant::allow_removal(shared, tenant).await?;
    }
    Records::new(shared, tenant).retire(id, purged_ms).await
}

/// Returns the user of a stream, if the store has any trace of them.
pub(crate) async fn user_of(
    shared: &Shared,
    tenant: &TenantId,
    stream: ConversationId,
) -> Result<Option<UserId>, Refusal> {
    Ok(Box::pin(walk::Walk { shared, tenant }.user_of(stream)).await?)
}
