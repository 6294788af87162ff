//! The SRE console: the whole mesh as one admin listener sees it, and orders to it.
//!
//! Every node records what happens to it. A console collects the records only while somebody looks.
//!
//! | module | what |
//! |---|---|
//! | [`meters`], [`histogram`] | the few metrics that the console shows, counted for each node |
//! | [`recorder`], [`changes`], [`ring`] | a node's own samples and events |
//! | [`report`] | what a node tells a console, and how much of it is believed |
//! | [`deployment`] | how nodes are reached: over the mesh, or in this process |
//! | [`collector`], [`history`] | the reports of all nodes, merged |
//! | [`view`] | the mesh as `/v1/mesh` shows it |
//! | [`request`], [`plan`] | what an operator asks, and what it would do |
//! | [`service`], [`routes`], [`stream`] | the console, over HTTP |
//!
//! Nothing is decided by a report, and no order travels between nodes.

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
