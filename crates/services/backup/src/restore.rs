//! Restores backups into empty zones. Every write is idempotent, so repeating an interrupted
//! restore completes it.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail, ensure};
use compliance::upkeep::{Marks, PURGE_UNDONE};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tasks::clock::unix_ms;
use wire::Durability;

use crate::decisions::{Later, Skip};
use crate::inventory::Inventory;
use crate::manifest::{Backup, State};
use crate::options::RestoreOptions;
use crate::status::{self, Phase};
use crate::zone::{CONCURRENT_SHARDS_MAX, ZoneAccess, retry};
use crate::{files, fork, logs, rows};

/// For each restored zone, the numbers of the later decisions that its nodes will repeat.
pub type Repeated = BTreeMap<String, Later>;

/// Restores each zone from its backup.
/// The result omits the zones that an earlier call has already restored.
///
/// # Errors
/// Fails before writing anything if a zone is not empty or does not match its backup. After a later
/// error or a cancellation, nodes refuse to start until the restore has been repeated.
pub async fn restore(
    zones: &[(ZoneAccess, &Backup)],
    options: &RestoreOptions,
) -> anyhow::Result<Repeated> {
    if let Some(Skip { tenant: Some(tenant), .. }) = &options.skip {
        let is_known = zones.iter().any(|(zone, _)| zone.world.tenancy(tenant).is_some());
        ensure!(is_known, "--tenant: the world has no tenant {tenant}");
    }
    let pending = pending_zones(zones, options).await?;
    let mut forks = Vec::new();
    for (zone, backup, _) in &pending {
        forks.push(Box::pin(fork::prepare(zone, backup, options)).await?);
    }
    for (zone, backup, _) in &pending {
        status::set_restore_phase(zone, backup, Phase::Started).await?;
    }
    let mut repeated = Repeated::new();
    for ((zone, backup, state), fork) in pending.into_iter().zip(forks) {
        let restored = async {
            Box::pin(write(zone, backup, state)).await?;
            let counts = Box::pin(fork::finish(zone, backup, fork, options.skip.as_ref())).await?;
            repeated.insert(zone.zone.name.clone(), counts);
            anyhow::Ok(status::set_restore_phase(zone, backup, Phase::Finished).await?)
        };
        restored.await.with_context(|| {
            format!("zone {} is partly restored; fix the cause and try again", zone.zone.name)
        })?;
    }
    Ok(repeated)
}

/// Performs the checks of [`restore`] without writing. Returns whether it would restore any zone.
///
/// # Errors
/// Fails if a zone is not empty or does not match its backup.
pub async fn needs_restore(
    zones: &[(ZoneAccess, &Backup)],
    options: &RestoreOptions,
) -> anyhow::Result<bool> {
    Ok(!pending_zones(zones, options).await?.is_empty())
}

async fn pending_zones<'a>(
    zones: &'a [(ZoneAccess, &'a Backup)],
    options: &RestoreOptions,
) -> anyhow::Result<Vec<(&'a ZoneAccess, &'a Backup, State)>> {
    let mut pending = Vec::new();
    for (zone, backup) in zones {
        let (state, context) = (backup.state().await?, || format!("zone {}", zone.zone.name));
        check_match(zone, backup, &state).with_context(context)?;
        match status::restore_phase(zone, backup).await? {
            None => check_empty(zone, backup, options).await.with_context(context)?,
            Some(Phase::Started) => {}
            Some(Phase::Finished) => continue,
        }
        pending.push((zone, *backup, state));
    }
    Ok(pending)
}

fn check_match(zone: &ZoneAccess, backup: &Backup, state: &State) -> anyhow::Result<()> {
    let shards = zone.shards();
    if let Some(missing) = state.shards.iter().find(|state| !shards.contains(&state.shard)) {
        bail!("the backup has the shard {}, which the world file does not define", missing.shard);
    }
    for name in &backup.manifest().places {
        ensure!(
            zone.places.iter().any(|place| place.name == *name),
            "the backup has files of {name}, but the services file has no storage for them"
        );
    }
    Ok(())
}

async fn check_empty(
    zone: &ZoneAccess,
    backup: &Backup,
    options: &RestoreOptions,
) -> anyhow::Result<()> {
    const NOT_EMPTY: &str = "the target is not empty, and a restore never overwrites data: use \
                             new keyspaces, and start no node before the restore has finished";
    let reads = stream::iter(zone.shards()).map(|shard| zone.raw.lease(shard));
    let leases: Vec<_> = reads.buffered(CONCURRENT_SHARDS_MAX).try_collect().await?;
    ensure!(leases.iter().all(|lease| lease.epoch.0 == 0), NOT_EMPTY);
    ensure!(zone.raw.key_record(zone.zone.id).await?.is_none(), NOT_EMPTY);
    if let Some(snapshot) = &backup.chain[0].database_snapshot {
        return snapshot.ensure_files_kept(zone).await;
    }
    for class in [Durability::MultiRegion, Durability::Region] {
        let mut page = zone.bulk.export(class, None).await?;
        while page.rows.is_empty() && page.next.is_some() {
            page = zone.bulk.export(class, page.next).await?;
        }
        ensure!(page.rows.is_empty(), NOT_EMPTY);
    }
    if options.reuses_storage { Ok(()) } else { files::check_empty(&zone.places).await }
}

async fn write(zone: &ZoneAccess, backup: &Backup, state: State) -> anyhow::Result<()> {
    Box::pin(status::record_origin(zone, backup)).await?;
    if let Some(record) = state.key_record {
        // This is refused if an earlier attempt has written it.
        zone.raw.swap_key_record(zone.zone.id, None, record).await?;
    }
    let unlocked = zone.unlocked().await?;
    if let Some(snapshot) = &backup.chain[0].database_snapshot {
        Box::pin(snapshot.ensure_loaded(&*unlocked, &backup.chain[0].id)).await?;
    }
    let has_hashed_keys = Box::pin(rows::import(zone, backup)).await?;
    let mut inventory = Box::pin(Inventory::of(backup, &zone.zone)).await?;
    let earlier = inventory.keys();
    if Box::pin(logs::replay(zone, &unlocked, backup, &state.shards, &mut inventory)).await? {
        // The backup and the frames before that purge have what it removed.
        let marks = Marks { store: &*zone.raw, zone: &zone.zone };
        retry(|| marks.set_time(PURGE_UNDONE, unix_ms() / 1_000)).await?;
    }
    Box::pin(files::restore(backup, &zone.places, &inventory, &earlier)).await?;
    let revision = compliance::cold::revision(&zone.raw, &zone.zone);
    revision.raise_to(backup.manifest().cold_revision).await?;
    if has_hashed_keys {
        Box::pin(rows::import_hashed(zone, &*zone.with_cold_history(unlocked), backup)).await?;
    }
    Ok(())
}
