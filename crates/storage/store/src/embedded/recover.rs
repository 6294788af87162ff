//! Opens and recovers replicas. Every replica is assessed before any is modified, and the intact
//! ones are opened. A damaged replica is repaired from them if they are guaranteed to have
//! everything that it may have acknowledged. Otherwise opening fails.
//!
//! A `multi-region` record was acknowledged by a majority of the zone's *n* regions. If this
//! replica was one of them, at least `majority - 1` of the other `n - 1` have the record, so any
//! `n - majority + 1` of those include one that has it. With three regions, both other replicas
//! must be intact. A `region` record was acknowledged by this replica alone, so the others are
//! never guaranteed to have it.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::sync::Arc;

use wire::{Durability, RegionId, ZoneId};

use super::assess::{Assessment, Files, Loss, LossScope, assess};
use super::commit::Commit;
use super::engine::{Closed, Engine, Sizes};
use super::highwater::{HighWaterFile, HighWaterMark};
use super::report::{Finding, OpenError};
use super::{engine, format, journal, merge, repair, versions};
use crate::cell::{self, Cell, Table};
use crate::quorum::ReplicaError;

/// A replica that is ready to serve.
pub(super) struct Opened {
    pub(super) engine: Arc<Engine>,
    pub(super) closed: Closed,
    pub(super) highwater: HighWaterFile,
    pub(super) last: Commit,
    /// True if the replica was shut down cleanly and has not been damaged since.
    pub(super) clean: bool,
    pub(super) checked_bytes: u64,
    pub(super) findings: Vec<Finding>,
}

/// The parameters for opening and recovering one region's replica.
pub(super) struct Recovery<'a> {
    pub(super) region: RegionId,
    pub(super) name: &'a str,
    pub(super) files: Files,
    /// The zones that contain this region, each with all of its regions.
    pub(super) zones: Vec<(ZoneId, Arc<[RegionId]>)>,
    pub(super) sizes: Sizes,
    pub(super) verify: bool,
    pub(super) accept_loss: bool,
}

/// The result of the first attempt to open a replica.
pub(super) enum OpenAttempt {
    Intact(Opened),
    Lost(Assessment, Loss),
}

