//! Purges a zone: removes hidden data from every file, and has each region attest to that.
//!
//! [`schedule`] and `hearth admin purge` start a [`run`], which one node coordinates. A run keeps
//! no durable progress. Every step is idempotent, so the next run makes up for an interrupted one.

mod attestation;
mod compaction;
mod last_success;
mod logs;
mod run;
mod schedule;
mod uncompacted;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures_util::TryStreamExt as _;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};
use service::{Call, Reply};
use tokio::sync::watch;
use topology::world::Zone;
use wire::command::Refusal;
use wire::service::CallHead;
use wire::{ConversationId, ErrorCode, RegionId, TenantId, ZoneId};

use self::run::{Report, Run};
pub(crate) use self::schedule::start;
use crate::Shared;
use crate::cold::ColdHistory;
use crate::holds::repair::{Mode, repair_zone};

/// Time after which the operator's call reports that the purge is still running.
const REPLY_WAIT: Duration = Duration::from_secs(20);
/// Number of operator requests whose results are kept. If the oldest is still running, further
/// requests are rejected.
const REQUESTS_MAX: usize = 16;

type PendingReport = watch::Receiver<Option<Report>>;

/// The purges that this node coordinates.
#[derive(Default)]
pub(crate) struct Purges {
    running: tokio::sync::Mutex<()>,
    requests: Mutex<VecDeque<((ZoneId, String), PendingReport)>>,
}

#[derive(Deserialize)]
struct AdminRequest {
    /// Chosen by the caller, who repeats the call until the reply is not `null`.
    id: String,
    #[serde(default)]
    compacted: bool,
    /// The run whose compaction is confirmed.
    run: Option<u64>,
    /// The conversations whose lost cold history is given up first, separated by commas.
    #[serde(default)]
    accept_loss: String,
}

/// The conversations whose lost cold history is about to be given up.
#[derive(Deserialize)]
struct Loss {
    lost: Vec<ConversationId>,
}

pub(crate) async fn call(shared: &Arc<Shared>, mut call: Call) -> Result<Reply, Refusal> {
    let (context, tenant) = (&shared.context, call.head.tenant.clone());
    let zone = context.world.zone_of(&tenant).ok_or_else(|| call.unsupported())?;
    match call.operation() {
        "purge.admin" => {
            let mut report = start_or_find(shared, zone.id, call.parameters()?)?;
            let ended = async { report.wait_for(Option::is_some).await.is_err() };
            if tokio::time::timeout(REPLY_WAIT, ended).await == Ok(true) {
                return Err(Refusal::new(ErrorCode::Internal, "the purge was interrupted"));
            }
            return Ok(Reply::json(200, &*report.borrow()));
        }
        "purge.status" => return Ok(Reply::json(200, &schedule::status(shared, zone).await)),
        "purge.services" => {
            crate::restores::check_losses_recorded(shared, zone.id)?;
            context.purge_services(zone.id).await?;
        }
        "purge.may_archive" => crate::cold::check_storage(shared, &tenant)?,
        "purge.cold" => {
            let cold = ColdHistory::new(shared, zone);
            if cold.exists().await? {
                // Without its bucket, the region cannot tell what is left there.
                crate::cold::check_storage(shared, &tenant)?;
            }
            cold.sweep().await?;
            shared.archives.read(zone.id).await?.destroy_earlier_versions(zone.id).await?;
        }
        "purge.strays" => ColdHistory::new(shared, zone).check_strays().await?,
        "purge.folder" => ColdHistory::new(shared, zone).create_folder().await?,
        "purge.may_accept_loss" => {
            let Loss { lost } = call.json().await?;
            ColdHistory::new(shared, zone).check_loss(&lost).await?;
        }
        "purge.indexes" => context.purge_indexes(zone.id).await?,
        "purge.attest" => attestation::sign(shared, zone, &tenant, call.json().await?).await?,
        _ => return Err(call.unsupported()),
    }
    Ok(Reply::empty())
}

