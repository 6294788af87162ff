//! The gauges of a local mesh. Peers are reported as the scraped region sees them, and everything
//! else covers the whole process.

use std::path::Path;

use wire::{Durability, RegionId};

use super::{LocalWorld, replica};
use crate::assembly::Node;
use crate::gauges;
use crate::node_process::store::probe_shards;

impl LocalWorld {
    pub(super) fn refresh_metrics(&self, scraped: RegionId, data_dir: &Path) {
        let world = &self.resources.world;
        let nodes: Vec<_> = self.regions.iter().flat_map(|region| region.running_nodes()).collect();
        let own = nodes.iter().filter(|node| node.id.region == scraped);
        let observer = own.max_by_key(|node| node.peers_up());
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
        for zone in &world.zones {
            gauges::set_shards(world, zone, &nodes);
        }
        gauges::set_stalls(world, &nodes);
        gauges::set_tasks(&nodes);
        gauges::set_disk(data_dir);
        self.refresh_store_metrics(scraped);
    }

    /// Reports each replica like a datacenter of one server, so that the same alerts apply.
    fn refresh_store_metrics(&self, scraped: RegionId) {
        let (world, store) = (&self.resources.world, &self.resources.store);
        let replicas = replica::reports(store, world);
        for region in &world.regions {
            metrics::gauge!("hearth_store_datacenter_reachable", "datacenter" => region.name.clone())
                .set(u8::from(replica::is_open(store, region.id)));
            drop(gauges::store_clock_skew(region.name.clone()));
        }
        for zone in &world.zones {
            let spare = gauges::spare_replicas(zone, &replicas);
            gauges::set_quorum(zone, spare.is_some());
            if zone.offers(Durability::MultiRegion) {
                gauges::store_redundant(zone, Durability::MultiRegion)
                    .set(u8::from(spare > Some(0)));
            }
            let home = zone.regions.iter().copied().min_by_key(|region| *region != scraped);
            let probes = home.into_iter().flat_map(|home| probe_shards(world, home));
            for (kind, shard) in probes.filter(|(_, shard)| shard.zone == zone.id) {
                let is_writable = replica::has_quorum(world, &replicas, shard);
                gauges::store_available(kind).set(u8::from(is_writable));
            }
        }
    }
}
