//! Reports missed repairs and purges, as a metric and to `hearth doctor`.

use std::sync::Arc;
use std::time::Duration;

use compliance::upkeep::{LAST_PURGE, LAST_REPAIR, LEADER_SEEN, Marks, server_seen};
use control_api::out::pluralize;
use store::{Store, StoreError};
use store_cql::Scylla;
use store_cql::schema::SchemaError;
use topology::world::Zone;

use crate::doctor::Check;

const POLL_INTERVAL: Duration = Duration::from_secs(60);
const DAY_S: u64 = 86_400;
/// The time of the zone's first start, which stands in for a repair or purge that has never run.
const FIRST_START: &str = "first-start";
/// As in the alert `HearthRepairOverdue`. Tombstones are kept for at least ten days.
const REPAIR_AGE_MAX_S: u64 = 7 * DAY_S;
const AGENT_HINT: &str =
    "run `hearth upkeep` for every database server, and read its log (docs/guides/database.md)";
const PURGE_HINT: &str = "see docs/runbooks/purge-overdue.md";

/// Keeps the metric current, and cleans up after a purge whose agents have all stopped. Never returns.
pub(super) async fn watch(cluster: Scylla, store: Arc<dyn Store>, zone: Zone) {
    loop {
        if let Err(error) = Box::pin(restore_abandoned(&cluster, &zone)).await {
            tracing::debug!(%error, zone = zone.name, "failed to check the tables for a purge");
        }
        if let Err(error) = publish(Marks { store: &*store, zone: &zone }).await {
            tracing::debug!(%error, zone = zone.name, "failed to read the time of the last repair");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// With a lowered grace period, tombstones would expire before the next repair.
async fn restore_abandoned(cluster: &Scylla, zone: &Zone) -> Result<(), SchemaError> {
    let schema = cluster.schema();
    let servers = schema.servers(zone.id).await?;
    let Some(server) = servers.iter().find(|it| it.is_up()) else { return Ok(()) };
    let graces = schema.graces(zone.id, server).await?;
    if graces.iter().any(|grace| grace.is_abandoned()) {
        tracing::warn!(zone = zone.name, "restoring the tables after an interrupted purge");
        schema.restore_graces(zone.id).await?;
    }
    Ok(())
}

async fn publish(marks: Marks<'_>) -> Result<(), StoreError> {
    let now = tasks::clock::unix_time().as_secs();
    let first_start = marks.time(FIRST_START).await?.filter(|&it| it < now + DAY_S);
    if first_start.is_none() {
        marks.set_time(FIRST_START, now).await?;
    }
    let seconds = marks.time(LAST_REPAIR).await?.or(first_start).unwrap_or(now);
    let zone = marks.zone.name.clone();
    metrics::gauge!("hearth_repair_last_success_timestamp_seconds", "zone" => zone)
        .set(seconds as f64);
    Ok(())
}

pub(super) async fn check(cluster: &Scylla, marks: Marks<'_>) -> anyhow::Result<Vec<Check>> {
    let (zone, now) = (marks.zone, tasks::clock::unix_time().as_secs());
    let (first_start, mut checks) = (marks.time(FIRST_START).await?, Vec::new());
    // The alert `HearthPurgeOverdue` has the same limit.
    for (work, name, limit, hint) in [
        ("repair", LAST_REPAIR, REPAIR_AGE_MAX_S, AGENT_HINT),
        ("purge", LAST_PURGE, zone.purge_within.as_secs() * 3 / 4, PURGE_HINT),
    ] {
        let age = marks.time(name).await?.or(first_start).map_or(0, |it| now.saturating_sub(it));
        if age > limit {
            let days = pluralize(age / DAY_S, "day");
            let detail = format!("zone {} has had no {work} for {days}", zone.name);
            checks.push(Check::failed("store", detail, hint));
        }
    }
    // An operator may also do the work by hand, so only an incomplete set of agents is a failure.
    let (mut is_automatic, mut missing) = (marks.time(LEADER_SEEN).await?.is_some(), Vec::new());
    for server in Box::pin(cluster.schema().servers(zone.id)).await? {
        if marks.is_recent(&server_seen(&server.host_id())).await? {
            is_automatic = true;
        } else {
            missing.push(server.to_string());
        }
    }
    if !missing.is_empty() {
        let detail = format!("`hearth upkeep` is not running for {}", missing.join(", "));
        checks.push(if is_automatic {
            Check::failed("store", detail, AGENT_HINT)
        } else {
            Check::passed("store", detail)
        });
    }
    Ok(checks)
}
