//! Datacenters with several servers.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::{Cluster, Node, maintenance};
use crate::hosts::Hosts;
use crate::reaper::Reaper;

/// Beside five loaded servers on two cores, a replacement takes over two minutes to join the ring.
/// It then repairs the Paxos state of every table, and streams its data.
const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(900);

impl Cluster {
    /// Like [`Cluster::start_for_maintenance`], with this many servers in each region. `hosts` must
    /// be on loopback.
    #[must_use]
    pub fn start_with_sizes(hosts: &Arc<Hosts>, reaper: &Arc<Reaper>, sizes: &[u8]) -> Self {
        Self::start(hosts, reaper, Some(sizes), maintenance::free_jmx_port)
    }

    /// Returns the replication setting with which every server has a replica of every row.
    #[must_use]
    pub fn full_replication(&self) -> String {
        let mut sizes = BTreeMap::<_, usize>::new();
        for node in &self.nodes {
            *sizes.entry(&node.datacenter).or_default() += 1;
        }
        let sizes: String =
            sizes.iter().map(|(name, size)| format!(", '{name}': {size}")).collect();
        format!("{{'class': 'NetworkTopologyStrategy'{sizes}}}")
    }

    /// Starts an empty server at a new address in the place of `dead`, and waits until it has
    /// streamed its data and serves requests. It runs until the result is dropped.
    #[must_use]
    pub fn replace(&self, dead: &Node) -> Self {
        let old = dead.managed();
        let address = old.hosts.spare_store();
        let home = old.home.with_file_name("replacement");
        let access = self.access.as_ref().expect("a new cluster has credentials");
        super::configure(&home, &dead.datacenter, &old.hosts, address, access, None);
        let options = vec![
            format!("-Dcassandra.replace_address_first_boot={}", dead.address.ip()),
            // By default, it watches the dead server for a minute.
            "-Dcassandra.broadcast_interval_ms=5000".to_owned(),
        ];
        let managed = super::ManagedNode {
            hosts: old.hosts.clone(),
            reaper: old.reaper.clone(),
            region: old.region,
            home,
            jars: old.jars.clone(),
            jmx_port: maintenance::free_jmx_port(),
            is_crowded: old.is_crowded,
            options,
            process: None.into(),
        };
        let node = Node {
            address: SocketAddr::new(address, dead.address.port()),
            datacenter: dead.datacenter.clone(),
            managed: Some(managed),
        };
        node.start();
        let replacement = Self { nodes: vec![node], access: Some(access.clone()) };
        replacement.wait_ready_within(REPLACEMENT_TIMEOUT);
        replacement
    }
}
