//! Runs a CQL proxy as a process, so that it can be started in a region's network namespace.

use std::net::SocketAddr;
use std::time::Duration;

use clap::Parser;

/// Delay the CQL requests that cross regions, until stdin is closed
#[derive(Parser)]
struct Options {
    /// The plaintext address of a server on this host
    server: SocketAddr,
    /// The round trip between two regions
    round_trip_ms: u64,
}

fn main() {
    let Options { server, round_trip_ms } = Options::parse();
    let _proxy = test_cluster::Proxy::start(server, Duration::from_millis(round_trip_ms));
    println!("listening");
    std::io::stdin().lines().for_each(drop);
}
