//! Runs a Cassandra cluster of three datacenters for manual testing, until Ctrl-C.

use std::io::Read as _;
use std::sync::Arc;

use clap::Parser;
use hearth_test_cluster::{Cluster, Hosts, Reaper};

/// Start three Cassandra datacenters on this machine, or check three existing ones, and print how
/// to run tests on them
#[derive(Debug, Parser)]
#[command(
    after_help = "Examples:\n  cargo run -p hearth-test-cluster\n  cargo run -p hearth-test-cluster -- --cql \
                        10.0.0.1,10.0.1.1,10.0.2.1"
)]
struct Options {
    /// Use these existing hosts, one per datacenter, instead of starting a cluster
    #[arg(long, value_name = "HOST,HOST,HOST")]
    cql: Option<String>,
}

fn main() {
    let options = Options::parse();
    let reaper = Arc::new(Reaper::start());
    let hosts = Arc::new(Hosts::allocate(3, &reaper));
    let cluster = match &options.cql {
        Some(running) => Some(Cluster::connect(running)),
        None => Cluster::connect_or_start(&hosts, &reaper),
    };
    let Some(cluster) = cluster else { std::process::exit(1) };
    let mut all = Vec::new();
    for node in &cluster.nodes {
        println!("{}  {}", node.datacenter, node.address);
        all.push(node.address.to_string());
    }
    let access = cluster.access.as_ref().map(|access| {
        println!("user, password and certificates: {}", access.dir().display());
        format!("HEARTH_CQL_ACCESS={} ", access.dir().display())
    });
    println!(
        "to run tests: HEARTH_CQL={} {}tests/one tests/deployed/cql --ignored",
        all.join(","),
        access.unwrap_or_default()
    );
    if options.cql.is_none() {
        println!("press Ctrl-C or close stdin to stop the cluster");
        // The reaper ignores Ctrl-C, and cleans up when this process exits.
        _ = std::io::stdin().read(&mut [0; 1]);
    }
}
