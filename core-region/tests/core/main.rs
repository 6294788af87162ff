//! Integration tests for cores on real mesh nodes over loopback, driven by a test edge that sends
//! raw frames. They cover the guarantees in normal operation and when a core crashes.
#![allow(clippy::unwrap_used)]

mod amendments;
mod batching;
mod chaos;
mod cold_recovery;
mod consumers;
mod edge;
mod failover;
mod fairness;
mod feed;
mod harness;
mod hook_aliases;
mod idle;
mod inbox;
mod life;
mod local_reads;
mod moves;
mod newer;
mod notes;
mod people;
mod rebuild;
mod receipts;
mod replica;
mod restart;
mod retention;
mod salvage;
mod scrub;
mod store_shim;
mod stored_log;
mod tables;
mod takeover;
mod threads;
mod trims;
mod votes;
