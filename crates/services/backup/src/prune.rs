//! Deletes expired backups.

use std::time::Duration;

use crate::create::id_prefix;
use crate::manifest::{self, Backup};
use crate::progress::UNFINISHED_AGE_MAX;
use crate::repository::Repository;
use crate::segment::Check;

/// The outcome of [`prune`].
pub struct Pruned {
    pub deleted: Vec<String>,
    /// Set if an expired backup was kept.
    pub warning: Option<String>,
}

/// Deletes the chains whose full backup is older than `keep`, and the remains of interrupted
/// backups. The chain of the newest backup is always kept. So is that of the newest complete one,
/// unless `allow_incomplete` is set.
///
/// # Errors
/// Fails without deleting anything if a part of the newest backup is missing, or any backup has
/// another format.
pub async fn prune(
    repository: &Repository,
    keep: Duration,
    now: Duration,
    allow_incomplete: bool,
) -> anyhow::Result<Pruned> {
    // Backups that start after this listing are not considered.
    let mut ids = repository.ids().await?;
    let manifests = manifest::all(repository).await?;
    let newest = Backup::open(repository, None, Check::Sizes).await?;
    let before_ms = |age| u64::try_from(now.saturating_sub(age).as_millis()).unwrap_or(u64::MAX);
    let expired_ms = before_ms(keep).min(newest.manifest().base_ms);
    let abandoned = id_prefix(before_ms(UNFINISHED_AGE_MAX));
    let complete = manifests.iter().rfind(|manifest| manifest.missing.is_empty());
    let spared = complete.filter(|manifest| manifest.base_ms < expired_ms && !allow_incomplete);
    ids.retain(|id| match manifests.iter().find(|manifest| manifest.id == *id) {
        Some(manifest) => {
            manifest.base_ms < expired_ms && spared.is_none_or(|it| it.base_ms != manifest.base_ms)
        }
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
    let warning = spared.map(|manifest| {
        format!(
            "backup {} has expired and may contain erased data, but was kept because all later \
             ones are incomplete. To delete it, run `hearth backup prune --allow-incomplete`",
            manifest.id
        )
    });
    Ok(Pruned { deleted, warning })
}
