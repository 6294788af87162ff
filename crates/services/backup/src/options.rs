//! The options of a backup and of a restore.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::decisions::Skip;
use crate::segment::Check;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct CreateOptions {
    /// See [`new_id`](crate::new_id). The zones of one command share it.
    pub id: String,
    /// See [`Manifest::zones`](crate::Manifest::zones).
    pub zones: Vec<String>,
    /// The verification of the chain before it is extended, or `None` to start a new chain.
    pub extend: Option<Check>,
    /// See [`Manifest::warnings`](crate::Manifest::warnings).
    pub warnings: Vec<String>,
    /// Identifies the path at which a local mesh last ran.
    pub directory: Option<String>,
    /// See [`compliance::ledger_mirror::registration_prefix`].
    pub copy: u64,
    /// The other copies of its data directory on this machine, by their `directory`.
    pub copies: BTreeMap<String, PathBuf>,
    /// The keys of those `copies` in which a mesh is running.
    #[serde(default)]
    pub running_copies: BTreeSet<String>,
    /// Whether the store is a stopped copy, whose original may have run since.
    pub is_snapshot: bool,
    /// See [`Manifest::was_stopped`](crate::Manifest::was_stopped).
    pub is_stopped: bool,
    /// The newest backup of a copy of this mesh whose changes are abandoned. The destination is then
    /// taken over from that copy.
    #[serde(default)]
    pub supersede: Option<String>,
}

#[derive(Debug, Default)]
pub struct RestoreOptions {
    /// A lower bound for the new range of epochs.
    pub era: Option<u8>,
    pub skip: Option<Skip>,
    /// Whether to restore although a part of the later log is missing.
    pub allows_gaps: bool,
    /// Whether the result will never serve. Nothing is then written to the repository.
    pub is_drill: bool,
    /// Whether the storage may still have the files of the mesh that is being replaced.
    pub reuses_storage: bool,
}
