//! The steps of a backup that the local mesh and a deployment share.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use anyhow::{Context as _, anyhow, ensure};
use backup::{CreateOptions, Location, Place, Settings, Summary, ZoneAccess};
use objects::{Access, BucketConfig, FormatError, Path, Scope, Storage};
use serde::{Deserialize, Serialize};
use service::Egress;
use topology::world::Zone;
use topology::{MeshId, World};
use wire::RegionId;

use crate::services::Services;
use crate::services::storage::{check_scopes, scopes};

/// The body of `POST /v1/backup`. The response is a [`Summary`].
#[derive(Serialize, Deserialize)]
pub(crate) struct BackupRequest {
    pub(crate) zone: String,
    pub(crate) to: Location,
    pub(crate) options: CreateOptions,
}

impl BackupRequest {
    /// Backs up the zone, and deletes its expired backups.
    pub(crate) async fn execute(
        mut self,
        zone: &ZoneAccess,
        warnings: Vec<String>,
        settings: &Settings,
    ) -> anyhow::Result<Summary> {
        self.options.warnings = warnings;
        ensure_own_backups(&self.to.url, &zone.zone.name)?;
        let _unless_used = self.to.new_folders(&zone.zone);
        let repository = self.to.create(&zone.kms.egress, &zone.zone).await?;
        Box::pin(backup::create_and_prune(zone, &repository, &self.options, settings)).await
    }
}

/// Refuses to write as root where another user's server writes, because it could neither replace nor
/// delete the new files.
pub(crate) fn ensure_same_user(dir: &std::path::Path) -> anyhow::Result<()> {
    let Ok(owner) = dir.metadata().map(|it| it.uid()) else { return Ok(()) };
    ensure!(
        owner == 0 || !rustix::process::geteuid().is_root(),
        "{} belongs to user {owner}, who could not use files that root writes there. Run the \
         command with `sudo -u '#{owner}'`",
        dir.display()
    );
    Ok(())
}

/// Like [`ensure_same_user`], for the folder of a zone's backups.
pub(crate) fn ensure_own_backups(url: &str, zone: &str) -> anyhow::Result<()> {
    let Some(root) = url.strip_prefix("file://").map(std::path::Path::new) else { return Ok(()) };
    let folder = root.join(zone);
    ensure_same_user(if folder.exists() { &folder } else { root })
}

/// The operation for which a zone is opened.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Backup,
    Restore,
}

/// The directories of a region on this machine.
pub(crate) struct Folders {
    pub(crate) services: PathBuf,
    pub(crate) ledger_parent: PathBuf,
    /// Whether to create a missing directory instead of treating it as empty.
    pub(crate) creates: bool,
}

/// A service that stores files.
struct FileService<'a> {
    name: &'static str,
    buckets: &'a [BucketConfig],
    areas: &'static [&'static str],
    /// The part of the services directory that it uses without a bucket.
    subdirectory: &'static str,
}

impl<'a> FileService<'a> {
    fn enabled(services: &'a Services) -> impl Iterator<Item = Self> {
        let media = services.media.iter().map(|it| Self {
            name: "media",
            buckets: &it.buckets,
            areas: media::AREAS,
            subdirectory: "media",
        });
        media.chain(services.compliance.iter().map(|it| Self {
            name: "compliance",
            buckets: &it.buckets,
            areas: compliance::AREAS,
            subdirectory: "",
        }))
    }

    /// Opens its bucket for a zone in a region, if it has one. Also returns the URL.
    fn bucket(
        &self,
        zone: &Zone,
        region: &str,
        egress: &Egress,
    ) -> anyhow::Result<Option<(Storage, &'a str)>> {
        let config = self.buckets.iter().find(|it| it.zone == zone.name && it.region == region);
        let Some(config) = config else { return Ok(None) };
        let bucket = objects::open_bucket(config, egress, zone.id);
        Ok(Some((bucket.map_err(|error| anyhow!("{config:?}: {error}"))?, &config.url)))
    }
}

pub(crate) fn has_buckets(services: &Services) -> bool {
    FileService::enabled(services).any(|service| !service.buckets.is_empty())
}

