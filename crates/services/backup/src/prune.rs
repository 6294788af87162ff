//! Deletes expired backups.

use std::time::Duration;

use crate::manifest::{self, Backup, id_prefix};
use crate::progress::UNFINISHED_AGE_MAX;
use crate::repository::Repository;
use crate::segment::Check;

/// The outcome of [`prune`].
pub struct Pruned {
    pub deleted: Vec<String>,
    /// Set if the last complete backup was deleted, or will be unless a complete one follows.
    pub warning: Option<String>,
}

/// Returns whether a backup started at least `keep` ago, without reading any manifest.
///
/// # Errors
/// Fails if the repository cannot be listed.
pub async fn has_expired(
    repository: &Repository,
    keep: Duration,
    now: Duration,
) -> anyhow::Result<bool> {
    let expired = id_prefix(now.saturating_sub(keep).as_secs() * 1000);
    let ids = repository.ids().await?;
    Ok(ids.iter().filter_map(|id| id.split_once('-')).any(|(time, _)| time <= expired.as_str()))
}

/// Deletes the chains whose full backup is older than `keep`, and the remains of interrupted
/// backups. The chain of the newest backup is always kept.
///
/// # Errors
/// Fails without deleting anything if a part of the newest backup is missing, or any backup has
/// another format.
pub async fn prune(
    repository: &Repository,
    keep: Duration,
    now: Duration,
) -> anyhow::Result<Pruned> {
    // Backups that start after this listing are not considered.
    let mut ids = repository.ids().await?;
    let manifests = manifest::all(repository).await?;
    let newest = Backup::open(repository, None, Check::Sizes).await?;
    let before_ms = |age| u64::try_from(now.saturating_sub(age).as_millis()).unwrap_or(u64::MAX);
    let expired_ms = before_ms(keep).min(newest.manifest().base_ms);
    let abandoned = id_prefix(before_ms(UNFINISHED_AGE_MAX));
    ids.retain(|id| match manifests.iter().find(|manifest| manifest.id == *id) {
        Some(manifest) => manifest.base_ms < expired_ms,
        // Other directories were not created by a backup.
        None => {
            id.get(15..17) == Some("Z-")
                && *id < abandoned
                && newest.chain.iter().all(|manifest| manifest.id != *id)
        }
    });
    let kept: Vec<_> = manifests.iter().filter(|manifest| !ids.contains(&manifest.id)).collect();
    ids.retain(|id| !kept.iter().any(|manifest| manifest.continues(id)));
    let mut deleted = Vec::new();
    // Newest first, so that an interruption leaves no backup without its parent.
    for id in ids.into_iter().rev() {
        let is_known = manifests.iter().any(|manifest| manifest.id == id);
        // A backup with a damaged manifest gets the full period.
        if is_known
            || id < id_prefix(expired_ms)
            || repository.size(&manifest::key(&id)).await?.is_none()
        {
            repository.delete_backup(&id).await?;
            deleted.push(id);
        }
    }
    repository.destroy_deleted_backups().await?;
    // Attestations promise the end of every backup, so not even this one is kept.
    let complete = manifests.iter().rfind(|manifest| manifest.missing.is_empty());
    let warning = complete.filter(|_| !newest.manifest().missing.is_empty()).map(|manifest| {
        let id = &manifest.id;
        if deleted.contains(id) {
            return format!("the last complete backup, {id}, has expired and was deleted");
        }
        let seconds = (manifest.base_ms / 1000).saturating_add(keep.as_secs());
        let time = jiff::Timestamp::from_second(seconds.cast_signed()).unwrap_or_default();
        format!("the last complete backup, {id}, expires at {time}: recover what is missing first")
    });
    Ok(Pruned { deleted, warning })
}
