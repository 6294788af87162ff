//! The folder or bucket that holds backups.
//!
//! | key | content |
//! |---|---|
//! | `ZONE/backups/ID/STREAM-N` | a segment of a backup |
//! | `ZONE/backups/ID/manifest` | the checksums of the segments, written after them |
//! | `ZONE/log/` | the [shipped log](crate::log) |
//! | `ZONE/latest` | the id of the newest backup, so that its loss is noticed |
//! | `ZONE/progress` | the checkpoint of an unfinished full backup |
//! | `ZONE/owners/N` | a claim; the newest names the mesh that may write here |

use std::collections::BTreeMap;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use std::str::FromStr;

use anyhow::{Context as _, anyhow, bail, ensure};
use bytes::Bytes;
use compliance::backup_owner::Claim;
use compliance::ledger_mirror::SPARES;
use futures_util::TryStreamExt as _;
use object_store::{Error, ObjectStoreExt as _, PutMode};
use objects::{Path, Storage};
use serde::{Deserialize, Serialize};
use service::Egress;
use topology::world::Zone;
use url::Url;
use wire::ZoneId;
use wire::command::Refusal;

pub(crate) const BACKUPS: &str = "backups";
pub(crate) const LATEST: &str = "latest";
pub(crate) const PROGRESS: &str = "progress";

/// The URL of a folder or bucket. It does not depend on the working directory or the environment,
/// so it can be passed to another process.
#[derive(Clone, Serialize, Deserialize)]
pub struct Location {
    pub url: String,
    options: BTreeMap<String, String>,
}

impl FromStr for Location {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let url = match text.split_once("://").unwrap_or(("file", text)) {
            ("file", path) if !path.is_empty() => {
                let escaped = text.replace('?', "%3F").replace('#', "%23");
                let decoded = Url::parse(&escaped).ok().and_then(|url| url.to_file_path().ok());
                ensure!(decoded.is_some() || path == text, "expected file:///DIRECTORY");
                let is_mistyped = |start: &&str| path == text && text.starts_with(*start);
                if let Some(start) = ["s3:", "gs:", "az:", "file:"].into_iter().find(is_mistyped) {
                    bail!("expected two slashes after `{start}`");
                }
                ensure!(!text.starts_with('~'), "no shell has expanded `~`: give the full path");
                let path = decoded.unwrap_or_else(|| path.into());
                format!("file://{}", std::path::absolute(path)?.display())
            }
            ("s3" | "gs" | "az", rest) if !rest.is_empty() && !rest.contains(['?', '@']) => {
                text.to_owned()
            }
            _ => bail!("expected file:///DIRECTORY, or s3://, gs:// or az:// with BUCKET/PREFIX"),
        };
        Ok(Self { options: objects::options_from_env(&url), url })
    }
}

/// Omits the options, which contain secrets.
impl std::fmt::Debug for Location {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.url)
    }
}

/// Folders that did not exist, innermost first. Dropping this removes those that are empty.
#[must_use]
pub struct NewFolders(Vec<PathBuf>);

impl Drop for NewFolders {
    fn drop(&mut self) {
        for folder in &self.0 {
            _ = std::fs::remove_dir(folder);
        }
    }
}

impl Location {
    /// Parses a [`Location::url`], in which the path of a folder is not escaped.
    pub(crate) fn of_url(url: &str) -> anyhow::Result<Self> {
        url.strip_prefix("file://").unwrap_or(url).parse()
    }

    /// Returns the folders that [`Location::create`] would create, so that a refused backup or a
    /// check leaves none behind.
    pub fn new_folders(&self, zone: &Zone) -> NewFolders {
        let dir = self.url.strip_prefix("file://").map(|root| PathBuf::from(root).join(&zone.name));
        let missing = dir.iter().flat_map(|dir| dir.ancestors()).take_while(|it| !it.exists());
        NewFolders(missing.map(PathBuf::from).collect())
    }

