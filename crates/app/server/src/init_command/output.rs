//! The output directory. It records a digest of each generated file, so that a later run can tell
//! an outdated file from an edited one. Files that it has not generated are never touched.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use topology::World;

use super::SECRETS;
use super::layout::Layout;
use super::plan::Plan;
use crate::authority;

const STATE_FILE: &str = "state.json";

/// The record of a run.
#[derive(Default, PartialEq, Eq, Serialize, Deserialize)]
struct State {
    world: String,
    layout: Option<Layout>,
    /// For each database server, the number of the run that added it.
    servers: BTreeMap<String, u32>,
    /// The digest of each file, by its path in the directory.
    files: BTreeMap<String, String>,
    /// The files in [`SECRETS`] that cannot be generated again.
    secrets: BTreeSet<String>,
    #[serde(default)]
    issuers: Issuers,
}

/// The serial numbers of all issuers that each node has had, by the node's name.
type Issuers = BTreeMap<String, BTreeSet<String>>;

/// The effect of a run on one file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Change {
    Added,
    Updated,
    Removed,
    /// The operator has edited the file, and the plan does not change it.
    KeptEdit,
}

/// The files of this run, which are not written yet.
pub(super) struct Output {
    dir: PathBuf,
    force: bool,
    previous: State,
    servers: BTreeMap<String, u32>,
    files: BTreeMap<String, String>,
    secrets: BTreeSet<String>,
    /// The new content of files in [`SECRETS`], by name.
    replaced: BTreeMap<String, String>,
    issuers: Issuers,
}

impl Output {
    pub(super) fn open(dir: &Path, force: bool) -> anyhow::Result<Self> {
        let path = dir.join(STATE_FILE);
        let previous = read(&path)?.map(|text| serde_json::from_str(&text)).transpose();
        let previous = previous
            .with_context(|| format!("{} is damaged: restore it from a backup", path.display()))?
            .unwrap_or_default();
        let (servers, files, secrets, replaced, issuers) = Default::default();
        Ok(Self {
            dir: dir.to_owned(),
            force,
            previous,
            servers,
            files,
            secrets,
            replaced,
            issuers,
        })
    }

    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(super) fn previous_world(&self) -> Option<World> {
        World::parse(&self.previous.world).ok()
    }

    pub(super) fn previous_layout(&self) -> Option<&Layout> {
        self.previous.layout.as_ref()
    }

    pub(super) fn add(&mut self, path: String, text: impl Into<String>) {
        self.files.insert(path, text.into());
    }

    /// Returns the number of the run that added a database server.
    pub(super) fn add_server(&mut self, name: &str) -> u32 {
        let known = &self.previous.servers;
        let this_run = known.values().max().map_or(0, |latest| latest + 1);
        *self.servers.entry(name.to_owned()).or_insert(*known.get(name).unwrap_or(&this_run))
    }

    pub(super) fn previous_issuers(&self) -> &Issuers {
        &self.previous.issuers
    }

    pub(super) fn record_issuer(&mut self, node: String, serials: Vec<String>) {
        let earlier = self.previous.issuers.get(&node).into_iter().flatten().cloned();
        self.issuers.insert(node, earlier.chain(serials).collect());
    }

    /// Replaces a secret when the other files are written.
    pub(super) fn replace_secret(&mut self, name: &str, text: &str) {
        self.replaced.insert(name.to_owned(), text.to_owned());
    }

    /// Returns the present content of a file in the directory.
    pub(super) fn read(&self, path: &str) -> anyhow::Result<Option<String>> {
        read(&self.dir.join(path))
    }

    /// Fails if a secret has been lost, because a new one would not match the running machines.
    pub(super) fn check_secrets(&self) -> anyhow::Result<()> {
        let mut paths = self.previous.secrets.iter().map(|name| self.dir.join(SECRETS).join(name));
        if let Some(missing) = paths.find(|path| !self.force && !path.exists()) {
            bail!(
                "{} is missing: restore it, or pass --force to create a new one for all machines. \
                 A new database password must then be set with ALTER ROLE",
                missing.display()
            );
        }
        Ok(())
    }

