//! Access to the objects of cold history. Nodes call this service in the region of a copy, so they
//! need no credentials for other regions. Commands that run outside the mesh open the storage.

use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use bytes::Bytes;
use cold_history::{Source, Target, catalogue, object};
use conversation::projection::ColdObjectRow;
use objects::Storage;
use service::{Call, Reply, ServiceClient, bad_request, read_body};
use store::Store;
use wire::command::Refusal;
use wire::service::CallHead;
use wire::{ErrorCode, RegionId, ZoneId};

use crate::Shared;
use crate::zone_scan::unreadable;

/// The sends of a conversation may be queued behind a request that waits this long for an object.
const NODE_PATIENCE: Duration = Duration::from_secs(2);
const COMMAND_PATIENCE: Duration = Duration::from_secs(120);
const COMMAND_CACHED_BYTES: usize = 64 << 20;

/// Adds cold history to the store of a core or worker, which need not run this service itself.
#[must_use]
pub fn through_mesh(
    store: Arc<dyn Store>,
    client: ServiceClient,
    cached_bytes: usize,
) -> Arc<dyn Store> {
    cold_history::layer(store, Arc::new(Regions(client)), NODE_PATIENCE, cached_bytes)
}

/// Adds the cold history of one zone to a store that has the zone's keys.
#[must_use]
pub fn through_storage(
    store: Arc<dyn Store>,
    zone: ZoneId,
    copies: Vec<Storage>,
) -> Arc<dyn Store> {
    let copies = copies.into_iter().map(|it| it.with_keys(store.zone_keys(zone))).collect();
    cold_history::layer(store, Arc::new(Opened(copies)), COMMAND_PATIENCE, COMMAND_CACHED_BYTES)
}

struct Opened(Vec<Storage>);

#[boxed_async]
impl Source for Opened {
    fn copies(&self, _zone: ZoneId) -> usize {
        self.0.len()
    }

    async fn get(&self, copy: usize, object: &ColdObjectRow) -> Result<Bytes, Refusal> {
        read(&self.0[copy], object).await
    }
}

async fn read(storage: &Storage, object: &ColdObjectRow) -> Result<Bytes, Refusal> {
    read_body(&mut storage.read(vec![object::key(object).into()]), object::BYTES_MAX).await
}

pub(super) struct Regions(pub(super) ServiceClient);

impl Regions {
    fn nearest_first(&self, zone: ZoneId) -> Vec<RegionId> {
        let regions = self.0.world.zone(zone).map(|zone| &zone.regions[..]).unwrap_or_default();
        self.0.world.nearest_first(self.0.region, regions)
    }

    #[boxed_async]
    async fn call(
        &self,
        region: RegionId,
        operation: &str,
        object: &ColdObjectRow,
        body: Bytes,
    ) -> Result<Bytes, Refusal> {
        // A call is routed and authorised by the zone of its tenant. The object's own tenant may
        // have been removed.
        let zone = object.conversation.shard.zone;
        let tenant = self.0.world.current_tenants().into_iter().find(|it| it.zone == zone);
        let tenant = tenant.ok_or_else(|| bad_request("the zone has no tenant"))?.id;
        let head = CallHead {
            region: Some(region),
            path: vec![serde_json::to_string(object).map_err(bad_request)?],
            ..CallHead::new("compliance", operation, tenant)
        };
        let mut reply = self.0.call(head, service::body(body)).await?;
        read_body(&mut reply.body, object::BYTES_MAX).await
    }
}

#[boxed_async]
impl Source for Regions {
    fn copies(&self, zone: ZoneId) -> usize {
        self.nearest_first(zone).len()
    }

    async fn get(&self, copy: usize, object: &ColdObjectRow) -> Result<Bytes, Refusal> {
        let region = self.nearest_first(object.conversation.shard.zone)[copy];
        self.call(region, "cold.get", object, Bytes::new()).await
    }
}

#[boxed_async]
impl Target for Regions {
    async fn put(
        &self,
        region: RegionId,
        object: &ColdObjectRow,
        bytes: Bytes,
    ) -> Result<(), Refusal> {
        self.call(region, "cold.put", object, bytes).await.map(drop)
    }

    async fn is_intact(&self, region: RegionId, object: &ColdObjectRow) -> Result<bool, Refusal> {
        let reply = self.call(region, "cold.check", object, Bytes::new()).await?;
        serde_json::from_slice(&reply).map_err(bad_request)
    }
}

/// Serves this region's copies to the cores and workers of their zone.
pub(crate) async fn call(shared: &Shared, mut call: Call) -> Result<Reply, Refusal> {
    let object: ColdObjectRow = serde_json::from_str(call.path(0)?).map_err(bad_request)?;
    let zone = object.conversation.shard.zone;
    if shared.context.world.zone_of(&call.head.tenant).is_none_or(|it| it.id != zone) {
        return Err(Refusal::new(ErrorCode::ResidencyDenied, "the object is in another zone"));
    }
    let storage = shared.archives.read(zone).await?.storage;
    match call.operation() {
        "cold.get" => Ok(Reply::stream(200, service::body(read(&storage, &object).await?))),
        "cold.check" => match read(&storage, &object).await {
            Err(refusal) if refusal.code == ErrorCode::HomeUnavailable => Err(refusal),
            found => {
                let is_intact = found.is_ok_and(|bytes| object::sha256(&bytes) == object.sha256);
                Ok(Reply::json(200, &is_intact))
            }
        },
        "cold.put" => {
            super::check_storage(shared, &call.head.tenant)?;
            let bytes = read_body(&mut call.body, object::BYTES_MAX).await?;
            super::folder::check(shared, zone)?;
            put(shared, &object, bytes).await?;
            Ok(Reply::empty())
        }
        _ => Err(call.unsupported()),
    }
}

/// Stores an object unless it is retired. The caller may have stalled while another purge attested
/// the erasure of its content.
#[boxed_async]
async fn put(shared: &Shared, object: &ColdObjectRow, bytes: Bytes) -> Result<(), Refusal> {
    let store = &shared.context.store;
    let archive = shared.archives.open(object.conversation.shard.zone).await?;
    let check = || async {
        if catalogue::was_retired(store, object).await.map_err(unreadable)? {
            return Err(Refusal::new(ErrorCode::Conflict, "another purge has replaced the object"));
        }
        Ok(())
    };
    super::fence::put(&archive.storage, &object::key(object), bytes, Box::pin(check())).await?;
    let checked = check().await;
    // The process may have been suspended for longer than a bucket's fence lasts.
    if checked.as_ref().is_err_and(|it| it.code == ErrorCode::Conflict) {
        let directory = object::directory(object.conversation);
        archive.delete_under(&format!("{directory}/{}", object::name(object))).await?;
    }
    checked
}
