//! Backs up and restores the zones of a deployment from one of their regions.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use backup::{Backup, Settings, Summary, ZoneAccess};
use store_cql::Scylla;
use topology::world::Zone;
use topology::{Founding, World};
use wire::RegionId;

use crate::backup_zone::{self, BackupRequest, Folders, Purpose};
use crate::founding::{self, cluster::ClusterRecord};
use crate::local_mesh::backups::WORLD;
use crate::node_process::config::CoreConfig;
use crate::node_process::{read_world, store};
use crate::services::Services;

pub(super) struct Deployment {
    config: CoreConfig,
    world: Arc<World>,
    /// The content of the world file.
    world_file: Vec<u8>,
    region: RegionId,
    cluster: Scylla,
}

impl Deployment {
    pub(super) async fn connect(file: &Path) -> anyhow::Result<Self> {
        let config = CoreConfig::read(file)?;
        let world = Arc::new(read_world(&config.common.who.world)?);
        let world_file = std::fs::read(&config.common.who.world)?;
        let region = world.parse_node_name(&config.common.who.node)?.region;
        let options = store::options(&config, &world, region)?;
        let cluster = Box::pin(store::connect_once(&options, &config)).await?;
        Ok(Self { config, world, world_file, region, cluster })
    }

    pub(super) fn zones(&self) -> Vec<String> {
        self.world.zones_of(self.region).map(|zone| zone.name.clone()).collect()
    }

    pub(super) async fn back_up(&self, request: BackupRequest) -> anyhow::Result<Summary> {
        let founding = self.record().check().await?;
        let founding =
            founding.context("no node has run on these keyspaces: check [store] prefix")?;
        let (zone, mut warnings) =
            Box::pin(self.zone(&request.zone, &founding, Purpose::Backup)).await?;
        let warning = "apart from its world, the configuration files, certificates and keys of a \
                       deployment are not included: keep copies elsewhere";
        warnings.push(warning.to_owned());
        if request.options.snapshot_command.is_some() {
            let warning = "its rows are in a database snapshot, which Hearth neither verifies nor \
                           deletes, and its files are only in their buckets";
            warnings.push(warning.to_owned());
        }
        let settings = Settings::from([(WORLD.to_owned(), self.world_file.clone().into())]);
        request.execute(&zone, warnings, &settings).await
    }

    pub(super) async fn restore(
        &self,
        backups: &[Backup],
        options: &backup::RestoreOptions,
    ) -> anyhow::Result<backup::Repeated> {
        let services = Services::read(self.config.services.file.as_deref())?;
        let founding = founding::of_backups(backups, &self.world)?;
        for backup in backups {
            let folders = |region| self.folders(&services, region, Purpose::Restore);
            let zone = self.own_zone(&backup.manifest().zone)?;
            Box::pin(backup_zone::check_target(
                &self.world,
                founding.mesh_id,
                zone,
                &services,
                folders,
            ))
            .await?;
        }
        if let Some(target) = self.record().check().await? {
            founding::ensure_same_mesh(&target, &founding)?;
        }
        if self.cluster.store().await.is_err() {
            crate::schema_command::apply(&self.cluster.schema()).await?;
        }
        let mut zones = Vec::new();
        for backup in backups {
            zones.push((
                Box::pin(self.zone(&backup.manifest().zone, &founding, Purpose::Restore)).await?.0,
                backup,
            ));
        }
        ensure!(
            Box::pin(backup::needs_restore(&zones, options)).await?,
            "the target is not empty: this backup was already restored to it"
        );
        self.record().save(Some(&founding)).await?;
        Box::pin(backup::restore(&zones, options)).await
    }

    fn record(&self) -> ClusterRecord<'_> {
        ClusterRecord { cluster: &self.cluster, world: &self.world, region: self.region }
    }

    /// Returns a zone of which this region has all rows.
    fn own_zone(&self, name: &str) -> anyhow::Result<&Zone> {
        let Self { world, region, .. } = self;
        let zone = world.zones_of(*region).find(|zone| zone.name == name).with_context(|| {
            let region = world.region_name(*region);
            format!("region {region} is not in zone {name}: select its own zones with --zone")
        })?;
        ensure!(
            zone.standby != Some(*region),
            "this region is joining or leaving, so it may lack rows: use the --config of another"
        );
        Ok(zone)
    }

    /// Returns a region's directories if they are on this machine.
    fn folders(&self, services: &Services, region: RegionId, purpose: Purpose) -> Option<Folders> {
        let (dir, creates) = (services.data_dir(), purpose == Purpose::Restore);
        let is_here = region == self.region && (creates || dir.exists());
        is_here.then(|| Folders { services: dir.clone(), ledger_parent: dir, creates })
    }

    async fn zone(
        &self,
        name: &str,
        founding: &Founding,
        purpose: Purpose,
    ) -> anyhow::Result<(ZoneAccess, Vec<String>)> {
        let Self { config, world, region, cluster, .. } = self;
        let zone = self.own_zone(name)?;
        let mut access = ZoneAccess {
            world: world.clone(),
            founding: founding.clone(),
            zone: zone.clone(),
            region: *region,
            raw: cluster.store().await?,
            bulk: cluster.bulk(zone.id).await?,
            kms: store::kms(config, world)?,
            places: Vec::new(),
            ledgers: Vec::new(),
        };
        let services = Services::read(config.services.file.as_deref())?;
        let folders = |region| self.folders(&services, region, purpose);
        let mut warnings =
            Box::pin(backup_zone::add_files(&mut access, &services, purpose, folders)).await?;
        let enabled =
            [("media", services.media.is_some()), ("compliance", services.compliance.is_some())];
        for (service, _) in enabled.iter().filter(|(_, is_enabled)| !is_enabled) {
            warnings.push(format!("no {service} files are included: --config lacks that service"));
        }
        Ok((access, warnings))
    }
}
