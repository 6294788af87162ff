//! Restores the backups of release 0.3.0 that left their rows to a snapshot of the database. It
//! becomes consistent when the logs from before it are replayed up to the cut.

use anyhow::ensure;
use futures_util::TryStreamExt as _;
use serde::{Deserialize, Serialize};
use store::{Store, StoreError};
use wire::ConversationId;

use crate::zone::{ZoneAccess, retry};

/// Lets a restore notice that the snapshot was not loaded, or that an older one was.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct DatabaseSnapshot {
    /// Some conversations, with their vers just before the snapshot.
    samples: Vec<(ConversationId, u64)>,
    /// The names of the places that had files.
    places: Vec<String>,
}

impl DatabaseSnapshot {
    pub(crate) async fn ensure_loaded(
        &self,
        unlocked: &dyn Store,
        name: &str,
    ) -> anyhow::Result<()> {
        for &(id, ver) in &self.samples {
            ensure!(
                head_ver(unlocked, id).await? >= ver && has_change(unlocked, id, ver).await?,
                "the conversation {id} lacks rows: load the database snapshot {name} of every server"
            );
        }
        Ok(())
    }

    pub(crate) async fn ensure_files_kept(&self, zone: &ZoneAccess) -> anyhow::Result<()> {
        let found = places_with_files(zone).await?;
        for place in &self.places {
            ensure!(
                found.contains(place),
                "the storage of {place} is empty, and this backup has no files: keep the buckets"
            );
        }
        Ok(())
    }
}

async fn head_ver(store: &dyn Store, id: ConversationId) -> Result<u64, StoreError> {
    Ok(retry(|| store.outline(id)).await?.head.map_or(0, |head| head.head_ver))
}

/// Changes are in another table than heads.
async fn has_change(store: &dyn Store, id: ConversationId, ver: u64) -> Result<bool, StoreError> {
    Ok(!retry(|| store.change_entries(id, ver - 1, 1)).await?.is_empty())
}

async fn places_with_files(zone: &ZoneAccess) -> anyhow::Result<Vec<String>> {
    let mut names = Vec::new();
    for place in &zone.places {
        for prefix in &place.prefixes {
            if place.storage.objects.list(Some(prefix)).try_next().await?.is_some() {
                names.push(place.name.clone());
                break;
            }
        }
    }
    Ok(names)
}
