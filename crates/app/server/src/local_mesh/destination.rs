//! Chooses the backup destination of `hearth up`, and checks it before any node starts.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use backup::{Backup, Check, Location, NotOwner, Repository, concise};
use compliance::backup_owner::Identity;
use control_api::discovery::{data_argument, shell_word};
use tasks::clock::unix_ms;
use topology::World;
use topology::world::Zone;

use super::backup_choice::{Choice, Offer};
use super::backups::{self, LocalData};
use super::data::Data;
use super::resources::Resources;
use crate::services::Services;

const CHECK_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(clap::Args, Debug)]
pub(super) struct BackupOptions {
    /// Back up continuously to file:///DIRECTORY, or to s3://, gs:// or az:// followed by
    /// BUCKET/PREFIX [default: the destination of the last start]
    #[arg(long, value_name = "URL", overrides_with = "no_backups")]
    backup_to: Option<Location>,
    /// Make no backups, now or at later starts. A new server with --url needs this or --backup-to
    #[arg(long, overrides_with = "backup_to")]
    no_backups: bool,
    /// Also make an incremental backup with an ID of its own at this interval, if anything has changed
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(1..=604_800))]
    pub(super) backup_every: Option<u64>,
}

impl BackupOptions {
    /// Makes the checks that must precede the founding of a mesh, after which its directory could
    /// not be the target of a restore.
    pub(super) async fn destination(
        &self,
        data: &Data,
        services: &Services,
        is_production: bool,
    ) -> anyhow::Result<Option<Destination>> {
        if self.no_backups {
            return Ok(None);
        }
        let saved = Choice::load(data.dir());
        let (to, saved) = if let Some(to) = &self.backup_to {
            (to.clone(), saved.ok().flatten().filter(|it| it.destination == to.url))
        } else if let Some(saved) = saved? {
            let Some(to) = saved.location()? else { return Ok(None) };
            (to, Some(saved))
        } else {
            ensure!(
                !(is_production && data.is_new()),
                "a new server needs a place for its backups: add `--backup-to DIRECTORY` on another \
                 disk, or --no-backups to do without. If {} should have data, check --data",
                data.dir().display()
            );
            return Ok(None);
        };
        let is_known = saved.is_some() && !data.is_new();
        let choice = saved.unwrap_or_else(|| Choice::of(Some(&to)));
        let destination = Destination { to, choice, is_known };
        let checked = check_location(&destination.to, data, services, is_production);
        destination.check(Box::pin(checked)).await?;
        Ok(Some(destination))
    }

    /// Applies `--no-backups`, if it was given.
    pub(super) async fn end_backups(&self, resources: &Resources) -> anyhow::Result<()> {
        if !self.no_backups {
            return Ok(());
        }
        for zone in &resources.world.zones {
            backup::status::release_logs(&*resources.store.store(zone.regions[0]), zone).await?;
        }
        Choice::of(None).save(&resources.data_dir)
    }
}

pub(super) struct Destination {
    pub(super) to: Location,
    pub(super) choice: Choice,
    /// Whether an earlier start or a restore has chosen it.
    is_known: bool,
}

impl Destination {
    pub(super) fn adopted(offer: &Offer) -> Self {
        Self { to: offer.to.clone(), choice: offer.choice(), is_known: true }
    }

    /// For a store that has lost data. Refuses a superseded copy before it starts a new era, and a zone that has lost its whole
    /// database, whose next backup would be empty. A copy from before the first backup may still get
    /// its identity from the destination, and is left to [`Destination::attach`].
    pub(super) async fn check_owner(&self, resources: &Resources) -> anyhow::Result<()> {
        for zone in &resources.world.zones {
            let store = resources.store.store(zone.regions[0]);
            let Ok(identity) = Identity::read(&*store, zone).await else { continue };
            if identity.is_some() {
                let checked = Box::pin(check_destination(&self.to, resources, zone));
                if let Ok(Err(error)) = tokio::time::timeout(CHECK_TIMEOUT, checked).await
                    && error.is::<NotOwner>()
                {
                    return Err(concise(error).context(format!("--backup-to {}", self.to.url)));
                }
            }
            if identity.is_none() {
                self.check_emptied(zone, &resources.data_dir)?;
            }
        }
        Ok(())
    }

