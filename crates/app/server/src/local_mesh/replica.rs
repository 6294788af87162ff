//! Reports the health of each region's store replica in `region status`, `/readyz` and metrics.

use admin::console::Replicas;
use control_api::ReplicaStatus;
use store::embedded::{Embedded, RegionState};
use topology::World;
use wire::{Durability, RegionId, ShardId};

use crate::gauges;

/// The replica states, which are the values of the `state` label.
const STATES: [&str; 5] = ["open", "full", "failed", "killed", "closed"];

/// Returns the status of a region's replica.
pub(super) fn status(store: &Embedded, region: RegionId) -> Option<ReplicaStatus> {
    let health = store.health(region)?;
    let state = match health.state {
        RegionState::Open if health.rejection.is_some() => "full",
        RegionState::Open => "open",
        RegionState::Failed(_) => "failed",
        RegionState::Killed => "killed",
        RegionState::Closed => "closed",
    };
    Some(ReplicaStatus {
        state: state.to_owned(),
        free_bytes: health.free_bytes,
        reserve_bytes: health.reserve_bytes,
        trouble: health.rejection,
    })
}

/// Returns the state of a region's replica for the console.
pub(super) fn report(store: &Embedded, region: RegionId) -> Option<Replicas> {
    let ReplicaStatus { state, free_bytes, trouble, .. } = status(store, region)?;
    let is_up = state == "open";
    let problem = trouble.or_else(|| (!is_up).then(|| format!("the replica is {state}")));
    Some(Replicas { region, up: u8::from(is_up), total: 1, free_bytes, problem })
}

/// Returns the states of all replicas.
pub(super) fn reports(store: &Embedded, world: &World) -> Vec<Replicas> {
    world.regions.iter().filter_map(|region| report(store, region.id)).collect()
}

/// Returns whether enough of the `replicas` accept writes for a shard to acknowledge one.
pub(super) fn has_quorum(world: &World, replicas: &[Replicas], shard: ShardId) -> bool {
    match shard.durability {
        Durability::MultiRegion => world
            .zone(shard.zone)
            .is_some_and(|zone| gauges::spare_replicas(zone, replicas).is_some()),
        Durability::Region => replicas.iter().any(|it| it.region == shard.home && it.up > 0),
    }
}

/// Returns whether a region's replica serves reads.
pub(super) fn is_open(store: &Embedded, region: RegionId) -> bool {
    store.health(region).is_some_and(|health| matches!(health.state, RegionState::Open))
}

/// Updates the metrics of a region's replica.
pub(super) fn export_metrics(store: &Embedded, world: &World, region: RegionId) {
    let Some(replica) = status(store, region) else { return };
    let name = || world.region_name(region);
    if let Some(free) = replica.free_bytes {
        metrics::gauge!("hearth_store_free_bytes", "region" => name()).set(free as f64);
    }
    metrics::gauge!("hearth_store_reserve_bytes", "region" => name())
        .set(replica.reserve_bytes as f64);
    for state in STATES {
        let value = f64::from(u8::from(replica.state == state));
        metrics::gauge!("hearth_store_replica_state", "region" => name(), "state" => state)
            .set(value);
    }
}
