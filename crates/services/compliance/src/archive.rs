//! This region's object storage for a zone: a bucket, or else the service folder, which all zones
//! share. Keys have the form `AREA/TENANT/...`.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use objects::{Access, Bucket, Checksums, ObjectLock, Path, Scope, Storage, Writer};
use service::{Body, ServiceContext, StartError};
use wire::command::Refusal;
use wire::service::{locator, parse_locator};
use wire::{ErrorCode, TenantId, ZoneId};

use crate::Config;

/// The top-level directories that a backup copies. The erasure ledger is not one of them.
pub const AREAS: &[&str] = &[AUDIT, HOLDS, TAKEOUTS];

const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) const AUDIT: &str = "audit";
pub(crate) const HOLDS: &str = "legal-holds";
pub(crate) const TAKEOUTS: &str = "takeouts";

/// Returns `AREA/TENANT`. A tenant name with unusual characters is encoded as in a URL locator.
pub(crate) fn prefix(area: &str, tenant: &TenantId) -> String {
    let locator = locator(tenant, None, "");
    let name = locator.split('.').next().unwrap_or_default();
    // `Path` would escape the tilde that marks an encoded name.
    format!("{area}/{}", name.replace('~', "hex."))
}

/// The inverse of [`prefix`], for the name of a directory in an area.
fn parse_tenant(directory: &str) -> Option<TenantId> {
    let locator = format!("{}.any.", directory.replace("hex.", "~"));
    parse_locator(&locator).map(|(tenant, ..)| tenant)
}

/// The archives or the erasure ledgers of a node.
pub(crate) struct Archives {
    context: ServiceContext,
    config: Config,
    scope: Scope,
    /// Holds the zones that have no bucket.
    dir: PathBuf,
    buckets: HashMap<ZoneId, Bucket>,
}

impl Archives {
    pub(crate) fn new(
        context: &ServiceContext,
        config: &Config,
        scope: Scope,
    ) -> Result<Self, StartError> {
        let mut all = objects::open_buckets(context, &config.buckets).map_err(StartError)?;
        let (region, mut buckets) = (context.node.region, HashMap::new());
        if config.object_lock && config.buckets.is_empty() {
            return Err(StartError("object_lock requires a [[compliance.bucket]]".into()));
        }
        for zone in context.world.zones_of(region) {
            let Some(bucket) = all.remove(&(zone.id, region)) else {
                if config.object_lock {
                    tracing::warn!(zone = %zone.name, "no compliance bucket, objects are not locked");
                }
                continue;
            };
            if config.object_lock && bucket.unchecked().lock.is_none() {
                return Err(StartError("object_lock requires s3:// buckets".into()));
            }
            buckets.insert(zone.id, bucket);
        }
        let dir = match scope {
            Scope::Ledger => config.ledger_parent(&context.dir).to_owned(),
            Scope::Files => context.dir.clone(),
        };
        Ok(Self { context: context.clone(), config: config.clone(), scope, dir, buckets })
    }

    /// Returns archives that keep all zones in the given storage.
    pub(crate) fn with_storage(context: &ServiceContext, storage: &Storage, scope: Scope) -> Self {
        let bucket = || Bucket::new(String::new(), context.mesh_id, storage.clone());
        let zones = context.world.zones_of(context.node.region);
        let buckets = zones.map(|zone| (zone.id, bucket())).collect();
        let dir = context.dir.clone();
        Self { context: context.clone(), config: Config::default(), scope, dir, buckets }
    }

    /// Checks the format of the local directory before a caller writes its own file there.
    pub(crate) async fn check_directory(&self) -> std::io::Result<()> {
        let checked =
            objects::check_directory(&self.dir, self.context.mesh_id, self.scope, Access::Write)
                .await;
        checked.map_err(std::io::Error::other)
    }

    /// Opens a zone's archive. Fails if its storage has another format.
    pub(crate) async fn open(&self, zone: ZoneId) -> Result<Archive, Refusal> {
        self.open_for(zone, Access::Write).await
    }

    /// Like [`Archives::open`], for a caller that adds no object.
    pub(crate) async fn read(&self, zone: ZoneId) -> Result<Archive, Refusal> {
        self.open_for(zone, Access::Read).await
    }

