//! Records backups and restores in a zone's store, as progress marks of a shard that does not
//! exist. That needs no table, and no backup includes it.

use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use compliance::backup_owner::status_shard;
use compliance::backup_state::LAST_BACKUP;
use store::{Mark, Store, StoreError, shipping};
use tasks::clock::unix_time;
use topology::world::Zone;
use wire::{Epoch, Position, Slot};

use crate::log::Stream;
use crate::manifest::Backup;
use crate::segment::checksum;
use crate::zone::{ZoneAccess, retry};

const POLL_INTERVAL: Duration = Duration::from_secs(15);
/// Its epoch is the [`Phase`], and its slot identifies the backup.
const RESTORE: &str = "restore";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Started = 1,
    Finished = 2,
}

async fn read(store: &dyn Store, zone: &Zone, name: &str) -> Result<Position, StoreError> {
    Ok(store.mark(status_shard(zone), &Mark::Consumer(name.into())).await?.unwrap_or_default())
}

async fn write(store: &dyn Store, zone: &Zone, name: &str, at: Position) -> Result<(), StoreError> {
    let mark = Mark::Consumer(name.into());
    retry(|| store.write_mark(status_shard(zone), &mark, at)).await
}

/// Falls back to the local replica, so that it also works while the zone has no majority.
async fn read_any(store: &dyn Store, zone: &Zone, name: &str) -> Result<Position, StoreError> {
    match read(store, zone, name).await {
        Err(_) => read(&*store.local(), zone, name).await,
        found => found,
    }
}

pub(crate) fn set_gauge(zone: &Zone, seconds: u64) {
    metrics::gauge!("hearth_backup_last_success_timestamp_seconds", "zone" => zone.name.clone())
        .set(seconds as f64);
}

/// Publishes the time of a zone's last backup. An unreadable store leaves the metric unchanged.
pub async fn publish(store: &dyn Store, zone: &Zone) {
    if let Ok(last) = read_any(store, zone, LAST_BACKUP).await {
        set_gauge(zone, last.slot.0);
    }
}

