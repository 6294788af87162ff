//! Continues the shipped log of one destination. All of its state can be read from there, so any
//! failure is handled by opening a new session.

use std::collections::HashSet;
use std::time::Duration;

use anyhow::ensure;
use compliance::backup_owner::Identity;
use conversation::shard::Lease;
use tasks::clock::unix_ms;
use tokio::time::Instant;
use topology::world::Zone;
use wire::{Position, ShardId};

use super::Opened;
use super::batch::Logs;
use super::uploads::Uploads;
use crate::inventory::Inventory;
use crate::log::{self, End, Setup, Shipment, Stream};
use crate::logs::Reached;
use crate::manifest::{Backup, Settings};
use crate::segment::Writer;
use crate::zone::unreplicated_warning;
use crate::{create, owner};

/// Buckets charge for the check that the destination is still the same. A folder always gets it.
const CHECK_INTERVAL: Duration = Duration::from_secs(300);
/// The delay between a commit and the mark that shows it.
const MARK_DELAY_MS: u64 = 500;

pub(crate) struct Session {
    pub(super) opened: Opened,
    identity: Identity,
    pub(super) stream: Stream,
    /// The number of the next shipment.
    pub(super) next: u64,
    /// See [`Shipment::broken_at`].
    pub(super) broken_at: u64,
    /// See [`Shipment::lacking_at`].
    pub(super) lacking_at: u64,
    /// Whether the destination had a backup of this incarnation when the session began.
    pub(super) had_backup: bool,
    writer: u64,
    is_alone: bool,
    logs: Logs,
    /// The keys of files that the log has, or a backup before it.
    shipped: HashSet<String>,
    setup: Setup,
    /// When the destination was last checked, or `None` before the first shipment.
    checked: Option<Instant>,
}

/// The outcome of [`Session::ship`].
pub(crate) struct Round {
    /// Everything that was acknowledged before this time is shipped.
    pub(crate) until_ms: u64,
    pub(crate) has_more: bool,
}

impl Session {
    pub(crate) async fn open(
        opened: Opened,
        settings: Settings,
        writer: u64,
        is_alone: bool,
    ) -> anyhow::Result<Self> {
        let Opened { zone, repository, options } = &opened;
        Box::pin(owner::ensure_owner_has_ended(zone, repository)).await?;
        let identity = Box::pin(create::take_destination(zone, repository, options)).await?;
        let stream = Stream::new(identity, zone.era().await?);
        let End { number, shipment } = stream.end(repository).await?;
        let newest = Box::pin(Backup::newest_unverified(repository, identity)).await?;
        let newest = newest.filter(|backup| backup.manifest().log_start().0 == stream);
        // The destination may have lost shipments that the backup follows.
        let next = newest.as_ref().map_or(1, |it| it.manifest().log_start().1).max(number + 1);
        let broken_at = match &shipment {
            Some(last) if last.number == number => last.broken_at,
            None if number == 0 => 0,
            Some(_) | None => next,
        };
        let lacking_at = shipment.as_ref().map_or(0, |last| last.lacking_at);
        let logs = if let Some(last) = shipment.filter(|_| next == number + 1) {
            let start = |shard: ShardId, _: &Lease, _: Position| {
                last.ends.get(&shard).copied().unwrap_or_default()
            };
            Box::pin(Logs::open(zone, start)).await?
        } else {
            let reached = Box::pin(Reached::read(repository, stream.era)).await?;
            let start = |shard: ShardId, lease: &Lease, projected: Position| {
                let starts = &lease.starts;
                let reached = reached.of(shard).filter(|at| starts.bound(*at) < projected.slot);
                reached.unwrap_or(projected)
            };
            Box::pin(Logs::open(zone, start)).await?
        };
        let shipped = match &newest {
            // A damaged backup is replaced, and must not stop the log.
            Some(backup) => files_before(backup, &logs, &zone.zone).await.unwrap_or_default(),
            None => HashSet::new(),
        };
        let founding = serde_json::to_string(&zone.founding)?;
        Ok(Self {
            identity,
            stream,
            next,
            broken_at,
            lacking_at,
            had_backup: newest.is_some(),
            writer,
            is_alone,
            logs,
            shipped,
            setup: Setup { founding, settings, key_record: None },
            checked: None,
            opened,
        })
    }

