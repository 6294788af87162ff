//! Assesses one replica, and opens it if it has lost nothing. Otherwise it needs a
//! [rebuild](super::rebuild).

use std::collections::BTreeSet;
use std::io;
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::sync::Arc;

use wire::{RegionId, ZoneId};

use super::assess::{Assessment, Loss, assess};
use super::commit::Commit;
use super::engine::{Closed, Engine, Sizes};
use super::files::{Files, create_private_dir};
use super::highwater::{HighWaterFile, HighWaterMark};
use super::lineage::Lineage;
use super::report::{Finding, OpenError};
use super::{engine, format, journal};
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
    /// The external witnesses. Only the first is written.
    pub(super) external: Vec<PathBuf>,
    /// The zones that contain this region.
    pub(super) zones: BTreeSet<ZoneId>,
    pub(super) sizes: Sizes,
    pub(super) verify: bool,
}

/// The result of the first attempt to open a replica.
pub(super) enum OpenAttempt {
    Intact(Opened),
    Lost(Assessment, Loss),
}

impl Recovery<'_> {
    pub(super) fn io(&self, detail: &'static str) -> impl FnOnce(io::Error) -> OpenError {
        let name = self.name.to_owned();
        move |source| OpenError::Io { name, detail, source }
    }

    pub(super) fn lineage(&self) -> Result<Lineage, OpenError> {
        Lineage::read(self.region, &self.files).map_err(self.io("reading the high-water file"))
    }

    /// Assesses the replica's files without modifying them.
    pub(super) fn assess(&self, lineage: &Lineage) -> Result<Assessment, OpenError> {
        let has_data = self.files.store().exists() || self.files.highwater().exists();
        let other = if has_data { format::check(&self.files.dir) } else { Ok(None) };
        if let Some(reason) = other.map_err(self.io("reading the format version"))? {
            let (name, dir) = (self.name.to_owned(), self.files.dir.clone());
            return Err(OpenError::OtherFormat { name, dir, reason });
        }
        for (mark, dir) in
            [(&lineage.own, self.files.dir.clone()), (&lineage.label, self.files.store())]
        {
            if let Some(origin) = mark.as_ref().and_then(|mark| lineage.foreign(mark)) {
                return Err(OpenError::Foreign { name: self.name.to_owned(), dir, origin });
            }
        }
        let mut found =
            assess(&self.files, lineage, self.verify).map_err(self.io("reading the files"))?;
        if found.is_unrecorded {
            found.high_water.zones.extend(&self.zones);
        } else if found.is_new && found.loss.is_none() {
            found.high_water.zones.clear();
        }
        Ok(found)
    }

    /// Creates the directory if necessary, and durably writes `mark`.
    pub(super) fn open_highwater(&self, mark: HighWaterMark) -> io::Result<HighWaterFile> {
        create_private_dir(&self.files.dir)?;
        format::stamp(&self.files.dir)?;
        HighWaterFile::open(&self.files.highwater(), &self.files.witness, mark)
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
            self.open_highwater(assessment.high_water.clone())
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
        let highwater =
            self.open_highwater(high_water).map_err(self.io("writing the high-water file"))?;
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

    /// Truncates a journal after its last intact batch.
    fn truncate(&self, journal: &journal::Journal, save_tail: bool) -> io::Result<()> {
        if save_tail {
            let bytes = std::fs::read(&journal.path)?;
            let from = usize::try_from(journal.valid_end).unwrap_or(usize::MAX).min(bytes.len());
            let to =
                from + usize::try_from(journal.damaged_bytes).unwrap_or(0).min(bytes.len() - from);
            let name = journal.path.file_name().and_then(|name| name.to_str());
            std::fs::write(self.files.aside(name.unwrap_or("journal"))?, &bytes[from..to])?;
        }
        let file = std::fs::OpenOptions::new().write(true).open(&journal.path)?;
        file.set_len(journal.valid_end)?;
        file.sync_all()
    }
}

/// Returns whether the error indicates damaged file contents rather than a problem with the disk.
fn is_corruption(error: &io::Error) -> bool {
    use io::ErrorKind::{AlreadyExists, InvalidData, InvalidInput, NotFound, Other, UnexpectedEof};
    let content = [AlreadyExists, InvalidData, InvalidInput, NotFound, Other, UnexpectedEof];
    content.contains(&error.kind())
}
