//! Deletion, erasure, retention, legal holds, takeouts, audit, residency and encryption at rest.

#[path = "compliance/audit.rs"]
mod audit;
#[path = "compliance/deployed.rs"]
mod deployed;
#[path = "compliance/edges.rs"]
mod edges;
#[path = "compliance/encryption.rs"]
mod encryption;
#[path = "compliance/erasure.rs"]
mod erasure;
#[path = "compliance/holds.rs"]
mod holds;
#[path = "compliance/purge.rs"]
mod purge;
#[path = "compliance/residency.rs"]
mod residency;
#[path = "compliance/retention.rs"]
mod retention;
#[path = "compliance/services.rs"]
mod services;
