//! A deployment whose cluster has a spare datacenter for a fourth region.

use std::fs;
use std::sync::Arc;

use test_cluster::{Cluster, Hosts, Reaper};

use super::{CORES, Deployment, FOURTH_REGION, Node, NodeRole, Servers};

impl Deployment {
    /// Like [`Deployment::with_world`], with an empty fourth datacenter. Each region has its own
    /// folder for files.
    #[must_use]
    pub fn with_spare_datacenter(world: &str, services: &str) -> Self {
        let reaper = Arc::new(Reaper::start());
        let hosts = Arc::new(Hosts::loopback(4, reaper.clone()));
        let cluster = Arc::new(Cluster::start_for_maintenance(&hosts, &reaper));
        let deployment = Self::start_on(
            Servers { cluster, hosts, reaper, proxies: None },
            world,
            Some(services),
        );
        for core in deployment.nodes_with(NodeRole::Core) {
            core.kill();
            deployment.configure_core(core, &deployment.store_section(core.region));
            core.start();
        }
        deployment
    }

    /// The services keep their files next to their configuration.
    pub(super) fn configure_core(&self, core: &Node, store: &str) {
        fs::copy(self.file("services.toml"), core.home().join("services.toml"))
            .expect("the directory is writable");
        core.configure(&format!("{store}[services]\nfile = 'services.toml'\n"));
    }

    /// Prepares a core and an edge of the fourth region, and adds its datacenter to every core's
    /// configuration. The world file must already have the region.
    pub fn enroll_fourth_region(&mut self) {
        for (role, n) in [(NodeRole::Core, 1), (NodeRole::Edge, CORES + 1)] {
            let node = Node::new(&self.dir, &self.hosts, &self.servers.reaper, 4, role, n);
            self.enroll(&node);
            self.nodes.push(node);
        }
        let added = format!("datacenters = {{ {FOURTH_REGION} = 'dc4',");
        for core in self.nodes_with(NodeRole::Core) {
            let store = self.store_section(core.region).replace("datacenters = {", &added);
            self.configure_core(core, &store);
        }
        self.list_nodes();
    }

    /// Writes `nodes.toml` for the current [`Deployment::nodes`].
    pub fn list_nodes(&self) {
        let entries: String = self.nodes.iter().map(Node::entry).collect();
        fs::write(self.file("nodes.toml"), entries).expect("the directory is writable");
    }
}
