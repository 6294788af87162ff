//! State shared by the API, the consumer and the sweeper, and the handle to one file.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use objects::{Access, Bucket, Scope, Storage, open_buckets, open_directory};
use parking_lot::Mutex;
use service::pools::{Capacity, FairSemaphore, Pacer, Pool, queue};
use service::{ServiceContext, Table};
use tokio::sync::{Notify, OnceCell, watch};
use wire::command::Refusal;
use wire::service::CallHead;
use wire::{ErrorCode, RegionId, TenantId, UserId, ZoneId};

use crate::allowance::Allowances;
use crate::config::Config;
use crate::id::MediaId;
use crate::record::{Content, Record};
use crate::storage::Keys;

pub(crate) const SERVICE: &str = "media";
/// Maximum number of concurrent checks per tenant on one node.
const CHECKS_PER_TENANT: usize = 4;
/// Maximum number of images that a node holds in memory at the same time.
const IMAGES_MAX: usize = 2;
/// The checks of a node that are running or waiting. Any other file stays in `scanning` until its
/// owner calls `complete` again, or until a later sweep.
const CHECKS: Capacity = Capacity::new(4_096).per_tenant(512).per_user(128);
/// The uploads and long downloads of a node. Clients control how long they last.
const TRANSFERS: Capacity = Capacity::new(192).per_tenant(128).per_user(24);

pub(crate) struct Shared {
    pub(crate) context: ServiceContext,
    pub(crate) config: Config,
    buckets: HashMap<(ZoneId, RegionId), Bucket>,
    /// The region's local folder, created on first use. Each zone opens it with its own keys.
    local: HashMap<ZoneId, OnceCell<Storage>>,
    /// Limits are per tenant, so that a slow scan does not delay other tenants.
    limiters_by_tenant: Mutex<HashMap<TenantId, Arc<TenantLimiters>>>,
    pub(crate) images: FairSemaphore<TenantId, UserId>,
    pub(crate) checks: Pool<TenantId, Option<UserId>>,
    /// Transfers in progress, by ticket holder.
    pub(crate) transfers: Pool<TenantId, u32>,
    /// The bytes of those transfers.
    pub(crate) bandwidth: Pacer<(TenantId, u32)>,
    pub(crate) repair_requested: Notify,
}

/// The limits on one tenant's checks and uploads on this node.
pub(crate) struct TenantLimiters {
    pub(crate) running: FairSemaphore<(), Option<UserId>>,
    /// Files whose check is running or waiting. The channel closes when the check ends.
    pub(crate) queued: Mutex<HashMap<MediaId, watch::Sender<()>>>,
    pub(crate) allowances: Mutex<Allowances>,
    /// The copies whose healing this node is waiting for.
    pub(crate) healing: Mutex<HashSet<(MediaId, RegionId)>>,
}

impl Default for TenantLimiters {
    fn default() -> Self {
        Self {
            running: FairSemaphore::new(CHECKS_PER_TENANT),
            queued: Mutex::default(),
            allowances: Mutex::default(),
            healing: Mutex::default(),
        }
    }
}

impl Shared {
    pub(crate) fn new(context: ServiceContext, config: Config) -> Result<Self, String> {
        config.check(&context.world)?;
        let buckets = open_buckets(&context, &config.buckets)?;
        let zones = context.world.zones_of(context.node.region);
        let local = zones.map(|zone| (zone.id, OnceCell::new())).collect();
        Ok(Self {
            context,
            config,
            buckets,
            local,
            limiters_by_tenant: Mutex::default(),
            images: queue::fair_semaphore("media_images", IMAGES_MAX),
            checks: queue::pool("media_checks", Pool::reserving(CHECKS)),
            transfers: queue::pool("media_transfers", Pool::evicting(TRANSFERS)),
            bandwidth: Pacer::new(Duration::ZERO),
            repair_requested: Notify::new(),
        })
    }

    /// Returns a handle to a file. Every access goes through this check, so no file is stored
    /// outside its tenant's zone.
    pub(crate) fn file(self: &Arc<Self>, tenant: &TenantId, id: &str) -> Result<File, Refusal> {
        let id = MediaId::parse(id).ok_or_else(not_found)?;
        let zone = self
            .context
            .world
            .zone_of(tenant)
            .filter(|it| it.homes().any(|home| home == id.region()));
        let zone = zone.ok_or_else(not_found)?.id;
        let mut limiters_by_tenant = self.limiters_by_tenant.lock();
        let limiters = limiters_by_tenant.entry(tenant.clone()).or_default().clone();
        let keys = Keys::new(tenant, id);
        Ok(File { shared: self.clone(), tenant: tenant.clone(), zone, id, keys, limiters })
    }