    /// Reads a secret, or creates it at once.
    pub(super) fn secret(
        &mut self,
        name: &str,
        create: impl FnOnce() -> anyhow::Result<String>,
    ) -> anyhow::Result<String> {
        self.secrets.insert(name.to_owned());
        let path = self.dir.join(SECRETS).join(name);
        if let Some(existing) = read(&path)? {
            return Ok(existing);
        }
        let text = create()?;
        write(&path, &text)?;
        Ok(text)
    }

    /// Writes the files that differ, unless that would lose an edit, and returns the changes.
    pub(super) fn write(self, plan: &Plan) -> anyhow::Result<BTreeMap<String, Change>> {
        let changes = self.changes()?;
        for (name, text) in &self.replaced {
            write(&self.dir.join(SECRETS).join(name), text)?;
        }
        for (name, change) in &changes {
            let path = self.dir.join(name);
            match change {
                Change::Added | Change::Updated => write(&path, &self.files[name])?,
                Change::Removed => remove(&path, &self.dir)?,
                Change::KeptEdit => {}
            }
        }
        let state = State {
            world: plan.world_text.clone(),
            layout: Some(Layout::of(plan)),
            files: self.files.iter().map(|(path, text)| (path.clone(), digest(text))).collect(),
            secrets: self.secrets,
            servers: self.servers,
            issuers: self.issuers,
        };
        // This comes last, so that the next run repeats an interrupted one.
        if state != self.previous {
            write(&self.dir.join(STATE_FILE), &serde_json::to_string_pretty(&state)?)?;
        }
        Ok(changes)
    }

    fn changes(&self) -> anyhow::Result<BTreeMap<String, Change>> {
        let (mut changes, mut conflicts) = (BTreeMap::new(), Vec::new());
        let paths: BTreeSet<_> = self.files.keys().chain(self.previous.files.keys()).collect();
        for path in paths {
            let old = self.previous.files.get(path).cloned();
            let new = self.files.get(path).map(|text| digest(text));
            let present = self.read(path)?.map(|text| digest(&text));
            // `hearth admin ca renew` may have replaced a certificate, which is not worth keeping
            // once it is invalid.
            let is_certificate = path.ends_with("/node.pem") || path.ends_with("/node.key.pem");
            let is_edited =
                present.is_some() && present != old && present != new && !is_certificate;
            let change = match (&old, &new) {
                _ if old == new && present == new => continue,
                _ if old == new && is_edited => Change::KeptEdit,
                (_, None) => Change::Removed,
                (None, Some(_)) => Change::Added,
                (Some(_), Some(_)) => Change::Updated,
            };
            if is_edited && change != Change::KeptEdit && !self.force {
                conflicts.push(self.dir.join(path).display().to_string());
            }
            changes.insert(path.clone(), change);
        }
        if !conflicts.is_empty() {
            bail!(
                "no folder was changed, because your edits to {} would be lost: move them to the \
                 plan's [settings], then delete those files",
                conflicts.join(", ")
            );
        }
        Ok(changes)
    }
}

fn read(path: &Path) -> anyhow::Result<Option<String>> {
    match fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some).with_context(|| format!("cannot read {}", path.display())),
    }
}

fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    authority::write(path, text)?;
    if path.ends_with("install.sh") {
        fs::set_permissions(path, Permissions::from_mode(0o700))?;
    }
    Ok(())
}

/// Removes a file, and the directories below `root` that this leaves empty.
fn remove(path: &Path, root: &Path) -> anyhow::Result<()> {
    if path.exists() {
        fs::remove_file(path).with_context(|| format!("cannot remove {}", path.display()))?;
    }
    for dir in path.ancestors().skip(1).take_while(|dir| *dir != root) {
        // This fails for a directory with other files.
        _ = fs::remove_dir(dir);
    }
    Ok(())
}

fn digest(text: &str) -> String {
    HEXLOWER.encode(&Sha256::digest(text))
}
