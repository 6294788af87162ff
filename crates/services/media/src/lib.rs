//! The media service: uploads, checks, downloads and removal of files. Calls come from the edge.
//! File data is stored in buckets or folders inside the tenant's zone, and records are stored in
//! tables in the shard log.
//!
//! A client can write only under `in/`. The service copies the file from there, checks its own
//! copy, and serves only that copy. It never grants read access based on a record alone, but always
//! queries the conversation.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod access;
mod allowance;
mod api;
mod config;
mod consumer;
mod forget;
mod healing;
mod id;
mod index;
mod inspect;
pub mod inventory;
mod losses;
mod name;
mod pipeline;
mod quota;
mod record;
mod removal;
mod repair;
mod replicas;
mod scanner;
mod shared;
mod storage;
mod sweeper;
mod ticket;
mod verified;

use std::sync::Arc;

use service::{Service, ServiceContext, StartError};

pub use config::{Config, ScannerConfig};
pub use storage::{AREAS, due_marker};

/// Starts the service. It accesses no bucket or folder before the first upload or sweep.
///
/// # Errors
/// Fails if the configuration is invalid. Nothing has been started in that case.
pub async fn start(context: ServiceContext, config: Config) -> Result<Service, StartError> {
    let shared = shared::Shared::new(context, config);
    let shared = Arc::new(shared.map_err(StartError)?);
    sweeper::start(&shared);
    shared.context.tasks.spawn_until_stop("media repair", repair::run(shared.clone()));
    let api = api::Api(shared.clone());
    Ok(Service::new().consumer(move || consumer::References(shared.clone())).handler(api))
}