impl Recovery<'_> {
    fn io(&self, detail: &'static str) -> impl FnOnce(io::Error) -> OpenError {
        let name = self.name.to_owned();
        move |source| OpenError::Io { name, detail, source }
    }

    /// Assesses the replica's files without modifying existing data.
    pub(super) fn assess(&self) -> Result<Assessment, OpenError> {
        let create = || {
            if !self.files.dir.try_exists()? {
                create_private_dir(&self.files.dir)?;
                if let Some(parent) = self.files.dir.parent() {
                    std::fs::File::open(parent)?.sync_all()?;
                }
            }
            Ok(())
        };
        create().map_err(self.io("creating the directory"))?;
        let has_data =
            || Ok(self.files.store().try_exists()? || self.files.highwater().try_exists()?);
        let other = has_data().and_then(|has_data| format::check(&self.files.dir, has_data));
        if let Some(found) = other.map_err(self.io("reading the format version"))? {
            let (name, dir) = (self.name.to_owned(), self.files.dir.clone());
            return Err(OpenError::OtherFormat {
                name,
                dir,
                found,
                supported: wire::version::FORMAT,
            });
        }
        assess(&self.files, self.verify).map_err(self.io("reading the files"))
    }

    /// Opens the replica if it has lost no data.
    pub(super) fn open_intact(&self, mut assessment: Assessment) -> Result<OpenAttempt, OpenError> {
        if let Some(loss) = assessment.loss.clone() {
            return Ok(OpenAttempt::Lost(assessment, loss));
        }
        for journal in assessment.journals.iter().filter(|journal| journal.damage.is_some()) {
            // fjall rejects some kinds of torn tail, so truncate it first. The data in it was never
            // acknowledged.
            let is_unacked = journal
                .commits
                .last()
                .is_some_and(|last| last.number >= assessment.high_water.synced);
            self.truncate(journal, !is_unacked).map_err(self.io("truncating a torn journal"))?;
        }
        if assessment.is_new {
            // Create the high-water file first, so that a database without that file is known to
            // have lost it.
            HighWaterFile::open(&self.files.highwater(), assessment.high_water.clone())
                .map_err(self.io("writing the high-water file"))?;
            self.create()?;
        }
        let (engine, closed) = match self.engine()? {
            Ok(opened) => opened,
            Err(detail) => {
                return Ok(OpenAttempt::Lost(assessment, Loss::total(self.files.store(), detail)));
            }
        };
        let last = match engine.last_commit() {
            Ok(last) if last.number < assessment.high_water.synced => {
                let detail = format!(
                    "the database ends at commit {}, but commit {} was acknowledged",
                    last.number, assessment.high_water.synced
                );
                let loss =
                    Loss { from: last.number + 1, ..Loss::total(self.files.store(), detail) };
                return Ok(OpenAttempt::Lost(assessment, loss));
            }
            Ok(last) => last,
            Err(error) => return Ok(OpenAttempt::Lost(assessment, self.unreadable(&error))),
        };
        let high_water = HighWaterMark {
            synced: last.number.max(assessment.high_water.synced),
            ..assessment.high_water.clone()
        };
        let clean = assessment.is_new || high_water.clean;
        let highwater = HighWaterFile::open(&self.files.highwater(), high_water)
            .map_err(self.io("writing the high-water file"))?;
        if assessment.is_new {
            assessment.findings.push(Finding::Created);
        }
        let Assessment { checked_bytes, findings, .. } = assessment;
        Ok(OpenAttempt::Intact(Opened {
            engine: Arc::new(engine),
            closed,
            highwater,
            last,
            clean,
            checked_bytes,
            findings,
        }))
    }

    fn unreadable(&self, error: &ReplicaError) -> Loss {
        let detail = match error {
            ReplicaError::Damaged(detail) => detail.clone(),
            other => format!("{other:?}"),
        };
        Loss::total(self.files.store(), detail)
    }

    /// Creates an empty database.
    fn create(&self) -> Result<(), OpenError> {
        Engine::create(&self.files.store(), self.sizes)
            .map_err(io::Error::other)
            .map_err(self.io("creating a new database"))
    }

    /// Opens the engine. Panics are caught, because fjall reports many kinds of corruption by
    /// panicking.
    fn engine(&self) -> Result<Result<(Engine, Closed), String>, OpenError> {
        if !self
            .files
            .store()
            .join("version")
            .try_exists()
            .map_err(self.io("checking the version file"))?
        {
            return Ok(Err("the version file is missing".to_owned()));
        }
        let open = || Engine::open(&self.files.store(), self.sizes);
        match std::panic::catch_unwind(AssertUnwindSafe(open)) {
            Ok(Ok(opened)) => Ok(Ok(opened)),
            Ok(Err(fjall::Error::Locked)) => {
                Err(OpenError::InUse { name: self.name.to_owned(), file: self.files.store() })
            }
            // A full or read-only disk does not mean that its data is lost.
            Ok(Err(error)) => match engine::io_error(&error) {
                Some(io) if !is_corruption(io) => {
                    Err(self.io("opening the database")(io::Error::new(io.kind(), io.to_string())))
                }
                Some(_) | None => Ok(Err(engine::error_text(&error))),
            },
            Err(_) => Ok(Err("the storage engine cannot read its files".to_owned())),
        }
    }

    /// Returns an error if the replicas in `intact` are not guaranteed to hold the lost data.
    pub(super) fn check_repairable(
        &self,
        high_water: &HighWaterMark,
        loss: &Loss,
        intact: &[RegionId],
    ) -> Option<OpenError> {
        if self.accept_loss {
            return None;
        }
        let zones: Vec<ZoneId> = self.zones.iter().map(|&(zone, _)| zone).collect();
        for (zone, class) in loss.affected(high_water, &zones) {
            let Some((_, regions)) = self.zones.iter().find(|(z, _)| *z == zone) else { continue };
            let others =
                regions.iter().filter(|&&r| r != self.region && intact.contains(&r)).count();
            let majority = regions.len() / 2 + 1;
            let needed = regions.len() - majority + 1;
            let reason = match class {
                Durability::Region => {
                    format!(
                        "Records of the single-region shards of zone {} are acknowledged by \
                         this replica alone",
                        zone.0
                    )
                }
                Durability::MultiRegion if others < needed => format!(
                    "Among the other regions of zone {}, {others} are intact, but {needed} \
                     are needed to guarantee a complete repair",
                    zone.0
                ),
                Durability::MultiRegion => continue,
            };
            return Some(OpenError::Destroyed {
                name: self.name.to_owned(),
                file: loss.file.clone(),
                detail: loss.detail.clone(),
                reason,
                dir: self.files.dir.clone(),
            });
        }
        None
    }

    /// Repairs a damaged replica from its own readable data and from the other replicas.
    pub(super) fn heal(
        &self,
        assessment: &Assessment,
        loss: &Loss,
        others: &[(RegionId, Arc<Engine>)],
    ) -> Result<Opened, OpenError> {
        let mut high_water = HighWaterMark { incomplete: true, ..assessment.high_water.clone() };
        let zones: Vec<ZoneId> = self.zones.iter().map(|&(zone, _)| zone).collect();
        let affected = loss.affected(&high_water, &zones);
        for &key in &affected {
            // Record the affected zones, so that an interrupted repair still requires the same
            // replicas next time.
            high_water.last.entry(key).or_insert(high_water.synced);
        }
        let mut highwater = HighWaterFile::open(&self.files.highwater(), high_water)
            .map_err(self.io("writing the high-water file"))?;
        let mut saved = Vec::new();
        let only_journals = loss.from > 0;
        if only_journals {
            for journal in &assessment.journals {
                saved.extend(
                    self.salvage(journal).map_err(self.io("salvaging rows from a journal"))?,
                );
            }
            for journal in assessment.journals.iter().filter(|journal| journal.damage.is_some()) {
                self.truncate(journal, true).map_err(self.io("truncating a damaged journal"))?;
            }
        }
        let usable = if only_journals { self.usable_engine()? } else { None };
        let (engine, closed) = match usable {
            Some(opened) => opened,
            None => {
                self.set_aside().map_err(self.io("moving the damaged database aside"))?;
                self.create()?;
                self.engine()?.map_err(|detail| OpenError::Io {
                    name: self.name.to_owned(),
                    detail: "creating a new database",
                    source: io::Error::other(detail),
                })?
            }
        };
        let mut writer = DirectWriter {
            number: engine.last_commit().unwrap_or_default().number,
            engine: &engine,
        };
        let failed = |error| OpenError::Io {
            name: self.name.to_owned(),
            detail: "repairing",
            source: io::Error::other(format!("{error:?}")),
        };
        let saved: Vec<Cell> =
            saved.into_iter().filter_map(|item| as_cell(&engine, item)).collect();
        let salvaged = saved.len() as u64;
        writer.write(&saved, true).map_err(failed)?;
        let fetched = self.fetch(&mut writer, others).map_err(failed)?;
        writer.write(&[], true).map_err(failed)?;
        let last = Commit { number: writer.number, synced_before: writer.number };
        highwater
            .rewrite(|high_water| {
                high_water.incomplete = false;
                high_water.synced = last.number;
                high_water.floor = last.number;
                for key in high_water.last.keys().copied().chain(affected).collect::<Vec<_>>() {
                    high_water.last.insert(key, last.number);
                }
            })
            .map_err(self.io("writing the high-water file"))?;
        let (file, detail) = (loss.file.clone(), loss.detail.clone());
        let finding = if self.accept_loss {
            Finding::LossAccepted { file, detail }
        } else {
            Finding::Healed { file, detail, saved_in: self.files.damaged(), fetched, salvaged }
        };
        let findings = [assessment.findings.clone(), vec![finding]].concat();
        Ok(Opened {
            engine: Arc::new(engine),
            closed,
            highwater,
            last,
            clean: false,
            checked_bytes: 0,
            findings,
        })
    }

    /// Returns the database if it opens and its last commit is readable.
    fn usable_engine(&self) -> Result<Option<(Engine, Closed)>, OpenError> {
        Ok(self.engine()?.ok().filter(|(engine, _)| engine.last_commit().is_ok()))
    }

    fn fetch(
        &self,
        writer: &mut DirectWriter<'_>,
        others: &[(RegionId, Arc<Engine>)],
    ) -> Result<u64, ReplicaError> {
        let mut fetched = 0;
        let engine = writer.engine;
        for (zone, regions) in &self.zones {
            for (_, remote) in others.iter().filter(|(region, _)| regions.contains(region)) {
                fetched += repair::copy_missing(engine, remote, *zone, |cells| {
                    writer.write(&cells, false)
                })?;
            }
        }
        Ok(fetched)
    }

    fn salvage(&self, journal: &journal::Journal) -> io::Result<Vec<journal::Item>> {
        let zones: BTreeSet<ZoneId> = self.zones.iter().map(|&(zone, _)| zone).collect();
        let is_valid = |key: &[u8], value: &[u8]| {
            cell::zone_of(key).is_some_and(|zone| zones.contains(&zone))
                && (cell::peek(key, value).is_ok()
                    || cell::peek(versions::cell_key(Table::Projection, key), value).is_ok())
        };
        if journal.damage.is_some() {
            journal::salvage(&journal.path, journal.valid_end, is_valid)
        } else {
            Ok(Vec::new())
        }
    }

    /// Truncates a journal after its last intact batch.
    fn truncate(&self, journal: &journal::Journal, save_tail: bool) -> io::Result<()> {
        if save_tail {
            let bytes = std::fs::read(&journal.path)?;
            let from = usize::try_from(journal.valid_end).unwrap_or(usize::MAX).min(bytes.len());
            let to =
                from + usize::try_from(journal.damaged_bytes).unwrap_or(0).min(bytes.len() - from);
            self.save_copy(&journal.path, &bytes[from..to])?;
        }
        let file = std::fs::OpenOptions::new().write(true).open(&journal.path)?;
        file.set_len(journal.valid_end)?;
        file.sync_all()
    }

    fn save_copy(&self, source: &Path, bytes: &[u8]) -> io::Result<()> {
        create_private_dir(&self.files.damaged())?;
        let name = source.file_name().and_then(|name| name.to_str()).unwrap_or("journal");
        std::fs::write(self.unused_path(name), bytes)
    }

    fn set_aside(&self) -> io::Result<()> {
        create_private_dir(&self.files.damaged())?;
        if self.files.store().try_exists()? {
            std::fs::rename(self.files.store(), self.unused_path("store"))?;
        }
        Ok(())
    }

    fn unused_path(&self, name: &str) -> std::path::PathBuf {
        let dir = self.files.damaged();
        let path = |n: u32| dir.join(format!("{n}-{name}"));
        (0..)
            .map(path)
            .find(|path| !path.exists())
            .expect("an unbounded range contains a free name")
    }
}

