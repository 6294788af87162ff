//! The scheduled backups of `hearth up --backup-to`. Each is the same as a `hearth backup create`.
//! A failure is reported and retried, and never stops a running server.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use backup::{Backup, Check, CreateOptions, Location, NotOwner, Repository};
use compliance::backup_owner::Identity;
use control_api::discovery::data_argument;
use serde::{Deserialize, Serialize};
use tasks::Backoff;
use tasks::clock::unix_ms;
use topology::World;
use topology::world::Zone;
use wire::client::http::BackupsResponse;

use super::backups::{self, LocalData};
use super::data::Data;
use super::resources::Resources;
use crate::backup_zone::{BackupRequest, concise};
use crate::services::Services;

const FILE: &str = "backup-schedule.json";
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_MIN: Duration = Duration::from_secs(5);
const RETRY_MAX: Duration = Duration::from_secs(900);
/// A backup always reads back what it writes. After one that has read its whole chain too, only
/// the sizes of the chain are checked for this many times its duration.
const VERIFICATION_PAUSE_FACTOR: u32 = 200;
/// Buckets charge for reads, even for fast ones.
const VERIFICATION_PAUSE_INTERVALS_MIN: u32 = 24;
const VERIFICATION_PAUSE_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// The contents of [`FILE`].
#[derive(Default, Serialize, Deserialize)]
struct History {
    destination: String,
    /// Whether the last backup went to another file system than that of the data directory.
    was_on_other_disk: bool,
    /// The time of each zone's last complete backup there.
    last_success_ms: BTreeMap<String, u64>,
}

pub(super) struct Schedule {
    to: Location,
    interval: Duration,
    history: History,
    /// The warnings of each zone's last backup, which are logged only once.
    warnings: BTreeMap<String, Vec<String>>,
}

impl Schedule {
    /// Makes the checks that must precede the founding of a mesh, after which its directory could
    /// not be the target of a restore.
    pub(super) async fn new(
        to: &Location,
        interval_s: u64,
        data: &Data,
        services: &Services,
        is_production: bool,
    ) -> anyhow::Result<Self> {
        let saved = fs::read(data.dir().join(FILE)).unwrap_or_default();
        let history = match serde_json::from_slice::<History>(&saved) {
            Ok(history) if history.destination == to.url => history,
            Ok(_) | Err(_) => History { destination: to.url.clone(), ..History::default() },
        };
        let interval = Duration::from_secs(interval_s);
        let schedule = Self { to: to.clone(), interval, history, warnings: BTreeMap::new() };
        schedule.check(Box::pin(check_location(to, data, services, is_production))).await?;
        Ok(schedule)
    }

