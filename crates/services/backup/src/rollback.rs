//! Compares a store with its backup destinations, which show that it is an older copy even if its
//! whole machine was rolled back.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use compliance::backup_owner::Identity;
use compliance::ledger_mirror;
use wire::{Era, Restore};

use crate::decisions::{self, Decisions};
use crate::manifest::Backup;
use crate::repository::{Location, Repository};
use crate::zone::{ZoneAccess, retry};
use crate::{cut, fork, log, status};

/// The relation of a store to a destination that its ledger lists.
pub enum Comparison {
    Current,
    Behind(Box<Rollback>),
    /// Another copy of the mesh writes to the destination, and this one does not.
    Foreign,
}

/// A destination that a ledger lists.
pub struct Destination {
    /// Ends with the zone's directory.
    pub url: String,
    /// The keys of its registrations.
    pub keys: BTreeSet<String>,
}

/// The evidence that a store is older than a destination.
pub struct Rollback {
    /// Describes what the store lacks, and names the destination.
    pub missing: String,
    repository: Repository,
    owner: Identity,
    /// The era and time of the owner's newest intact manifest, if it has one.
    era: Era,
    backup_ms: u64,
}

impl Rollback {
    /// Copies the destination's decisions into the ledgers, and records its era so that the next one
    /// exceeds it. The caller must then start that era. No node may be running.
    ///
    /// # Errors
    /// Fails if the mirror is damaged. The call can be repeated.
    pub async fn catch_up(&self, zone: &ZoneAccess) -> anyhow::Result<()> {
        let Self { ref repository, owner, era, backup_ms, .. } = *self;
        retry(|| owner.record(&*zone.raw, &zone.zone)).await?;
        if era > zone.era().await? {
            // It is unknown how much history that era shares with this copy.
            let restore = Restore { era, shared_until_ms: Some(1) };
            retry(|| store::restore::record(&*zone.raw, zone.zone.id, restore)).await?;
        }
        // An erasure must not arrive without the holds that preceded it.
        Box::pin(Decisions::read(zone, repository, backup_ms, None))
            .await?
            .write_ledgers(zone)
            .await?;
        fork::write_erasures(zone, fork::read_erasures(repository).await?).await
    }
}

/// Returns the destinations in a zone's ledgers.
///
/// # Errors
/// Fails if a ledger cannot be read.
pub async fn destinations(zone: &ZoneAccess) -> anyhow::Result<Vec<Destination>> {
    let mut found = BTreeMap::<String, BTreeSet<String>>::new();
    for ledger in &zone.ledgers {
        for object in ledger.list(&ledger_mirror::registry(zone.zone.id).into()).await? {
            let key = String::from(object.location);
            let url = decisions::get(ledger, &key).await?;
            found.entry(String::from_utf8_lossy(&url).into_owned()).or_default().insert(key);
        }
    }
    Ok(found.into_iter().map(|(url, keys)| Destination { url, keys }).collect())
}

/// Checks whether this mesh has written more to a destination than its store shows.
/// For `copy`, see [`ledger_mirror::registration_prefix`].
///
/// # Errors
/// Fails if the destination cannot be read. Its backups may be damaged.
pub async fn compare(
    zone: &ZoneAccess,
    Destination { url, keys }: &Destination,
    copy: u64,
) -> anyhow::Result<Comparison> {
    let location = url.strip_suffix(&format!("/{}/", zone.zone.name)).unwrap_or(url);
    let root = Location::of_url(location)?.root(&zone.kms.egress, zone.zone.id).await?;
    let repository = root.of_zone(&zone.zone.name);
    let Some(owner) = repository.claim().await?.map(|claim| claim.owner) else {
        anyhow::bail!("it has no owner, so it may have been emptied or unmounted");
    };
    // A copy from before the first backup has no identity yet.
    let identity = retry(|| Identity::read(&*zone.raw, &zone.zone)).await?;
    // A restored mesh takes the destination over with its first backup.
    if identity.is_some_and(|own| own.lineage == owner.lineage && own.era > owner.era) {
        return Ok(Comparison::Current);
    }
    let prefix = ledger_mirror::registration_prefix(zone.zone.id, owner, copy);
    if identity.is_some_and(|own| own != owner) || !keys.iter().any(|key| key.starts_with(&prefix))
    {
        return Ok(Comparison::Foreign);
    }
    let newest = Backup::newest_unverified(&repository, owner).await?;
    let manifest = newest.as_ref().map(Backup::manifest);
    let (era, backup_ms) = manifest.map_or((owner.era, 0), |it| (it.era, it.as_of_ms()));
    let missing = if let Some(newest) = &newest
        && (identity.is_none() || Box::pin(lacks_backup(zone, newest)).await?)
    {
        format!("changes of backup {} in {url}", newest.manifest().id)
    } else if Box::pin(log::lacks_shipped(zone, &repository, owner)).await? {
        format!("changes that have reached {url}")
    } else {
        return Ok(Comparison::Current);
    };
    let rollback = Rollback { missing, repository, owner, era, backup_ms };
    Ok(Comparison::Behind(Box::new(rollback)))
}

async fn lacks_backup(zone: &ZoneAccess, backup: &Backup) -> anyhow::Result<bool> {
    let (era, backup_era) = (zone.era().await?, backup.manifest().era);
    Ok(era < backup_era || (era == backup_era && !has_frames_of(zone, backup).await?))
}

pub(crate) async fn has_frames_of(zone: &ZoneAccess, backup: &Backup) -> anyhow::Result<bool> {
    if status::is_source_of(zone, backup).await? {
        return Ok(true);
    }
    // The store also lacks the record of a backup that was interrupted at its end, or made from a copy.
    let Ok(state) = backup.state().await else { return Ok(true) };
    let unlocked = zone.unlocked().await?;
    let (_, cuts) = Box::pin(cut::find(zone, &unlocked)).await?;
    let ends: HashMap<_, _> = cuts.iter().map(|cut| (cut.shard, cut.end.slot.0)).collect();
    Ok(state.shards.iter().all(|it| it.end.slot.0 <= ends.get(&it.shard).copied().unwrap_or(0)))
}