fn start_or_find(
    shared: &Arc<Shared>,
    zone: ZoneId,
    AdminRequest { id, compacted, run, accept_loss }: AdminRequest,
) -> Result<PendingReport, Refusal> {
    let lost: Result<Vec<ConversationId>, _> =
        accept_loss.split_terminator(',').map(str::parse).collect();
    let lost = lost.map_err(service::bad_request)?;
    let (mut requests, key) = (shared.purges.requests.lock(), (zone, id));
    if let Some((_, report)) = requests.iter().find(|(known, _)| *known == key) {
        return Ok(report.clone());
    }
    if requests.len() == REQUESTS_MAX {
        if requests.front().is_some_and(|(_, report)| report.has_changed().is_ok()) {
            return Err(Refusal::new(ErrorCode::Overloaded, "too many purges are queued"));
        }
        requests.pop_front();
    }
    let (done, report) = watch::channel(None);
    requests.push_back((key, report.clone()));
    let owned = shared.clone();
    shared.context.tasks.spawn_until_stop("purge", async move {
        let _running = owned.purges.running.lock().await;
        let Some(zone) = owned.context.world.zone(zone) else { return };
        let cold = ColdHistory::new(&owned, zone);
        let accepted = Box::pin(accept_losses(&owned, zone, &cold, &lost)).await;
        let purge = Run::new(&owned, zone);
        let mut report = if compacted {
            Box::pin(purge.confirm(run)).await
        } else {
            Box::pin(purge.on_demand()).await
        };
        report.lost_messages = (!lost.is_empty()).then(|| cold.lost_messages());
        if let Err(refusal) = accepted {
            report.cold_history_error = Some(refusal.message);
        }
        if report.commands.is_empty() {
            Box::pin(repair_holds(&owned, zone.id, &mut report)).await;
        }
        done.send_replace(Some(report));
    });
    Ok(report)
}

/// Gives up nothing while a copy may be on an unmounted disk or in the wrong place.
async fn accept_losses(
    shared: &Shared,
    zone: &Zone,
    cold: &ColdHistory<'_>,
    lost: &[ConversationId],
) -> Result<(), Refusal> {
    if !lost.is_empty()
        && let Some(tenant) = tenants(shared, zone.id).first()
    {
        let loss = json!({ "lost": lost });
        for &region in &zone.regions {
            call_in(shared, (tenant, region), "purge.may_accept_loss", &loss).await?;
        }
    }
    let mut accepted = Ok(());
    for &id in lost {
        accepted = accepted.and(cold.accept_loss(id).await);
    }
    accepted
}

/// This follows the purge, because a full disk must not delay deletions or attestations.
async fn repair_holds(shared: &Shared, zone: ZoneId, report: &mut Report) {
    match repair_zone(shared, zone, Mode::Thorough).await {
        Ok(false) => {}
        Ok(true) => report.problems.push("a legal hold is incomplete: see its lost_objects".into()),
        Err(refusal) => report.hold_repair_error = Some(refusal.message),
    }
}

fn tenants(shared: &Shared, zone: ZoneId) -> Vec<TenantId> {
    let all = shared.context.world.current_tenants().into_iter();
    all.filter(|tenant| tenant.zone == zone).map(|tenant| tenant.id).collect()
}

/// Calls an operation of this module in a region, and returns the body of the reply.
async fn call_in(
    shared: &Shared,
    (tenant, region): (&TenantId, RegionId),
    operation: &str,
    body: &Value,
) -> Result<Vec<u8>, Refusal> {
    let head = CallHead::new("compliance", operation, tenant.clone());
    let head = CallHead { region: Some(region), ..head };
    let reply = shared.context.call_long(head, service::body(body.to_string())).await?;
    Ok(reply.body.try_collect::<Vec<_>>().await?.concat())
}
