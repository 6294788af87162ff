//! The options that select backups and a mesh.

use std::path::PathBuf;

use anyhow::{bail, ensure};
use backup::{Backup, Check, Location, Repository};
use clap::Args;
use control_api::discovery::DataDir;
use control_api::out;
use topology::World;

use crate::services::Services;

#[derive(Args, Debug)]
pub(super) struct Mesh {
    /// Act on a deployment instead of the local mesh, using the configuration file of a core or
    /// worker that runs the media and compliance services
    #[arg(long, value_name = "FILE")]
    pub(super) config: Option<PathBuf>,
    #[command(flatten)]
    pub(super) data: DataDir,
    /// The services file of a local mesh that is not running, if it defines buckets or egress rules
    /// [default for create: that of its last start]
    #[arg(long, value_name = "FILE", conflicts_with = "config")]
    pub(super) services: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub(super) struct Source {
    /// Location of the backups. Repeat it if zones were backed up to different locations
    #[arg(long, value_name = "URL", required = true)]
    pub(super) from: Vec<Location>,
    /// Use only this zone. Can be repeated
    #[arg(long)]
    zone: Vec<String>,
    /// Print one JSON object per backup
    #[arg(long)]
    pub(super) json: bool,
}

#[derive(Args, Debug)]
pub(super) struct Selection {
    #[command(flatten)]
    pub(super) source: Source,
    /// Use this backup instead of the newest. Repeat it if zones were backed up separately
    #[arg(long, value_name = "ID")]
    pub(super) backup: Vec<String>,
    /// Use the state of this second instead of the latest: an RFC 3339 time, a Unix time or an age
    /// such as 2h
    #[arg(long, value_name = "TIME", value_parser = parse_time, conflicts_with = "backup")]
    pub(super) at: Option<u64>,
}

impl Source {
    /// Returns the repositories of the selected zones. There is at least one.
    pub(super) async fn open(&self) -> anyhow::Result<Vec<Repository>> {
        // No user data is sent, so the rules are those of a zone that may reach any host.
        let world = World::default_world();
        let egress = Services::default().egress_client(&world)?;
        let mut all: Vec<Repository> = Vec::new();
        for location in &self.from {
            let found = Box::pin(location.open(&egress, world.zones[0].id)).await?;
            ensure!(
                !found.is_empty(),
                "{} holds no backup; pass the location that has a folder for each zone",
                location.url
            );
            all.extend(found);
        }
        all.retain(|repository| self.zone.is_empty() || self.zone.contains(&repository.zone));
        for zone in self.zone.iter().chain(all.iter().map(|repository| &repository.zone)) {
            match all.iter().filter(|repository| repository.zone == *zone).count() {
                0 => bail!("there is no backup of zone {zone:?}"),
                1 => {}
                _ => bail!("more than one location has backups of zone {zone}"),
            }
        }
        Ok(all)
    }
}

impl Selection {
    /// Returns one verified backup for each zone.
    pub(super) async fn open(&self, check: Check) -> anyhow::Result<Vec<Backup>> {
        let mut chosen = Vec::new();
        for repository in self.source.open().await? {
            let id = repository.ids().await?.into_iter().find(|id| self.backup.contains(id));
            if id.is_some() || self.backup.is_empty() {
                let opened = if let Some(until_ms) = self.at {
                    let (opened, warnings) = Backup::newest_intact(&repository, until_ms).await?;
                    for warning in warnings {
                        out::note(format_args!("warning: zone {}: {warning}", repository.zone));
                    }
                    opened
                } else if id.is_some() {
                    Backup::open(&repository, id.as_deref(), check).await?
                } else {
                    Box::pin(Backup::latest(&repository, check)).await?
                };
                Box::pin(backup::read_mirror(&opened)).await?;
                chosen.push(opened);
            }
        }
        let manifests = || chosen.iter().map(Backup::manifest);
        for id in &self.backup {
            ensure!(manifests().any(|manifest| manifest.id == *id), "there is no backup {id:?}");
        }
        let mut needed: Vec<&String> = self.source.zone.iter().collect();
        if needed.is_empty() {
            needed.extend(manifests().flat_map(|manifest| &manifest.zones));
        }
        for zone in needed {
            ensure!(
                manifests().any(|manifest| manifest.zone == *zone),
                "the backup is incomplete: zone {zone} is missing; use --zone to select the others"
            );
        }
        Ok(chosen)
    }
}

pub(super) fn check(is_quick: bool) -> Check {
    if is_quick { Check::Sizes } else { Check::Checksums }
}

pub(super) async fn ensure_complete(backups: &[Backup]) -> anyhow::Result<()> {
    for backup in backups {
        backup.ensure_complete().await?;
    }
    Ok(())
}

pub(super) fn ensure_self_contained(backups: &[Backup]) -> anyhow::Result<()> {
    ensure!(
        !backups.iter().any(Backup::needs_database_snapshot),
        "the rows of this backup are in a database snapshot, so only `restore --config` can use it"
    );
    Ok(())
}

pub(super) fn parse_time(text: &str) -> Result<u64, String> {
    compliance::parse_time(text, tasks::clock::unix_ms()).map_err(|error| error.message)
}
