//! The founding record of a deployment. Every zone has a complete copy, so a node can compare its
//! world while other zones are unavailable.
//!
//! An error that may pass has a [`SchemaError`] as its cause.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use boxed_async::boxed_async;
use store_cql::Scylla;
use store_cql::schema::SchemaError;
use topology::{Founding, World};
use wire::{RegionId, TenantId, ZoneId};

use super::{StoredCopy, compare, encode, ensure_same_mesh, found};

/// All nodes write the same change at about the same time, so conditional writes often collide.
const ATTEMPTS: u32 = 8;
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// The record as a node in `region` sees it.
pub(crate) struct ClusterRecord<'a> {
    pub(crate) cluster: &'a Scylla,
    pub(crate) world: &'a World,
    pub(crate) region: RegionId,
}

/// The copy of each zone that responded, in the order of the zones.
type Copies = Vec<(ZoneId, Option<String>)>;

impl ClusterRecord<'_> {
    /// Compares the world with the record, and returns the record unless no node has started yet.
    /// Writes nothing.
    pub(crate) async fn check(&self) -> anyhow::Result<Option<Founding>> {
        Ok(Box::pin(self.read()).await?.1)
    }

    /// Like [`ClusterRecord::check`], and stores the world's additions. Without a record, it founds
    /// a new mesh, or continues the `restored` one.
    pub(crate) async fn save(&self, restored: Option<&Founding>) -> anyhow::Result<Founding> {
        self.update(restored, None).await
    }

    async fn update(
        &self,
        restored: Option<&Founding>,
        erased: Option<&TenantId>,
    ) -> anyhow::Result<Founding> {
        for attempt in 1..=ATTEMPTS {
            let (copies, stored) = Box::pin(self.read()).await?;
            let mut record = match stored.as_ref().or(restored) {
                Some(earlier) => earlier.extended(self.world),
                None => found(self.world)?,
            };
            if let Some(restored) = restored {
                ensure_same_mesh(&record, restored)?;
                for zone in &self.world.zones {
                    record.restore_tenants(restored, &zone.name);
                }
            }
            if let Some(tenant) = erased {
                record.mark_erased(self.world, tenant);
            }
            match Box::pin(self.write(&copies, stored.as_ref(), &record)).await {
                Ok(true) => return Ok(record),
                Err(error) if attempt == ATTEMPTS => {
                    return Err(error).context("cannot write the founding record");
                }
                Ok(false) | Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
        bail!("other nodes keep changing the founding record: give all of them the same world file")
    }

    async fn read(&self) -> anyhow::Result<(Copies, Option<Founding>)> {
        let (schema, mut copies, mut unavailable) = (self.cluster.schema(), Vec::new(), None);
        for zone in schema.founding_zones().await? {
            match schema.founding(zone).await {
                Ok(text) => copies.push((zone, text)),
                Err(error) if self.is_own(zone) => return Err(error.into()),
                Err(error) => unavailable = Some(error),
            }
        }
        let present = copies.iter().filter_map(|(zone, text)| {
            Some(StoredCopy { place: format!("zone {}", zone.0), text: text.clone()? })
        });
        match (compare(&present.collect::<Vec<_>>(), self.world)?, unavailable) {
            (None, Some(error)) => Err(error).context("cannot find the founding record"),
            (stored, _) => Ok((copies, stored)),
        }
    }

    /// Returns `false` if another node has changed a copy. The zones are written in order, so the
    /// first one decides between nodes that found a mesh concurrently.
    async fn write(
        &self,
        copies: &Copies,
        stored: Option<&Founding>,
        record: &Founding,
    ) -> Result<bool, SchemaError> {
        let text = encode(record);
        for (zone, observed) in copies.iter().filter(|(_, it)| it.as_ref() != Some(&text)) {
            // A copy that is only out of date can wait for a later start.
            let is_needed = stored.is_none_or(|stored| stored != record && self.is_own(*zone));
            match self.cluster.schema().swap_founding(*zone, observed.as_deref(), &text).await {
                Ok(true) => {}
                Ok(false) => return Ok(false),
                Err(error) if is_needed => return Err(error),
                Err(error) => tracing::warn!(%error, "cannot copy the founding record"),
            }
        }
        Ok(true)
    }

    fn is_own(&self, zone: ZoneId) -> bool {
        self.world.zones_of(self.region).any(|own| own.id == zone)
    }
}

/// Changes the record while a node runs.
pub(crate) struct Writer {
    pub(crate) cluster: Scylla,
    pub(crate) world: Arc<World>,
    pub(crate) region: RegionId,
}

#[boxed_async]
impl service::FoundingRecord for Writer {
    async fn mark_erased(&self, tenant: &TenantId) -> Result<(), String> {
        let record =
            ClusterRecord { cluster: &self.cluster, world: &self.world, region: self.region };
        record.update(None, Some(tenant)).await.map(drop).map_err(|error| format!("{error:#}"))
    }
}
