//! Decides whether a mesh may write to a destination.
//!
//! The first backup claims it. A restored copy of the owner takes it over with its own first backup,
//! and earlier incarnations are refused from then on. Claims are numbered and never overwritten, so
//! only one of two concurrent claimants succeeds.

use anyhow::{Context as _, ensure};
use compliance::backup_owner::{Identity, OWNERS};
use store::StoreError;
use wire::Era;

use crate::repository::Repository;
use crate::zone::{ZoneAccess, retry};
use crate::{manifest, status};

/// The reason why a destination rejects a mesh. Nothing was written to it.
#[derive(Debug, thiserror::Error)]
enum NotOwner {
    #[error("the destination belongs to another mesh: choose an empty one for this mesh")]
    Foreign,
    #[error(
        "this mesh was superseded: a restored copy has taken the destination over. If this mesh \
         is still in use, back it up to a new destination"
    )]
    Superseded,
}

/// Makes the zone the owner of a repository, and returns its identity.
pub(crate) async fn claim(zone: &ZoneAccess, repository: &Repository) -> anyhow::Result<Identity> {
    let manifests = manifest::all(repository).await?;
    let identity = identity(zone).await?;
    let claim = repository.claim().await?;
    // The manifests protect a destination whose claims were lost.
    let writers = manifests.iter().map(|manifest| manifest.writer);
    for earlier in writers.chain(claim.as_ref().map(|claim| claim.owner)) {
        may_follow(identity, earlier).with_context(|| repository.describe(""))?;
    }
    if claim.is_none() && manifests.is_empty() {
        check_other_zones(zone, repository).await?;
    }
    if claim.as_ref().is_none_or(|claim| claim.owner != identity) {
        if identity.era > Era(0) {
            status::record_takeover(zone, repository).await?;
        }
        let number = claim.map_or(1, |claim| claim.number + 1);
        repository.put_new(&format!("{OWNERS}/{number}"), identity.encode()).await?;
        confirm(repository, identity).await?;
    }
    Ok(identity)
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

fn may_follow(own: Identity, earlier: Identity) -> Result<(), NotOwner> {
    if own.lineage != earlier.lineage {
        return Err(NotOwner::Foreign);
    }
    if own == earlier || own.era > earlier.era { Ok(()) } else { Err(NotOwner::Superseded) }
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
        let allowed = own.ok_or(NotOwner::Foreign).and_then(|own| may_follow(own, claim.owner));
        allowed.with_context(|| other.describe(""))?;
    }
    Ok(())
}
