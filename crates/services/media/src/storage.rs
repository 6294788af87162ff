//! The layout of files in a bucket or in the region's local folder.
//!
//! | key | content |
//! |---|---|
//! | `in/TENANT/ID/PART` | data uploaded by the client; never served |
//! | `m/TENANT/ID/ATTEMPT/full`, `thumbnail` | the service's copy or a replica; immutable once ready |
//! | `scan/TENANT/ID`, `due/TENANT/ID` | empty markers that list the sweeper's pending work |

use std::collections::{BTreeMap, BTreeSet};

use futures_util::TryStreamExt as _;
use object_store::ObjectMeta;
use object_store::path::Path;
use objects::{Storage, failed};
use wire::TenantId;
use wire::command::Refusal;

use crate::id::MediaId;
use crate::ticket::Variant;

/// The top-level directories, which a backup copies in this order.
pub const AREAS: &[&str] = &[SCAN_MARKERS, DUE_MARKERS, INCOMING, COPIES];

const INCOMING: &str = "in";
pub(crate) const COPIES: &str = "m";
pub(crate) const SCAN_MARKERS: &str = "scan";
pub(crate) const DUE_MARKERS: &str = "due";

/// The object keys of one file.
#[derive(Clone)]
pub(crate) struct Keys {
    pub(crate) incoming: Path,
    pub(crate) attempts: Path,
    /// Exists while the file's check is unfinished.
    pub(crate) scan_marker: Path,
    /// Exists while the file may become an orphan.
    pub(crate) due_marker: Path,
}

impl Keys {
    pub(crate) fn new(tenant: &TenantId, id: MediaId) -> Self {
        let key = |area| Path::from_iter([area, tenant.as_str(), id.to_string().as_str()]);
        Self {
            incoming: key(INCOMING),
            attempts: key(COPIES),
            scan_marker: key(SCAN_MARKERS),
            due_marker: key(DUE_MARKERS),
        }
    }

    pub(crate) fn part(&self, part: u64) -> Path {
        self.incoming.clone().join(part.to_string())
    }

    pub(crate) fn attempt(&self, attempt: &str) -> Path {
        self.attempts.clone().join(attempt)
    }

    pub(crate) fn object(&self, attempt: &str, variant: Variant) -> Path {
        self.attempt(attempt).join(variant.name())
    }

    /// Returns the sizes of the uploaded parts, by part number.
    pub(crate) async fn uploaded_parts(
        &self,
        storage: &Storage,
    ) -> Result<BTreeMap<u64, u64>, Refusal> {
        let size = |part: &ObjectMeta| Some((part.location.filename()?.parse().ok()?, part.size));
        Ok(storage.list(&self.incoming).await?.iter().filter_map(size).collect())
    }

    /// Deletes the objects left by all pipeline runs other than `attempt`.
    pub(crate) async fn keep_only(&self, storage: &Storage, attempt: &str) -> Result<(), Refusal> {
        let listed =
            storage.objects.list_with_delimiter(Some(&self.attempts)).await.map_err(failed)?;
        for prefix in listed.common_prefixes {
            if prefix != self.attempt(attempt) {
                storage.delete_under(&prefix).await?;
            }
        }
        Ok(())
    }
}

/// Returns the tables that hold the records of the files that have an object in `area`.
pub(crate) async fn record_tables(
    storage: &Storage,
    area: &str,
    tenant: &TenantId,
) -> Result<BTreeSet<String>, Refusal> {
    let mut tables = BTreeSet::new();
    let mut objects = storage.objects.list(Some(&Path::from_iter([area, tenant.as_str()])));
    while let Some(object) = objects.try_next().await.map_err(failed)? {
        tables.extend(id_in_key(&object.location).map(MediaId::table));
    }
    Ok(tables)
}

/// For the key of a file's content, returns the marker that makes the sweeper review that file.
#[must_use]
pub fn due_marker(key: &Path) -> Option<Path> {
    let mut parts = key.parts();
    let (area, tenant, id) = (parts.next()?, parts.next()?, parts.next()?);
    [INCOMING, COPIES]
        .contains(&area.as_ref())
        .then(|| Path::from(DUE_MARKERS).join(tenant).join(id))
}

pub(crate) fn id_in_key(key: &Path) -> Option<MediaId> {
    MediaId::parse(key.parts().nth(2)?.as_ref())
}
