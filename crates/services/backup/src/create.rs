//! Creates a backup.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use compliance::backup_owner::Identity;
use compliance::clock::Clock;
use store::{Store, StoreError};
use tasks::clock;
use topology::world::Zone;
use wire::{Position, ShardId};

use crate::cut::{self, LogChanged, ShardCut};
use crate::files::Copier;
use crate::inventory::Inventory;
use crate::log::End;
use crate::logs::{self, Reached, Start};
use crate::manifest::{self, Backup, CHAIN_LENGTH_MAX, Manifest, Settings, State, Summary};
use crate::options::CreateOptions;
use crate::progress::Progress;
use crate::repository::{LATEST, PROGRESS, Repository, concise, is_outage};
use crate::segment::{Check, Writer};
use crate::zone::{ZoneAccess, unreplicated_warning};
use crate::{decisions, fork, log, owner, prune, rollback, status};

const ATTEMPTS_MAX: u32 = 5;
/// A chain is extended for at most this long, which bounds the log that a restore replays.
const CHAIN_AGE_MAX: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// The backup may lack both a row and the object to which it has moved. Another attempt can succeed.
#[derive(Debug, thiserror::Error)]
#[error("a purge has changed the zone's cold history during the backup")]
struct ColdHistoryChanged;

/// Returns a unique id that starts with the current time in UTC.
#[must_use]
pub fn new_id() -> String {
    format!("{}-{:08x}", manifest::id_prefix(clock::unix_ms()), rand::random::<u32>())
}

/// Backs up a zone while it is in use. The backup is incremental if the newest one is intact and
/// the logs still continue from it.
///
/// # Errors
/// Fails if the zone cannot be read or the repository is unwritable or belongs to another mesh.
/// Earlier backups are not affected by an error or a cancellation.
pub async fn create(
    zone: &ZoneAccess,
    repository: &Repository,
    options: &CreateOptions,
    settings: &Settings,
) -> anyhow::Result<Summary> {
    let identity = Box::pin(take_destination(zone, repository, options)).await?;
    Box::pin(fork::on_backup(zone, repository)).await?;
    Box::pin(decisions::on_backup(zone, repository)).await?;
    let mut parent = Box::pin(find_parent(zone, repository, options)).await?;
    let left_behind = match parent {
        Some(_) => None,
        None => Box::pin(owner::left_behind(zone, repository, identity)).await?,
    };
    let (mut attempts, mut pauses_purges) = (1, false);
    let backup = loop {
        let attempt =
            Attempt { zone, repository, identity, id: &options.id, parent: parent.as_ref() };
        let error = match Box::pin(attempt.run_pausing(pauses_purges, options, settings)).await {
            Ok(backup) => break backup,
            Err(error) => error,
        };
        // If this fails too, pruning removes the segments.
        let is_discarded =
            Box::pin(discard(repository, &options.id, &error)).await.unwrap_or(false);
        let has_changed = error.is::<LogChanged>() || error.is::<ColdHistoryChanged>();
        if !is_discarded || !has_changed || attempts == ATTEMPTS_MAX {
            return Err(error);
        }
        pauses_purges |= error.is::<ColdHistoryChanged>();
        (parent, attempts) = (None, attempts + 1);
    };
    repository.put(LATEST, options.id.clone().into()).await?;
    repository.delete(PROGRESS).await?;
    status::record_backup(zone, &backup).await?;
    let mut summary = backup.manifest().summary();
    summary.warnings.extend(left_behind);
    Ok(summary)
}

/// Like [`create`], and deletes the expired backups.
///
/// # Errors
/// See [`create`]. A failure to prune is part of the summary.
pub async fn create_and_prune(
    zone: &ZoneAccess,
    repository: &Repository,
    options: &CreateOptions,
    settings: &Settings,
) -> anyhow::Result<Summary> {
    let earlier = Box::pin(make_room(zone, repository)).await;
    let mut summary =
        Box::pin(create(zone, repository, options, settings)).await.map_err(concise)?;
    match Box::pin(prune_own(zone, repository)).await {
        Ok(warning) => summary.warnings.extend(warning.or(earlier)),
        Err(error) => {
            let error = concise(error).to_string();
            summary.warnings.push(format!("expired backups were not deleted: {error}"));
            summary.prune_error = Some(error);
        }
    }
    Ok(summary)
}

