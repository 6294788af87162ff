//! Files: uploads, checks, downloads and their removal. Calls come from the edge; bytes go to a
//! bucket or a folder inside the tenant's zone; records go to tables of the shard log.
//!
//! A client writes only under `in/`. The service copies from there, checks its own copy, and serves
//! only that copy. It never decides from a record alone who may read: it asks the conversation.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod access;
mod allowance;
mod api;
mod config;
mod consumer;
mod id;
mod inspect;
mod pipeline;
mod quota;
mod record;
mod scanner;
mod shared;
mod storage;
mod sweeper;
mod ticket;

use std::sync::Arc;

use service::{Service, Site, StartError};

pub use config::{BucketConfig, Config, ScannerConfig};

/// Starts the service. It touches no bucket and no folder before the first upload or sweep.
///
/// # Errors
/// The config is wrong. Nothing was started.
pub async fn start(site: Site, config: Config) -> Result<Service, StartError> {
    let shared = shared::Shared::new(site, config);
    let shared = Arc::new(shared.map_err(|why| StartError(format!("[media]: {why}")))?);
    shared.site.tasks.spawn_until_stop("media sweeper", sweeper::run(shared.clone()));
    let api = api::Api(shared.clone());
    Ok(Service::new().consumer(move || consumer::References(shared.clone())).handler(api))
}
