//! Test infrastructure for tests that need more than one process and one disk: isolated hosts, a
//! real Cassandra cluster of three datacenters on those hosts, and real Redis servers.
//!
//! | module | purpose |
//! |---|---|
//! | [`hosts`] | the hosts of each region, and the networks between them, which can be partitioned |
//! | [`cassandra`] | one datacenter per region |
//! | [`access`] | the password and certificates that the servers require |
//! | [`proxy`] | counts CQL requests, and delays those that cross regions |
//! | [`maven`] | fetches a server's jars |
//! | [`redis`] | Redis servers on loopback |
//! | `cql` | readiness checks for Cassandra |
//! | [`reaper`] | cleans up when the test process exits |
//!
//! `cargo run -p hearth-test-cluster` starts the same cluster for manual use, until Ctrl-C.
//!
//! This crate only sends signals to processes that it started, and addresses them by process id.

#![allow(clippy::missing_panics_doc, reason = "this crate contains only test code")]
#![allow(clippy::disallowed_types, reason = "this crate uses real sockets to reach real processes")]
#![allow(clippy::disallowed_methods, reason = "nothing here runs on an async worker")]

use std::collections::BTreeSet;
use std::env;
use std::fs::File;
use std::io::Write as _;

use parking_lot::Mutex;

pub mod access;
pub mod cassandra;
mod cql;
pub mod hosts;
pub mod maven;
pub mod proxy;
pub mod reaper;
pub mod redis;

pub use access::Access;
pub use cassandra::{Cluster, Node};
pub use hosts::{Hosts, Network};
pub use proxy::Proxy;
pub use reaper::Reaper;
pub use redis::Redis;

/// Reports, once per reason, why a test is skipped on this machine. In CI, skipping is an error.
///
/// # Panics
/// Panics if `HEARTH_CI` is set.
pub fn skip(reason: &str) {
    static REPORTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    assert!(env::var_os("HEARTH_CI").is_none(), "nothing may be skipped in CI: {reason}");
    if REPORTED.lock().insert(reason.to_owned()) {
        // Avoid `eprintln!`, because the test harness discards its output when the test passes.
        _ = writeln!(std::io::stderr(), "SKIPPED: {reason}");
        // The test scripts repeat the reasons in their summary.
        if let Some(log) = env::var_os("HEARTH_SKIP_LOG") {
            let log = File::options().create(true).append(true).open(log);
            _ = log.and_then(|mut log| log.write_all(format!("{reason}\n").as_bytes()));
        }
    }
}
