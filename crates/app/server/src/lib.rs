//! Assembles cores, edges and workers into running processes.
//!
//! | module | purpose |
//! |---|---|
//! | [`local_mesh`] | `hearth up`: every node of a world in one process |
//! | [`node_process`] | `hearth core`, `edge` and `worker`: one node of a deployment |
//! | `assembly` | builds a node, in the same way for both |
//! | `backup_drills` | tests the restore of a running backup, in the same way for both |
//! | `founding` | stores the founding record, and compares the world with it |
//! | `reload` | reports the parts of a reload, in the same way for both |
//! | `residency` | searches for data outside its tenant's zone |
//! | `services` | reads `services.toml` and starts the enabled services |
//! | `status`, `gauges`, `observation` | report a node's state to `/status`, `/metrics` and the console |
//! | `systemd`, [`process_command`] | report readiness and the result of a reload to a service manager |
//! | `traces` | exports spans to an OpenTelemetry collector |
//! | [`doctor_command`], `doctor` | test everything that a node depends on |
//! | [`init_command`] | `hearth init`: the files of every machine of a deployment |
//! | [`authority`] | stores the certificate authority of a mesh |
//! | [`renewal`] | renews a node's certificate on its machine |
//! | [`backup_command`], [`encryption_command`], [`export_command`], [`region_command`], [`schema_command`], [`upkeep_command`] | the commands that connect directly to the store |
//!
//! This is the only crate that depends on all services. Messages never pass through its code, so
//! development builds do not optimise it: keep generic code of the message path out of it.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod assembly;
pub mod authority;
pub mod backup_command;
mod backup_drills;
mod backup_zone;
mod doctor;
pub mod doctor_command;
pub mod encryption_command;
pub mod export_command;
mod founding;
mod gauges;
pub mod init_command;
mod limits;
pub mod local_mesh;
pub mod node_process;
mod observation;
mod pages;
pub mod process_command;
pub mod region_command;
mod reload;
pub mod renewal;
mod residency;
pub mod schema_command;
mod services;
mod status;
mod systemd;
mod traces;
pub mod upkeep_command;
