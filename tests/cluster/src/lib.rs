//! Hosts that are apart from each other, and a real Cassandra cluster of three datacenters on them;
//! and real Redis servers: for tests to which one process and one disk are not enough.
//!
//! | module | what |
//! |---|---|
//! | [`hosts`] | where the processes of each region run, and the networks between them, which can be cut |
//! | [`cassandra`] | a datacenter in each region |
//! | [`access`] | the password and the certificates that it demands |
//! | [`maven`] | fetches the jars of a server |
//! | [`redis`] | Redis servers on loopback |
//! | `cql` | asks a server whether it is there |
//! | [`reaper`] | sees to it that nothing outlives the tests |
//!
//! `cargo run -p hearth-test-cluster` starts the same cluster by hand and keeps it until Ctrl-C.
//!
//! Only processes that were started here are ever signalled, by their ids.

#![allow(clippy::missing_panics_doc, reason = "this crate is tests through and through")]
#![allow(
    clippy::disallowed_types,
    reason = "the processes are real, and so are the sockets to them"
)]
#![allow(clippy::disallowed_methods, reason = "nothing here runs on an async worker")]

use std::collections::BTreeSet;
use std::env;
use std::fs::File;
use std::io::Write as _;
use std::sync::{Mutex, PoisonError};

pub mod access;
pub mod cassandra;
mod cql;
pub mod hosts;
pub mod maven;
pub mod reaper;
pub mod redis;

pub use access::Access;
pub use cassandra::Cluster;
pub use hosts::{Hosts, Network};
pub use reaper::Reaper;
pub use redis::Redis;

/// Says, once, why something is not tested here. In CI, where nothing may be skipped, it fails
/// instead.
///
/// # Panics
/// With `HEARTH_CI` set.
pub fn skip(why: &str) {
    static TOLD: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    assert!(env::var_os("HEARTH_CI").is_none(), "nothing may be skipped in CI: {why}");
    if TOLD.lock().unwrap_or_else(PoisonError::into_inner).insert(why.to_owned()) {
        // Not `eprintln!`, which the test harness swallows when the test passes.
        _ = writeln!(std::io::stderr(), "SKIPPED: {why}");
        // nextest hides stderr too, so the test scripts collect the reasons in a file.
        if let Some(log) = env::var_os("HEARTH_SKIP_LOG") {
            let log = File::options().create(true).append(true).open(log);
            _ = log.and_then(|mut log| log.write_all(format!("{why}\n").as_bytes()));
        }
    }
}