    pub(super) fn has_settings(&self, settings: &Settings) -> bool {
        self.setup.settings == *settings
    }

    /// Describes the data that the log lacks now.
    pub(super) fn warnings(&self) -> Vec<String> {
        let (world, regions) = (&self.opened.zone.world, self.logs.skipped_regions());
        regions.into_iter().map(|region| unreplicated_warning(world, region)).collect()
    }

    /// Ships the new frames as one object. If there are none, the destination gets no request,
    /// except in the first and the last round. After an error, `self` must be dropped.
    pub(crate) async fn ship(&mut self, is_last: bool) -> anyhow::Result<Round> {
        let (zone, started_ms) = (&self.opened.zone, unix_ms());
        let is_forced = is_last || self.checked.is_none();
        let is_behind = Box::pin(self.logs.poll(zone, is_last)).await?;
        if !is_forced && !is_behind && zone.key_record().await? == self.setup.key_record {
            self.logs.store_cursors(zone).await;
            return Ok(Round {
                until_ms: started_ms.saturating_sub(MARK_DELAY_MS),
                has_more: false,
            });
        }
        let is_first = self.checked.is_none();
        Box::pin(self.check_destination(is_last)).await?;
        let Opened { zone, repository, .. } = &self.opened;
        let batch = Box::pin(self.logs.take(zone)).await?;
        let out = Writer::at(repository, self.stream.files_prefix(self.next));
        let Uploads { files, places, missing } =
            Box::pin(Uploads::copy(zone, &batch.frames, &mut self.shipped, out)).await?;
        // The record is read last, so it has every key version that the frames and files use.
        let key_record = zone.key_record().await?;
        let has_new_setup = is_first || key_record != self.setup.key_record;
        self.setup.key_record = key_record;
        if batch.has_gap {
            self.broken_at = self.next;
        }
        if !missing.is_empty() {
            self.lacking_at = self.next;
        }
        let shipment = Shipment {
            number: self.next,
            writer: self.writer,
            created_ms: batch.created_ms,
            broken_at: self.broken_at,
            lacking_at: self.lacking_at,
            was_stopped: is_last && self.is_alone && !batch.has_more,
            ends: self.logs.ends(),
            pages: batch.pages,
            cursors: batch.cursors,
            files,
            places: places.into_iter().collect(),
            missing,
            warnings: self.warnings(),
            setup: has_new_setup.then(|| self.setup.clone()),
        };
        // Without the mark, the store is compared frame by frame. A full disk must still be backed up.
        _ = log::record_writer(zone, &shipment).await;
        self.stream.append(repository, &shipment).await?;
        self.next += 1;
        self.logs.store_cursors(zone).await;
        let until_ms = if batch.has_more { batch.created_ms } else { started_ms };
        Ok(Round { until_ms, has_more: batch.has_more })
    }

    /// Fails if the destination was emptied, unmounted, replaced or taken over.
    async fn check_destination(&mut self, is_last: bool) -> anyhow::Result<()> {
        let repository = &self.opened.repository;
        if let Some(checked) = self.checked {
            if !is_last && !repository.is_folder() && checked.elapsed() < CHECK_INTERVAL {
                return Ok(());
            }
            let key = self.stream.key(self.next - 1, self.next - 1);
            let is_present = repository.size(&key).await?.is_some();
            ensure!(is_present, "{} is missing", repository.describe(&key));
            owner::confirm(repository, self.identity).await?;
        }
        self.checked = Some(Instant::now());
        Ok(())
    }
}

/// Returns the files of a backup, unless it is ahead of the log. A restore from an earlier backup
/// would then lack them.
async fn files_before(
    backup: &Backup,
    logs: &Logs,
    zone: &Zone,
) -> anyhow::Result<HashSet<String>> {
    let shipped = logs.ends();
    for (shard, end) in backup.ends().await? {
        if shipped.get(&shard).is_none_or(|at| at.slot < end.slot) {
            return Ok(HashSet::new());
        }
    }
    Ok(Box::pin(Inventory::of(backup, zone)).await?.keys())
}
