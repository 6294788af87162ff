//! The metrics of a local mesh. Each region's admin listener exports those of its own nodes.

use std::path::Path;

use telemetry::Scope;
use topology::World;
use wire::{Durability, RegionId};

use super::{LocalWorld, replica};
use crate::assembly::Node;
use crate::gauges;
use crate::node_process::store::probe_shards;

pub(super) fn scope(world: &World, region: RegionId) -> Scope {
    Scope::new(world.regions.iter().position(|it| it.id == region).unwrap_or_default())
}

/// Registers the series of every region.
pub(super) fn declare(world: &World) {
    for region in &world.regions {
        let nodes: Vec<_> = region.nodes().collect();
        scope(world, region.id).run(|| gauges::declare(world, &nodes));
    }
    gauges::set_world(world.digests().digest);
}

impl LocalWorld {
    pub(super) fn refresh_metrics(&self, scraped: RegionId, data_dir: &Path) {
        let world = &self.resources.world;
        let nodes: Vec<_> = self.regions.iter().flat_map(|region| region.running_nodes()).collect();
        let own: Vec<_> = nodes.iter().filter(|node| node.id.region == scraped).cloned().collect();
        let observer = own.iter().max_by_key(|node| node.peers_up());
        let up = observer.map_or(0, Node::peers_up);
        gauges::set_peers(observer.is_some(), up, world.nodes().len().saturating_sub(up + 1));
        // A killed region has no view of its own.
        let members = observer.or(nodes.first()).map(|it| it.mesh.membership().borrow().clone());
        let members = members.unwrap_or_default();
        for region in &world.regions {
            let is_reachable = members.nodes.keys().any(|node| node.region == region.id);
            metrics::gauge!("hearth_region_reachable", "region" => region.name.clone())
                .set(u8::from(is_reachable));
        }
        if let Some(expiry) = nodes.iter().map(|node| node.mesh.certificate_expiry()).min() {
            gauges::certificate_expiry("mesh").set(expiry as f64);
        }
        for zone in world.zones_of(scraped) {
            gauges::set_shards(world, zone, &own);
        }
        gauges::set_stalls(world, &own);
        gauges::set_tasks(&own);
        gauges::set_disk(data_dir);
        self.refresh_store_metrics(scraped);
    }

    /// Reports each replica like a datacenter of one server, so that the same alerts apply.
    fn refresh_store_metrics(&self, scraped: RegionId) {
        let (world, store) = (&self.resources.world, &self.resources.store);
        replica::export_metrics(store, world, scraped);
        let replicas = replica::reports(store, world);
        for region in world.core_regions() {
            metrics::gauge!("hearth_store_datacenter_reachable", "datacenter" => region.name.clone())
                .set(u8::from(replica::is_open(store, region.id)));
            drop(gauges::store_clock_skew(region.name.clone()));
        }
        for zone in world.zones_of(scraped) {
            let spare = gauges::spare_replicas(zone, &replicas);
            gauges::set_quorum(zone, spare.is_some());
            if zone.offers(Durability::MultiRegion) {
                gauges::store_redundant(zone, Durability::MultiRegion)
                    .set(u8::from(spare > Some(0)));
            }
        }
        for (kind, shard) in probe_shards(world, scraped) {
            let is_writable = replica::has_quorum(world, &replicas, shard);
            gauges::store_available(kind).set(u8::from(is_writable));
        }
    }
}
