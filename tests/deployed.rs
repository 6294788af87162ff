//! Tests of a production-like deployment, with one process per node on a real Cassandra cluster,
//! and tests of the store on that cluster.
//!
//! All tests share one cluster and run one at a time. `tests/soak cassandra` runs them.

#![allow(clippy::unwrap_used)]

#[path = "deployed/access.rs"]
mod access;
#[path = "deployed/alerts.rs"]
mod alerts;
#[path = "deployed/cql.rs"]
mod cql;
#[path = "deployed/disk.rs"]
mod disk;
#[path = "deployed/kubernetes.rs"]
mod kubernetes;
#[path = "deployed/lifecycle.rs"]
mod lifecycle;
#[path = "deployed/losses.rs"]
mod losses;
#[path = "deployed/processes.rs"]
mod processes;
#[path = "deployed/regions.rs"]
mod regions;
#[path = "deployed/returning.rs"]
mod returning;
#[path = "deployed/upgrade.rs"]
mod upgrade;
#[path = "deployed/workers.rs"]
mod workers;
