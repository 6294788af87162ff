//! The zones of a deployment as the source of backups, for a command or for a node's running backup.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use backup::{CreateOptions, Election, Location, Opened, Settings, Shipper, Source, ZoneAccess};
use bytes::Bytes;
use futures_util::future::{LocalBoxFuture, join_all};
use parking_lot::Mutex;
use store_cql::Scylla;
use tasks::Tasks;
use topology::world::Zone;
use topology::{Founding, World};
use wire::RegionId;

use super::config::{CoreConfig, NODE_VARIABLE};
use super::context::read_world;
use super::store;
use crate::backup_drills::Drills;
use crate::backup_zone::{self, Folders, Purpose};
use crate::founding::cluster::ClusterRecord;
use crate::services::Services;

/// The name of the world file among the settings of a backup.
pub(crate) const WORLD: &str = "world.toml";
/// The margin that the supplied units and the chart leave after the drain and the stop.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Deployment {
    config: CoreConfig,
    pub(crate) services: Services,
    pub(crate) world: Arc<World>,
    /// The last valid content of the world file.
    world_file: Mutex<Bytes>,
    region: RegionId,
    pub(crate) cluster: Scylla,
}

impl Deployment {
    pub(super) fn new(
        config: CoreConfig,
        services: Services,
        world: Arc<World>,
        cluster: Scylla,
    ) -> anyhow::Result<Self> {
        let world_file = Mutex::new(std::fs::read(&config.common.who.world)?.into());
        let region = world.parse_node_name(&config.common.who.node)?.region;
        Ok(Self { config, services, world, world_file, region, cluster })
    }

    pub(crate) async fn connect(file: &Path) -> anyhow::Result<Self> {
        let config = CoreConfig::read(file)?;
        let world = Arc::new(read_world(&config.common.who.world)?);
        let region = world.parse_node_name(&config.common.who.node)?.region;
        let options = store::options(&config, &world, region)?;
        let cluster = Box::pin(store::connect_once(&options, &config)).await?;
        let services = Services::read(config.services.file.as_deref())?;
        Self::new(config, services, world, cluster)
    }

    pub(crate) fn zones(&self) -> Vec<String> {
        self.world.zones_of(self.region).map(|zone| zone.name.clone()).collect()
    }

    pub(crate) fn settings(&self) -> Settings {
        let mut valid = self.world_file.lock();
        if let Ok(text) = std::fs::read_to_string(&self.config.common.who.world)
            && text.as_bytes() != &valid[..]
            && World::parse(&text).is_ok()
        {
            *valid = text.into();
        }
        Settings::from([(WORLD.to_owned(), valid.clone())])
    }

    /// Opens a zone for a backup, and returns the warnings for its manifest.
    pub(crate) async fn source(&self, name: &str) -> anyhow::Result<(ZoneAccess, Vec<String>)> {
        let founding = self.record().check().await?;
        let founding =
            founding.context("no node has run on these keyspaces: check [store] prefix")?;
        let (zone, mut warnings) = Box::pin(self.zone(name, &founding, Purpose::Backup)).await?;
        let warning = "apart from its world, the configuration files, certificates and keys of a \
                       deployment are not included: keep copies elsewhere";
        warnings.push(warning.to_owned());
        Ok((zone, warnings))
    }

