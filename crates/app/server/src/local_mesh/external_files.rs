//! Records the configuration files of a local mesh that no backup includes, so that a backup can
//! name them, and can find the buckets of a mesh that is not running.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf, absolute};

use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use topology::{Jwks, World};

pub(super) const FILE: &str = "external-files.json";

/// The absolute paths of the files with which a mesh was last started.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct ExternalFiles {
    pub(super) services: Option<PathBuf>,
    limits: Option<PathBuf>,
    key_sets: BTreeSet<PathBuf>,
    check_secrets: BTreeSet<PathBuf>,
}

impl ExternalFiles {
    pub(super) fn new(
        world: &World,
        world_dir: &Path,
        services: Option<&Path>,
        limits: Option<&Path>,
    ) -> std::io::Result<Self> {
        let mut key_sets = BTreeSet::new();
        for provider in world.tenants.iter().flat_map(|tenant| &tenant.providers) {
            if let Some(Jwks::File(file)) = &provider.jwks {
                key_sets.insert(absolute(world_dir.join(file))?);
            }
        }
        let mut check_secrets = BTreeSet::new();
        for check in world.tenants.iter().filter_map(|tenant| tenant.check.as_ref()) {
            check_secrets.insert(absolute(world_dir.join(&check.secret_file))?);
        }
        let services = services.map(absolute).transpose()?;
        let limits = limits.map(absolute).transpose()?;
        Ok(Self { services, limits, key_sets, check_secrets })
    }

    pub(super) fn save(&self, data_dir: &Path) -> anyhow::Result<()> {
        let path = data_dir.join(FILE);
        auth::private::replace(&path, &serde_json::to_vec_pretty(self)?)
            .with_context(|| format!("cannot write {}", path.display()))
    }

    /// Returns the default for a mesh that has not started yet.
    pub(super) fn load(data_dir: &Path) -> anyhow::Result<Self> {
        let path = data_dir.join(FILE);
        let failed = || format!("cannot read {}; `hearth up` replaces it", path.display());
        match std::fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Self::default()),
            bytes => serde_json::from_slice(&bytes.with_context(failed)?).with_context(failed),
        }
    }

    pub(super) fn warnings(&self) -> impl Iterator<Item = String> {
        let services = self.services.iter().map(|path| ("--services", path));
        let limits = self.limits.iter().map(|path| ("--limits", path));
        let key_sets = self.key_sets.iter().map(|path| ("jwks_file", path));
        let secrets = self.check_secrets.iter().map(|path| ("check_secret_file", path));
        services.chain(limits).chain(key_sets).chain(secrets).map(|(setting, path)| {
            let path = path.display();
            format!("the configuration file {path} ({setting}) is not included, and a restored mesh needs it")
        })
    }
}
