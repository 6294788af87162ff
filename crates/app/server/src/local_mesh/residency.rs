//! Inspects the replica and the files of every region for `hearth admin residency`.

use std::sync::Arc;

use control_api::TenantResidency;

use super::LocalWorld;
use crate::residency::Report;

impl LocalWorld {
    pub(super) async fn residency(&self) -> anyhow::Result<Vec<TenantResidency>> {
        let resources = &self.resources;
        let mut report = Report::new(&resources.world, &resources.services);
        for region in self.regions.iter().filter(|region| region.has_replica()) {
            let name = &region.info.name;
            let mut zones: Vec<_> = resources.world.zones.iter().collect();
            zones.retain(|zone| !zone.regions.contains(&region.id));
            for zone in zones {
                let (store, region_id, zone_id) =
                    (Arc::clone(&resources.store), region.id, zone.id);
                let read = move || store.tables_with_zone(region_id, zone_id);
                let Some(tables) = tokio::task::spawn_blocking(read).await? else {
                    report.add_unchecked(name, "store: the replica cannot be read");
                    break;
                };
                for table in tables {
                    report.add_rows(zone, name, &format!("store table {table}"));
                }
            }
            match region.with_running_core(|core| core.node.clone()) {
                Some(core) => {
                    // Only a region's first core runs search, and this may be another one.
                    let mut services = resources.services(&core.id);
                    services.search.clone_from(&resources.services.search);
                    report.inspect_files(&core, &services).await?;
                }
                None => report.add_unchecked(name, "files: no core is serving"),
            }
        }
        Ok(report.tenants)
    }
}
