//! A deployment that receives its world, keys and data from a backup, and then gains regions.

use std::fs;
use std::sync::Arc;

use test_cluster::{Cluster, Hosts, Reaper};

use super::{CORES, ClusterGuard, Deployment, Node, NodeRole, REGIONS, Servers, servers};

/// These differ from the numbers of the shared deployment, whose nodes may be running.
const NODES: [(NodeRole, u8); 2] = [(NodeRole::Core, CORES + 2), (NodeRole::Edge, CORES + 3)];

impl Deployment {
    /// Returns a deployment without a world or nodes, on the shared cluster.
    pub async fn empty_on_shared_cluster() -> Option<(Self, ClusterGuard)> {
        let guard = servers::lock_cluster().await;
        let servers = Servers::shared().await?;
        servers.heal();
        Some((Self::empty_on(servers), guard))
    }

    /// Returns a deployment without a world or nodes, on its own cluster, which accepts `nodetool`.
    #[must_use]
    pub fn empty() -> Self {
        let reaper = Arc::new(Reaper::start());
        let hosts = Arc::new(Hosts::loopback(REGIONS.len(), reaper.clone()));
        let cluster = Arc::new(Cluster::start_for_maintenance(&hosts, &reaper));
        Self::empty_on(Servers { cluster, hosts, reaper, proxies: None })
    }

    /// Returns the URL that the edge of a region has after [`Deployment::enroll_last_region`].
    #[must_use]
    pub fn planned_edge(&self, region: usize) -> String {
        let (role, n) = NODES[1];
        Node::new(&self.dir, &self.hosts, &self.servers.reaper, region, role, n).url()
    }

    /// Prepares a core and an edge for the last of the world's `regions`, and gives every core their
    /// datacenters and these `services`. The edge accepts no development tokens.
    pub fn enroll_last_region(&mut self, regions: &[&str], services: &str) {
        let region = regions.len();
        for (role, n) in NODES {
            let mut node = Node::new(&self.dir, &self.hosts, &self.servers.reaper, region, role, n);
            node.name = node.name.replace(REGIONS[region - 1], regions[region - 1]);
            self.enroll(&node);
            let config = fs::read_to_string(node.config()).unwrap();
            fs::write(node.config(), config.replace("dev_tokens = true\n", "")).unwrap();
            self.nodes.push(node);
        }
        fs::write(self.file("services.toml"), services).expect("the directory is writable");
        for core in self.nodes_with(NodeRole::Core) {
            self.configure_core(core, &self.store_section_for(core.region, regions));
        }
        self.list_nodes();
    }
}