/// Checks the format of the buckets and folders that [`add_files`] would use. Writes nothing, so a
/// restore leaves a target that it rejects as it was.
pub(crate) async fn check_target(
    world: &World,
    mesh_id: MeshId,
    zone: &Zone,
    services: &Services,
    folders: impl Fn(RegionId) -> Option<Folders>,
) -> anyhow::Result<()> {
    let egress = services.egress_client(world)?;
    for service in FileService::enabled(services) {
        let scopes = scopes(service.name);
        for &region in &zone.regions {
            if let Some((bucket, url)) =
                service.bucket(zone, &world.region_name(region), &egress)?
            {
                check_scopes(&bucket, mesh_id, scopes)
                    .await
                    .with_context(|| format!("cannot use {url}"))?;
            } else if let Some(folders) = folders(region) {
                for &scope in scopes {
                    let dir = match scope {
                        Scope::Files => &folders.services,
                        Scope::Ledger => &folders.ledger_parent,
                    };
                    let checked = objects::check_directory(dir, mesh_id, scope, Access::Read).await;
                    checked.with_context(|| format!("cannot use {}", dir.display()))?;
                }
                check_not_nested(world, &folders.ledger_parent.join("ledger"))?;
            }
        }
    }
    Ok(())
}

/// Fails if a ledger was copied into the directory `ledger` instead of over it. Its erasures would
/// not be repeated.
fn check_not_nested(world: &World, ledger: &std::path::Path) -> anyhow::Result<()> {
    let is_tenant = world.current_tenants().iter().any(|it| it.id.as_str() == "ledger");
    ensure!(
        is_tenant || !ledger.join("ledger").exists(),
        "{} contains another directory `ledger`: move its contents up one level",
        ledger.display()
    );
    Ok(())
}

/// Adds the buckets and folders of the enabled services to a zone. Returns a warning for each one
/// that this machine cannot access, and fails if one has another format.
pub(crate) async fn add_files(
    zone: &mut ZoneAccess,
    services: &Services,
    purpose: Purpose,
    folders: impl Fn(RegionId) -> Option<Folders>,
) -> anyhow::Result<Vec<String>> {
    let mut warnings = Vec::new();
    for files in FileService::enabled(services) {
        let service = files.name;
        for region in zone.zone.regions.clone() {
            let region_name = zone.world.region_name(region);
            let bucket = files.bucket(&zone.zone, &region_name, &zone.kms.egress)?;
            let (storage, ledger) = if let Some((bucket, url)) = bucket {
                let checked =
                    check_formats(zone.founding.mesh_id, service, &bucket, &bucket, purpose).await;
                checked.with_context(|| format!("cannot use {url}"))?;
                (bucket.clone(), bucket)
            } else if let Some(folders) = folders(region) {
                let dir = folders.services.join(files.subdirectory);
                if !folders.creates && !dir.try_exists()? {
                    continue;
                }
                let root = open_folder(folders.services.clone()).await?;
                let ledger = open_folder(folders.ledger_parent).await?;
                let checked =
                    check_formats(zone.founding.mesh_id, service, &root, &ledger, purpose).await;
                checked.with_context(|| {
                    format!("cannot use {} or its ledger", folders.services.display())
                })?;
                (open_folder(dir).await?, ledger)
            } else {
                warnings.push(format!(
                    "the {service} files of {region_name} are not included: they have no bucket, \
                     and their folder is not accessible here"
                ));
                continue;
            };
            let mut prefixes = prefixes(zone, files.areas)?;
            if service == "compliance" {
                prefixes.push(cold_history::object::zone_directory(zone.zone.id).into());
                zone.ledgers.push(ledger);
            }
            zone.places.push(Place { name: format!("{region_name}/{service}"), storage, prefixes });
        }
    }
    Ok(warnings)
}

/// Checks the format of a service's storage, and marks the parts that will be written. A backup only
/// reads the files, but it registers its destination in the ledger.
async fn check_formats(
    mesh_id: MeshId,
    service: &str,
    files: &Storage,
    ledger: &Storage,
    purpose: Purpose,
) -> Result<(), FormatError> {
    files.check_format(mesh_id, Scope::Files).await?;
    if service == "compliance" {
        ledger.ensure_format(mesh_id, Scope::Ledger).await?;
    }
    if purpose == Purpose::Restore {
        files.ensure_format(mesh_id, Scope::Files).await?;
    }
    Ok(())
}

async fn open_folder(dir: PathBuf) -> anyhow::Result<Storage> {
    tokio::fs::create_dir_all(&dir).await.with_context(|| dir.display().to_string())?;
    Ok(Storage::local(dir, 0).await?)
}

/// Returns the directories of the zone's tenants in each area.
fn prefixes(zone: &ZoneAccess, areas: &[&str]) -> anyhow::Result<Vec<Path>> {
    let tenants = zone.world.current_tenants().into_iter().filter(|it| it.zone == zone.zone.id);
    let names: BTreeSet<String> =
        tenants.flat_map(|tenant| compliance::residency::key_names(&tenant.id)).collect();
    let keys = areas.iter().flat_map(|area| names.iter().map(move |name| format!("{area}/{name}")));
    Ok(keys.map(Path::parse).collect::<Result<Vec<_>, _>>()?)
}
