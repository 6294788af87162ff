//! Assembles cores, edges and workers into running processes.
//!
//! | module | purpose |
//! |---|---|
//! | [`local_mesh`] | `hearth up`: every node of a world in one process |
//! | [`node_process`] | `hearth core`, `edge` and `worker`: one node of a deployment |
//! | `assembly` | builds a node, in the same way for both |
//! | `residency` | searches for data outside its tenant's zone |
//! | `services` | reads `services.toml` and starts the enabled services |
//! | `status`, `observation` | report a node's state to `/status` and to the console |
//! | [`authority`] | stores the certificate authority of a mesh |
//! | [`encryption_command`], [`export_command`], [`schema_command`] | the commands that connect directly to the store |
//!
//! This is the only crate that depends on all services. Messages never pass through its code, so
//! release builds optimise it lightly: keep generic code of the message path out of it.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod assembly;
pub mod authority;
mod control_request;
pub mod encryption_command;
pub mod export_command;
mod limits;
pub mod local_mesh;
pub mod node_process;
mod observation;
mod pages;
mod residency;
pub mod schema_command;
mod services;
mod status;
