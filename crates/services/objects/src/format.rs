//! Format markers in a bucket or a services directory: objects named `hearth.format`, which hold the
//! [stamp](wire::version) and the mesh ID, and are written before anything else.
//!
//! The services delete files that the store has no record of, overwrite audit pages and repeat the
//! erasures of a ledger. Storage that another format or mesh has written must be rejected first.
//! They check it on each use, because it may be emptied or replaced while a node runs.

use std::path::PathBuf;

use futures_util::TryStreamExt as _;
use object_store::ObjectStoreExt as _;
use topology::MeshId;
use wire::command::Refusal;
use wire::version::{self, STAMP, Unreadable};

use crate::probe::describe;
use crate::{Disk, Path, Storage, unavailable};

/// The compliance service writes a file with this prefix to its directory when it starts.
const LAST_PURGE_PREFIX: &str = "last-purge-";

const OTHER_FORMAT_FIX: &str = "Use the version of Hearth that wrote it, or start without it: move \
    a directory's contents away, or configure new buckets. Without its ledger, a restore may bring \
    erased data back";

/// The part of a bucket or services directory that one marker covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The files of the media and compliance services, which may share a bucket.
    Files,
    /// The erasure ledger. It has its own marker, because operators carry it over by itself.
    Ledger,
}

impl Scope {
    /// No tenant's directory has this name, because a tenant name with a dot is encoded.
    fn marker(self) -> &'static str {
        match self {
            Self::Files => "hearth.format",
            Self::Ledger => "ledger/hearth.format",
        }
    }

    /// The directories whose objects show that the storage is in use. Every upload has an object in
    /// `due` or `m`. A search index records its own format.
    fn directories(self) -> &'static [&'static str] {
        match self {
            Self::Files => {
                &["audit", "legal-holds", "takeouts", "history", "due", "m", "media/due", "media/m"]
            }
            Self::Ledger => &["ledger"],
        }
    }

    fn other(self) -> Self {
        match self {
            Self::Files => Self::Ledger,
            Self::Ledger => Self::Files,
        }
    }
}

/// Returns whether a key has the form `DIRECTORY/TENANT/NAME...` that a service gives it. Another
/// directory may have the same name, such as the backups of a zone that is called `audit`.
fn is_service_key(directory: &str, key: &Path) -> bool {
    let mut parts = key.as_ref().split('/').skip(directory.split('/').count());
    let (Some(tenant), Some(name)) = (parts.next(), parts.next()) else { return false };
    let is_hex =
        |text: &str, len| text.len() == len && text.bytes().all(|it| it.is_ascii_hexdigit());
    let is_id = |prefix| name.strip_prefix(prefix).is_some_and(|id| is_hex(id, 32));
    match directory {
        "audit" => {
            let range = name.strip_suffix(".json").and_then(|range| range.split_once('-'));
            range.is_some_and(|(first, last)| is_hex(first, 12) && is_hex(last, 12))
        }
        "legal-holds" => is_id("lgh_"),
        "takeouts" => is_id("tko_"),
        "history" => name.parse::<wire::ConversationId>().is_ok(),
        "ledger" => {
            let is_entry = matches!(name.rsplit_once('.'), Some((_, "json" | "hidden")));
            (name.starts_with("ers_") && is_entry) || tenant.starts_with("mirrors.z")
        }
        _ => is_id("med_"),
    }
}

/// The use of storage. Only [`Access::Write`] marks it, so reading works on a full disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Read,
    Write,
}

/// The reason why storage cannot be used. None of its objects was changed.
#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    #[error("{marker} {reason}. {OTHER_FORMAT_FIX}")]
    Other { marker: &'static str, reason: Unreadable },
    #[error(
        "it belongs to another mesh: {marker} has mesh ID {found}, but this mesh has {own}. Check \
         --data or [store] prefix, or give this mesh its own directories and buckets"
    )]
    OtherMesh { marker: &'static str, found: MeshId, own: MeshId },
    #[error(
        "{key} exists without the format marker {marker}, so an older version may have written it. \
         {OTHER_FORMAT_FIX}. Only if this mesh wrote it, create the marker with the content \
         {STAMP}"
    )]
    Unmarked { marker: &'static str, key: Path },
    #[error(
        "the format marker {marker} is damaged. If this mesh wrote the data, replace its \
         content with {STAMP}"
    )]
    Damaged { marker: &'static str },
    #[error("{0}")]
    Inaccessible(String),
}

