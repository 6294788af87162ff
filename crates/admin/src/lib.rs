//! The operator's interface to a running node: the admin listener, the console, logs and metrics.
//!
//! | module | purpose |
//! |---|---|
//! | [`listener`] | serves `/healthz`, `/readyz`, `/status` and `/metrics` on a dedicated port |
//! | [`operator`] | admin commands, such as drain and reload |
//! | [`console`] | the state of the whole mesh, as a web page and as JSON |
//! | [`telemetry`] | log and metrics initialization |

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod access;
pub mod console;
pub mod listener;
pub mod operator;
pub mod telemetry;

pub use listener::{Admin, AdminOptions, Readiness, serve};
pub use operator::{Operator, Order, Reloaded, Steering};
pub use telemetry::LogFormat;
