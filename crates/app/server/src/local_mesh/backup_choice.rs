//! The choice between `--backup-to` and `--no-backups`, which a data directory remembers.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::Context as _;
use backup::Location;
use serde::{Deserialize, Serialize};

/// Its name dates from the periodic backups of 0.2.0, whose file is still valid.
pub(super) const FILE: &str = "backup-schedule.json";

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Choice {
    /// Empty after `--no-backups`.
    pub(super) destination: String,
    /// Whether the destination was last seen on another file system than the data directory.
    pub(super) was_on_other_disk: bool,
    /// For each zone that this directory has backed up there, a time at which that worked.
    pub(super) last_success_ms: BTreeMap<String, u64>,
}

impl Choice {
    pub(super) fn of(to: Option<&Location>) -> Self {
        Self { destination: to.map(|it| it.url.clone()).unwrap_or_default(), ..Self::default() }
    }

    /// Returns `None` if no choice was made.
    pub(super) fn load(data_dir: &Path) -> anyhow::Result<Option<Self>> {
        let path = data_dir.join(FILE);
        let failed = || format!("cannot read {}: pass --backup-to again", path.display());
        match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            bytes => serde_json::from_slice(&bytes.with_context(failed)?).with_context(failed),
        }
    }

    pub(super) fn save(&self, data_dir: &Path) -> anyhow::Result<()> {
        let path = data_dir.join(FILE);
        auth::private::replace(&path, &serde_json::to_vec(self)?)
            .with_context(|| format!("cannot write {}", path.display()))
    }

    pub(super) fn location(&self) -> anyhow::Result<Option<Location>> {
        let url = self.destination.replace('%', "%25");
        (!url.is_empty()).then(|| url.parse().context(FILE)).transpose()
    }
}
