//! The choice between `--backup-to` and `--no-backups`, which a data directory remembers.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::Context as _;
use backup::Location;
use serde::{Deserialize, Serialize};
use topology::World;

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

/// Whether the changes that follow a `hearth backup create` reach its place.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Reach {
    /// It already was the destination.
    Known,
    /// It has become the destination.
    Adopted,
    Never,
}

/// The body of `POST /v1/backup/destination`, which follows a complete backup of some zones. The
/// response is a [`Reach`].
#[derive(Serialize, Deserialize)]
pub(crate) struct Offer {
    pub(crate) to: Location,
    pub(crate) zones: Vec<String>,
}

impl Offer {
    /// Makes the place the destination of a directory that has made no choice, because a restore
    /// from it would otherwise undo later erasures. It must have all zones, since one that was left
    /// out may not be allowed there.
    pub(super) fn apply(&self, data_dir: &Path, world: &World) -> anyhow::Result<Reach> {
        if let Some(Choice { destination, .. }) = Choice::load(data_dir)? {
            let is_same = destination.trim_end_matches('/') == self.to.url.trim_end_matches('/');
            return Ok(if is_same { Reach::Known } else { Reach::Never });
        }
        if !world.zones.iter().all(|zone| self.zones.contains(&zone.name)) {
            return Ok(Reach::Never);
        }
        self.choice().save(data_dir)?;
        Ok(Reach::Adopted)
    }

    pub(super) fn choice(&self) -> Choice {
        let times = self.zones.iter().map(|zone| (zone.clone(), tasks::clock::unix_ms()));
        Choice { last_success_ms: times.collect(), ..Choice::of(Some(&self.to)) }
    }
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
