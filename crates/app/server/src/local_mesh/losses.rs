//! Prepares the zones that were rolled back, or whose loss of data was accepted.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use anyhow::Context as _;
use control_api::out;
use store::embedded::OpenReport;
use tasks::clock::unix_ms;
use topology::World;
use wire::{TenantId, ZoneId};

use super::resources::Resources;

const FILE: &str = "losses.json";

/// Starts a new era in each zone that has lost data, prints what is left of it, and makes the
/// compliance service restart its grace periods. Must be called before any node starts.
pub(super) async fn settle(resources: &mut Resources, report: &OpenReport) -> anyhow::Result<()> {
    // This comes first, because the store reports a zone only until it is settled.
    let file = resources.data_dir.join(FILE);
    let losses = record(&file, &resources.world, &report.unsettled)
        .with_context(|| format!("cannot use {}", file.display()))?;
    if let Some(compliance) = &mut resources.services.compliance {
        compliance.losses = losses;
    }
    let shards = resources.world.all_shards();
    for zone in resources.world.zones.iter().filter(|it| report.unsettled.contains(&it.id)) {
        let store = resources.region_store(zone.regions[0]);
        let settled = resources.store.settle(zone.id, store, &shards).await;
        let settled = settled.with_context(|| format!("cannot recover zone {}", zone.name))?;
        out::note(format_args!("zone {} has lost data: {settled}", zone.name));
        out::note(format_args!(
            "zone {}: pending erasures and retention policies start their grace periods again. \
             Before those end, repeat any lost cancellations, legal holds and policy changes",
            zone.name
        ));
    }
    Ok(())
}

/// Records a loss for the tenants of these zones. Returns the time of each tenant's last loss.
fn record(file: &Path, world: &World, zones: &[ZoneId]) -> anyhow::Result<BTreeMap<TenantId, u64>> {
    let mut losses: BTreeMap<TenantId, u64> = match fs::read(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => BTreeMap::new(),
        content => serde_json::from_slice(&content?)
            .context("it is damaged: delete it, and check the pending erasures after the start")?,
    };
    for tenant in world.tenants.iter().filter(|it| zones.contains(&it.zone)) {
        let lost_ms = losses.entry(tenant.id.clone()).or_default();
        *lost_ms = unix_ms().max(*lost_ms + 1);
    }
    if !zones.is_empty() {
        auth::private::replace(file, &serde_json::to_vec_pretty(&losses)?)?;
    }
    Ok(losses)
}