    /// For a store that has lost data. Refuses a superseded copy before it starts a new era, and a zone that has lost its whole
    /// database, whose next backup would be empty. A copy from before the first backup may still get
    /// its identity from the destination, and is left to [`Schedule::attach`].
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
            !self.history.last_success_ms.contains_key(&zone.name),
            "zone {} has lost its whole database, but it has backups. Fix: move {} away, except \
             for any `ledger` directories, and run `{}`; or start without --backup-to \
             to give the data up",
            zone.name,
            data_dir.display(),
            restore_command(&self.to, data_dir)
        );
        Ok(())
    }

    /// Checks that every zone may write to the destination, and publishes the initial state.
    pub(super) async fn attach(&self, resources: &Resources) -> anyhow::Result<()> {
        for zone in &resources.world.zones {
            self.check(Box::pin(check_destination(&self.to, resources, zone))).await?;
            update(resources, zone, |status| {
                status.configured = true;
                status.last_success_ms = self.history.last_success_ms.get(&zone.name).copied();
            });
        }
        Ok(())
    }

    /// Ignores the outage or the loss of a destination that has worked before. That is no mistake in
    /// the command, and must not keep the server down after a reboot. The backups report it.
    async fn check(&self, check: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
        let outcome = tokio::time::timeout(CHECK_TIMEOUT, check).await;
        let outcome = outcome.context("the destination does not respond").flatten();
        let refusal = outcome.as_ref().err().and_then(anyhow::Error::downcast_ref);
        let is_superseded = matches!(refusal, Some(NotOwner::Superseded { .. }));
        if is_superseded || !self.history.last_success_ms.is_empty() {
            return Ok(());
        }
        outcome.map_err(concise).with_context(|| format!("--backup-to {}", self.to.url))
    }

    /// Backs up at once, because a restored mesh mirrors no erasure before that, and then at every
    /// interval. Never returns.
    pub(super) async fn run(mut self, resources: Arc<Resources>) {
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
        let mut verify_at = Instant::now();
        loop {
            let started = Instant::now();
            let is_thorough = started >= verify_at;
            let check = if is_thorough { Check::Checksums } else { Check::Sizes };
            let pause = if self.back_up_all(&resources, check).await {
                let elapsed = started.elapsed();
                if is_thorough {
                    let shortest = self.interval * VERIFICATION_PAUSE_INTERVALS_MIN;
                    let pause = (elapsed * VERIFICATION_PAUSE_FACTOR).max(shortest);
                    verify_at = started + pause.min(VERIFICATION_PAUSE_MAX);
                }
                backoff.reset();
                // Slow backups must not run continuously.
                self.interval.saturating_sub(elapsed).max(self.interval / 2)
            } else {
                backoff.next_pause().min(self.interval)
            };
            tokio::time::sleep(pause).await;
        }
    }

    /// Returns whether every zone has a new complete backup.
    async fn back_up_all(&mut self, resources: &Resources, check: Check) -> bool {
        let options = CreateOptions {
            id: backup::new_id(),
            zones: resources.world.zones.iter().map(|zone| zone.name.clone()).collect(),
            extend: Some(check),
            is_routine: check == Check::Sizes,
            ..CreateOptions::default()
        };
        let mut is_complete = true;
        for zone in &resources.world.zones {
            let outcome = self.back_up(resources, zone, options.clone()).await;
            let error = outcome.err().map(|error| concise(error).to_string());
            if let Some(error) = &error {
                tracing::error!(zone = zone.name, %error, "backup failed, retrying");
                metrics::counter!("hearth_backup_failures_total", "zone" => zone.name.clone())
                    .increment(1);
                is_complete = false;
            }
            update(resources, zone, |status| {
                status.last_success_ms = self.history.last_success_ms.get(&zone.name).copied();
                status.error = error;
            });
        }
        is_complete
    }

    async fn back_up(
        &mut self,
        resources: &Resources,
        zone: &Zone,
        options: CreateOptions,
    ) -> anyhow::Result<()> {
        let (to, dir) = (self.to.clone(), resources.data_dir.clone());
        let is_on_other_disk =
            tokio::task::spawn_blocking(move || is_on_other_disk(&to, &dir)).await?;
        ensure!(
            is_on_other_disk || !self.history.was_on_other_disk,
            "{} is now on the same disk as the data: mount its disk, or delete {FILE} in the data \
             directory and restart",
            self.to.url
        );
        let request = BackupRequest { zone: zone.name.clone(), to: self.to.clone(), options };
        let mut summary = Box::pin(backups::serve(resources, request)).await?;
        if !is_on_other_disk {
            summary.warnings.push(format!(
                "{} is on the same disk as the data, and would be lost with it: check that the \
                 backup disk is mounted",
                self.to.url
            ));
        }
        update(resources, zone, |status| {
            status.prune_error = summary.prune_error.take();
            status.on_data_disk = !is_on_other_disk;
        });
        let known =
            self.warnings.insert(zone.name.clone(), summary.warnings.clone()).unwrap_or_default();
        for warning in summary.warnings.iter().filter(|it| !known.contains(it)) {
            tracing::warn!(zone = zone.name, %warning, "backup has a warning");
        }
        // The missing files may belong to another tenant than the admin who reads this.
        ensure!(
            summary.complete,
            "the backup lacks files that are lost or damaged; the server's log names them"
        );
        self.history.was_on_other_disk = is_on_other_disk;
        self.history.last_success_ms.insert(zone.name.clone(), summary.created_ms);
        let file = resources.data_dir.join(FILE);
        if let Err(error) = auth::private::replace(&file, &serde_json::to_vec(&self.history)?) {
            tracing::warn!(%error, "cannot record the time of the last backup");
        }
        Ok(())
    }
}

/// Returns the option of the last scheduled backup of a data directory, if there was one.
pub(super) fn earlier_option(data_dir: &Path) -> Option<String> {
    let history: History = serde_json::from_slice(&fs::read(data_dir.join(FILE)).ok()?).ok()?;
    let to = control_api::discovery::shell_word(&history.destination.replace('%', "%25"));
    Some(format!("--backup-to {to}"))
}

/// Returns the advice for a server that runs without a schedule, if it had one before.
pub(super) fn resumption_hint(data_dir: &Path) -> Option<String> {
    let option = earlier_option(data_dir)?;
    Some(format!("restart with `{option}`, or delete {FILE} in the data directory to do without"))
}

pub(super) fn update(
    resources: &Resources,
    zone: &Zone,
    change: impl FnOnce(&mut BackupsResponse),
) {
    change(resources.backups.lock().entry(zone.id).or_default());
}

fn is_on_other_disk(to: &Location, data_dir: &Path) -> bool {
    let device =
        |path: &Path| path.ancestors().find_map(|it| it.metadata().ok()).map(|it| it.dev());
    to.url
        .strip_prefix("file://")
        .is_none_or(|folder| device(Path::new(folder)) != device(data_dir))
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
    let from = control_api::discovery::shell_word(&from.url.replace('%', "%25"));
    format!("hearth backup restore --from {from}{}", data_argument(data_dir))
}

struct NewestBackup {
    age_ms: u64,
    is_of_demo: bool,
}

async fn newest_backup(repository: &Repository) -> anyhow::Result<NewestBackup> {
    let newest = Backup::open(repository, None, Check::Sizes).await?;
    let is_of_demo = newest.settings().await?.contains_key(backups::DEV_KEY);
    Ok(NewestBackup { age_ms: unix_ms().saturating_sub(newest.manifest().as_of_ms()), is_of_demo })
}
