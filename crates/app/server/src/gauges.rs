//! The gauges that a deployed node and `hearth up` derive from their state when they are scraped.

use std::path::Path;

use admin::console::Replicas;
use core_region::Stage;
use parking_lot::Mutex;
use topology::World;
use topology::placement::FailedOver;
use topology::world::{Region, RegionState, Zone};
use wire::{Durability, NodeId, NodeRole};

use crate::assembly::{Component, Node, stalled_shards};

/// Registers the series of `nodes` in the current scope. Must be called before they start.
pub(crate) fn declare(world: &World, nodes: &[NodeId]) {
    admin::telemetry::metrics();
    admin::telemetry::declare(world, nodes);
    metrics::gauge!("hearth_build_info", "version" => env!("CARGO_PKG_VERSION")).set(1);
    drop(certificate_expiry("mesh"));
    if nodes.iter().any(|node| node.role == NodeRole::Edge) {
        // A zone without Redis has an in-memory cache, which cannot fail.
        for zone in &world.zones {
            metrics::gauge!("hearth_region_cache_up", "zone" => zone.name.clone()).set(1);
        }
    }
}

/// Marks `digest` as the current world, in place of the previous one.
pub(crate) fn set_world(digest: u64) {
    static CURRENT: Mutex<Option<metrics::Gauge>> = Mutex::new(None);
    let gauge = metrics::gauge!("hearth_world_info", "digest" => format!("{digest:016x}"));
    if let Some(previous) = CURRENT.lock().replace(gauge.clone()) {
        previous.set(0);
    }
    gauge.set(1);
}

pub(crate) fn set_peers(is_started: bool, up: usize, missing: usize) {
    metrics::gauge!("hearth_started").set(u8::from(is_started));
    metrics::gauge!("hearth_peers").set(up as f64);
    metrics::gauge!("hearth_peers_missing").set(missing as f64);
}

/// Marks the regions that a planned change has taken out of service, or not yet put into it.
pub(crate) fn set_out_of_service(world: &World, failed_over: &FailedOver) {
    for region in world.regions.iter().chain(&world.retired) {
        metrics::gauge!("hearth_region_out_of_service", "region" => region.name.clone())
            .set(u8::from(is_out_of_service(world, region, failed_over)));
    }
}

fn is_out_of_service(world: &World, region: &Region, failed_over: &FailedOver) -> bool {
    match region.state {
        RegionState::Active => false,
        RegionState::Joining | RegionState::Retired => true,
        RegionState::Leaving => {
            // A zone without single-region shards is never failed over.
            let mut shards = world.shards_homed_in(region.id);
            shards.retain(|shard| shard.durability == Durability::Region);
            shards.iter().all(|shard| failed_over.contains(&(shard.zone, region.id)))
        }
    }
}

/// Returns how many more replicas the zone can lose, or `None` if it has no quorum.
pub(crate) fn spare_replicas(zone: &Zone, replicas: &[Replicas]) -> Option<u32> {
    let own = || replicas.iter().filter(|it| zone.regions.contains(&it.region));
    let total: u32 = own().map(|it| u32::from(it.total)).sum();
    own().map(|it| u32::from(it.up)).sum::<u32>().checked_sub(total / 2 + 1)
}

pub(crate) fn set_quorum(zone: &Zone, has_quorum: bool) {
    metrics::gauge!("hearth_zone_quorum", "zone" => zone.name.clone()).set(u8::from(has_quorum));
}

/// Registers the series of one kind of store probe, and returns the gauge of its result.
pub(crate) fn store_available(kind: String) -> metrics::Gauge {
    drop(metrics::histogram!("hearth_store_quorum_read_seconds", "kind" => kind.clone()));
    metrics::gauge!("hearth_store_available", "kind" => kind)
}

/// Returns the expiry gauge of the `mesh` or `edge` certificate chain.
pub(crate) fn certificate_expiry(certificate: &'static str) -> metrics::Gauge {
    metrics::gauge!("hearth_certificate_expiry_seconds", "certificate" => certificate)
}

