//! Deletes expired backups.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use compliance::clock::{Clock, Jump};
use serde::{Deserialize, Serialize};

use crate::log;
use crate::manifest::{self, Backup, Manifest};
use crate::progress::UNFINISHED_AGE_MAX;
use crate::repository::{BACKUPS, Repository};
use crate::segment::Check;

/// The object that holds [`Ages::seen_ms`].
const SEEN: &str = "future-dates";
/// The object that holds the [`LastReading`].
const LAST_READING: &str = "last-prune";

/// The outcome of [`prune`].
pub struct Pruned {
    pub deleted: Vec<String>,
    /// The number of chains that have expired only by time that the clock has skipped.
    pub held_back: usize,
    /// Set if the last complete backup was deleted, or will be unless a complete one follows.
    pub warning: Option<String>,
}

/// The clock of the last command that pruned without the zone's store.
#[derive(Serialize, Deserialize)]
struct LastReading {
    /// The backup that was the newest. A later one has a better record.
    backup_id: String,
    jumps: Vec<Jump>,
    now_ms: u64,
}

/// Reads this machine's clock, and compares it with that of the newest backup or the last call.
///
/// # Errors
/// Fails if a part of the newest backup is missing.
pub async fn clock_without_store(repository: &Repository) -> anyhow::Result<Clock> {
    let newest = Backup::open(repository, None, Check::Sizes).await?;
    let Manifest { id, jumps, created_ms, .. } = newest.manifest();
    let stored = repository.get(LAST_READING).await?.unwrap_or_default();
    let last = serde_json::from_slice::<LastReading>(&stored).ok().filter(|it| it.backup_id == *id);
    let (jumps, last_ms) = last.map_or((jumps.clone(), *created_ms), |it| (it.jumps, it.now_ms));
    let clock = Clock::after(jumps, last_ms, tasks::clock::unix_ms());
    let reading = LastReading {
        backup_id: id.clone(),
        jumps: clock.jumps().to_vec(),
        now_ms: clock.now_ms(),
    };
    // A full destination must still be pruned.
    _ = repository.put(LAST_READING, serde_json::to_vec(&reading)?.into()).await;
    Ok(clock)
}

/// The ages of a repository's backups, by their IDs.
struct Ages<'a> {
    clock: &'a Clock,
    /// When each backup with a future date was first seen. It is at least that old.
    seen_ms: BTreeMap<String, u64>,
}

impl<'a> Ages<'a> {
    /// Also returns whether a future date is new.
    async fn read(
        repository: &Repository,
        ids: &[String],
        clock: &'a Clock,
    ) -> anyhow::Result<(Self, bool)> {
        let stored = repository.get(SEEN).await?.unwrap_or_default();
        let mut seen_ms: BTreeMap<_, _> = serde_json::from_slice(&stored).unwrap_or_default();
        seen_ms.retain(|id, _| ids.contains(id));
        let known = seen_ms.len();
        for id in ids {
            if started_ms(id).is_some_and(|ms| clock.is_future(ms)) && !clock.is_behind() {
                seen_ms.entry(id.clone()).or_insert(clock.now_ms());
            }
        }
        let has_new = seen_ms.len() > known;
        Ok((Self { clock, seen_ms }, has_new))
    }

    fn since_seen(&self, id: &str) -> Option<Duration> {
        self.seen_ms.get(id).map(|ms| self.clock.age(*ms))
    }

    /// Returns `None` for a directory that no backup has created.
    fn of(&self, id: &str) -> Option<Duration> {
        started_ms(id).map(|ms| self.clock.age(ms)).max(self.since_seen(id))
    }
}

fn started_ms(id: &str) -> Option<u64> {
    let end_ms = manifest::started_ms(id);
    (end_ms != u64::MAX && id.get(15..17) == Some("Z-")).then(|| end_ms - 999)
}

/// Returns whether [`prune`] may have work, without reading any manifest.
///
/// # Errors
/// Fails if the repository cannot be listed.
pub async fn has_expired(
    repository: &Repository,
    keep: Duration,
    clock: &Clock,
) -> anyhow::Result<bool> {
    let ids = repository.ids().await?;
    let (ages, has_new) = Ages::read(repository, &ids, clock).await?;
    Ok(has_new || ids.iter().any(|id| ages.of(id) >= Some(keep)))
}

/// Deletes the chains whose full backup is older than `keep`, the shipped log before the others, and
/// the remains of interrupted backups. The chain of the newest backup is always kept.
///
/// # Errors
/// Fails without deleting anything if a part of the newest backup is missing, or any backup has
/// another format.
pub async fn prune(
    repository: &Repository,
    keep: Duration,
    clock: &Clock,
) -> anyhow::Result<Pruned> {
    // Backups that start after this listing are not considered.
    let mut ids = repository.ids().await?;
    let manifests = manifest::all(repository).await?;
    let newest = Backup::open(repository, None, Check::Sizes).await?;
    let (ages, has_new) = Ages::read(repository, &ids, clock).await?;
    let newest_ms = newest.manifest().base_ms;
    let is_expired = |&Manifest { ref id, base_ms, ref parent, .. }: &Manifest| {
        (base_ms < newest_ms && clock.age(base_ms) > keep)
            || (base_ms != newest_ms && parent.is_none() && ages.since_seen(id) > Some(keep))
    };
    let expired: BTreeSet<_> =
        manifests.iter().filter(|it| is_expired(it)).map(|it| it.base_ms).collect();
    ids.retain(|id| match manifests.iter().find(|manifest| manifest.id == *id) {
        Some(manifest) => expired.contains(&manifest.base_ms),
        None => {
            ages.of(id) > Some(UNFINISHED_AGE_MAX)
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
        let is_earlier = id < manifest::id_prefix(newest_ms) || ages.since_seen(&id).is_some();
        if is_known
            || (is_earlier && ages.of(&id) > Some(keep))
            || repository.size(&manifest::key(&id)).await?.is_none()
        {
            repository.delete_backup(&id).await?;
            deleted.push(id);
        }
    }
    repository.destroy_deleted(BACKUPS).await?;
    let oldest = kept.iter().map(|it| it.log_start()).fold(newest.manifest().log_start(), Ord::min);
    Box::pin(log::prune(repository, oldest.0, oldest.1)).await?;
    // This follows the deletions, because the destination may have been full.
    if has_new {
        repository.put(SEEN, serde_json::to_vec(&ages.seen_ms)?.into()).await?;
    }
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
    let is_held_back = |it: &&Manifest| {
        let wall_age = Duration::from_millis(clock.now_ms().saturating_sub(it.base_ms));
        it.parent.is_none()
            && it.base_ms < newest_ms
            && wall_age > keep
            && !expired.contains(&it.base_ms)
    };
    Ok(Pruned { deleted, held_back: manifests.iter().filter(is_held_back).count(), warning })
}
