//! Rebuilds a replica that has lost data, from its readable cells and from the other replicas.
//!
//! Nothing of a zone is lost if another replica is known to have received every write. Otherwise it
//! depends on who acknowledged the missing records. A `multi-region` record was acknowledged by a
//! majority of the zone's *n* regions, so any `n - majority + 1` of the others include one that has
//! it. In a zone of one region there are never enough. A `region` record was acknowledged by this
//! replica alone.
//!
//! The new database is the next [`generation`], so an interrupted rebuild starts again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::{fs, io};

use wire::{Durability, RegionId, ZoneId};

use super::assess::{Assessment, Loss, LossScope, missing_commits};
use super::commit::Commit;
use super::engine::Engine;
use super::files::{OLDER_COPY, remove_dir};
use super::recover::{Opened, Recovery};
use super::report::{Finding, OpenError};
use super::{generation, merge, repair, rescue, spare_keys};
use crate::cell::{Cell, zone_of};
use crate::quorum::ReplicaError;

/// The commit numbers of a rebuilt database skip this many, so that they exceed even the unsynced
/// commits in any copy of the previous one.
const COMMITS_SKIPPED: u64 = 1 << 24;
const CELLS_PER_COMMIT: usize = 256;

/// A replica that has everything that it acknowledged.
pub(super) struct Source {
    pub(super) region: RegionId,
    pub(super) engine: Arc<Engine>,
    pub(super) zones: BTreeSet<ZoneId>,
    /// True if it also has everything that the other replicas acknowledged.
    pub(super) has_every_write: bool,
}

/// A replica that cannot be opened as it is.
pub(super) struct Rebuild<'a> {
    pub(super) replica: &'a Recovery<'a>,
    pub(super) assessment: Assessment,
    loss: Loss,
    /// The acknowledged data that may be missing from the readable cells.
    affected: BTreeSet<(ZoneId, Durability)>,
    /// The last commit in the old database, or 0 if none is left.
    pub(super) last_commit: u64,
    /// True if the old database may have rows that the others have purged or abandoned since. They
    /// are then used only for zones that no other replica has.
    pub(super) is_stale: bool,
}

impl<'a> Rebuild<'a> {
    /// Reads the old database to find out what is missing.
    pub(super) fn plan(
        replica: &'a Recovery<'a>,
        assessment: Assessment,
        loss: Loss,
    ) -> Result<Self, OpenError> {
        let survey = rescue::read(&replica.files.store(), |_| Ok(()));
        let survey = survey.map_err(replica.io("reading the damaged database"))?;
        let (mark, last_commit) = (&assessment.high_water, survey.last_commit);
        let zones: Vec<ZoneId> = mark.zones.iter().copied().collect();
        let scope =
            if assessment.is_unrecorded { LossScope::AllZones } else { LossScope::ByNumber };
        let everything = Loss { from: 0, scope, ..loss.clone() }.affected(mark, &zones);
        let is_stale = assessment.copied_in.is_some() || last_commit < mark.barrier.max(1);
        let missing = missing_commits(&survey.journals, mark, assessment.is_unrecorded);
        let mut affected = missing.as_ref().map(|it| it.affected(mark, &zones)).unwrap_or_default();
        if is_stale || (missing.is_none() && last_commit < mark.synced) {
            affected.extend(everything);
        } else if missing.is_some() || !survey.has_first_journal() {
            let has_hole = |zone| survey.holes.iter().any(|hole| hole.contains(&zone));
            affected.extend(everything.into_iter().filter(|&(zone, _)| has_hole(zone)));
        }
        Ok(Self { replica, assessment, loss, affected, last_commit, is_stale })
    }

    /// Returns whether the readable cells include everything that the replica acknowledged.
    pub(super) fn is_self_sufficient(&self) -> bool {
        self.affected.is_empty() && !self.is_stale
    }

    /// Returns the zones whose missing data `sources` are not guaranteed to have, with the reason.
    /// `holders` returns the number of replicas that a zone's quorums were formed from.
    pub(super) fn lost_zones(
        &self,
        sources: &[Source],
        holders: impl Fn(ZoneId) -> usize,
    ) -> BTreeMap<ZoneId, String> {
        let mut lost = BTreeMap::new();
        for &(zone, class) in &self.affected {
            let intact: Vec<_> = sources.iter().filter(|it| it.zones.contains(&zone)).collect();
            if !self.replica.zones.contains(&zone) || intact.iter().any(|it| it.has_every_write) {
                continue;
            }
            let (id, others, needed) = (zone.0, intact.len(), holders(zone).div_ceil(2));
            let reason = match class {
                _ if holders(zone) <= 1 => format!("Zone {id} is stored by this replica alone"),
                Durability::Region => format!(
                    "Records of the single-region shards of zone {id} are acknowledged by this \
                     replica alone, and the latest may not have been replicated"
                ),
                Durability::MultiRegion if others < needed => format!(
                    "Among the other regions of zone {id}, {others} are intact, but {needed} are \
                     needed to guarantee a complete repair"
                ),
                Durability::MultiRegion => continue,
            };
            lost.insert(zone, reason);
        }
        lost
    }

    /// Returns the error for `lost` zones. `regions` are all those whose loss must be accepted.
    pub(super) fn refusal(
        &self,
        lost: &BTreeMap<ZoneId, String>,
        regions: &[&str],
        emptied: Option<ZoneId>,
    ) -> OpenError {
        OpenError::Destroyed {
            name: self.replica.name.to_owned(),
            file: self.loss.file.clone(),
            detail: self.loss.detail.clone(),
            reason: lost.values().cloned().collect::<Vec<_>>().join(". "),
            regions: regions.iter().map(ToString::to_string).collect(),
            emptied,
        }
    }

