//! A deterministic simulator that runs the unmodified production edges, cores and SDK clients on
//! virtual time. The modules, from the lowest layer up:
//!
//! | Modules | Purpose |
//! |---|---|
//! | [`hooks`], [`machine`], [`fabric`], [`net`] | Clocks and randomness, machines, the network between them, and sockets |
//! | [`datacenters`], [`nodes`], [`cluster`] | Store replicas, production nodes, and the cluster that contains both |
//! | [`fault`], [`inject`] | Fault definitions and fault injection |
//! | [`scenario`], [`draw`] | Scenarios, read from a file or generated from a seed |
//! | [`workload`], [`backend`] | Simulated clients and their load, and an application's backend |
//! | [`operators`] | Conversation moves under load |
//! | [`run`], [`explore`] | A single run, and many runs in parallel |
//! | [`ledger`], [`observe`], [`timeline`], [`panics`] | Records of client activity, recovery times, log events and panics |
//! | [`verdict`], [`outcome`], [`report`] | Invariant checks, statistics and the HTML report |
//! | [`mutant`] | Deliberate protocol bugs that test the invariant checks |

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod backend;
pub mod cluster;
pub mod datacenters;
pub mod draw;
pub mod explore;
pub mod fabric;
pub mod fault;
pub mod hooks;
pub mod inject;
pub mod ledger;
pub mod machine;
pub mod mutant;
pub mod net;
pub mod nodes;
pub mod observe;
pub mod operators;
pub mod outcome;
pub mod panics;
pub mod report;
pub mod run;
mod salvage;
pub mod scenario;
pub mod timeline;
pub mod verdict;
pub mod workload;