/// The state of storage that this version can use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FormatMarker {
    Present,
    /// The marker has an earlier stamp, or an operator wrote it without a mesh ID. It is replaced
    /// before the first write.
    Outdated,
    /// No service has used the storage yet.
    Absent,
}

impl Storage {
    /// Checks that a scope has the current format, or that it is unused and the other scope does
    /// not belong to another format. Writes nothing.
    pub async fn check_format(
        &self,
        mesh_id: MeshId,
        scope: Scope,
    ) -> Result<FormatMarker, FormatError> {
        let marker = self.check_scope(mesh_id, scope).await?;
        if marker == FormatMarker::Absent {
            self.check_scope(mesh_id, scope.other()).await?;
        }
        Ok(marker)
    }

    async fn check_scope(
        &self,
        mesh_id: MeshId,
        scope: Scope,
    ) -> Result<FormatMarker, FormatError> {
        let marker = scope.marker();
        let state = self.read_marker(mesh_id, marker).await?;
        if state != FormatMarker::Absent {
            return Ok(state);
        }
        let Some(key) = self.find_any(scope).await? else { return Ok(FormatMarker::Absent) };
        // Another node may have written the marker and that object since the first read.
        match self.read_marker(mesh_id, marker).await? {
            state @ (FormatMarker::Present | FormatMarker::Outdated) => Ok(state),
            FormatMarker::Absent => Err(FormatError::Unmarked { marker, key }),
        }
    }

    /// Like [`Storage::check_format`], and marks an unused scope.
    pub async fn ensure_format(&self, mesh_id: MeshId, scope: Scope) -> Result<(), FormatError> {
        if self.check_format(mesh_id, scope).await? == FormatMarker::Present {
            return Ok(());
        }
        let written =
            self.objects.put(&scope.marker().into(), format!("{STAMP} {mesh_id}\n").into()).await;
        written.map(drop).map_err(inaccessible("write"))
    }

    async fn check(
        &self,
        mesh_id: MeshId,
        scope: Scope,
        access: Access,
    ) -> Result<(), FormatError> {
        match access {
            Access::Read => Box::pin(self.check_format(mesh_id, scope)).await.map(drop),
            Access::Write => Box::pin(self.ensure_format(mesh_id, scope)).await,
        }
    }

    /// Checks the format for a request, and logs the reason of a failure with the storage's name.
    async fn admit(
        &self,
        name: &str,
        mesh_id: MeshId,
        scope: Scope,
        access: Access,
    ) -> Result<(), Refusal> {
        self.check(mesh_id, scope, access)
            .await
            .map_err(|error| unavailable(&format!("{name}: {error}")))
    }

    async fn read_marker(
        &self,
        mesh_id: MeshId,
        marker: &'static str,
    ) -> Result<FormatMarker, FormatError> {
        let read = async { self.objects.get(&marker.into()).await?.bytes().await };
        let content = match read.await {
            Err(object_store::Error::NotFound { .. }) => return Ok(FormatMarker::Absent),
            content => content.map_err(inaccessible("read"))?,
        };
        let content = String::from_utf8_lossy(&content);
        let mut words = content.split_whitespace();
        let damaged = || FormatError::Damaged { marker };
        let stamp = words.next().unwrap_or_default().parse().map_err(|_| damaged())?;
        version::check(stamp).map_err(|reason| FormatError::Other { marker, reason })?;
        match words.next().map(str::parse::<MeshId>) {
            Some(Err(_)) => Err(damaged()),
            Some(Ok(found)) if found != mesh_id => {
                Err(FormatError::OtherMesh { marker, found, own: mesh_id })
            }
            Some(Ok(_)) if stamp == STAMP => Ok(FormatMarker::Present),
            Some(Ok(_)) | None => Ok(FormatMarker::Outdated),
        }
    }