/// Prunes before a write, which a full destination needs. It reads no manifest unless one has
/// expired, and leaves the report of a failure to the pruning after the write.
pub(crate) async fn make_room(zone: &ZoneAccess, repository: &Repository) -> Option<String> {
    let clock = Clock::read(&*zone.raw, &zone.zone).await.ok()?;
    if !prune::has_expired(repository, zone.zone.backups_kept, &clock).await.ok()? {
        return None;
    }
    Box::pin(prune_own(zone, repository)).await.ok()?
}

/// Deletes the expired backups of a repository that the zone owns, and returns any warning.
pub(crate) async fn prune_own(
    zone: &ZoneAccess,
    repository: &Repository,
) -> anyhow::Result<Option<String>> {
    ensure!(owner::is_owner(zone, repository).await?, "another mesh owns the destination");
    let clock = Clock::read(&*zone.raw, &zone.zone).await?;
    Ok(Box::pin(prune::prune(repository, zone.zone.backups_kept, &clock)).await?.warning)
}

/// Makes the zone the owner of a repository, if it has everything that was written there.
pub(crate) async fn take_destination(
    zone: &ZoneAccess,
    repository: &Repository,
    options: &CreateOptions,
) -> anyhow::Result<Identity> {
    status::ensure_restored(&*zone.raw, &zone.zone).await?;
    let mut identity = Box::pin(owner::claim(zone, repository, options)).await?;
    // A damaged backup must not prevent its replacement.
    let newest = Box::pin(Backup::newest_unverified(repository, identity)).await.ok().flatten();
    if let Some(newest) = &newest {
        Box::pin(ensure_not_behind(zone, newest, options)).await?;
    }
    let destination = repository.describe("");
    ensure!(
        !Box::pin(log::lacks_shipped(zone, repository, identity)).await?,
        "this mesh is an older copy: it lacks changes that {destination} has. Restore from there, \
         or back this mesh up to a new destination"
    );
    let directory = newest.as_ref().and_then(|newest| newest.manifest().directory.as_ref());
    if let Some((key, original)) = directory.and_then(|it| options.copies.get_key_value(it)) {
        ensure!(
            !options.running_copies.contains(key),
            "{destination} belongs to the copy of this mesh in {}, which is running. If this mesh \
             replaces that one, stop it. Otherwise use a new destination",
            original.display()
        );
        // This copy has all the data of the original, which is superseded if it runs again.
        owner::start_successor(zone, identity.lineage, identity.era).await?;
        identity = Box::pin(owner::claim(zone, repository, options)).await?;
    }
    Box::pin(fork::on_claim(zone, repository, identity, options.copy)).await?;
    Ok(identity)
}

/// Returns whether a chain that started at this time may still be extended.
pub(crate) fn is_chain_current(zone: &Zone, clock: &Clock, base_ms: u64) -> bool {
    // A chain that started by a wrong clock would expire at the wrong time.
    clock.age(base_ms) < CHAIN_AGE_MAX.min(zone.backups_kept / 2) && !clock.is_future(base_ms)
}

/// Refuses an older copy of the repository's owner. Its backup would become the newest one, and a
/// restore would then lose data that was already backed up. The owner itself may be behind after
/// a rollback or an accepted loss, which starts an era.
async fn ensure_not_behind(
    zone: &ZoneAccess,
    newest: &Backup,
    options: &CreateOptions,
) -> anyhow::Result<()> {
    let (manifest, destination) = (newest.manifest(), newest.repository.describe(""));
    let (id, era) = (&manifest.id, zone.era().await?);
    if era > manifest.era {
        ensure!(
            options.directory == manifest.directory,
            "this mesh has lost data, and runs at another path than the one that made backup {id} \
             in {destination}. If it replaces that mesh, start it at that path, or back it up to a \
             new destination"
        );
        return Ok(());
    }
    ensure!(
        era == manifest.era && Box::pin(rollback::has_frames_of(zone, newest)).await?,
        "this mesh is an older copy: it lacks changes that backup {id} in {destination} has. \
         Restore that backup, or back this mesh up to a new destination"
    );
    Ok(())
}

