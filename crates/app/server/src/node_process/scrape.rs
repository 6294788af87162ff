//! The metrics that depend on the configuration and state of a deployed node.

use topology::placement::FailedOver;
use wire::{NodeId, NodeRole, RegionId};

use super::config::Role;
use super::{Process, store};
use crate::assembly::{Component, Node};
use crate::gauges;

impl Process {
    /// Registers every series, without waiting for the store or the mesh.
    pub(super) fn declare_metrics(&self) {
        let (world, id) = (&self.shared.context.world, &self.shared.context.node);
        gauges::declare(world, std::slice::from_ref(id));
        gauges::set_world(world.digests().digest);
        let addresses = self.shared.addresses.borrow().clone();
        for region in addresses.regions() {
            let name = world.region_name(region);
            drop(metrics::gauge!("hearth_region_reachable", "region" => name));
        }
        if let Role::Edge(config) = &self.shared.role
            && config.edge.tls_cert.is_some()
        {
            drop(gauges::certificate_expiry("edge"));
        }
        let (Role::Core(config) | Role::Worker(config)) = &self.shared.role else { return };
        for kind in store::probe_shards(world, id.region).into_keys() {
            drop(gauges::store_available(kind));
        }
        for name in store::datacenters_in_use(config, world) {
            drop(gauges::store_clock_skew(name.clone()));
            drop(metrics::gauge!("hearth_store_datacenter_reachable", "datacenter" => name));
        }
        // Invalid options are reported when the store is opened.
        let Ok(options) = store::options(config, world, id.region) else { return };
        for (zone, durability) in options.redundant_classes() {
            drop(world.zone(zone).map(|zone| gauges::store_redundant(zone, durability)));
        }
    }

    pub(super) fn refresh_metrics(&self) {
        let (world, id) = (&self.shared.context.world, &self.shared.context.node);
        let node = self.shared.node.get();
        let members = node.map(|node| node.mesh.membership().borrow().clone()).unwrap_or_default();
        let addresses = self.shared.addresses.borrow().clone();
        let missing = addresses.iter().filter(|(peer, _)| *peer != id && !members.is_alive(peer));
        gauges::set_peers(node.is_some(), node.map_or(0, Node::peers_up), missing.count());
        gauges::set_links(world, node.cloned().as_slice());
        let has_core = |region: &&RegionId| {
            let is_core = |peer: &NodeId| peer.role == NodeRole::Core && peer.region == **region;
            members.nodes.keys().any(is_core)
        };
        let replicas = self.store_replicas();
        for zone in world.zones_of(id.region) {
            if id.role == NodeRole::Edge {
                let regions = zone.regions.iter().filter(has_core).count();
                gauges::set_quorum(zone, regions >= zone.majority());
            } else {
                gauges::set_quorum(zone, gauges::spare_replicas(zone, &replicas).is_some());
                gauges::set_shards(world, zone, node.cloned().as_slice());
            }
        }
        if id.role == NodeRole::Core {
            gauges::set_stalls(world, node.cloned().as_slice());
        }
        let failed_over = match node.map(|node| &node.component) {
            Some(Component::Core(core)) => core.failed_over(),
            _ => FailedOver::default(),
        };
        gauges::set_out_of_service(world, &failed_over);
        let Some(node) = node else { return };
        gauges::set_tasks(std::slice::from_ref(node));
        gauges::set_world(node.mesh.world().digest);
        if let Some(services) = &node.services {
            gauges::set_disk(&services.dir);
        }
    }
}
