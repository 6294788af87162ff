//! The database that a commit thread writes to. A purge replaces it between two commits.

use std::sync::Arc;

use super::commit::Commit;
use super::engine::Engine;
use super::highwater::HighWaterMark;
use super::merge;
use super::queue::{self, Pending};
use crate::cell::Cell;
use crate::quorum::{ReplicaError, Write};

/// If a purge falls further behind than this, the recording is dropped and the purge fails.
const RECORDING_BYTES_MAX: usize = 256 * 1024 * 1024;

pub(super) type MarkEdit = Box<dyn FnOnce(&mut HighWaterMark) + Send>;

pub(super) struct Target {
    pub(super) engine: Arc<Engine>,
    /// `Some` while a purge copies the database.
    pub(super) recording: Option<Recording>,
    /// Changes to the high-water mark. The next commit is synced, and then applies them.
    pub(super) edits: Vec<MarkEdit>,
}

/// The commits that the copy does not have yet.
#[derive(Default)]
pub(super) struct Recording {
    commits: Vec<(Commit, Vec<Arc<Write>>)>,
    pub(super) bytes: usize,
}

impl Target {
    pub(super) fn write(
        &mut self,
        batch: &[Pending],
        commit: Commit,
        to_disk: bool,
    ) -> Result<(), ReplicaError> {
        let cells = batch.iter().flat_map(|pending| &pending.write.cells);
        merge::write(&self.engine, cells, commit, to_disk)?;
        if let Some(recording) = &mut self.recording {
            recording.bytes += batch.iter().map(|it| queue::bytes(&it.write)).sum::<usize>();
            recording.commits.push((commit, batch.iter().map(|it| it.write.clone()).collect()));
        }
        self.recording.take_if(|recording| recording.bytes > RECORDING_BYTES_MAX);
        Ok(())
    }

    /// Returns the commits since the previous call, and continues to record.
    pub(super) fn take_recording(&mut self) -> Result<Recording, ReplicaError> {
        self.recording.as_mut().map(std::mem::take).ok_or(ReplicaError::Overloaded)
    }
}

impl Recording {
    /// Repeats the commits with their original numbers, so that the high-water file is valid for
    /// both databases. `copied` is added to the first commit.
    pub(super) fn replay(self, copy: &Engine, mut copied: &[Cell]) -> Result<(), ReplicaError> {
        self.commits.iter().try_for_each(|(commit, writes)| {
            let cells = writes.iter().flat_map(|write| &write.cells);
            merge::write(copy, cells.chain(std::mem::take(&mut copied)), *commit, false)
        })
    }
}