    /// Returns any object of a scope. Other objects, such as backups, may share the storage.
    async fn find_any(&self, scope: Scope) -> Result<Option<Path>, FormatError> {
        for &directory in scope.directories() {
            let mut objects = self.objects.list(Some(&directory.into()));
            while let Some(object) = objects.try_next().await.map_err(inaccessible("list"))? {
                if is_service_key(directory, &object.location) {
                    return Ok(Some(object.location));
                }
            }
        }
        match (scope, self.disk()) {
            (Scope::Files, Some(Disk { root, .. })) => Ok(find_last_purge(root).await?),
            (Scope::Files, None) | (Scope::Ledger, _) => Ok(None),
        }
    }
}

/// Reads the directory itself, because a listing by `object_store` fails on unusual file names.
async fn find_last_purge(dir: &std::path::Path) -> std::io::Result<Option<Path>> {
    let mut entries = tokio::fs::read_dir(dir).await?;
    while let Some(entry) = entries.next_entry().await? {
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with(LAST_PURGE_PREFIX) {
            return Ok(Some(name.into()));
        }
    }
    Ok(None)
}

fn inaccessible(operation: &'static str) -> impl Fn(object_store::Error) -> FormatError {
    move |error| FormatError::Inaccessible(describe(operation, &error))
}

impl From<std::io::Error> for FormatError {
    fn from(error: std::io::Error) -> Self {
        Self::Inaccessible(error.to_string())
    }
}

/// Checks the format of a directory, and marks it for [`Access::Write`]. Otherwise nothing is
/// created, and a missing directory passes.
pub async fn check_directory(
    dir: &std::path::Path,
    mesh_id: MeshId,
    scope: Scope,
    access: Access,
) -> Result<(), FormatError> {
    match access {
        Access::Read if !dir.try_exists()? => return Ok(()),
        Access::Read => {}
        Access::Write => tokio::fs::create_dir_all(dir).await?,
    }
    let storage = Storage::local(dir.to_owned(), 0).await;
    storage
        .map_err(|error| FormatError::Inaccessible(error.to_string()))?
        .check(mesh_id, scope, access)
        .await
}

/// Opens a services directory, and creates it if necessary. Returns `home_unavailable` if it has
/// another format or cannot be checked.
pub async fn open_directory(
    dir: PathBuf,
    mesh_id: MeshId,
    scope: Scope,
    access: Access,
    reserve_bytes: u64,
) -> Result<Storage, Refusal> {
    let name = dir.display().to_string();
    let storage = Storage::local(dir, reserve_bytes).await?;
    storage.admit(&name, mesh_id, scope, access).await.map(|()| storage)
}

/// A bucket whose format is checked when it is used, because a node must start while it is
/// unreachable.
pub struct Bucket {
    url: String,
    mesh_id: MeshId,
    storage: Storage,
}

impl Bucket {
    #[must_use]
    pub fn new(url: String, mesh_id: MeshId, storage: Storage) -> Self {
        Self { url, mesh_id, storage }
    }

    /// Returns the storage, or `home_unavailable` if it has another format or cannot be checked.
    /// This costs one request to a marked bucket.
    pub async fn checked(&self, scope: Scope, access: Access) -> Result<&Storage, Refusal> {
        self.storage.admit(&self.url, self.mesh_id, scope, access).await.map(|()| &self.storage)
    }

    /// Returns the storage in whatever format it has. The caller must not write to it.
    #[must_use]
    pub fn unchecked(&self) -> &Storage {
        &self.storage
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const OWN: MeshId = MeshId(7);

    /// Returns a directory with these empty files.
    async fn directory(files: &[&str]) -> (tempfile::TempDir, Storage) {
        let dir = tempfile::tempdir().unwrap();
        for file in files.iter().map(|file| dir.path().join(file)) {
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, "").unwrap();
        }
        let storage = Storage::local(dir.path().to_owned(), 0).await.unwrap();
        (dir, storage)
    }

