//! Deployments whose cores reach the store through a [`Proxy`].

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::time::Duration;

use test_cluster::{Cluster, Hosts, Proxy, Reaper};

use super::{Deployment, Servers};

/// The proxies in front of the servers of a cluster.
#[derive(Debug)]
pub(super) struct Proxies {
    /// Each exits when its stdin is closed. Empty if the proxy runs in this process.
    _processes: Vec<Child>,
}

impl Proxies {
    /// Starts a proxy in each region if `HEARTH_CQL_DELAY_MS` is set.
    pub(super) fn from_env(cluster: &Cluster, hosts: &Hosts) -> Option<Arc<Self>> {
        let delay_ms = std::env::var("HEARTH_CQL_DELAY_MS").ok()?;
        let this = std::env::current_exe().expect("the test binary has a path");
        // In the edit build, it is beside `hearth` but not above the test binary.
        let dirs = crate::mesh::hearth().parent().into_iter().chain(this.ancestors());
        let program = dirs.map(|dir| dir.join("cql-proxy")).find(|it| it.is_file());
        let program = program.expect("cql-proxy is built with the tests");
        let processes = cluster.nodes.iter().zip(1..).map(|(node, region)| {
            let server = node.plaintext_address().expect("cannot delay the servers in HEARTH_CQL");
            let mut command = hosts.command(region, &program);
            command.arg(server.to_string()).arg(&delay_ms);
            command.stdin(Stdio::piped()).stdout(Stdio::piped());
            let mut process = command.spawn().expect("cql-proxy starts");
            let output = BufReader::new(process.stdout.take().expect("stdout is piped"));
            assert!(output.lines().next().is_some(), "cql-proxy exited");
            process
        });
        Some(Arc::new(Self { _processes: processes.collect() }))
    }
}

impl Deployment {
    /// Starts an edge and a core with `services` on their own server, behind a proxy. Blocks the
    /// thread. Returns `None` and prints the reason if this machine cannot run a server.
    #[must_use]
    pub fn behind_proxy(services: &str) -> Option<(Self, Proxy)> {
        let reaper = Arc::new(Reaper::start());
        let hosts = Arc::new(Hosts::single(reaper.clone()));
        let cluster = Arc::new(Cluster::try_start(&hosts, &reaper)?);
        let server = cluster.nodes[0].plaintext_address().expect("the server was started here");
        let proxy = Proxy::start(server, Duration::ZERO);
        let proxies = Some(Arc::new(Proxies { _processes: Vec::new() }));
        let servers = Servers { cluster, hosts, reaper, proxies };
        let world = crate::mesh::load_world("one-region");
        Some((Self::start_on(servers, &world, Some(services)), proxy))
    }

    /// Returns the prefix of the deployment's keyspaces.
    #[must_use]
    pub fn prefix(&self) -> &str {
        &self.prefix
    }
}
