//! The runs that wait for the compaction of the database.
//!
//! A compaction covers only the erasures of the run that printed its commands, so each run is saved
//! separately. Its ID is its start in milliseconds since the Unix epoch.

use std::collections::BTreeMap;

use wire::ZoneId;
use wire::command::Refusal;

use super::attestation::{Batch, Batches};
use crate::Shared;

/// The tenant's table of batches, with keys of the form `RUN/N`.
const TABLE: &str = "uncompacted";
/// A further run replaces the second oldest. The oldest stays, so that a confirmation without an
/// ID can be compared with it.
const RUNS_MAX: usize = 8;

pub(super) type Runs = BTreeMap<u64, Batches>;

pub(super) async fn list(shared: &Shared, zone: ZoneId) -> Result<Runs, Refusal> {
    let mut runs = Runs::new();
    for tenant in &shared.context.tenants_with_table(zone, TABLE).await? {
        for (key, batch) in shared.context.table(tenant, TABLE).list::<Batch>("").await? {
            if let Some(id) = key.split_once('/').and_then(|(id, _)| id.parse::<u64>().ok()) {
                runs.entry(id).or_default().push((tenant.clone(), batch));
            }
        }
    }
    Ok(runs)
}

pub(super) async fn save(
    shared: &Shared,
    zone: ZoneId,
    id: u64,
    batches: &Batches,
) -> Result<(), Refusal> {
    let ids: Vec<u64> = list(shared, zone).await?.into_keys().collect();
    if ids.len() >= RUNS_MAX && !ids.contains(&id) {
        delete(shared, zone, ids[1]).await?;
    }
    for (n, (tenant, batch)) in batches.iter().enumerate() {
        shared.context.table(tenant, TABLE).put(&format!("{id}/{n}"), batch).await?;
    }
    Ok(())
}

/// Returns the ID of the run that a confirmation refers to.
pub(super) fn select(runs: &Runs, id: Option<u64>) -> Result<u64, &'static str> {
    match (id, runs.first_key_value()) {
        (Some(id), _) if runs.contains_key(&id) => Ok(id),
        (Some(_), _) | (None, None) => {
            Err("no such purge awaits a compaction: start another without --compacted")
        }
        (None, Some((&id, oldest))) if runs.values().all(|run| run == oldest) => Ok(id),
        (None, Some(_)) => {
            Err("several purges await a compaction: add the --run from the commands that you ran")
        }
    }
}

/// Deletes the runs up to `last`. The confirmed one goes at the end, so that a repeated confirmation
/// cannot select another.
pub(super) async fn clear(
    shared: &Shared,
    zone: ZoneId,
    confirmed: u64,
    last: u64,
) -> Result<(), Refusal> {
    for id in list(shared, zone).await?.into_keys() {
        if id != confirmed && id <= last {
            delete(shared, zone, id).await?;
        }
    }
    delete(shared, zone, confirmed).await
}

async fn delete(shared: &Shared, zone: ZoneId, id: u64) -> Result<(), Refusal> {
    for tenant in &shared.context.tenants_with_table(zone, TABLE).await? {
        let table = shared.context.table(tenant, TABLE);
        for (key, _) in table.list::<Batch>(&format!("{id}/")).await? {
            table.delete(&key).await?;
        }
    }
    Ok(())
}