/// Returns whether the error indicates damaged file contents rather than a problem with the disk.
fn is_corruption(error: &io::Error) -> bool {
    use io::ErrorKind::{AlreadyExists, InvalidData, InvalidInput, NotFound, Other, UnexpectedEof};
    let content = [AlreadyExists, InvalidData, InvalidInput, NotFound, Other, UnexpectedEof];
    content.contains(&error.kind())
}

/// Creates a directory that only its owner can access.
fn create_private_dir(dir: &Path) -> io::Result<()> {
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

/// Returns a loss for a new replica if other replicas already hold data of its zones. The new
/// replica must not count towards a quorum until it has all of that data.
pub(super) fn loss_of_new_replica(
    replica: &Recovery<'_>,
    all: &[(RegionId, &Assessment)],
) -> Option<Loss> {
    let mut affected = BTreeSet::new();
    for (zone, regions) in &replica.zones {
        let others = all.iter().filter(|(region, other)| {
            *region != replica.region && regions.contains(region) && !other.is_new
        });
        for (_, other) in others {
            let unknown =
                other.findings.iter().any(|f| matches!(f, Finding::HighWaterUnreadable { .. }));
            if unknown || other.high_water.last.contains_key(&(*zone, Durability::MultiRegion)) {
                affected.insert((*zone, Durability::MultiRegion));
            }
        }
    }
    let detail = "the database is missing, but other regions of its zones have data";
    (!affected.is_empty()).then(|| Loss {
        scope: LossScope::Explicit(affected),
        ..Loss::total(replica.files.store(), detail)
    })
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
}

fn as_cell(engine: &Engine, item: journal::Item) -> Option<Cell> {
    let table = engine.table_by_id(item.keyspace)?;
    let key = versions::cell_key(table, &item.key).to_vec();
    Some(Cell { table, key: key.into(), value: item.value.into() })
}
