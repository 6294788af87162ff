//! Builds the report of `hearth admin residency`.

use anyhow::Context as _;
use compliance::residency::{find_in_bucket, find_in_folder};
use control_api::{Place, TenantResidency};
use topology::World;
use topology::world::Zone;

use crate::assembly::Node;
use crate::services::Services;

pub(crate) struct Report {
    pub(crate) tenants: Vec<TenantResidency>,
}

fn place(region: &str, place: impl ToString) -> Place {
    Place { region: region.to_owned(), place: place.to_string() }
}

impl Report {
    pub(crate) fn new(world: &World, services: &Services) -> Self {
        let tenants = world.current_tenants().into_iter().filter_map(|tenant| {
            let zone = world.zone(tenant.zone)?;
            Some(TenantResidency {
                tenant: tenant.id,
                zone: zone.name.clone(),
                regions: zone.regions.iter().map(|id| world.region_name(*id)).collect(),
                egress: services.egress.hosts(world, zone),
                foreign: Vec::new(),
                unchecked: Vec::new(),
            })
        });
        Self { tenants: tenants.collect() }
    }

    /// Records foreign rows. The store is partitioned by zone, so they count for all its tenants.
    pub(crate) fn add_rows(&mut self, zone: &Zone, region: &str, table: &str) {
        for line in self.tenants.iter_mut().filter(|line| line.zone == zone.name) {
            line.foreign.push(place(region, table));
        }
    }

    pub(crate) fn add_unchecked(&mut self, region: &str, what: &str) {
        for line in self.excluding(region) {
            line.unchecked.push(place(region, what));
        }
    }

    /// Inspects a node's service folder, its OpenSearch clusters and the buckets of its region.
    ///
    /// # Errors
    /// Fails if the node is an edge.
    pub(crate) async fn inspect_files(
        &mut self,
        node: &Node,
        services: &Services,
    ) -> anyhow::Result<()> {
        let context = node.services.as_ref().context("an edge stores no files")?;
        let region = context.world.region_name(node.id.region);
        let mut tenants = Vec::new();
        for line in self.excluding(&region) {
            let zone = context.world.zone_by_name(&line.zone).context("the zone is unknown")?.id;
            let ledger = services.compliance.as_ref().and_then(|it| it.ledger_parent.clone());
            let (dir, tenant) = (context.dir.clone(), line.tenant.clone());
            let find = move || find_in_folder(&dir, ledger.as_deref(), (&tenant, zone));
            match tokio::task::spawn_blocking(find).await? {
                Ok(dirs) => line.foreign.extend(dirs.iter().map(|it| place(&region, it.display()))),
                Err(error) => {
                    line.unchecked.push(place(&region, format!("service folder: {error}")))
                }
            }
            if let Some(config) = &services.search {
                match Box::pin(search::foreign_indexes(context, config, zone)).await {
                    Ok(urls) => line.foreign.extend(urls.iter().map(|it| place(&region, it))),
                    Err(error) => {
                        line.unchecked.push(place(&region, format!("OpenSearch: {error}")))
                    }
                }
            }
            tenants.push(line.tenant.clone());
        }
        let media = services.media.iter().flat_map(|it| &it.buckets);
        let archives = services.compliance.iter().flat_map(|it| &it.buckets);
        let mut buckets: Vec<_> = media.chain(archives).collect();
        buckets.retain(|bucket| bucket.region == region && !tenants.is_empty());
        for bucket in buckets {
            let found = find_in_bucket(context, bucket, &tenants).await.unwrap_or_else(|refusal| {
                self.add_unchecked(&region, &format!("{}: {}", bucket.url, refusal.message));
                Vec::new()
            });
            for line in self.excluding(&region) {
                let own = found.iter().filter(|(tenant, _)| *tenant == line.tenant);
                line.foreign.extend(own.map(|(_, prefix)| place(&region, prefix)));
            }
        }
        Ok(())
    }

    /// Returns the tenants whose zone does not include the region.
    fn excluding(&mut self, region: &str) -> Vec<&mut TenantResidency> {
        self.tenants.iter_mut().filter(|line| line.regions.iter().all(|it| it != region)).collect()
    }
}
