//! Chooses how this core's terms confirm their ownership.
//!
//! Cores may disagree while an operator changes a zone's `fence`. That is safe, because a claimant
//! ends the previous term according to the mode in the lease row (V6, L7).

use conversation::shard::{Claimant, FenceMode, Nonce, Voters};
use topology::world::Fence;
use wire::{Durability, ShardId};

use super::OwnershipOptions;

/// Returns the claimant, which determines how its term acknowledges. A multi-region shard uses the
/// zone's setting. A single-region shard uses the timed lease if another region could take it over
/// (R1), and waits until the lease is registered (L4).
pub(super) async fn claimant(shared: &OwnershipOptions, shard: ShardId) -> Claimant {
    let untimed = Claimant::untimed(Nonce(rand::random()), shared.node.region, shard.durability);
    if shard.durability == Durability::MultiRegion {
        let zone = shared.world.zone(shard.zone).filter(|zone| zone.fence == Fence::Votes);
        let voters = zone.and_then(|zone| Voters::new(zone.active_regions()));
        let fence_mode = voters.map_or(FenceMode::Read, FenceMode::Votes);
        return Claimant { fence_mode, ..untimed };
    }
    let Some(mut lease) = shared.lease_renewers.for_zone(shard.zone) else { return untimed };
    // The channel closes only when the core stops.
    let incarnation = lease
        .wait_for(|lease| lease.incarnation.is_some())
        .await
        .map_or(None, |lease| lease.incarnation);
    Claimant { fence_mode: FenceMode::Lease, incarnation, ..untimed }
}
