//! Decides whether a mesh may write to a destination.
//!
//! The first backup claims it. A restored copy of the owner takes it over with its own first backup,
//! and earlier incarnations are refused until they take it back. Claims are numbered and never overwritten, so
//! only one of two concurrent claimants succeeds.

use anyhow::{Context as _, ensure};
use compliance::backup_owner::{Claim, Identity, OWNERS};
use store::StoreError;
use wire::Era;

use crate::manifest::Manifest;
use crate::options::CreateOptions;
use crate::repository::{LATEST, Repository};
use crate::zone::{ZoneAccess, retry};
use crate::{decisions, manifest, status};

/// The reason why a destination rejects a mesh. Nothing was written to it.
#[derive(Debug, thiserror::Error)]
pub enum NotOwner {
    #[error("the destination belongs to another mesh: choose an empty one for this mesh")]
    Foreign,
    #[error(
        "this mesh was superseded: a restored copy has taken the destination over. If that was a \
         drill, stop it, and take the destination back by running `hearth backup create` with \
         `--supersede {newest}`. If the copy has replaced this mesh, stop this one"
    )]
    Superseded { newest: String },
}

/// Returns whether the newest claim of a repository is that of the zone.
///
/// # Errors
/// Fails if the store or the repository cannot be read.
pub async fn is_owner(zone: &ZoneAccess, repository: &Repository) -> anyhow::Result<bool> {
    let identity = retry(|| Identity::read(&*zone.raw, &zone.zone)).await?;
    Ok(repository.claim().await?.is_some_and(|claim| Some(claim.owner) == identity))
}

/// Checks that a zone can be backed up to a repository, without claiming it.
///
/// # Errors
/// Fails if the repository belongs to another mesh, or is not writable.
pub async fn check_destination(zone: &ZoneAccess, repository: &Repository) -> anyhow::Result<()> {
    const PROBE: &str = "write-probe";
    Box::pin(check_owner(zone, repository)).await?;
    repository.put(PROBE, PROBE.into()).await?;
    repository.delete(PROBE).await
}

/// Returns the zone's identity and the current claim, if the zone may become the owner.
async fn check_owner(
    zone: &ZoneAccess,
    repository: &Repository,
) -> anyhow::Result<(Identity, Option<Claim>)> {
    let manifests = manifest::all(repository).await?;
    let identity = identity(zone).await?;
    let claim = repository.claim().await?;
    let newest = newest_id(repository).await?;
    // The manifests protect a destination whose claims were lost.
    let writers = manifests.iter().map(|manifest| manifest.writer);
    for earlier in writers.chain(claim.as_ref().map(|claim| claim.owner)) {
        may_follow(identity, earlier, &newest).with_context(|| repository.describe(""))?;
    }
    if claim.is_none() && manifests.is_empty() {
        check_other_zones(zone, repository).await?;
    }
    Ok((identity, claim))
}

/// Makes the zone the owner of a repository, and returns its identity.
pub(crate) async fn claim(
    zone: &ZoneAccess,
    repository: &Repository,
    options: &CreateOptions,
) -> anyhow::Result<Identity> {
    if options.supersede.as_ref() == Some(&newest_id(repository).await?) {
        Box::pin(take_back(zone, repository)).await?;
    }
    let (identity, claim) = Box::pin(check_owner(zone, repository)).await?;
    if claim.as_ref().is_none_or(|claim| claim.owner != identity) {
        if identity.era > Era(0) {
            // Only a local mesh has a directory.
            if options.directory.is_none() {
                Box::pin(check_move(zone, repository, options.supersede.as_deref())).await?;
            }
            status::record_takeover(zone, repository).await?;
        }
        let number = claim.map_or(1, |claim| claim.number + 1);
        repository.put_new(&format!("{OWNERS}/{number}"), identity.encode()).await?;
        confirm(repository, identity).await?;
    }
    Ok(identity)
}

/// Makes a superseded zone the latest incarnation of its lineage, as if it had just been restored.
async fn take_back(zone: &ZoneAccess, repository: &Repository) -> anyhow::Result<()> {
    let own = identity(zone).await?;
    let writers = manifest::all(repository).await?.into_iter().map(|manifest| manifest.writer);
    let later = writers
        .chain(repository.claim().await?.map(|claim| claim.owner))
        .filter(|it| it.lineage == own.lineage && *it != own && it.era >= own.era);
    let Some(era) = later.map(|it| it.era).max() else { return Ok(()) };
    ensure!(era < Era::MAX, "the destination has had too many owners: choose a new one");
    decisions::forget_restores_after(repository, zone.era().await?).await?;
    Ok(start_incarnation(zone, own.lineage, Era(era.0 + 1)).await?)
}

async fn newest_id(repository: &Repository) -> anyhow::Result<String> {
    Ok(repository.get(LATEST).await?.unwrap_or_default().escape_ascii().to_string())
}