    /// Opens a zone's repository for writing. A new folder is accessible only to its owner.
    ///
    /// # Errors
    /// Fails if the folder cannot be created, or the bucket's configuration is invalid.
    pub async fn create(&self, egress: &Egress, zone: &Zone) -> anyhow::Result<Repository> {
        if let Some(root) = self.url.strip_prefix("file://") {
            let dir = format!("{root}/{}", zone.name);
            let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir);
            created.with_context(|| format!("cannot create {dir}"))?;
        }
        Ok(self.root(egress, zone.id).await?.of_zone(&zone.name))
    }

    /// Returns the repositories of all zones at this location. Requests follow the egress rules of
    /// the zone `rules`.
    ///
    /// # Errors
    /// Fails if the location cannot be listed.
    pub async fn open(&self, egress: &Egress, rules: ZoneId) -> anyhow::Result<Vec<Repository>> {
        let (root, mut found) = (self.root(egress, rules).await?, Vec::new());
        for name in root.directories("").await?.iter().filter(|name| *name != "lost+found") {
            let zone = root.of_zone(name);
            if zone.get(LATEST).await?.is_some() || !zone.ids().await?.is_empty() {
                found.push(zone);
            }
        }
        Ok(found)
    }

    pub(crate) async fn root(&self, egress: &Egress, zone: ZoneId) -> anyhow::Result<Repository> {
        let opened = objects::open_url(&self.url, &self.options, egress, zone).await;
        let (storage, prefix) = opened.map_err(|error| anyhow!("{}: {error}", self.url))?;
        Ok(Repository {
            url: self.url.clone(),
            zone: String::new(),
            storage,
            root: prefix.clone(),
            prefix,
        })
    }
}

/// The backups of one zone. Keys are relative to its directory, and writes are atomic and durable.
#[derive(Clone)]
pub struct Repository {
    /// The URL of the [`Location`].
    pub url: String,
    pub zone: String,
    storage: Storage,
    /// The directory of the [`Location`].
    root: Path,
    prefix: Path,
}

impl Repository {
    pub(crate) fn of_zone(&self, zone: &str) -> Self {
        Self { zone: zone.to_owned(), prefix: self.root.clone().join(zone), ..self.clone() }
    }

    /// Returns the other directories of the location.
    pub(crate) async fn siblings(&self) -> anyhow::Result<Vec<Self>> {
        let root = Self { prefix: self.root.clone(), ..self.clone() };
        let names = root.directories("").await?;
        Ok(names.iter().filter(|name| **name != self.zone).map(|name| self.of_zone(name)).collect())
    }

    /// Returns the claim of the current owner.
    pub(crate) async fn claim(&self) -> anyhow::Result<Option<Claim>> {
        let claim = Claim::read(&self.storage, &self.prefix).await;
        claim.map_err(|error| {
            if error.code.is_retryable() {
                anyhow::Error::new(error).context(self.describe(""))
            } else {
                anyhow!("{}: {}", self.describe(""), error.message)
            }
        })
    }

    pub(crate) fn is_folder(&self) -> bool {
        self.url.starts_with("file://")
    }

    fn path(&self, key: &str) -> anyhow::Result<Path> {
        Ok(Path::parse(format!("{}/{key}", self.prefix))?)
    }

    /// Returns the URL of a key, for error messages.
    pub(crate) fn describe(&self, key: &str) -> String {
        format!("{}/{}/{key}", self.url.trim_end_matches('/'), self.zone)
    }

    pub(crate) async fn get(&self, key: &str) -> anyhow::Result<Option<Bytes>> {
        let Some(object) = found(self.storage.objects.get(&self.path(key)?).await)? else {
            return Ok(None);
        };
        Ok(Some(object.bytes().await?))
    }

    pub(crate) async fn size(&self, key: &str) -> anyhow::Result<Option<u64>> {
        Ok(found(self.storage.objects.head(&self.path(key)?).await)?.map(|object| object.size))
    }

    pub(crate) async fn put(&self, key: &str, bytes: Bytes) -> anyhow::Result<()> {
        let written = self.storage.objects.put(&self.path(key)?, bytes.into()).await;
        written.map(drop).with_context(|| format!("cannot write {}", self.describe(key)))
    }

    /// Writes an object unless it exists. Returns whether it was written.
    pub(crate) async fn put_new(&self, key: &str, bytes: Bytes) -> anyhow::Result<bool> {
        let (path, objects) = (self.path(key)?, &self.storage.objects);
        match objects.put_opts(&path, bytes.into(), PutMode::Create.into()).await {
            Ok(_) => Ok(true),
            Err(Error::AlreadyExists { .. }) => Ok(false),
            Err(error) => Err(anyhow!("cannot write {}: {error}", self.describe(key))),
        }
    }

