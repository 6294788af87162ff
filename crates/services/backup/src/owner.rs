//! Decides whether a mesh may write to a destination.
//!
//! The first backup claims it. A restored copy of the owner takes it over with its own first backup,
//! and earlier incarnations are refused until they take it back. Claims are numbered and never overwritten, so
//! only one of two concurrent claimants succeeds.

use anyhow::{Context as _, ensure};
use compliance::backup_owner::{Claim, Identity, OWNERS};
use store::StoreError;
use wire::Era;

use crate::log::{self, Stream};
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
pub(crate) async fn is_owner(zone: &ZoneAccess, repository: &Repository) -> anyhow::Result<bool> {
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
        // Only a local mesh has a directory.
        if identity.era > Era(0) && options.directory.is_none() {
            Box::pin(check_move(zone, repository, options.supersede.as_deref())).await?;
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
    let manifests = manifest::all(repository).await?;
    let mut later = Vec::from_iter(manifests.iter().map(|manifest| manifest.writer));
    later.extend(repository.claim().await?.map(|claim| claim.owner));
    later.retain(|it| it.lineage == own.lineage && *it != own && it.era >= own.era);
    let Some(era) = later.iter().map(|it| it.era).max() else { return Ok(()) };
    ensure!(era < Era::MAX, "the destination has had too many owners: choose a new one");
    // No later restore may select the abandoned history, or take decisions from it.
    for manifest in manifests.iter().rev().filter(|it| later.contains(&it.writer)) {
        repository.delete_backup(&manifest.id).await?;
    }
    let is_abandoned =
        |stream: &Stream| later.iter().any(|it| it.incarnation == stream.incarnation);
    Box::pin(log::delete_streams(repository, is_abandoned)).await?;
    decisions::forget_foreign(zone, repository).await?;
    Ok(start_incarnation(zone, own.lineage, Era(era.0 + 1)).await?)
}

async fn newest_id(repository: &Repository) -> anyhow::Result<String> {
    Ok(repository.get(LATEST).await?.unwrap_or_default().escape_ascii().to_string())
}

/// Fails if the zone was restored from a stopped server that has run again since. A takeover
/// would lock out the only copy with the later changes. The restore of a running server's backup
/// has already warned of that loss.
async fn check_move(
    zone: &ZoneAccess,
    repository: &Repository,
    supersede: Option<&str>,
) -> anyhow::Result<()> {
    let manifests = manifest::all(repository).await?;
    let Some(newest) = manifests.last() else { return Ok(()) };
    let id = newest.id.as_str();
    if supersede == Some(id) || is_restored_whole(zone, repository, newest).await? {
        return Ok(());
    }
    for earlier in manifests.iter().filter(|it| it.writer == newest.writer) {
        ensure!(
            !status::origin(zone, &earlier.id).await?.is_some_and(|origin| origin.was_stopped),
            "the old server has run again after the state that was restored here, so its \
             destination was not taken over. Stop it and repeat the move into an empty target, or \
             pass `--supersede {id}` to `hearth backup create` to abandon its later changes"
        );
    }
    Ok(())
}

/// Fails if the owner has shipped changes since this zone was restored. Only the operator may give
/// those up, because they can include deletions.
pub(crate) async fn ensure_owner_has_ended(
    zone: &ZoneAccess,
    repository: &Repository,
) -> anyhow::Result<()> {
    let Some(stream) = Stream::all(repository).await?.pop() else { return Ok(()) };
    let Some(first) = status::first_unseen(zone, stream).await? else { return Ok(()) };
    if is_owner(zone, repository).await? {
        return Ok(());
    }
    let mut reader = log::Reader::open(repository, stream, first..u64::MAX).await?;
    while let Some(entry) = reader.next().await? {
        ensure!(
            entry.is_ok_and(|shipment| shipment.pages.is_empty()),
            "the old server went on after this one was restored, and {} has its later changes. \
             Stop both and restore again, or give those changes up with `hearth backup create`",
            repository.describe("")
        );
    }
    Ok(())
}

/// Returns whether the zone was restored from a backup and all shipments that follow it.
async fn is_restored_whole(
    zone: &ZoneAccess,
    repository: &Repository,
    manifest: &Manifest,
) -> anyhow::Result<bool> {
    let Some(origin) = status::origin(zone, &manifest.id).await? else { return Ok(false) };
    Ok(manifest.log_start().0.last_number(repository).await? < origin.next_shipment)
}

/// Returns a warning if the previous owner's newest backup is not the one that was restored here.
/// After a planned move, that shows that the old server has run again.
pub(crate) async fn left_behind(
    zone: &ZoneAccess,
    repository: &Repository,
    identity: Identity,
) -> anyhow::Result<Option<String>> {
    // Only a restore gives the zone and its identity the same era.
    if identity.era == Era(0) || identity.era != zone.era().await? {
        return Ok(None);
    }
    let newest = manifest::all(repository).await?.pop().filter(|it| it.writer != identity);
    let Some(newest) = newest else { return Ok(None) };
    let (id, is_restored) = (&newest.id, is_restored_whole(zone, repository, &newest).await?);
    Ok((!is_restored).then(|| {
        format!(
            "this mesh was not restored from the last state of the mesh that it replaces, which \
             follows backup {id}, and may lack changes of that one. Make sure that the old mesh is stopped"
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

/// Makes the zone a later incarnation than those up to an era.
pub(crate) async fn start_successor(
    zone: &ZoneAccess,
    lineage: u64,
    era: Era,
) -> anyhow::Result<()> {
    ensure!(era < Era::MAX, "the destination has had too many owners: choose a new one");
    Ok(start_incarnation(zone, lineage, Era(era.0 + 1)).await?)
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