    /// Opens the archive of a tenant's zone.
    pub(crate) async fn of(&self, tenant: &TenantId) -> Result<Archive, Refusal> {
        self.open(self.zone_of(tenant)?).await
    }

    /// Like [`Archives::of`], for a caller that does not write.
    pub(crate) async fn for_reading(&self, tenant: &TenantId) -> Result<Archive, Refusal> {
        self.read(self.zone_of(tenant)?).await
    }

    async fn open_for(&self, zone: ZoneId, access: Access) -> Result<Archive, Refusal> {
        match self.buckets.get(&zone) {
            Some(bucket) => Ok(self.archive(bucket.checked(self.scope, access).await?.clone())),
            None => self.open_directory(zone, access).await,
        }
    }

    /// Opens the local directory if it still has `prefix`, although the zone now uses a bucket.
    pub(crate) async fn former_directory(
        &self,
        zone: ZoneId,
        prefix: &str,
    ) -> Result<Option<Archive>, Refusal> {
        if !self.buckets.contains_key(&zone)
            || matches!(self.dir.join(prefix).try_exists(), Ok(false))
        {
            return Ok(None);
        }
        self.open_directory(zone, Access::Read).await.map(Some)
    }

    /// Returns the path of `prefix` if the zone uses the local directory, and that lacks it.
    pub(crate) fn missing_directory(&self, zone: ZoneId, prefix: &str) -> Option<PathBuf> {
        let path = self.dir.join(prefix);
        (!self.buckets.contains_key(&zone) && matches!(path.try_exists(), Ok(false)))
            .then_some(path)
    }

    async fn open_directory(&self, zone: ZoneId, access: Access) -> Result<Archive, Refusal> {
        let Self { context, config, scope, dir, .. } = self;
        let folder = objects::open_directory(
            dir.clone(),
            context.mesh_id,
            *scope,
            access,
            config.reserve_bytes,
        )
        .await?;
        Ok(self.archive(folder.with_keys(context.store.zone_keys(zone))))
    }

    fn archive(&self, storage: Storage) -> Archive {
        let config = &self.config;
        let lock = storage.lock.clone().filter(|_| config.object_lock);
        let retention = Duration::from_secs(u64::from(config.audit_lock_days) * 86_400);
        Archive { storage: Arc::new(storage), lock, retention }
    }

    /// Returns whether a zone has a bucket that cannot be read at present.
    pub(crate) async fn is_unreachable(&self, zone: ZoneId) -> bool {
        let Some(bucket) = self.buckets.get(&zone) else { return false };
        let probe = tokio::time::timeout(PROBE_TIMEOUT, bucket.unchecked().probe_read());
        !matches!(probe.await, Ok(Ok(())))
    }

    pub(crate) fn has_bucket(&self, tenant: &TenantId) -> bool {
        self.zone_of(tenant).is_ok_and(|zone| self.buckets.contains_key(&zone))
    }

    fn zone_of(&self, tenant: &TenantId) -> Result<ZoneId, Refusal> {
        let zone = self.context.world.zone_of(tenant).map(|zone| zone.id);
        zone.ok_or_else(|| Refusal::new(ErrorCode::NotFound, "no such tenant"))
    }
}

/// One zone's storage in this region. Writes are atomic and durable. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Archive {
    pub(crate) storage: Arc<Storage>,
    /// Present if Object Lock is configured.
    lock: Option<Arc<dyn ObjectLock>>,
    retention: Duration,
}

impl Archive {
    pub(crate) fn is_bucket(&self) -> bool {
        matches!(self.storage.backend, objects::Backend::Bucket(_))
    }

    /// Writes a small object, even if the disk is nearly full.
    pub(crate) async fn put(&self, key: &str, bytes: Bytes) -> Result<(), Refusal> {
        self.writer(key).using_reserve().put(bytes).await
    }

    /// With Object Lock, keeps everyone from deleting an object for `audit_lock_days`.
    pub(crate) async fn retain(&self, key: &str) -> Result<(), Refusal> {
        let Some(lock) = &self.lock else { return Ok(()) };
        lock.retain(&key.into(), self.retention).await
    }

