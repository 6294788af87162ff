//! The record of a zone's last restore from a backup.
//!
//! It is kept in the lease row of a shard that does not exist, which every store replicates
//! throughout the zone and reads serially. The epoch gives the era, and the nonce holds
//! [`Restore::shared_until_ms`].

use conversation::shard::{FenceMode, Nonce};
use wire::{Durability, Era, NodeId, RegionId, Restore, ShardId, ZoneId};

use crate::contract::{Store, StoreError};

/// Returns the region that a lease row refers to. For the record, that is the caller's `own`.
pub fn region_of(key: ShardId, own: RegionId) -> RegionId {
    if key == shard(key.zone) { own } else { key.home }
}

fn shard(zone: ZoneId) -> ShardId {
    ShardId { zone, home: RegionId(0), durability: Durability::Region, n: u16::MAX }
}

/// Records a restore, unless the zone is already in that era or a later one. No core of the zone
/// may be running, because cores read the record only once.
///
/// # Errors
/// Fails if the store is unavailable. The call can be repeated.
pub async fn record(store: &dyn Store, zone: ZoneId, restore: Restore) -> Result<(), StoreError> {
    let owner: NodeId = "r1/core/1".parse().expect("the text is a node id");
    let nonce = Nonce(restore.shared_until_ms.map_or(0, u128::from));
    store.claim(shard(zone), restore.era.floor(), &owner, nonce, FenceMode::Read).await.map(drop)
}

/// Returns the last restore of a zone, or the default if there was none.
///
/// # Errors
/// Fails if the store is unavailable.
pub async fn last(store: &dyn Store, zone: ZoneId) -> Result<Restore, StoreError> {
    let lease = store.lease(shard(zone)).await?;
    let shared_until_ms = u64::try_from(lease.nonce.0).ok().filter(|ms| *ms > 0);
    Ok(Restore { era: Era::of(lease.epoch), shared_until_ms })
}
