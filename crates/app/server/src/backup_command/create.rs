//! `hearth backup create`.

use anyhow::{Context as _, ensure};
use backup::{CreateOptions, Location, Summary};
use clap::Args;
use control_api::client::Control;
use control_api::discovery::LocalMesh;
use control_api::out;

use super::deployment::Deployment;
use super::output::{GUIDE, print};
use super::selection::{Mesh, check};
use crate::backup_zone::BackupRequest;
use crate::local_mesh::backup_choice::{Offer, Reach};
use crate::local_mesh::backups::{self, LocalData};

#[derive(Args, Debug)]
pub struct Create {
    /// Destination: file:///DIRECTORY, or s3://, gs:// or az:// followed by BUCKET/PREFIX
    #[arg(long, value_name = "URL")]
    to: Location,
    /// Back up only this zone [default: all zones, or with --config those of the node's region]
    #[arg(long)]
    zone: Option<String>,
    /// Make a full backup even if an incremental one is possible
    #[arg(long)]
    full: bool,
    /// Check only the sizes of the backups that this one extends, instead of reading them
    #[arg(long)]
    quick: bool,
    /// Take the destination over from a copy of this mesh whose newest backup has this ID, such as a
    /// drill. The changes of that copy are abandoned
    #[arg(long, value_name = "ID")]
    supersede: Option<String>,
    #[command(flatten)]
    mesh: Mesh,
    /// Print one JSON object per zone
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(options: Create) -> anyhow::Result<()> {
    if let Some(file) = &options.mesh.config {
        let deployment = Box::pin(Deployment::connect(file)).await?;
        let back_up = |request| Box::pin(deployment.back_up(request));
        let Offer { to, zones } = options.for_each_zone(deployment.zones(), back_up).await?;
        for name in zones {
            let zone = deployment.own_zone(&name)?;
            let running = deployment.services.backup_location(&deployment.world, zone)?;
            if running.is_none_or(|it| it.url.trim_end_matches('/') != to.url.trim_end_matches('/'))
            {
                warn_of_later_changes(&to, &format!("a [[backup]] entry of zone {name} names it"));
            }
        }
        return Ok(());
    }
    let dir = &options.mesh.data.path()?;
    ::store::embedded::check_format(dir)?;
    let has_world = dir.join(backups::WORLD).try_exists();
    let has_world = has_world.with_context(|| format!("cannot read {}", dir.display()))?;
    ensure!(has_world || LocalMesh::find(dir).is_ok(), "{} holds no mesh", dir.display());
    if let Some(data) = LocalData::open_stopped(dir, options.mesh.services.as_deref())? {
        let zones = data.zone_names();
        let offer = options.for_each_zone(zones, |request| Box::pin(data.back_up(request))).await?;
        report(&offer.to, data.offer(&offer)?);
        return Ok(());
    }
    // The world file of a running mesh may have been edited since it was loaded.
    let mut zones = Vec::new();
    for zone in LocalMesh::find(dir)?.regions.into_iter().flat_map(|region| region.zones) {
        if !zones.contains(&zone) {
            zones.push(zone);
        }
    }
    let post = |request: BackupRequest| async move {
        Box::pin(Control::open(dir)?.post::<Summary>("/backup", &request)).await
    };
    let offer = options.for_each_zone(zones, post).await?;
    let reach = Box::pin(Control::open(dir)?.post::<Reach>("/backup/destination", &offer)).await?;
    report(&offer.to, reach);
    Ok(())
}

fn report(to: &Location, reach: Reach) {
    match reach {
        Reach::Known => {}
        Reach::Adopted => out::note(format_args!(
            "hearth: the server had no backup destination, so from now on it backs up to {}, and \
             needs access to it. A start with --no-backups ends that",
            to.url
        )),
        Reach::Never => warn_of_later_changes(to, "the server has it as --backup-to"),
    }
}

fn warn_of_later_changes(to: &Location, condition: &str) {
    out::note(format_args!(
        "warning: later erasures and deletions do not reach {} unless {condition}, so a restore \
         from there undoes those that followed its last backup",
        to.url
    ));
}

impl Create {
    /// Backs up the selected zones. The failure of one does not keep the others from their backup.
    async fn for_each_zone<F: Future<Output = anyhow::Result<Summary>>>(
        &self,
        mut zones: Vec<String>,
        back_up: impl Fn(BackupRequest) -> F,
    ) -> anyhow::Result<Offer> {
        if let Some(zone) = &self.zone {
            ensure!(
                zones.contains(zone),
                "no zone {zone:?} here; choose from: {}",
                zones.join(", ")
            );
            zones = vec![zone.clone()];
        }
        let extend = (!self.full).then_some(check(self.quick));
        let options = CreateOptions {
            id: backup::new_id(),
            zones,
            extend,
            supersede: self.supersede.clone(),
            ..CreateOptions::default()
        };
        let mut failures = Vec::new();
        for zone in &options.zones {
            let (to, options) = (self.to.clone(), options.clone());
            match back_up(BackupRequest { zone: zone.clone(), to, options }).await {
                Ok(summary) => {
                    print("created", &summary, self.json)?;
                    if !summary.complete {
                        failures
                            .push(format!("zone {zone}: the backup is incomplete; see {GUIDE}"));
                    }
                }
                Err(error) => failures.push(format!("zone {zone}: {error:#}")),
            }
        }
        ensure!(failures.is_empty(), "{}", failures.join("; "));
        Ok(Offer { to: self.to.clone(), zones: options.zones })
    }
}