    pub(crate) async fn put_stream(&self, key: &str, mut body: Body) -> Result<(), Refusal> {
        self.writer(key).put_stream(&mut body).await
    }

    /// See [`Writer::put_with_checksums`].
    pub(crate) async fn put_with_checksums(
        &self,
        key: &str,
        body: Body,
        estimated_bytes: u64,
    ) -> Result<Checksums, Refusal> {
        Box::pin(self.writer(key).put_with_checksums(body, estimated_bytes)).await
    }

    /// With Object Lock, protects an object until [`Archive::delete_under`] removes it.
    pub(crate) async fn hold(&self, key: &str) -> Result<(), Refusal> {
        let Some(lock) = &self.lock else { return Ok(()) };
        lock.hold(&key.into()).await
    }

    pub(crate) async fn get(&self, key: &str) -> Result<Option<Bytes>, Refusal> {
        found(collect(self.read(key)).await)
    }

    /// Streams an object. The stream fails with `not_found` if there is none.
    pub(crate) fn read(&self, key: &str) -> Body {
        self.storage_for(key).read(vec![key.into()])
    }

    /// Returns the keys of all objects under a directory, in ascending order.
    pub(crate) async fn list(&self, prefix: &str) -> Result<Vec<String>, Refusal> {
        let objects = self.storage.list(&prefix.into()).await?;
        let mut keys: Vec<String> = objects.into_iter().map(|it| it.location.into()).collect();
        keys.sort_unstable();
        Ok(keys)
    }

    /// Returns the names of a directory's subdirectories.
    pub(crate) async fn children(&self, prefix: &str) -> Result<Vec<String>, Refusal> {
        self.storage.directories(&prefix.into()).await
    }

    /// Returns the tenants that have a directory in an area.
    pub(crate) async fn tenants(&self, area: &str) -> Result<Vec<TenantId>, Refusal> {
        Ok(self.children(area).await?.iter().filter_map(|name| parse_tenant(name)).collect())
    }

    /// Deletes a directory. With Object Lock, this includes all earlier versions of its objects.
    pub(crate) async fn delete_under(&self, prefix: &str) -> Result<(), Refusal> {
        match &self.lock {
            Some(lock) => lock.destroy(&prefix.into()).await,
            None => self.storage.delete_under(&prefix.into()).await,
        }
    }

    /// Makes the deletions of users' data permanent. Object Lock must keep every version of a hold
    /// until its release, and the audit log and the ledger name no user.
    pub(crate) async fn destroy_earlier_versions(&self, zone: ZoneId) -> Result<(), Refusal> {
        let history = cold_history::object::zone_directory(zone);
        let holds = self.lock.is_none().then_some(HOLDS);
        for area in [TAKEOUTS, history.as_str()].into_iter().chain(holds) {
            self.storage.destroy_earlier_versions(&area.into()).await?;
        }
        Ok(())
    }

    /// The ledger is never encrypted. It names no user, and it must be readable after the store is
    /// restored from a backup that lacks the latest key version.
    fn storage_for(&self, key: &str) -> Storage {
        let storage = Storage::clone(&self.storage);
        if key.starts_with("ledger/") { storage.with_keys(None) } else { storage }
    }

    fn writer(&self, key: &str) -> Writer {
        self.storage_for(key).writer(Path::from(key), "application/octet-stream", "attachment")
    }
}

/// Reads a body whose size is bounded by its writer.
pub(crate) async fn collect(body: Body) -> Result<Bytes, Refusal> {
    Ok(body.try_collect::<Vec<Bytes>>().await?.concat().into())
}

/// Converts `not_found` to `None`.
pub(crate) fn found<T>(result: Result<T, Refusal>) -> Result<Option<T>, Refusal> {
    match result {
        Err(refusal) if refusal.code == ErrorCode::NotFound => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenant_is_recognised_by_its_directory() {
        for name in ["demo", "hex", "hex.61", "a/b ~é", "restores.z1"] {
            let tenant = TenantId::new(name).unwrap();
            let path = Path::from(prefix("ledger", &tenant));
            assert_eq!(parse_tenant(path.filename().unwrap()), Some(tenant));
        }
        assert_eq!(parse_tenant("restores.z1"), None);
    }
}
