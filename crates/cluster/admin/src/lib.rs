//! The operator's interface to a running node: the admin listener, the console, logs and metrics.
//!
//! | module | purpose |
//! |---|---|
//! | [`listener`] | serves `/healthz`, `/readyz`, `/status` and `/metrics` on a dedicated port |
//! | [`command`] | admin commands, such as failover, and the trait that executes them |
//! | [`operator`] | the control plane of a node and of `hearth up`: admin commands, drain and reload |
//! | [`console`] | the state of the whole mesh, as a web page and as JSON |
//! | [`telemetry`] | log and metrics initialization |

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod access;
pub mod command;
pub mod console;
pub mod listener;
pub mod operator;
pub mod telemetry;

pub use command::{AdminCommand, CommandHandler, Target};
pub use listener::{Admin, AdminOptions, Readiness, serve};
pub use operator::{ControlPlane, Operator, ReloadOutcome};
pub use telemetry::LogFormat;
