//! The conditions in the store that the [steps](topology::region_change) of a region change wait
//! for. Each function returns a description of the first obstacle, or `None` if there is none.

use std::sync::Arc;
use std::time::Duration;

use store::{Store, StoreError};
use tokio::time::{Instant, sleep};
use topology::{World, Zone};
use wire::{Durability, RegionId, ShardId};

use super::follower::{committed_slot, follower_slot};

const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Checks that no region other than `except` is failed over. The placement of such a region's
/// shards depends on the states of the others.
///
/// # Errors
/// Fails if the store is unavailable.
pub async fn failover_in_effect(
    store: &Arc<dyn Store>,
    world: &World,
    zone: &Zone,
    except: Option<RegionId>,
) -> Result<Option<String>, StoreError> {
    let failed_over = store.failed_over(zone.id).await?;
    let found = zone.regions.iter().find(|it| failed_over.contains(*it) && Some(**it) != except);
    let name = found.map(|region| world.region_name(*region));
    Ok(name.map(|name| format!("{name} is failed over (run `hearth region failback {name}`)")))
}

/// Checks that the region's followers reach everything that has been acknowledged so far.
///
/// # Errors
/// Fails if the store is unavailable.
pub async fn catch_up_pending(
    store: &Arc<dyn Store>,
    world: &World,
    zone: &Zone,
    region: RegionId,
) -> Result<Option<String>, StoreError> {
    let mut targets = Vec::new();
    for shard in single_region_shards(world, zone) {
        let lease = store.lease(shard).await?;
        if let Some(acting) = lease.acting.filter(|acting| acting.region != region) {
            let committed = committed_slot(store, shard, &lease.starts, acting.region).await?;
            targets.push((shard, lease.starts, committed));
        }
    }
    let deadline = Instant::now() + CATCH_UP_TIMEOUT;
    for (shard, starts, committed) in targets {
        while follower_slot(store, shard, &starts, region).await? < committed {
            if Instant::now() >= deadline {
                return Ok(Some(format!("the region is still replicating {shard}")));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
    failover_in_effect(store, world, zone, None).await
}

/// Checks that no single-region shard depends on the region's datacenter any more.
///
/// # Errors
/// Fails if the store is unavailable.
pub async fn handover_pending(
    store: &Arc<dyn Store>,
    world: &World,
    zone: &Zone,
    region: RegionId,
) -> Result<Option<String>, StoreError> {
    let shards = single_region_shards(world, zone);
    if !shards.is_empty() && !store.failed_over(zone.id).await?.contains(&region) {
        return Ok(Some(format!("the region is not failed over in zone {}", zone.name)));
    }
    for shard in shards {
        let lease = store.lease(shard).await?;
        if lease.acting.is_some_and(|acting| acting.region == region)
            || lease.owner.is_some_and(|owner| owner.region == region)
        {
            return Ok(Some(format!("the region still owns {shard}")));
        }
        if lease.forks.iter().any(|fork| fork.from == region) {
            return Ok(Some(format!(
                "changes of {shard} are still being salvaged from the region"
            )));
        }
    }
    Ok(None)
}

fn single_region_shards(world: &World, zone: &Zone) -> Vec<ShardId> {
    let mut shards = world.all_shards();
    shards.retain(|shard| shard.zone == zone.id && shard.durability == Durability::Region);
    shards
}
