//! The running backup of `hearth up`: a shipper and the drills of each zone. A failure is reported
//! and retried, and never stops the server.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use backup::{CreateOptions, Location, Opened, Settings, Shipper, Source, Status};
use compliance::backup_state::BackupState;
use control_api::discovery::data_argument;
use futures_util::future::{LocalBoxFuture, join_all};
use parking_lot::Mutex;
use tasks::Tasks;
use tokio::sync::watch;
use topology::world::Zone;
use wire::client::http::BackupsResponse;

use super::backup_choice::{Choice, FILE};
use super::backups::{self, LocalData};
use super::destination::{Destination, argument};
use super::named_backups;
use super::resources::Resources;
use crate::backup_drills::Drills;

/// With the stop of the nodes, this stays below the 50 s that the unit and the Compose file allow.
const STOP_TIMEOUT: Duration = Duration::from_secs(35);
const DRILL_POLL_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct RunningBackup {
    shared: Arc<Shared>,
    shippers: Vec<Shipper>,
    /// The interval of `--backup-every`.
    interval: Option<Duration>,
    tasks: Tasks,
}

struct Shared {
    resources: Arc<Resources>,
    to: Location,
    choice: Mutex<Choice>,
}

impl RunningBackup {
    pub(super) fn new(
        destination: Destination,
        resources: &Arc<Resources>,
        interval: Option<Duration>,
    ) -> Self {
        let Destination { to, choice, .. } = destination;
        for zone in &resources.world.zones {
            resources.update_backup_status(zone, |status| status.configured = true);
        }
        let shared = Shared { resources: Arc::clone(resources), to, choice: Mutex::new(choice) };
        Self { shared: Arc::new(shared), shippers: Vec::new(), interval, tasks: Tasks::new("up") }
    }

    pub(super) fn url(&self) -> &str {
        &self.shared.to.url
    }

    /// Does nothing if it is already running.
    pub(super) fn start(&mut self) {
        if !self.shippers.is_empty() {
            return;
        }
        self.start_shippers();
        let (resources, tasks) = (&self.shared.resources, &self.tasks);
        if let Some(interval) = self.interval {
            let backups =
                named_backups::run(Arc::clone(resources), self.shared.to.clone(), interval);
            tasks.spawn_until_stop("named backups", backups);
        }
        for (zone, shipper) in resources.world.zones.iter().zip(&self.shippers) {
            let source = ZoneSource { shared: Arc::clone(&self.shared), zone: zone.clone() };
            tasks.spawn_until_stop("backup status", source.publish(shipper.status()));
            let drills = Drills {
                store: resources.store.store(zone.regions[0]),
                zone: zone.clone(),
                from: self.shared.to.clone(),
                mesh: ["--data".into(), resources.data_dir.clone().into()],
                node: None,
                parent: drill_parent(resources, zone),
                can_restore: true,
            };
            tasks.spawn_until_stop("drills", drills.run());
        }
    }

    fn start_shippers(&mut self) {
        for zone in &self.shared.resources.world.zones {
            let source = ZoneSource { shared: Arc::clone(&self.shared), zone: zone.clone() };
            self.shippers.push(Shipper::start(&zone.name, Arc::new(source), None));
        }
    }

    /// Ships the last changes. The nodes must have stopped, and the store must still be open.
    pub(super) async fn finish(mut self) -> anyhow::Result<()> {
        // Clients can write before the start is complete.
        if self.shippers.is_empty() && !self.shared.choice.lock().last_success_ms.is_empty() {
            self.start_shippers();
        }
        let Self { shared, shippers, tasks, .. } = self;
        tasks.begin_stop();
        let stops = join_all(shippers.into_iter().map(|it| Box::pin(it.stop())));
        let outcomes = tokio::time::timeout(STOP_TIMEOUT, stops).await;
        let outcome = outcomes.context("the destination is too slow");
        let outcome = outcome.and_then(|all| all.into_iter().collect::<anyhow::Result<()>>());
        outcome.with_context(|| {
            format!(
                "the server has stopped, but its latest changes are not in the backup. Start it \
                 again, or run `hearth backup create --to {}{}`",
                argument(&shared.to),
                data_argument(&shared.resources.data_dir)
            )
        })
    }
}

/// Returns the directory below which a zone is drilled.
pub(super) fn drill_parent(resources: &Resources, zone: &Zone) -> PathBuf {
    resources.data_dir.join(resources.world.region_name(zone.regions[0])).join("services")
}

