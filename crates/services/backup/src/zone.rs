//! The source of a backup or the target of a restore.

use std::sync::Arc;
use std::time::Duration;

use conversation::log::{LogFrame, LogRow};
use encryption::ZoneKeys;
use kms::Kms;
use objects::{Path, Storage};
use store::{Bulk, Store, StoreError};
use topology::World;
use topology::world::Zone;
use wire::{Era, RegionId, ShardId};

pub(crate) const CONCURRENT_SHARDS_MAX: usize = 16;
const STORE_RETRIES: u32 = 5;
const FIRST_BACKOFF: Duration = Duration::from_millis(100);

/// The data of one zone, as seen from one of its regions.
pub struct ZoneAccess {
    pub world: Arc<World>,
    /// The founding record, with which the caller has compared the world.
    pub founding: topology::Founding,
    pub zone: Zone,
    pub region: RegionId,
    /// The store without the encryption layer.
    pub raw: Arc<dyn Store>,
    pub bulk: Arc<dyn Bulk>,
    pub kms: Kms,
    pub places: Vec<Place>,
    /// For each accessible region, the storage that contains `ledger/`.
    pub ledgers: Vec<Storage>,
}

/// The files of one service in one region.
pub struct Place {
    /// `REGION/SERVICE`. A folder can be restored into a bucket of the same name, and vice versa.
    pub name: String,
    /// The folder or bucket, without encryption keys.
    pub storage: Storage,
    /// The directories of the zone's tenants. Other zones may share the storage.
    pub prefixes: Vec<Path>,
}

impl ZoneAccess {
    pub(crate) fn shards(&self) -> Vec<ShardId> {
        self.world.all_shards().into_iter().filter(|shard| shard.zone == self.zone.id).collect()
    }

    pub(crate) async fn era(&self) -> Result<Era, StoreError> {
        Ok(retry(|| store::restore::last(&*self.raw, self.zone.id)).await?.era)
    }

    /// Returns the wrapped data keys of an encrypted zone.
    pub(crate) async fn key_record(&self) -> Result<Option<Vec<u8>>, StoreError> {
        if self.zone.is_encrypted { self.raw.key_record(self.zone.id).await } else { Ok(None) }
    }

    /// Returns the [revision](cold_history::catalogue::Revision) of the zone's cold history.
    pub(crate) async fn cold_revision(&self) -> Result<u64, StoreError> {
        let revision = compliance::cold::revision(&self.raw, &self.zone);
        retry(|| revision.read()).await
    }

    /// Adds the cold history in the places to a store that has the zone's keys.
    #[must_use]
    pub fn with_cold_history(&self, store: Arc<dyn Store>) -> Arc<dyn Store> {
        let directory = Path::from(cold_history::object::zone_directory(self.zone.id));
        let places = self.places.iter().filter(|place| place.prefixes.contains(&directory));
        let copies = places.map(|place| place.storage.clone()).collect();
        compliance::cold::through_storage(store, self.zone.id, copies)
    }

    /// Returns the store with the keys of this zone. Those of other zones must not be touched,
    /// because unlocking an empty zone creates its key.
    pub(crate) async fn unlocked(&self) -> anyhow::Result<Arc<dyn Store>> {
        let mut world = World::clone(&self.world);
        world.zones.retain(|zone| zone.id == self.zone.id);
        Ok(Box::pin(kms::unlock(self.raw.clone(), &world, self.region, &self.kms)).await?)
    }
}

/// Decodes log rows in their stored form.
pub(crate) async fn decode_frames(
    keys: Option<&ZoneKeys>,
    shard: ShardId,
    rows: &[LogRow],
) -> anyhow::Result<Vec<LogFrame>> {
    let mut rows = rows.to_vec();
    if let Some(keys) = keys {
        Box::pin(store::decrypt_frames(keys, shard, &mut rows)).await?;
    }
    Ok(rows.iter().map(LogFrame::from_row).collect::<Result<Vec<_>, _>>()?)
}

pub(crate) fn unreplicated_warning(world: &World, region: RegionId) -> String {
    let name = world.region_name(region);
    format!("single-region changes that {name} has not replicated yet are not included")
}

/// Retries an idempotent request, so that a brief outage does not end hours of copying.
pub(crate) async fn retry<T, F>(request: impl Fn() -> F) -> Result<T, StoreError>
where
    F: Future<Output = Result<T, StoreError>>,
{
    for attempt in 0..STORE_RETRIES {
        match request().await {
            Err(
                StoreError::Unavailable { .. }
                | StoreError::ScanFailed { .. }
                | StoreError::Unknown,
            ) => {
                tokio::time::sleep(FIRST_BACKOFF * (1 << attempt)).await;
            }
            result => return result,
        }
    }
    request().await
}