    /// Replaces the database. `lost` are the zones whose loss has been accepted.
    pub(super) fn run(self, sources: &[Source], lost: Vec<ZoneId>) -> Result<Opened, OpenError> {
        self.replace(sources, lost).map_err(self.replica.io("rebuilding the database"))
    }

    fn replace(&self, sources: &[Source], lost: Vec<ZoneId>) -> io::Result<Opened> {
        let Recovery { files, sizes, .. } = self.replica;
        let mut mark = self.assessment.high_water.clone();
        // Keeping a database that has missed a purge would undo that purge.
        let keeps_old =
            !self.is_stale || (!lost.is_empty() && !(1..mark.barrier).contains(&self.last_commit));
        let first = mark.synced.max(self.last_commit) + COMMITS_SKIPPED;
        // The mark replaces the evidence, so it must lead to the same plan after a crash.
        if self.is_stale {
            mark.barrier = mark.barrier.max(self.last_commit + 1);
            mark.synced = mark.synced.max(mark.barrier);
        }
        mark.last.extend(self.affected.iter().map(|&key| (key, first)));
        mark.unsettled.extend(&lost);
        mark.clean = false;
        if self.is_stale && self.last_commit > 0 {
            fs::write(files.dir.join(OLDER_COPY), "")?;
        }
        let mut highwater = self.replica.open_highwater(mark)?;

        let (old, next) = (files.store(), generation::current(&files.dir)? + 1);
        let path = generation::path(&files.dir, next);
        // If the old database is gone, the incomplete one must not be taken for it.
        generation::set(&files.dir, next - 1)?;
        remove_dir(&path)?;
        let (engine, closed) = Engine::open(&path, *sizes).map_err(io::Error::other)?;
        let mut writer = DirectWriter { engine: &engine, number: first };
        let rescued = self.copy_readable(&mut writer, sources)?;
        let spare = |&zone: &ZoneId| spare_keys::read(&files.dir, zone);
        let keys: Vec<Cell> = self.replica.zones.iter().filter_map(spare).collect();
        writer.write(&keys, false).map_err(io_error)?;
        let zones = highwater.mark().zones.intersection(&self.replica.zones);
        let fetched = zones.map(|&zone| writer.fetch(zone, sources)).sum::<io::Result<u64>>()?;
        let last = writer.finish()?;
        generation::set(&files.dir, next)?;
        highwater.rewrite(|mark| {
            mark.synced = last.number;
            mark.raise_barrier();
        })?;
        if !keeps_old {
            remove_dir(&files.damaged())?;
        } else if old.try_exists()? {
            fs::rename(old, files.aside("store")?)?;
        }

        let Loss { file, detail, .. } = self.loss.clone();
        let mut findings = self.assessment.findings.clone();
        findings.push(if lost.is_empty() {
            Finding::Healed { file, detail, fetched, rescued }
        } else {
            Finding::LossAccepted { file, detail, fetched, rescued }
        });
        let engine = Arc::new(engine);
        Ok(Opened { engine, closed, highwater, last, clean: false, checked_bytes: 0, findings })
    }

    fn copy_readable(&self, writer: &mut DirectWriter<'_>, sources: &[Source]) -> io::Result<u64> {
        let is_replaced = |zone| self.is_stale && sources.iter().any(|it| it.zones.contains(&zone));
        let mut count = 0;
        rescue::read(&self.replica.files.store(), |mut cells| {
            cells.retain(|cell| !zone_of(&cell.key).is_none_or(is_replaced));
            count += cells.len() as u64;
            let mut commits = cells.chunks(CELLS_PER_COMMIT);
            commits.try_for_each(|cells| writer.write(cells, false)).map_err(io_error)
        })?;
        Ok(count)
    }
}

/// Durably copies the cells of a zone that a replica lacks, and records that it holds the zone.
/// Returns their number.
pub(super) fn fill(opened: &mut Opened, zone: ZoneId, sources: &[Source]) -> io::Result<u64> {
    let mut writer = DirectWriter { engine: &opened.engine, number: opened.last.number };
    let fetched = writer.fetch(zone, sources)?;
    // An interrupted attempt may have copied the cells without syncing them.
    let has_commits = writer.number > 0;
    if has_commits {
        opened.last = writer.finish()?;
    }
    let synced = opened.last.number;
    opened.highwater.rewrite(|mark| {
        mark.synced = synced;
        mark.zones.insert(zone);
        mark.last.extend(has_commits.then_some(((zone, Durability::MultiRegion), synced)));
    })?;
    Ok(fetched)
}

/// Writes directly to a database that is not serving yet.
struct DirectWriter<'a> {
    engine: &'a Engine,
    number: u64,
}

impl DirectWriter<'_> {
    fn write(&mut self, cells: &[Cell], to_disk: bool) -> Result<(), ReplicaError> {
        self.number += 1;
        let commit = Commit { number: self.number, synced_before: 0 };
        merge::write(self.engine, cells.iter(), commit, to_disk)
    }

    fn fetch(&mut self, zone: ZoneId, sources: &[Source]) -> io::Result<u64> {
        let (engine, mut fetched) = (self.engine, 0);
        for source in sources.iter().filter(|source| source.zones.contains(&zone)) {
            let write = |cells: Vec<Cell>| self.write(&cells, false);
            fetched +=
                repair::copy_missing(engine, &source.engine, zone, write).map_err(io_error)?;
        }
        Ok(fetched)
    }

    fn finish(mut self) -> io::Result<Commit> {
        self.write(&[], true).map_err(io_error)?;
        Ok(Commit { number: self.number, synced_before: self.number })
    }
}

fn io_error(error: ReplicaError) -> io::Error {
    io::Error::other(format!("{error:?}"))
}
