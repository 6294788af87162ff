//! Chooses how this core's terms confirm their ownership.
//!
//! A node without the `votes` feature cannot read the lease row of a voting term. Owners therefore
//! switch to votes only after a rolling upgrade, and switch back when such a node appears. This
//! affects only availability, because a claimant follows the mode in the lease row (V6).

use std::time::Duration;

use conversation::shard::{AckBy, Claimant, FenceMode, Lease, Nonce, Voters};
use topology::world::Fence;
use wire::version::Feature;
use wire::{Durability, NodeId, NodeRole, ShardId};

use super::OwnershipOptions;

/// Interval at which an owner checks the features of the other nodes.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Returns the claimant, which determines how its term acknowledges. A single-region shard uses the
/// timed lease if another region could take it over (R1). A multi-region shard uses the zone's
/// setting. Waits until the lease is registered (L4).
pub(super) async fn claimant(
    shared: &OwnershipOptions,
    shard: ShardId,
    observed: Option<&Lease>,
) -> Claimant {
    let mut untimed =
        Claimant::untimed(Nonce(rand::random()), shared.node.region, shard.durability);
    let is_switch = observed.is_none_or(|it| it.acting.is_some() && it.voters().is_none());
    if let Some(voters) = voters(shared, shard, is_switch) {
        untimed.fence_mode = FenceMode::Votes(voters);
    }
    let Some(mut lease) = shared.lease_renewers.for_zone(shard.zone) else { return untimed };
    let by_lease = shared.world.zone(shard.zone).is_some_and(|zone| zone.fence == Fence::Lease);
    if shard.durability == Durability::MultiRegion && !by_lease {
        // Older leases of this process, from when the zone had another setting, may have to be
        // revoked.
        return Claimant { incarnation: lease.borrow().incarnation, ..untimed };
    }
    // The channel closes only when the core stops.
    let incarnation = lease
        .wait_for(|lease| lease.incarnation.is_some())
        .await
        .map_or(None, |lease| lease.incarnation);
    Claimant { fence_mode: FenceMode::Lease, incarnation, ..untimed }
}

/// Returns whether a term should be replaced by one with another mode.
pub(super) fn is_outdated(shared: &OwnershipOptions, shard: ShardId, ack_by: AckBy) -> bool {
    let is_voting = matches!(ack_by, AckBy::Votes(_));
    voters(shared, shard, !is_voting).is_some() != is_voting
}

/// Resolves when [`is_outdated`] returns `true`.
pub(super) async fn wait_until_outdated(shared: &OwnershipOptions, shard: ShardId, ack_by: AckBy) {
    if configured_voters(shared, shard).is_none() {
        return std::future::pending().await;
    }
    while !is_outdated(shared, shard, ack_by) {
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Resolves when the desired `owner` is too old to claim the shard and no other core is switching
/// its mode. That happens if the owner of a voting term crashes and restarts with an older build.
pub(super) async fn wait_until_stranded(
    shared: &OwnershipOptions,
    shard: ShardId,
    owner: Option<&NodeId>,
) {
    let Some(owner) = configured_voters(shared, shard).and(owner) else {
        return std::future::pending().await;
    };
    let (mut was_old, mut is_claimable) = (false, false);
    loop {
        // The random delay usually lets one core finish before the next looks.
        tokio::time::sleep(CHECK_INTERVAL.mul_f64(rand::random_range(2.0..4.0))).await;
        let is_old = shared.mesh.lacks_feature(owner, Feature::Test);
        is_claimable &= is_old;
        if was_old
            && is_old
            && !is_claimable
            && let Ok(lease) = shared.store.lease(shard).await
        {
            if lease.voters().is_some() {
                return;
            }
            is_claimable = true;
        }
        was_old = is_old;
    }
}

fn configured_voters(shared: &OwnershipOptions, shard: ShardId) -> Option<Voters> {
    let zone = shared.world.zone(shard.zone)?;
    let is_wanted = zone.fence == Fence::Votes && shard.durability == Durability::MultiRegion;
    Voters::new(zone.active_regions()).filter(|_| is_wanted)
}

/// Returns the voters for a new term. A switch from another mode also needs a link to every core,
/// because the features of an unreachable node are unknown.
fn voters(shared: &OwnershipOptions, shard: ShardId, is_switch: bool) -> Option<Voters> {
    let voters = configured_voters(shared, shard)?;
    let mut nodes = shared.world.nodes();
    nodes.retain(|it| it.role != NodeRole::Edge && voters.regions().any(|id| id == it.region));
    if nodes.iter().any(|node| shared.mesh.lacks_feature(node, Feature::Test)) {
        return None;
    }
    nodes.retain(|node| is_switch && node.role == NodeRole::Core && *node != shared.node);
    nodes.iter().all(|core| shared.mesh.min_rtt(core).is_some()).then_some(voters)
}