pub(crate) fn store_clock_skew(datacenter: String) -> metrics::Gauge {
    metrics::gauge!("hearth_store_clock_skew_seconds", "datacenter" => datacenter)
}

pub(crate) fn store_redundant(zone: &Zone, durability: Durability) -> metrics::Gauge {
    let (zone, durability) = (zone.name.clone(), durability.to_string());
    metrics::gauge!("hearth_store_redundant", "zone" => zone, "durability" => durability)
}

/// Counts the zone's shards on the cores among `nodes`.
pub(crate) fn set_shards(world: &World, zone: &Zone, nodes: &[Node]) {
    let (mut served, mut claiming) = (0_u32, 0_u32);
    for node in nodes {
        let Component::Core(core) = &node.component else { continue };
        for shard in core.status().shards.iter().filter(|it| it.shard.zone == zone.id) {
            match shard.stage {
                Stage::Serving | Stage::HandingOver => served += 1,
                Stage::Claiming => claiming += 1,
                Stage::Starting | Stage::Elsewhere => {}
            }
        }
    }
    let configured = world.all_shards().iter().filter(|shard| shard.zone == zone.id).count();
    metrics::gauge!("hearth_shards_served", "zone" => zone.name.clone()).set(served);
    metrics::gauge!("hearth_shards_claiming", "zone" => zone.name.clone()).set(claiming);
    metrics::gauge!("hearth_shards_configured", "zone" => zone.name.clone()).set(configured as f64);
}

/// Counts the stalled shards of each home region, and the cores that have stepped down.
pub(crate) fn set_stalls(world: &World, nodes: &[Node]) {
    let mut homes = Vec::new();
    for node in nodes {
        let Component::Core(core) = &node.component else { continue };
        homes.extend(stalled_shards(&core.status()).map(|(shard, _)| world.serving_home(&shard)));
    }
    for region in world.core_regions() {
        let stalled = homes.iter().filter(|home| **home == region.id).count();
        metrics::gauge!("hearth_shards_stalled", "home" => region.name.clone()).set(stalled as f64);
    }
    let stepped_down = nodes.iter().filter(|node| node.has_stepped_down()).count();
    metrics::gauge!("hearth_stepped_down").set(stepped_down as f64);
}

pub(crate) fn set_tasks(nodes: &[Node]) {
    let alive: usize = nodes.iter().map(|node| node.runtime.metrics().num_alive_tasks()).sum();
    metrics::gauge!("hearth_tasks").set(alive as f64);
}

/// Measures the file system of `dir`, if the directory exists.
pub(crate) fn set_disk(dir: &Path) {
    let Ok(disk) = nix::sys::statvfs::statvfs(dir) else { return };
    let unit = disk.fragment_size() as f64;
    metrics::gauge!("hearth_disk_free_bytes").set(disk.blocks_available() as f64 * unit);
    metrics::gauge!("hearth_disk_size_bytes").set(disk.blocks() as f64 * unit);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leaving_region_is_in_service_until_all_its_zones_are_failed_over() {
        let mut world = World::default_world();
        let first = world.regions[0].clone();
        // The second zone has no single-region shards, unlike the first and this one.
        world.zones.push(world.zones[0].clone());
        world.zones[2].id = wire::ZoneId(3);
        let all = FailedOver::from([0, 2].map(|zone| (world.zones[zone].id, first.id)));
        let one: FailedOver = all.iter().copied().take(1).collect();
        for (state, failed_over, expected) in [
            (RegionState::Active, &all, false),
            (RegionState::Leaving, &one, false),
            (RegionState::Leaving, &all, true),
            (RegionState::Joining, &FailedOver::new(), true),
            (RegionState::Retired, &FailedOver::new(), true),
        ] {
            let region = Region { state, ..first.clone() };
            assert_eq!(is_out_of_service(&world, &region, failed_over), expected, "{state:?}");
        }
    }
}