/// Fails if the zone was restored from a stopped server that has made a backup since. A takeover
/// would lock out the only copy with the later changes. The restore of a running server's backup
/// has already warned of that loss.
async fn check_move(
    zone: &ZoneAccess,
    repository: &Repository,
    supersede: Option<&str>,
) -> anyhow::Result<()> {
    let mut manifests = manifest::all(repository).await?;
    let Some(newest) = manifests.pop() else { return Ok(()) };
    let id = newest.id.as_str();
    if supersede == Some(id) {
        return Ok(());
    }
    manifests.retain(|it| it.was_stopped && it.writer == newest.writer);
    for earlier in &manifests {
        ensure!(
            !status::is_restored_from(zone, &earlier.id).await?,
            "the old server has made backup {id} after the one that was restored here, so its \
             destination was not taken over. Stop it and repeat the move into an empty target, or \
             pass `--supersede {id}` to abandon its later changes"
        );
    }
    Ok(())
}

/// Returns whether the zone wrote the newest backup and holds the claim, and no other mesh has
/// written since. The older manifests were checked before that backup.
pub(crate) async fn is_unchanged_since(
    zone: &ZoneAccess,
    repository: &Repository,
    newest: &Manifest,
) -> anyhow::Result<bool> {
    let identity = identity(zone).await?;
    let claim = repository.claim().await?;
    // The IDs of one second are in random order.
    let second = newest.id.split_once('-').unwrap_or_default().0;
    let recent = manifest::since(repository, second).await?;
    Ok(newest.writer == identity
        && claim.is_some_and(|claim| claim.owner == identity)
        && recent.iter().all(|manifest| manifest.writer == identity))
}

/// Returns a warning if the previous owner's newest backup is not the one that was restored here.
/// After a planned move, that shows that the old server has run again.
pub(crate) async fn left_behind(
    zone: &ZoneAccess,
    repository: &Repository,
    identity: Identity,
) -> anyhow::Result<Option<String>> {
    if identity.era == Era(0) {
        return Ok(None);
    }
    let newest = manifest::all(repository).await?.pop().filter(|it| it.writer != identity);
    let Some(Manifest { id, .. }) = newest else { return Ok(None) };
    let is_restored = status::is_restored_from(zone, &id).await?;
    Ok((!is_restored).then(|| {
        format!(
            "this mesh was not restored from {id}, the last backup of the mesh that it replaces, \
             and may lack changes of that one. Make sure that the old mesh is stopped"
        )
    }))
}

/// Fails unless the repository still belongs to this identity.
pub(crate) async fn confirm(repository: &Repository, identity: Identity) -> anyhow::Result<()> {
    ensure!(
        repository.claim().await?.is_some_and(|claim| claim.owner == identity),
        "another mesh has taken over {} during this backup",
        repository.describe("")
    );
    Ok(())
}

/// Gives the zone a new identity, unless it has one in this era.
pub(crate) async fn start_incarnation(
    zone: &ZoneAccess,
    lineage: u64,
    era: Era,
) -> Result<(), StoreError> {
    let identity = Identity { lineage, incarnation: rand::random(), era };
    retry(|| identity.record(&*zone.raw, &zone.zone)).await
}

async fn identity(zone: &ZoneAccess) -> anyhow::Result<Identity> {
    start_incarnation(zone, rand::random(), Era(0)).await?;
    let identity = retry(|| Identity::read(&*zone.raw, &zone.zone)).await?;
    identity.context("the store did not record the zone's identity")
}

fn may_follow(own: Identity, earlier: Identity, newest: &str) -> Result<(), NotOwner> {
    if own.lineage != earlier.lineage {
        return Err(NotOwner::Foreign);
    }
    if own != earlier && own.era <= earlier.era {
        return Err(NotOwner::Superseded { newest: newest.to_owned() });
    }
    Ok(())
}

/// Keeps a mesh from adding a zone to another's destination, because a restore would combine them.
async fn check_other_zones(zone: &ZoneAccess, repository: &Repository) -> anyhow::Result<()> {
    for other in repository.siblings().await? {
        // The location may have unrelated directories that this user cannot read.
        let Ok(Some(claim)) = other.claim().await else { continue };
        let own = match zone.world.zone_by_name(&other.zone) {
            // Only a zone's regions can read its identity.
            Some(known) if !known.regions.contains(&zone.region) => continue,
            Some(known) => retry(|| Identity::read(&*zone.raw, known)).await?,
            None => None,
        };
        let newest = newest_id(&other).await?;
        let allowed =
            own.ok_or(NotOwner::Foreign).and_then(|own| may_follow(own, claim.owner, &newest));
        allowed.with_context(|| other.describe(""))?;
    }
    Ok(())
}