/// Deletes a failed attempt unless another backup can use its segments. Returns whether it did.
pub(crate) async fn discard(
    repository: &Repository,
    id: &str,
    error: &anyhow::Error,
) -> anyhow::Result<bool> {
    if !error.is::<StoreError>() && !is_outage(error) {
        // The checkpoint may be the cause, or the destination may be full.
        repository.delete(PROGRESS).await?;
    }
    if Progress::is_saved_by(repository, id).await? {
        return Ok(false);
    }
    // A concurrent backup cannot distinguish this one from an interrupted one.
    let finished = manifest::all(repository).await?;
    if finished.iter().any(|manifest| manifest.continues(id)) {
        return Ok(false);
    }
    repository.delete_backup(id).await?;
    Ok(true)
}

async fn find_parent(
    zone: &ZoneAccess,
    repository: &Repository,
    options: &CreateOptions,
) -> anyhow::Result<Option<Backup>> {
    let Some(check) = options.extend else { return Ok(None) };
    let Ok(newest) = Backup::open(repository, None, check).await else { return Ok(None) };
    let clock = Clock::read(&*zone.raw, &zone.zone).await?;
    let is_usable = is_chain_current(&zone.zone, &clock, newest.manifest().base_ms)
        && newest.chain.len() < CHAIN_LENGTH_MAX
        && !newest.needs_database_snapshot()
        && newest.manifest().cold_revision == zone.cold_revision().await?
        && status::is_source_of(zone, &newest).await?;
    Ok(is_usable.then_some(newest))
}

struct Attempt<'a> {
    zone: &'a ZoneAccess,
    repository: &'a Repository,
    identity: Identity,
    id: &'a str,
    parent: Option<&'a Backup>,
}

