//! The last restore of each zone, which decides the era of this core's claims.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use store::Store;
use tokio::sync::OnceCell;
use topology::World;
use wire::{RegionId, Restore, ZoneId};

const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Reads each zone's record once, because a zone is restored only while its cores are stopped.
#[derive(Clone)]
pub(crate) struct Restores(Arc<HashMap<ZoneId, OnceCell<Restore>>>);

impl Restores {
    pub(crate) fn new(world: &World, region: RegionId) -> Self {
        Self(Arc::new(world.zones_of(region).map(|zone| (zone.id, OnceCell::new())).collect()))
    }

    /// Retries for as long as the store is unavailable, as a claim does.
    pub(crate) async fn load(&self, store: &dyn Store, zone: ZoneId) -> Restore {
        let read = || async move {
            loop {
                match store::restore::last(store, zone).await {
                    Ok(restore) => return restore,
                    Err(error) => {
                        tracing::debug!(%error, "failed to read the zone's era, retrying")
                    }
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
        };
        *self.0[&zone].get_or_init(read).await
    }

    pub(crate) fn loaded(&self, zone: ZoneId) -> Restore {
        *self.0[&zone].get().expect("the record is loaded before every claim")
    }
}
