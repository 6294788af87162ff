//! What calls, consumer and sweeper share, and their handle on one file.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, PoisonError};

use limits::KeyedSemaphore;
use service::{Site, Table};
use tokio::sync::{OnceCell, Semaphore};
use wire::command::Refusal;
use wire::{ErrorCode, RegionId, TenantId, ZoneId};

use crate::allowance::Allowances;
use crate::config::Config;
use crate::id::MediaId;
use crate::record::Record;
use crate::storage::{Keys, Storage, open_buckets};

/// Files of one tenant that a node checks at once.
const CHECKS_PER_TENANT: usize = 4;
/// Images that a node holds in memory at once.
const IMAGES_MAX: usize = 2;

pub(crate) struct Shared {
    pub(crate) site: Site,
    pub(crate) config: Config,
    buckets: HashMap<(ZoneId, RegionId), Storage>,
    /// Made on first use.
    folder: OnceCell<Storage>,
    /// Each tenant has its own, so a slow scan holds up no other tenant.
    lanes: Mutex<HashMap<TenantId, Arc<Lane>>>,
    pub(crate) images: Arc<Semaphore>,
}

/// The checks and transfers of one tenant on this node.
pub(crate) struct Lane {
    pub(crate) running: Semaphore,
    /// Running or waiting.
    pub(crate) queued: Mutex<HashSet<MediaId>>,
    /// By the holder of the ticket.
    pub(crate) transfers: KeyedSemaphore<String>,
    pub(crate) allowances: Mutex<Allowances>,
}

impl Default for Lane {
    fn default() -> Self {
        Self {
            running: Semaphore::new(CHECKS_PER_TENANT),
            queued: Mutex::default(),
            transfers: KeyedSemaphore::default(),
            allowances: Mutex::default(),
        }
    }
}

impl Shared {
    pub(crate) fn new(site: Site, config: Config) -> Result<Self, String> {
        config.check(&site.world)?;
        let buckets = open_buckets(&site, &config.buckets)?;
        let lanes = Mutex::default();
        let images = Arc::new(Semaphore::new(IMAGES_MAX));
        Ok(Self { site, config, buckets, folder: OnceCell::new(), lanes, images })
    }

    /// Every path to a file passes here, so no file rests outside its tenant's zone.
    pub(crate) fn file(self: &Arc<Self>, tenant: &TenantId, id: &str) -> Result<File, Refusal> {
        let id = MediaId::parse(id).ok_or_else(not_found)?;
        let zone = self.site.world.zone_of(tenant).filter(|it| it.regions.contains(&id.region()));
        let zone = zone.ok_or_else(not_found)?.id;
        let mut lanes = self.lanes.lock().unwrap_or_else(PoisonError::into_inner);
        let lane = lanes.entry(tenant.clone()).or_default().clone();
        let keys = Keys::new(tenant, id);
        Ok(File { shared: self.clone(), tenant: tenant.clone(), zone, id, keys, lane })
    }

    /// The storage of this region for a zone. None: nothing was ever uploaded.
    pub(crate) async fn used_storage(&self, zone: ZoneId) -> Result<Option<&Storage>, Refusal> {
        match self.buckets.get(&(zone, self.site.node.region)) {
            None if self.site.dir.join("media").exists() => self.folder().await.map(Some),
            bucket => Ok(bucket),
        }
    }

    async fn folder(&self) -> Result<&Storage, Refusal> {
        self.folder.get_or_try_init(|| Storage::folder(self.site.dir.join("media"))).await
    }
}

/// One file of one tenant. It may not exist.
#[derive(Clone)]
pub(crate) struct File {
    pub(crate) shared: Arc<Shared>,
    pub(crate) tenant: TenantId,
    pub(crate) zone: ZoneId,
    pub(crate) id: MediaId,
    pub(crate) keys: Keys,
    pub(crate) lane: Arc<Lane>,
}

impl File {
    pub(crate) fn table(&self) -> Table {
        self.shared.site.table(&self.tenant, &self.id.table())
    }

    pub(crate) async fn record(&self) -> Result<Option<Record>, Refusal> {
        self.table().get(&self.id.to_string()).await
    }

    /// Changes the record atomically and returns it. None: there is no record.
    pub(crate) async fn change(
        &self,
        change: impl Fn(&mut Record) -> Result<(), Refusal> + Send + Sync,
    ) -> Result<Option<Record>, Refusal> {
        let apply = |mut record: Option<Record>| {
            record.as_mut().map(&change).transpose()?;
            Ok(record)
        };
        self.table().update(&self.id.to_string(), apply).await
    }

    pub(crate) fn bucket(&self) -> Option<&Storage> {
        self.shared.buckets.get(&(self.zone, self.id.region()))
    }

    /// The only region that reaches the bytes. None: a bucket holds them.
    pub(crate) fn folder_region(&self) -> Option<RegionId> {
        self.bucket().is_none().then(|| self.id.region())
    }

    /// Whether this node reaches the bytes.
    pub(crate) fn is_reachable(&self) -> bool {
        self.folder_region().is_none_or(|region| region == self.shared.site.node.region)
    }

    pub(crate) async fn storage(&self) -> Result<&Storage, Refusal> {
        match self.bucket() {
            Some(bucket) => Ok(bucket),
            None if self.is_reachable() => self.shared.folder().await,
            None => Err(not_found()),
        }
    }
}

/// The same for a file that does not exist and one that the caller may not read.
pub(crate) fn not_found() -> Refusal {
    Refusal::new(ErrorCode::NotFound, "no such media")
}

pub(crate) fn random_hex() -> String {
    format!("{:032x}", rand::random::<u128>())
}