impl Attempt<'_> {
    /// With `pauses_purges`, cold history stays unchanged during the attempt.
    async fn run_pausing(
        &self,
        pauses_purges: bool,
        options: &CreateOptions,
        settings: &Settings,
    ) -> anyhow::Result<Backup> {
        let revision = compliance::cold::revision(&self.zone.raw, &self.zone.zone);
        tokio::select! {
            biased;
            never = revision.hold(), if pauses_purges => match never {},
            result = Box::pin(self.run(options, settings)) => result,
        }
    }

    async fn run(&self, options: &CreateOptions, settings: &Settings) -> anyhow::Result<Backup> {
        let &Self { zone, repository, identity, id, parent } = self;
        let unlocked = zone.unlocked().await?;
        let mut manifest = Manifest {
            era: zone.era().await?,
            cold_revision: match parent {
                Some(parent) => parent.manifest().cold_revision,
                None => zone.cold_revision().await?,
            },
            directory: options.directory.clone(),
            id: id.to_owned(),
            zone: zone.zone.name.clone(),
            zones: options.zones.clone(),
            was_stopped: options.is_stopped,
            founding: zone.founding.clone(),
            parent: parent.map(|parent| parent.manifest().id.clone()),
            base_ms: parent.map_or(0, |parent| parent.manifest().base_ms),
            warnings: options.warnings.clone(),
            writer: identity,
            origin: repository.url.clone(),
            jumps: Clock::read(&*zone.raw, &zone.zone).await?.jumps().to_vec(),
            ..Manifest::default()
        };
        // Most files are copied first, so that the pass after the cut follows it closely.
        let mut files = Copier::new(repository, id, parent).await?;
        let mut check = Check::Sizes;
        let (mut starts, saved) = match parent {
            Some(parent) => {
                files.sync(zone, &*unlocked, u64::MAX, None).await?;
                let shards = parent.state().await?.shards.into_iter();
                let starts = shards.map(|state| (state.shard, Start::Parent(Box::new(state))));
                (starts.collect::<HashMap<_, _>>(), parent.settings().await?)
            }
            None => {
                let mut progress = Box::pin(Progress::open(zone, repository, id)).await?;
                if progress.has_segments() {
                    check = Check::Checksums;
                    files.resume(&progress).await?;
                }
                files.sync(zone, &*unlocked, u64::MAX, Some(&mut progress)).await?;
                manifest.rows = Box::pin(progress.copy_rows(zone, repository)).await?;
                manifest.base_ms = progress.base_ms;
                let reached = Box::pin(Reached::read(repository, manifest.era)).await?;
                (Start::after_scan(progress.marks, &reached), Settings::new())
            }
        };
        // The shipments that exist before the cut have nothing that it lacks.
        let (stream, _) = manifest.log_start();
        let previous = Box::pin(Backup::read_chain(repository, None)).await.ok();
        let previous = previous.map(|it| it.manifest().log_start()).filter(|it| it.0 == stream);
        let covered = previous.map_or(1, |(_, first)| first);
        let End { number, shipment } = Box::pin(stream.end(repository)).await?;
        let shipped = shipment.map(|last| last.ends).unwrap_or_default();
        let (created_ms, cuts) =
            Box::pin(self.cut_with_files(&unlocked, files, &starts, &mut manifest)).await?;
        // The follower of a lost region may be behind them.
        let is_behind = |cut: &ShardCut| {
            shipped.get(&cut.shard).is_some_and(|end| cut.lease.starts.bound(*end) > cut.end.slot)
        };
        let needs_earlier = previous.is_some() && cuts.iter().any(is_behind);
        manifest.next_shipment = if needs_earlier { covered } else { covered.max(number + 1) };
        ensure!(zone.cold_revision().await? == manifest.cold_revision, ColdHistoryChanged);
        manifest.created_ms = created_ms;
        if options.is_snapshot {
            manifest.snapshot_ms = Some(Box::pin(cut::newest_frame_ms(&unlocked, &cuts)).await?);
        }
        manifest.highest_epoch = cuts.iter().map(|cut| cut.lease.epoch).max().unwrap_or_default();
        manifest.warnings.extend(self.warnings(&cuts));

        let (mut out, mut shards) = (self.writer("logs"), Vec::new());
        for cut in cuts {
            let start =
                starts.remove(&cut.shard).unwrap_or(Start::Scanned(Position::default(), None));
            shards.push(logs::copy(zone, cut, start, &mut out).await?);
        }
        manifest.logs = out.finish().await?;

        // The record is read last, so it has every key version that the copied data uses.
        let key_record = zone.key_record().await?;
        let mut out = self.writer("state");
        out.push(&State { shards, key_record }).await?;
        manifest.state = out.finish().await?;
        if *settings != saved {
            let mut out = self.writer("settings");
            out.push(settings).await?;
            manifest.settings = out.finish().await?;
        }
        manifest.required = Box::pin(fork::write_keys(repository, id)).await?;
        owner::confirm(repository, identity).await?;
        manifest.write(repository).await?;
        // A concurrent prune may have removed a part of the chain.
        Backup::open(repository, Some(id), check).await
    }

    /// Finds a cut of which the backup has the files, and adds them to the manifest. Also returns
    /// its time.
    async fn cut_with_files(
        &self,
        unlocked: &Arc<dyn Store>,
        mut files: Copier<'_>,
        starts: &HashMap<ShardId, Start>,
        manifest: &mut Manifest,
    ) -> anyhow::Result<(u64, Vec<ShardCut>)> {
        let positions = starts.iter().map(|(shard, start)| (*shard, start.position())).collect();
        let mut inventory =
            Inventory::new(Some(self.writer("inventory")), positions, &self.zone.zone);
        match self.parent {
            Some(parent) => inventory.read_parent(parent).await?,
            None => Box::pin(inventory.read_tables(self.zone, unlocked)).await?,
        }
        let mut cut = Box::pin(self.cut(unlocked, &mut files, &mut inventory)).await?;
        if !files.has_all(&inventory) {
            // A file that was deleted just after that cut is not part of a later one.
            cut = Box::pin(self.cut(unlocked, &mut files, &mut inventory)).await?;
        }
        files.finish(&inventory, manifest).await?;
        manifest.inventory = inventory.finish().await?;
        Ok(cut)
    }

    /// Finds a cut, and brings the files and the inventory up to it. Also returns its time.
    async fn cut(
        &self,
        unlocked: &Arc<dyn Store>,
        files: &mut Copier<'_>,
        inventory: &mut Inventory<'_>,
    ) -> anyhow::Result<(u64, Vec<ShardCut>)> {
        let (created_ms, cuts) = cut::find(self.zone, unlocked).await?;
        files.sync(self.zone, &**unlocked, clock::unix_ms(), None).await?;
        for cut in &cuts {
            inventory.follow(unlocked, cut).await?;
        }
        Ok((created_ms, cuts))
    }

    fn writer(&self, stream: &str) -> Writer<'_> {
        Writer::new(self.repository, self.id, stream)
    }

    fn warnings(&self, cuts: &[ShardCut]) -> BTreeSet<String> {
        let stranded = cuts.iter().flat_map(|cut| &cut.lease.forks).map(|fork| fork.from);
        let regions = stranded.chain(cuts.iter().filter_map(|cut| cut.unreachable));
        regions.map(|region| unreplicated_warning(&self.zone.world, region)).collect()
    }
}
