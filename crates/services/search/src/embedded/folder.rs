//! The directory of one index. It is created by the first commit and kept open only while in use.
//! All functions in this module block.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use tantivy::directory::error::{OpenDirectoryError, OpenReadError};
use tantivy::{Index, IndexReader, IndexSettings, ReloadPolicy, TantivyError};

use super::schema::FIELDS;
use crate::checkpoint::Checkpoint;
use crate::engine::{EngineError, unavailable};

#[derive(Clone)]
pub(super) struct IndexDir {
    path: PathBuf,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// Once this is `true`, a missing directory counts as damage. A recreated one would receive
    /// cursors without their documents.
    exists: bool,
    reader: Option<IndexReader>,
}

impl IndexDir {
    /// Verifies every file and returns the checkpoint. Leaves no files open.
    pub(super) fn check(path: PathBuf) -> Result<(Self, Option<String>), EngineError> {
        let exists = path.try_exists().map_err(unavailable)?;
        let state = Arc::new(Mutex::new(State { exists, reader: None }));
        let dir = Self { path, state };
        if !exists {
            return Ok((dir, None));
        }
        let damaged = |reason: &str| EngineError::Damaged(reason.to_owned());
        let index = Index::open_in_dir(&dir.path)?;
        let checkpoint = index.load_metas()?.payload.ok_or_else(|| damaged("it has no commit"))?;
        // This comes first, because an index that is reported as damaged is deleted.
        Checkpoint::check_format(&checkpoint)?;
        if index.schema() != FIELDS.schema {
            return Err(damaged("it was written by an incompatible version"));
        }
        if !index.validate_checksum()?.is_empty() {
            return Err(damaged("checksum mismatch"));
        }
        reader_of(&index)?;
        Ok((dir, Some(checkpoint)))
    }

    /// Fails if the directory has an index of another format or mesh. A damaged one passes, because
    /// the service rebuilds it.
    pub(super) fn check_format(
        path: &Path,
        mesh_id: Option<topology::MeshId>,
    ) -> Result<(), EngineError> {
        let metadata = Index::open_in_dir(path).and_then(|index| index.load_metas());
        let checkpoint = metadata.ok().and_then(|metadata| metadata.payload);
        checkpoint.map_or(Ok(()), |checkpoint| Checkpoint::check(&checkpoint, mesh_id))
    }

    /// Returns the index reader, or `None` before the first commit.
    pub(super) fn reader(&self) -> Result<Option<IndexReader>, EngineError> {
        let mut state = self.state.lock();
        if state.exists && state.reader.is_none() {
            state.reader = Some(reader_of(&Index::open_in_dir(&self.path)?)?);
        }
        Ok(state.reader.clone())
    }

    /// Opens the index, creating it if necessary. Only the single writer may call this.
    pub(super) fn open_or_create(&self) -> Result<IndexReader, EngineError> {
        if let Some(reader) = self.reader()? {
            return Ok(reader);
        }
        DirBuilder::new().recursive(true).mode(0o700).create(&self.path).map_err(unavailable)?;
        let settings =
            IndexSettings { docstore_compress_dedicated_thread: false, ..IndexSettings::default() };
        let index = Index::builder().schema(FIELDS.schema.clone()).settings(settings);
        let reader = reader_of(&index.create_in_dir(&self.path)?)?;
        *self.state.lock() = State { exists: true, reader: Some(reader.clone()) };
        Ok(reader)
    }

    pub(super) fn close(&self) {
        self.state.lock().reader = None;
    }
}

/// Creates a reader that is reloaded manually. Any other policy starts a thread that polls the
/// directory.
fn reader_of(index: &Index) -> tantivy::Result<IndexReader> {
    index.reader_builder().reload_policy(ReloadPolicy::Manual).try_into()
}

/// An operating system error, such as a full disk, does not mean that the files are damaged.
impl From<TantivyError> for EngineError {
    fn from(error: TantivyError) -> Self {
        match &error {
            TantivyError::IoError(io_error)
            | TantivyError::OpenReadError(OpenReadError::IoError { io_error, .. })
            | TantivyError::OpenDirectoryError(OpenDirectoryError::IoError { io_error, .. })
                if io_error.raw_os_error().is_some() =>
            {
                unavailable(error)
            }
            TantivyError::LockFailure(..)
            | TantivyError::OpenWriteError(_)
            | TantivyError::ErrorInThread(_)
            | TantivyError::SystemError(_) => unavailable(error),
            _ => Self::Damaged(error.to_string()),
        }
    }
}
