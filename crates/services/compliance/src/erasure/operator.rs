//! The calls of `hearth admin erasure cancel`. They need no token of the tenant, whose admins may
//! all be awaiting their own erasure.

use futures_util::future::join_all;
use jiff::{SignedDuration, Span, SpanRelativeTo, Timestamp};
use serde::{Deserialize, Serialize};
use service::{Call, Reply, bad_request};
use tasks::clock::unix_ms;
use wire::command::Refusal;
use wire::{ErrorCode, TenantId};

use super::READS_MAX;
use super::grace::Grace;
use super::records::{Records, Step};
use super::scheduled::Scheduled;
use crate::erasure_queue::ErasureId;
use crate::{Shared, restores};

const ENTRIES_PER_READ: u16 = 256;
/// A smaller number is a time in seconds. In milliseconds, it would be before 1974.
const UNIX_MS_MIN: u64 = 100_000_000_000;

#[derive(Deserialize)]
struct Selection {
    tenant: Option<TenantId>,
    id: Option<String>,
    since: Option<String>,
}

#[derive(Serialize)]
struct Plan {
    zones: Vec<String>,
    since_ms: Option<u64>,
}

#[derive(Default, Serialize)]
struct Report {
    cancelled: Vec<ErasureId>,
    /// The selected erasures that have already taken effect.
    too_late: Vec<ErasureId>,
    /// Whether the call must be repeated.
    more: bool,
}

/// Returns the zones to call, and resolves the time once for all those calls.
pub(super) fn plan(shared: &Shared, call: &Call) -> Result<Reply, Refusal> {
    let Selection { tenant, since, .. } = call.parameters()?;
    let mut zones = Vec::new();
    for tenant in tenants(shared, tenant) {
        zones.push(shared.zone_of(&tenant)?.name.clone());
    }
    zones.sort_unstable();
    zones.dedup();
    let since_ms = since.map(|text| parse_time(&text, unix_ms())).transpose()?;
    Ok(Reply::json(200, &Plan { zones, since_ms }))
}

/// Cancels the selected erasures in the zone of the call.
pub(super) async fn cancel(shared: &Shared, call: Call) -> Result<Reply, Refusal> {
    let Selection { tenant, id, since } = call.parameters()?;
    let since_ms = since.map(|text| parse_time(&text, unix_ms())).transpose()?;
    let zone = shared.zone_of(&call.head.tenant)?.id;
    let mut report = Report::default();
    for tenant in tenants(shared, tenant) {
        if shared.zone_of(&tenant)?.id != zone {
            continue;
        }
        restores::replayed(shared, &tenant).await?;
        let mut ids = Vec::from_iter(id.as_ref().and_then(|id| id.parse::<ErasureId>().ok()));
        if let Some(since_ms) = since_ms {
            let mut all = Scheduled::table(shared, &tenant).all().await?;
            all.retain(|(_, it)| it.request.requested_ms >= since_ms);
            // Those that are due stay listed for a while, and must not fill every batch.
            all.sort_by_key(|(_, it)| std::cmp::Reverse(it.request.effective_ms()));
            ids.extend(all.into_iter().map(|(id, _)| id).take(READS_MAX));
        }
        let grace = Grace::new(shared, &tenant);
        let results = join_all(ids.iter().map(|id| grace.cancel(id, None))).await;
        for (id, result) in ids.into_iter().zip(results) {
            match result {
                Ok(()) => report.cancelled.push(id),
                Err(error) if error.code == ErrorCode::Conflict => report.too_late.push(id),
                Err(error) if error.code == ErrorCode::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        if !report.cancelled.is_empty() {
            report.more = since_ms.is_some();
            break;
        }
        if let Some(since_ms) = since_ms {
            report.too_late.extend(started_since(shared, &tenant, since_ms).await?);
        }
    }
    Ok(Reply::json(200, &report))
}

/// Returns the erasures that have taken effect since a time.
async fn started_since(
    shared: &Shared,
    tenant: &TenantId,
    since_ms: u64,
) -> Result<Vec<ErasureId>, Refusal> {
    let (mut ids, mut after) = (Vec::new(), None);
    loop {
        let mut page = Records::new(shared, tenant).page(after.as_ref(), ENTRIES_PER_READ).await?;
        page.retain(|(_, listed)| listed.ts_ms >= since_ms);
        if page.is_empty() {
            return Ok(ids);
        }
        for (entry, listed) in page {
            ids.extend((listed.step != Step::Scheduled).then_some(listed.id));
            after = Some(entry);
        }
    }
}

fn tenants(shared: &Shared, only: Option<TenantId>) -> Vec<TenantId> {
    match only {
        Some(tenant) => vec![tenant],
        None => shared.context.world.current_tenants().into_iter().map(|it| it.id).collect(),
    }
}

/// Parses an RFC 3339 time, a Unix time or an age into Unix milliseconds.
///
/// # Errors
/// `bad_request` for any other text.
pub fn parse_time(text: &str, now_ms: u64) -> Result<u64, Refusal> {
    if let Ok(number) = text.parse::<u64>() {
        return Ok(if number < UNIX_MS_MIN { number * 1_000 } else { number });
    }
    if let Ok(time) = text.parse::<Timestamp>() {
        return Ok(u64::try_from(time.as_millisecond()).unwrap_or(0));
    }
    let age =
        text.parse::<Span>().and_then(|it| it.to_duration(SpanRelativeTo::days_are_24_hours()));
    let age = age.map(SignedDuration::unsigned_abs).map_err(|_| {
        bad_request("expected a time such as 2026-01-31T09:00:00Z, or an age such as 2h")
    })?;
    Ok(now_ms.saturating_sub(u64::try_from(age.as_millis()).unwrap_or(u64::MAX)))
}
