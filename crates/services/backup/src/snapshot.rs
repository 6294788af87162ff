//! Leaves the rows of a full backup to a snapshot of the database, for a zone that is too large
//! for one node to scan.
//!
//! The snapshots of a running cluster share no moment in time. Like the scan that they replace,
//! they become consistent when the logs from before them are replayed up to the cut.

use std::collections::BTreeMap;
use std::process::Stdio;

use anyhow::{Context as _, ensure};
use futures_util::TryStreamExt as _;
use serde::{Deserialize, Serialize};
use store::{Store, StoreError};
use wire::ConversationId;

use crate::zone::{ZoneAccess, retry};

const SAMPLES_PER_CLASS_MAX: usize = 256;

/// Lets a restore notice that the snapshot was not loaded, or that an older one was.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct DatabaseSnapshot {
    /// Some conversations, with their vers just before the snapshot.
    samples: Vec<(ConversationId, u64)>,
    /// The names of the places that had files.
    places: Vec<String>,
}

impl DatabaseSnapshot {
    /// Runs the operator's shell command, with the backup's ID in `HEARTH_BACKUP_ID`.
    pub(crate) async fn take(
        zone: &ZoneAccess,
        unlocked: &dyn Store,
        command: &str,
        id: &str,
    ) -> anyhow::Result<Self> {
        ensure!(
            zone.cold_revision().await? == 0,
            "a database snapshot cannot restore cold history, whose objects a later purge replaces"
        );
        let classes = BTreeMap::from_iter(zone.shards().into_iter().map(|it| (it.durability, it)));
        let mut samples = Vec::new();
        for like in classes.into_values() {
            let (ids, _) = retry(|| unlocked.zone_conversations(like, None)).await?;
            for id in ids.into_iter().take(SAMPLES_PER_CLASS_MAX) {
                let ver = head_ver(unlocked, id).await?;
                if ver > 0 && has_change(unlocked, id, ver).await? {
                    samples.push((id, ver));
                }
            }
        }
        let places = places_with_files(zone).await?;
        let mut shell = tokio::process::Command::new("sh");
        shell.args(["-c", command]).env("HEARTH_BACKUP_ID", id).kill_on_drop(true);
        // Standard output belongs to the backup's summary.
        shell.stdin(Stdio::null()).stdout(std::io::stderr());
        let status = shell.status().await.context("cannot run the snapshot command")?;
        ensure!(status.success(), "the snapshot command failed with {status}");
        Ok(Self { samples, places })
    }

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
