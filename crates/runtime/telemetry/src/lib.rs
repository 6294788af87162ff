//! The metrics and traces that all components share. Metrics use the `metrics` facade.
//!
//! | Item | Purpose |
//! |---|---|
//! | [`requests`] | Rate, errors and duration (RED) of each entry point |
//! | [`queue`] | Utilization, saturation and errors (USE) of each queue |
//! | [`sends`] | The labels of the message counters |
//! | [`GaugeShare`] | A gauge that cannot go stale |
//! | [`Scope`] | The region that a thread works for, in a process with several |
//! | [`trace`] | Sampling and spans for distributed tracing |
//!
//! The `admin` crate declares every series and serves them.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod gauge;
pub mod queue;
pub mod requests;
mod scope;
pub mod sends;
pub mod trace;

pub use gauge::GaugeShare;
pub use scope::{SCOPES_MAX, Scope};