    /// Refuses a zone that has lost its whole database, if it has backups.
    pub(super) fn check_emptied(&self, zone: &Zone, data_dir: &Path) -> anyhow::Result<()> {
        ensure!(
            !self.choice.last_success_ms.contains_key(&zone.name),
            "zone {} has lost its whole database, but it has backups. Fix: move {} away, except \
             for any `ledger` directories, and run `{}`; or start with --no-backups \
             to give the data up",
            zone.name,
            data_dir.display(),
            restore_command(&self.to, data_dir)
        );
        Ok(())
    }

    /// Checks that every zone may write to a new destination, and remembers it.
    pub(super) async fn attach(&self, resources: &Resources) -> anyhow::Result<()> {
        for zone in &resources.world.zones {
            self.check(Box::pin(check_destination(&self.to, resources, zone))).await?;
            // The shipper repeats this once it has caught up.
            _ = backup::status::hold_logs(&*resources.store.store(zone.regions[0]), zone).await;
        }
        self.choice.save(&resources.data_dir)
    }

    /// Skips the check of a known destination. Its outage or loss is no mistake in the command, and
    /// must not keep the server down after a reboot. The running backup reports it.
    async fn check(&self, check: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
        if self.is_known {
            return Ok(());
        }
        let outcome = tokio::time::timeout(CHECK_TIMEOUT, check).await;
        let outcome = outcome.context("the destination does not respond").flatten();
        let refusal = outcome.as_ref().err().and_then(anyhow::Error::downcast_ref);
        if matches!(refusal, Some(NotOwner::Superseded { .. })) {
            return Ok(());
        }
        outcome.map_err(concise).with_context(|| format!("--backup-to {}", self.to.url))
    }
}

async fn check_destination(
    to: &Location,
    resources: &Resources,
    zone: &Zone,
) -> anyhow::Result<()> {
    backups::ensure_outside(to, Some(&zone.name), &resources.data_dir)?;
    let access = LocalData::of_running(resources)?.ledgers(zone).await?;
    let _unless_used = to.new_folders(zone);
    let repository = to.create(&access.kms.egress, zone).await?;
    backup::check_destination(&access, &repository).await
}

async fn check_location(
    to: &Location,
    data: &Data,
    services: &Services,
    is_production: bool,
) -> anyhow::Result<()> {
    let dir = data.dir();
    backups::ensure_outside(to, None, dir)?;
    if let Some(folder) = to.url.strip_prefix("file://").map(Path::new)
        && !folder.try_exists()?
    {
        return Ok(());
    }
    if data.is_new() {
        // No user data is sent, so the rules are those of a zone that may reach any host.
        let world = World::default_world();
        let mut services = services.clone();
        services.egress.zones.clear();
        let found = to.open(&services.egress_client(&world)?, world.zones[0].id).await?;
        let Some(repository) = found.first() else { return Ok(()) };
        let newest = tokio::time::timeout(CHECK_TIMEOUT / 2, Box::pin(newest_backup(repository)));
        let newest = newest.await.ok().and_then(Result::ok);
        ensure!(
            !(is_production && newest.as_ref().is_some_and(|it| it.is_of_demo)),
            "it has the backups of a demo, which a server with --url cannot use: choose an empty \
             destination"
        );
        let age = newest.map(|it| format!(" (the newest is {} min old)", it.age_ms / 60_000));
        bail!(
            "it has backups{}, but {} has no data. Check --data first. If the data is lost, run \
             `{}` and start again, which supersedes the server that made these backups. \
             For a new server, choose an empty destination",
            age.unwrap_or_default(),
            dir.display(),
            restore_command(to, dir)
        );
    }
    Ok(())
}

fn restore_command(from: &Location, data_dir: &Path) -> String {
    format!("hearth backup restore --from {}{}", argument(from), data_argument(data_dir))
}

/// Returns a location as it is typed in a shell.
pub(super) fn argument(location: &Location) -> String {
    shell_word(&location.url.replace('%', "%25"))
}

struct NewestBackup {
    age_ms: u64,
    is_of_demo: bool,
}

async fn newest_backup(repository: &Repository) -> anyhow::Result<NewestBackup> {
    let newest = Backup::latest(repository, Check::Sizes).await?;
    let is_of_demo = newest.settings().await?.contains_key(backups::DEV_KEY);
    Ok(NewestBackup { age_ms: unix_ms().saturating_sub(newest.manifest().as_of_ms()), is_of_demo })
}
