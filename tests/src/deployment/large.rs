//! Deployments with more database servers or more edges than the usual one.

use std::fs;
use std::sync::Arc;

use test_cluster::{Cluster, Hosts, Reaper};

use super::{CORES, Deployment, Node, NodeRole, REGIONS, Servers};

impl Deployment {
    /// Starts nine nodes on their own cluster, with `sizes` servers in the three datacenters. Every
    /// server has a replica of the first zone, which must be the only one. Blocks the thread.
    #[must_use]
    pub fn with_replicas(world: &str, sizes: [u8; 3]) -> Self {
        let reaper = Arc::new(Reaper::start());
        let hosts = Arc::new(Hosts::loopback(REGIONS.len(), reaper.clone()));
        let cluster = Arc::new(Cluster::start_with_sizes(&hosts, &reaper, &sizes));
        let servers = Servers { cluster, hosts, reaper: reaper.clone(), proxies: None };
        let mut deployment = Self::empty_on(servers);
        deployment.set_world(world);
        deployment.prepare(&reaper, CORES);
        if sizes.iter().any(|size| *size != sizes[0]) {
            deployment.replicate_unevenly();
        }
        deployment.nodes.iter().for_each(Node::start);
        deployment
    }

    /// `replication_factor` is the same for all datacenters, so the schema check must be off. The
    /// servers compute the quorums.
    fn replicate_unevenly(&self) {
        let replication = self.cluster.full_replication();
        for keyspace in self.keyspaces() {
            let statement = format!("ALTER KEYSPACE {keyspace} WITH replication = {replication}");
            self.cluster.execute(&statement);
        }
        for core in self.nodes_with(NodeRole::Core) {
            core.configure(&format!("{}check = false\n", self.store_section(core.region)));
        }
    }

    /// Returns the keyspaces of the first zone.
    #[must_use]
    pub fn keyspaces(&self) -> [String; 2] {
        ["ctl_1", "z_1"].map(|name| format!("{}{name}", self.prefix))
    }

    /// Starts one region with one server, one core and `edges` edges, which accept any number of
    /// connections from loopback. Blocks the thread.
    #[must_use]
    pub fn with_edges(world: &str, edges: u8) -> Self {
        let reaper = Arc::new(Reaper::start());
        let hosts = Arc::new(Hosts::single(reaper.clone()));
        let cluster = Arc::new(Cluster::start_with_sizes(&hosts, &reaper, &[1]));
        let servers = Servers { cluster, hosts, reaper: reaper.clone(), proxies: None };
        let mut deployment = Self::empty_on(servers);
        deployment.set_world(world);
        deployment.prepare(&reaper, 1);
        for n in CORES + 2..=CORES + edges {
            let edge = Node::new(&deployment.dir, &deployment.hosts, &reaper, 1, NodeRole::Edge, n);
            deployment.enroll(&edge);
            deployment.nodes.push(edge);
        }
        for edge in deployment.nodes_with(NodeRole::Edge) {
            let config = fs::read_to_string(edge.config()).expect("the edge is configured");
            fs::write(edge.config(), config + "[limits]\nlimit_loopback = false\n")
                .expect("the directory is writable");
        }
        deployment.list_nodes();
        deployment.nodes.iter().for_each(Node::start);
        deployment
    }
}