    /// Returns this region's storage for a zone, or `None` if nothing has ever been uploaded.
    pub(crate) async fn existing_storage(&self, zone: ZoneId) -> Result<Option<&Storage>, Refusal> {
        match self.buckets.get(&(zone, self.context.node.region)) {
            Some(bucket) => bucket.checked(Scope::Files, Access::Write).await.map(Some),
            None if self.context.dir.join("media").exists() => {
                self.local_storage(zone, Access::Write).await.map(Some)
            }
            None => Ok(None),
        }
    }

    async fn local_storage(&self, zone: ZoneId, access: Access) -> Result<&Storage, Refusal> {
        open_directory(self.context.dir.clone(), self.context.mesh_id, Scope::Files, access, 0)
            .await?;
        let open = || async {
            let folder = Storage::local(self.context.dir.join("media"), self.config.reserve_bytes);
            folder.await.map(|folder| folder.with_keys(self.context.store.zone_keys(zone)))
        };
        self.local.get(&zone).ok_or_else(not_found)?.get_or_try_init(open).await
    }
}

/// A handle to one file of one tenant. The file may not exist.
#[derive(Clone)]
pub(crate) struct File {
    pub(crate) shared: Arc<Shared>,
    pub(crate) tenant: TenantId,
    pub(crate) zone: ZoneId,
    pub(crate) id: MediaId,
    pub(crate) keys: Keys,
    pub(crate) limiters: Arc<TenantLimiters>,
}

impl File {
    pub(crate) fn table(&self) -> Table {
        self.shared.context.table(&self.tenant, &self.id.table())
    }

    pub(crate) async fn record(&self) -> Result<Option<Record>, Refusal> {
        self.table().get(&self.id.to_string()).await
    }

    /// Updates the record atomically and returns it, or `None` if there is no record.
    pub(crate) async fn update(
        &self,
        change: impl Fn(&mut Record) -> Result<(), Refusal> + Send + Sync,
    ) -> Result<Option<Record>, Refusal> {
        let apply = |mut record: Option<Record>| {
            record.as_mut().map(&change).transpose()?;
            Ok(record)
        };
        self.table().update(&self.id.to_string(), apply).await
    }

    /// Returns the regions that store the file: reachable ones first, then by distance.
    pub(crate) fn regions(&self, content: Option<&Content>) -> Vec<RegionId> {
        let (context, mut regions) = (&self.shared.context, vec![self.id.region()]);
        regions.extend(content.into_iter().flat_map(|content| &content.replicas));
        regions.retain(|region| context.world.region(*region).is_some());
        let mut regions = context.world.nearest_first(context.node.region, &regions);
        regions.sort_by_cached_key(|region| !context.can_call(SERVICE, *region));
        regions
    }

    /// Returns a call to a region's media service. The file's id precedes `path`.
    pub(crate) fn call_head(&self, operation: &str, region: RegionId, path: &[&str]) -> CallHead {
        let mut head = CallHead::new(SERVICE, operation, self.tenant.clone());
        head.path.push(self.id.to_string());
        head.path.extend(path.iter().map(|part| (*part).to_owned()));
        CallHead { region: Some(region), ..head }
    }

    pub(crate) fn bucket(&self, region: RegionId) -> Option<&Bucket> {
        self.shared.buckets.get(&(self.zone, region))
    }

    /// Returns whether this node can access a region's storage directly.
    pub(crate) fn can_access(&self, region: RegionId) -> bool {
        region == self.shared.context.node.region || self.bucket(region).is_some()
    }

    /// Returns a region's storage. A bucket is not checked for [`Access::Read`]: the file's record
    /// names the object, and the check would double the requests of a download.
    pub(crate) async fn storage_in(
        &self,
        region: RegionId,
        access: Access,
    ) -> Result<&Storage, Refusal> {
        match (self.bucket(region), access) {
            (Some(bucket), Access::Read) => Ok(bucket.unchecked()),
            (Some(bucket), Access::Write) => bucket.checked(Scope::Files, access).await,
            (None, _) if self.can_access(region) => {
                self.shared.local_storage(self.zone, access).await
            }
            (None, _) => Err(not_found()),
        }
    }

    /// Returns the storage of the region that accepted the upload.
    pub(crate) async fn storage(&self) -> Result<&Storage, Refusal> {
        self.storage_in(self.id.region(), Access::Write).await
    }

    /// Returns the storage of this node's region.
    pub(crate) async fn own_storage(&self) -> Result<&Storage, Refusal> {
        self.storage_in(self.shared.context.node.region, Access::Write).await
    }
}

/// Returns the error used both for a file that does not exist and for one that the caller may not
/// read.
pub(crate) fn not_found() -> Refusal {
    Refusal::new(ErrorCode::NotFound, "no such media")
}

pub(crate) fn unavailable() -> Refusal {
    Refusal::new(ErrorCode::HomeUnavailable, "no region that stores the file responds; try again")
}

pub(crate) fn cutoff_ms(age_s: u32) -> u64 {
    tasks::clock::unix_ms().saturating_sub(u64::from(age_s) * 1000)
}
