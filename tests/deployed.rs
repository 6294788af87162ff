//! The program as operators run it: a process a node, over a real Cassandra cluster. And the store
//! over that cluster.
//!
//! All tests share one cluster and take turns on it. `tests/soak cassandra` runs them.

#![allow(clippy::unwrap_used)]

#[path = "deployed/access.rs"]
mod access;
#[path = "deployed/cql.rs"]
mod cql;
#[path = "deployed/disk.rs"]
mod disk;
#[path = "deployed/losses.rs"]
mod losses;
#[path = "deployed/processes.rs"]
mod processes;
#[path = "deployed/workers.rs"]
mod workers;
