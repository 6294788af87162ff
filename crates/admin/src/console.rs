//! The SRE console: a view of the whole mesh from one admin listener, and an interface for admin
//! commands.
//!
//! Every node records its own events and samples. A console collects these records only while it
//! has viewers.
//!
//! | module | purpose |
//! |---|---|
//! | [`meters`], [`histogram`] | per-node copies of the metrics that the console shows |
//! | [`recorder`], [`changes`], [`ring`] | a node's own samples and events |
//! | [`report`] | the report that a node sends to a console, and its validation |
//! | [`deployment`] | access to nodes, over the mesh or within this process |
//! | [`collector`], [`history`] | the merged reports of all nodes |
//! | [`view`] | the body of `/v1/mesh` |
//! | [`request`], [`plan`] | admin command requests and their dry runs |
//! | [`service`], [`routes`], [`stream`] | the console's HTTP interface |
//!
//! Reports are only displayed and never drive a decision. Admin commands are never forwarded
//! between nodes.

mod changes;
mod collector;
mod deployment;
mod histogram;
mod history;
pub(crate) mod meters;
mod plan;
mod recorder;
mod report;
mod request;
mod ring;
pub(crate) mod routes;
mod service;
mod stream;
mod view;

pub use deployment::{Deployment, NoReport};
pub use meters::Meters;
pub use recorder::Recorder;
pub use report::{Cursor, Follower, Link, Observation, Presence, Report, Shard, Stage, State};
pub use service::{Console, ConsoleOptions};

#[cfg(test)]
mod tests;