    #[tokio::test]
    async fn storage_without_objects_of_a_service_gets_the_marker() {
        let files = [
            "media/lost+found/1",
            "mail/1",
            "audit/backups/20261231T050000Z-0000abcd/manifest",
            "audit/2025/01-report.json",
            "ledger/ledger/ers_x/ers_1.json",
            "m/ledger/med_clinic/ers_1.json",
            "m/latest",
            "takeouts/eras/1",
        ];
        let (dir, storage) = directory(&files).await;
        fs::create_dir_all(dir.path().join("audit/demo")).unwrap();
        std::os::unix::fs::symlink(".", dir.path().join("loop")).unwrap();
        assert_eq!(storage.check_format(OWN, Scope::Files).await.unwrap(), FormatMarker::Absent);
        assert!(!dir.path().join("hearth.format").exists());
        storage.ensure_format(OWN, Scope::Files).await.unwrap();
        storage.mark(&"audit/demo/000000000001-000000000002.json".into()).await.unwrap();
        assert_eq!(storage.check_format(OWN, Scope::Files).await.unwrap(), FormatMarker::Present);
    }

    #[tokio::test]
    async fn objects_without_a_marker_are_rejected() {
        for (scope, file) in [
            (Scope::Files, "audit/demo/000000000001-000000000002.json"),
            (Scope::Files, "legal-holds/demo/lgh_0123456789abcdef0123456789abcdef/index"),
            (Scope::Files, "takeouts/demo/tko_0123456789abcdef0123456789abcdef/0"),
            (Scope::Files, "m/demo/med_0123456789abcdef0123456789abcdef/a/full"),
            (Scope::Files, "media/due/demo/med_0123456789abcdef0123456789abcdef"),
            (Scope::Files, "last-purge-1"),
            (Scope::Ledger, "ledger/demo/ers_1.json"),
            (Scope::Ledger, "ledger/mirrors.z1/1"),
        ] {
            let (dir, storage) = directory(&[file]).await;
            let error = storage.ensure_format(OWN, scope).await.unwrap_err();
            assert!(matches!(&error, FormatError::Unmarked { key, .. } if key.as_ref() == file));
            for scope in [Scope::Files, Scope::Ledger] {
                assert!(storage.check_format(OWN, scope).await.is_err());
                assert!(storage.ensure_format(OWN, scope).await.is_err());
                assert!(!dir.path().join(scope.marker()).exists());
            }
        }
    }

    #[tokio::test]
    async fn another_or_a_damaged_marker_is_never_replaced() {
        let (dir, storage) = directory(&[]).await;
        let (marker, newer) = (dir.path().join("hearth.format"), (STAMP + 1).to_string());
        for (content, reason) in [("1", "format 1,"), (&newer, "needs Hearth"), ("", "damaged")] {
            fs::write(&marker, content).unwrap();
            let error = storage.ensure_format(OWN, Scope::Files).await.unwrap_err();
            assert!(error.to_string().contains(reason), "{error}");
            assert_eq!(fs::read_to_string(&marker).unwrap(), content);
        }
    }

    #[tokio::test]
    async fn a_bucket_in_use_is_marked_again_if_emptied_and_rejected_if_replaced() {
        let storage = Storage::in_memory();
        let bucket = Bucket::new("s3://files".into(), OWN, storage.clone());
        let checked = |access| bucket.checked(Scope::Files, access);
        checked(Access::Write).await.unwrap();
        storage.delete(&"hearth.format".into()).await.unwrap();
        checked(Access::Read).await.unwrap();
        assert_eq!(storage.check_format(OWN, Scope::Files).await.unwrap(), FormatMarker::Absent);
        let upload = "due/demo/med_0123456789abcdef0123456789abcdef".into();
        checked(Access::Write).await.unwrap().mark(&upload).await.unwrap();
        assert_eq!(storage.check_format(OWN, Scope::Files).await.unwrap(), FormatMarker::Present);

        storage.delete(&"hearth.format".into()).await.unwrap();
        assert!(checked(Access::Read).await.is_err());
        assert!(checked(Access::Write).await.is_err());
    }
}