    /// Makes this node a candidate for the running backup and the drills of each zone that has a destination.
    pub(super) fn start_backups(
        self,
        store: &Arc<dyn ::store::Store>,
        tasks: &Tasks,
    ) -> anyhow::Result<Backups> {
        let (deployment, mut all) = (Arc::new(self), Vec::new());
        let Self { config, services, world, region, .. } = &*deployment;
        for zone in world.zones_of(*region).filter(|zone| zone.standby != Some(*region)) {
            all.extend(services.backup_location(world, zone)?.map(|to| (zone, to)));
        }
        let start = |(zone, to): &(&Zone, Location)| {
            let neighbours = all.iter().filter(|(_, other)| other.url == to.url);
            let running = Running {
                deployment: deployment.clone(),
                zone: zone.name.clone(),
                zones: neighbours.map(|(zone, _)| zone.name.clone()).collect(),
                to: to.clone(),
            };
            let drills = Drills {
                store: store.clone(),
                zone: Zone::clone(zone),
                from: to.clone(),
                mesh: ["--config".into(), config.common.file.clone().into()],
                node: Some((NODE_VARIABLE, config.common.who.node.clone())),
                parent: services.data_dir(),
                can_restore: world.retired.is_empty(),
            };
            tasks.spawn_until_stop("drills", drills.run());
            let (marks, held) = (store.clone(), Zone::clone(zone));
            tasks.spawn_until_stop("hold logs", async move {
                // The shipper repeats this once it has caught up.
                _ = backup::status::hold_logs(&*marks, &held).await;
            });
            let election = Election::new(store.clone(), world.clone(), zone);
            (zone.name.clone(), Shipper::start(&zone.name, Arc::new(running), Some(election)))
        };
        Ok(Backups(all.iter().map(start).collect()))
    }

    pub(crate) fn record(&self) -> ClusterRecord<'_> {
        ClusterRecord { cluster: &self.cluster, world: &self.world, region: self.region }
    }

    /// Returns a zone of which this region has all rows.
    pub(crate) fn own_zone(&self, name: &str) -> anyhow::Result<&Zone> {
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
    pub(crate) fn folders(&self, region: RegionId, purpose: Purpose) -> Option<Folders> {
        let (dir, creates) = (self.services.data_dir(), purpose == Purpose::Restore);
        let is_here = region == self.region && (creates || dir.exists());
        is_here.then(|| Folders { services: dir.clone(), ledger_parent: dir, creates })
    }

    pub(crate) async fn zone(
        &self,
        name: &str,
        founding: &Founding,
        purpose: Purpose,
    ) -> anyhow::Result<(ZoneAccess, Vec<String>)> {
        let Self { config, services, world, region, cluster, .. } = self;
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
        let folders = |region| self.folders(region, purpose);
        let mut warnings =
            Box::pin(backup_zone::add_files(&mut access, services, purpose, folders)).await?;
        let enabled =
            [("media", services.media.is_some()), ("compliance", services.compliance.is_some())];
        for (service, _) in enabled.iter().filter(|(_, is_enabled)| !is_enabled) {
            warnings.push(format!("no {service} files are included: --config lacks that service"));
        }
        Ok((access, warnings))
    }
}

/// The source of a zone's running backup.
struct Running {
    deployment: Arc<Deployment>,
    zone: String,
    /// All zones of this region with the same destination.
    zones: Vec<String>,
    to: Location,
}

impl Source for Running {
    fn settings(&self) -> anyhow::Result<Settings> {
        Ok(self.deployment.settings())
    }

    fn open(&self) -> LocalBoxFuture<'_, anyhow::Result<Opened>> {
        Box::pin(async {
            let (zone, warnings) = Box::pin(self.deployment.source(&self.zone)).await?;
            if let Some(folder) = self.to.url.strip_prefix("file://") {
                // Creating it could put the backups beneath the mount point of their disk.
                ensure!(Path::new(folder).is_dir(), "{folder} does not exist: mount or create it");
            }
            let repository = self.to.create(&zone.kms.egress, &zone.zone).await?;
            let zones = self.zones.clone();
            let options = CreateOptions { zones, warnings, ..CreateOptions::default() };
            Ok(Opened { zone, repository, options })
        })
    }
}

/// The running backups of a node, with the names of their zones.
#[derive(Default)]
pub(super) struct Backups(Vec<(String, Shipper)>);

impl Backups {
    /// Waits until this node or another one has shipped everything that is committed.
    pub(super) async fn stop(self) -> anyhow::Result<()> {
        let stops = self.0.into_iter().map(|(zone, shipper)| async move {
            let stopped = tokio::time::timeout(FLUSH_TIMEOUT, shipper.stop()).await;
            let stopped =
                stopped.context("the destination or the store does not respond").flatten();
            stopped
                .with_context(|| format!("the last changes of zone {zone} are not backed up yet"))
        });
        join_all(stops).await.into_iter().collect()
    }
}