/// Calls [`publish`] periodically. Never returns.
pub async fn watch(store: Arc<dyn Store>, zone: Zone) {
    loop {
        publish(&*store, &zone).await;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Records the length of a chain under the id of its full backup, and the time of a complete backup.
pub(crate) async fn record_backup(zone: &ZoneAccess, backup: &Backup) -> Result<(), StoreError> {
    let (seconds, length) = (backup.manifest().created_ms / 1000, backup.chain.len() as u64);
    let at = |n| Position { epoch: Epoch(0), slot: Slot(n) };
    write(&*zone.raw, &zone.zone, &backup.chain[0].id, at(length)).await?;
    if backup.manifest().missing.is_empty() {
        record_success(zone, seconds).await?;
    }
    Ok(())
}

async fn record_success(zone: &ZoneAccess, seconds: u64) -> Result<(), StoreError> {
    // A mark never falls, and a future date would silence the alert for old backups.
    let last = retry(|| read(&*zone.raw, &zone.zone, LAST_BACKUP)).await?;
    let epoch = Epoch(last.epoch.0 + u64::from(last.slot.0 > seconds));
    write(&*zone.raw, &zone.zone, LAST_BACKUP, Position { epoch, slot: Slot(seconds) }).await?;
    set_gauge(&zone.zone, seconds);
    Ok(())
}

/// Records that the running backup has caught up, and until when a restore would be complete.
pub(crate) async fn record_shipped(
    zone: &ZoneAccess,
    complete_ms: Option<u64>,
) -> Result<(), StoreError> {
    hold_logs(&*zone.raw, &zone.zone).await?;
    let Some(complete_ms) = complete_ms else { return Ok(()) };
    record_success(zone, complete_ms / 1_000).await
}

/// Makes trimming and purges wait for the running backup. A starting mesh needs this before its
/// nodes run, because the last deadline may have passed while it was off.
///
/// # Errors
/// Fails if the store is unavailable.
pub async fn hold_logs(store: &dyn Store, zone: &Zone) -> Result<(), StoreError> {
    set_deadlines(store, zone, (unix_time() + shipping::HOLD).as_secs()).await
}

/// Tells trimming and purges not to wait for a backup that has been turned off.
///
/// # Errors
/// Fails if the store is unavailable.
pub async fn release_logs(store: &dyn Store, zone: &Zone) -> Result<(), StoreError> {
    set_deadlines(store, zone, 0).await
}

async fn set_deadlines(store: &dyn Store, zone: &Zone, until_s: u64) -> Result<(), StoreError> {
    for home in zone.regions.iter().chain(&zone.retired) {
        shipping::set_deadline(store, zone.id, *home, until_s).await?;
    }
    Ok(())
}

/// Returns whether a backup was made from this store. Another mesh, or an older copy of this one,
/// can have different frames at the same positions.
pub(crate) async fn is_source_of(zone: &ZoneAccess, backup: &Backup) -> Result<bool, StoreError> {
    let length = read(&*zone.raw, &zone.zone, &backup.chain[0].id).await?;
    Ok(length.slot.0 == backup.chain.len() as u64)
}

/// Returns the number of the last checkpoint that an unfinished backup made from this store.
pub(crate) async fn checkpoints(zone: &ZoneAccess, id: &str) -> Result<u64, StoreError> {
    Ok(read(&*zone.raw, &zone.zone, &format!("{id}-progress")).await?.slot.0)
}

pub(crate) async fn record_checkpoints(
    zone: &ZoneAccess,
    id: &str,
    count: u64,
) -> Result<(), StoreError> {
    let at = Position { epoch: Epoch(0), slot: Slot(count) };
    write(&*zone.raw, &zone.zone, &format!("{id}-progress"), at).await
}

/// Checks that the zone is not partly restored.
///
/// # Errors
/// Fails with a [`StoreError`] if the store cannot be read.
pub async fn ensure_restored(store: &dyn Store, zone: &Zone) -> anyhow::Result<()> {
    ensure!(
        read_any(store, zone, RESTORE).await?.epoch.0 != Phase::Started as u64,
        "the restore of zone {} has not finished: run the same `hearth backup restore` again",
        zone.name
    );
    Ok(())
}

fn restore_mark(point: &str, phase: Phase) -> Position {
    let hash = u64::from_str_radix(&checksum(point.as_bytes())[..10], 16);
    Position { epoch: Epoch(phase as u64), slot: Slot(hash.expect("a checksum is hexadecimal")) }
}

/// The end of the state that a zone was restored from.
pub(crate) struct Origin {
    pub(crate) was_stopped: bool,
    pub(crate) next_shipment: u64,
}

/// Returns `None` unless the zone was restored from this backup.
pub(crate) async fn origin(zone: &ZoneAccess, id: &str) -> Result<Option<Origin>, StoreError> {
    let at = read(&*zone.raw, &zone.zone, &format!("{id}-restored")).await?;
    Ok((at.slot.0 > 0).then_some(Origin { was_stopped: at.epoch.0 > 0, next_shipment: at.slot.0 }))
}

pub(crate) async fn record_origin(zone: &ZoneAccess, backup: &Backup) -> anyhow::Result<()> {
    if let Some(stream) = Stream::all(&backup.repository).await?.pop() {
        let slot = Slot(stream.last_number(&backup.repository).await? + 1);
        let at = Position { epoch: Epoch(0), slot };
        write(&*zone.raw, &zone.zone, &stream.directory(), at).await?;
    }
    let manifest = backup.manifest();
    let next = backup.tail.as_ref().map_or(manifest.log_start().1, |tail| tail.numbers.end);
    let at = Position { epoch: Epoch(manifest.was_stopped.into()), slot: Slot(next) };
    Ok(write(&*zone.raw, &zone.zone, &format!("{}-restored", manifest.id), at).await?)
}

/// Returns the first shipment of a stream that did not exist yet when the zone was restored, if that
/// stream was the newest one then.
pub(crate) async fn first_unseen(
    zone: &ZoneAccess,
    stream: Stream,
) -> Result<Option<u64>, StoreError> {
    let at = read(&*zone.raw, &zone.zone, &stream.directory()).await?;
    Ok(Some(at.slot.0).filter(|number| *number > 0))
}

/// Returns whether a restore has begun to write to the zone.
///
/// # Errors
/// Fails if the store is unavailable.
pub async fn has_restore_begun(zone: &ZoneAccess) -> Result<bool, StoreError> {
    Ok(read(&*zone.raw, &zone.zone, RESTORE).await? != Position::default())
}

/// Returns how far this backup has been restored. Fails if the zone holds another one.
pub(crate) async fn restore_phase(
    zone: &ZoneAccess,
    backup: &Backup,
) -> anyhow::Result<Option<Phase>> {
    let mark = read(&*zone.raw, &zone.zone, RESTORE).await?;
    let phase = [Phase::Started, Phase::Finished]
        .into_iter()
        .find(|it| restore_mark(&backup.point(), *it) == mark);
    ensure!(
        phase.is_some() || mark == Position::default(),
        "zone {} is not empty: it holds data from another backup",
        zone.zone.name
    );
    Ok(phase)
}

pub(crate) async fn set_restore_phase(
    zone: &ZoneAccess,
    backup: &Backup,
    phase: Phase,
) -> Result<(), StoreError> {
    for &region in &zone.zone.regions {
        let replica = zone.raw.local().at(region);
        write(&*replica, &zone.zone, RESTORE, restore_mark(&backup.point(), phase)).await?;
    }
    Ok(())
}
