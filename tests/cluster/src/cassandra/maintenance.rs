//! Runs an operator's `nodetool` and CQL commands.

use std::net::TcpListener;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use super::{Cluster, Node};
use crate::cql::Cql;
use crate::hosts::Hosts;
use crate::reaper::Reaper;

impl Cluster {
    /// Starts a cluster that accepts [`Node::nodetool`] and compresses its data files.
    #[must_use]
    pub fn start_for_maintenance(hosts: &Arc<Hosts>, reaper: &Arc<Reaper>) -> Self {
        Self::start(hosts, reaper, None, free_jmx_port)
    }

    /// Executes an idempotent statement on every node, so that each has applied a schema change.
    pub fn execute(&self, statement: &str) {
        self.retry_on_each_node(statement, super::START_TIMEOUT, |node| {
            Cql::connect(node.address, self.access.as_ref())?.query(statement, Cql::ONE).map(drop)
        });
    }
}

impl Node {
    /// Runs `nodetool` with these arguments, and asserts that it succeeds.
    pub fn nodetool(&self, arguments: &str) {
        self.nodetool_output(arguments);
    }

    /// Like [`Node::nodetool`], and returns its standard output.
    pub fn nodetool_output(&self, arguments: &str) -> String {
        let output = self.nodetool_command(arguments).output().expect("failed to run java");
        assert!(output.status.success(), "nodetool {arguments}: {output:?}\n{}", self.log_tail());
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Returns a command that runs `nodetool` with these arguments.
    #[must_use]
    pub fn nodetool_command(&self, arguments: &str) -> Command {
        let managed = self.managed();
        let port = managed.jmx_port.expect("the cluster was started for maintenance");
        let mut java = managed.hosts.command(managed.region, "java");
        java.args(["-Xmx128m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]);
        let packages = ["java.io", "sun.nio.ch", "jdk.internal.ref"];
        java.args(packages.map(|it| format!("--add-opens=java.base/{it}=ALL-UNNAMED")));
        java.arg(format!("-Duser.home={}", managed.home.display()));
        java.arg("-cp").arg(managed.jars.join("*")).arg("org.apache.cassandra.tools.NodeTool");
        java.args(["-h", "127.0.0.1", "-p", &port.to_string()]).args(arguments.split(' '));
        java
    }
}

pub(super) fn free_jmx_port() -> Option<u16> {
    static NEXT_PORT: AtomicU16 = AtomicU16::new(7199);
    let mut ports = std::iter::repeat_with(|| NEXT_PORT.fetch_add(1, Ordering::Relaxed));
    ports.find(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok())
}

/// Returns the JVM options for a JMX server on loopback.
pub(super) fn jmx_options(port: u16) -> Vec<String> {
    let packages = [
        "java.rmi/sun.rmi.registry",
        "java.rmi/sun.rmi.server",
        "java.management.rmi/com.sun.jmx.remote.internal.rmi",
        "java.management/com.sun.jmx.remote.security",
    ];
    let mut options = packages.map(|it| format!("--add-exports={it}=ALL-UNNAMED")).to_vec();
    options.push(format!("-Dcassandra.jmx.local.port={port}"));
    options
}