impl Shared {
    fn is_on_other_disk(&self) -> bool {
        let device =
            |path: &Path| path.ancestors().find_map(|it| it.metadata().ok()).map(|it| it.dev());
        let folder = self.to.url.strip_prefix("file://");
        folder.is_none_or(|it| device(Path::new(it)) != device(&self.resources.data_dir))
    }

    /// Fails if the folder's disk has been unmounted. Writes would then go to the data's disk.
    fn check_disk(&self, zone: &Zone) -> anyhow::Result<()> {
        let is_on_other_disk = self.is_on_other_disk();
        let mut choice = self.choice.lock();
        // The data may have moved to the disk of its backups instead.
        let has_backups = || {
            let folder = self.to.url.trim_start_matches("file://");
            Path::new(folder).join(&zone.name).join("latest").exists()
        };
        ensure!(
            is_on_other_disk || !choice.was_on_other_disk || has_backups(),
            "{} is now on the same disk as the data: mount its disk, or delete {FILE} in the data \
             directory and restart with --backup-to",
            self.to.url
        );
        if choice.was_on_other_disk != is_on_other_disk {
            choice.was_on_other_disk = is_on_other_disk;
            self.save(&choice);
        }
        drop(choice);
        self.resources.update_backup_status(zone, |status| status.on_data_disk = !is_on_other_disk);
        Ok(())
    }

    fn save(&self, choice: &Choice) {
        if let Err(error) = choice.save(&self.resources.data_dir) {
            tracing::warn!(%error, "cannot record the state of the backup destination");
        }
    }
}

struct ZoneSource {
    shared: Arc<Shared>,
    zone: Zone,
}

impl Source for ZoneSource {
    fn settings(&self) -> anyhow::Result<Settings> {
        self.shared.check_disk(&self.zone)?;
        let resources = &self.shared.resources;
        backups::settings(&resources.data_dir, resources.record.text(), &self.zone.name)
    }

    fn open(&self) -> LocalBoxFuture<'_, anyhow::Result<Opened>> {
        Box::pin(async move {
            let Shared { resources, to, .. } = &*self.shared;
            let (data, settings) = (LocalData::of_running(resources)?, self.settings()?);
            let mut options =
                CreateOptions { zones: data.zone_names(), ..CreateOptions::default() };
            let zone = Box::pin(data.prepare(to, &self.zone.name, &settings, &mut options)).await?;
            if !self.shared.is_on_other_disk() {
                options.warnings.push(format!(
                    "{} is on the same disk as the data, and would be lost with it: check that the \
                     backup disk is mounted",
                    to.url
                ));
            }
            let repository = to.create(&zone.kms.egress, &zone.zone).await?;
            Ok(Opened { zone, repository, options })
        })
    }
}

impl ZoneSource {
    /// Copies the state of the shipper and of the drills to where the edges and the doctor read it.
    async fn publish(self, mut shipper: watch::Receiver<Status>) {
        let (resources, zone) = (&self.shared.resources, &self.zone);
        let store = resources.store.store(zone.regions[0]);
        shipper.mark_changed();
        let mut polls = tokio::time::interval(DRILL_POLL_INTERVAL);
        loop {
            tokio::select! {
                changed = shipper.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let status = shipper.borrow_and_update().clone();
                    self.on_status(status);
                }
                _ = polls.tick() => {
                    if let Ok(state) = BackupState::read(&*store, zone).await {
                        self.on_stored(state.report());
                    }
                }
            }
        }
    }

    fn on_stored(&self, stored: BackupsResponse) {
        let has_worked = self.shared.choice.lock().last_success_ms.contains_key(&self.zone.name);
        self.shared.resources.update_backup_status(&self.zone, |status| {
            // The store's time may be that of an earlier destination.
            let earlier_ms = stored.last_success_ms.filter(|_| has_worked);
            status.last_success_ms = status.last_success_ms.or(earlier_ms);
            (status.last_drill_ms, status.drill_error) = (stored.last_drill_ms, stored.drill_error);
        });
    }

    fn on_status(&self, Status { complete_ms, error, prune_error, .. }: Status) {
        if let Some(complete_ms) = complete_ms {
            let mut choice = self.shared.choice.lock();
            if choice.last_success_ms.insert(self.zone.name.clone(), complete_ms).is_none() {
                self.shared.save(&choice);
            }
        }
        self.shared.resources.update_backup_status(&self.zone, |status| {
            status.last_success_ms = complete_ms.or(status.last_success_ms);
            (status.error, status.prune_error) = (error, prune_error);
        });
    }
}