    /// Returns the keys of the objects that have a spare, whether or not they still exist.
    pub(crate) async fn list_spared(&self) -> anyhow::Result<Vec<String>> {
        let spares = self.list(SPARES).await?;
        Ok(spares.into_iter().map(|mut spare| spare.split_off(SPARES.len() + 1)).collect())
    }

    /// Returns the keys of all objects under a directory, including its name.
    pub(crate) async fn list(&self, dir: &str) -> anyhow::Result<Vec<String>> {
        Ok(self.list_sizes(dir).await?.into_iter().map(|(key, _)| key).collect())
    }

    /// Like [`Repository::list`], with the size of each object.
    pub(crate) async fn list_sizes(&self, dir: &str) -> anyhow::Result<Vec<(String, u64)>> {
        let skipped = self.prefix.as_ref().len() + 1;
        let objects = self.storage.objects.list(Some(&self.path(dir)?));
        let keys = objects.map_ok(|it| (String::from(it.location).split_off(skipped), it.size));
        Ok(keys.try_collect::<Vec<_>>().await?)
    }

    /// Returns the ids of all backups, including unfinished ones.
    ///
    /// # Errors
    /// Fails if the repository cannot be listed.
    pub async fn ids(&self) -> anyhow::Result<Vec<String>> {
        self.directories(BACKUPS).await
    }

    /// Returns the names of a directory's subdirectories in ascending order.
    pub(crate) async fn directories(&self, dir: &str) -> anyhow::Result<Vec<String>> {
        let listed = self.storage.objects.list_with_delimiter(Some(&self.path(dir)?)).await?;
        let names = listed.common_prefixes.iter().filter_map(Path::filename);
        let mut names: Vec<String> = names.map(Into::into).collect();
        names.sort_unstable();
        Ok(names)
    }

    pub(crate) async fn delete(&self, key: &str) -> anyhow::Result<()> {
        let deleted = self.storage.delete(&self.path(key)?).await;
        deleted.with_context(|| format!("cannot delete {}", self.describe(key)))
    }

    pub(crate) async fn delete_backup(&self, id: &str) -> anyhow::Result<()> {
        self.delete_under(&format!("{BACKUPS}/{id}")).await
    }

    pub(crate) async fn delete_under(&self, dir: &str) -> anyhow::Result<()> {
        let deleted = self.storage.delete_under(&self.path(dir)?).await;
        deleted.with_context(|| format!("cannot delete {}", self.describe(dir)))
    }

    /// Deletes the versions that a bucket keeps of the deleted objects in a directory.
    pub(crate) async fn destroy_deleted(&self, dir: &str) -> anyhow::Result<()> {
        let destroyed = self.storage.destroy_earlier_versions(&self.path(dir)?).await;
        destroyed.with_context(|| format!("cannot delete versions in {}", self.describe(dir)))
    }
}

/// Shortens the errors of buckets, each of which repeats its causes.
#[must_use]
pub fn concise(error: anyhow::Error) -> anyhow::Error {
    const METADATA_SERVICE: &str = "169.254.169.254";
    const NO_CREDENTIALS: &str = "the environment has no credentials for a bucket";
    let mut text = error.to_string();
    for cause in error.chain().map(|cause| cause.to_string()) {
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    if text.contains(METADATA_SERVICE) && !text.contains(NO_CREDENTIALS) {
        return anyhow!("{NO_CREDENTIALS}, and no instance role is available: {text}");
    }
    anyhow!(text)
}

/// Converts a missing object to `None`.
pub(crate) fn found<T>(result: object_store::Result<T>) -> anyhow::Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(Error::NotFound { .. }) => Ok(None),
        // The message already includes its causes.
        Err(error) => Err(anyhow!("{error}")),
    }
}

/// Returns whether a bucket was unreachable or overloaded, as opposed to full or damaged.
pub(crate) fn is_outage(error: &anyhow::Error) -> bool {
    // `object_store` exposes the status of a response only in its message.
    let message = format!("{error:#}");
    let has_status = |status: u16| message.contains(&format!("status code: {status}"));
    error.downcast_ref::<Refusal>().is_some_and(|it| it.code.is_retryable())
        || message.contains("HTTP error: ")
        || [408, 429, 500, 502, 503, 504].into_iter().any(has_status)
}
