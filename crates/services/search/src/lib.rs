//! Full-text search. A node with this service indexes every shard of its region's zones and serves
//! `GET /v1/search` from that index.
//!
//! The index only provides candidates. The text of each hit is read from the conversation's owner,
//! like a page of history. A stale index may therefore miss a message, but never reveals one that
//! the caller may not read.
//!
//! | module | purpose |
//! |---|---|
//! | `feed`, [`document`], [`words`] | convert the shard logs to terms |
//! | `indexer`, `checkpoint` | commit batches together with their cursors |
//! | [`engine`], [`embedded`], `opensearch` | store the index |
//! | `index`, `zone` | select the serving index, track its freshness and run rebuilds |
//! | `api`, [`query`], `rights` | convert a request to a search |
//! | `purge` | removes deleted, edited and expired messages from the index files on demand |
//! | `budget` | charges each search by its cost |
//! | `page`, `snippet` | convert ranks to verified hits |

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod api;
mod budget;
mod checkpoint;
mod config;
pub mod document;
pub mod embedded;
pub mod engine;
mod feed;
mod index;
mod indexer;
mod opensearch;
mod page;
mod purge;
pub mod query;
mod rights;
mod snippet;
pub mod words;
mod zone;

use std::collections::HashMap;
use std::sync::Arc;

use service::pools::queue;
use service::{Service, ServiceContext, StartError};

use crate::budget::Budgets;
pub use crate::config::{Cluster, Config};
use crate::embedded::Embedded;
use crate::engine::Engine;
use crate::feed::Feed;
use crate::opensearch::OpenSearch;
pub use crate::opensearch::{foreign_indexes, probe};
use crate::zone::Zone;

/// Maximum number of concurrent searches that a node sends to one OpenSearch cluster.
const REMOTE_SEARCHES_MAX: usize = 32;

/// Adds the JSON Schemas of the API types to the generators.
#[cfg(feature = "schema")]
pub fn add_schemas(responses: &mut schemars::SchemaGenerator) {
    responses.subschema_for::<page::Page>();
}

/// # Errors
/// Fails if the configuration is invalid. The state of an index never causes an error here.
pub async fn start(context: ServiceContext, config: Config) -> Result<Service, StartError> {
    if let Some(name) = config.opensearch.keys().find(|it| context.world.zone_by_name(it).is_none())
    {
        return Err(StartError(format!("search.opensearch: the world has no zone {name:?}")));
    }
    let config = Arc::new(config);
    // Searches leave half of the processors to the messages.
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    let local_turns = queue::fair_semaphore("search_queries", processors.div_ceil(2));
    let mut zones = HashMap::new();
    for zone in context.world.zones_of(context.node.region) {
        let engine: Box<dyn Engine> = match config.opensearch.get(&zone.name) {
            Some(cluster) => Box::new(OpenSearch::new(&context, zone.id, cluster)?),
            None => {
                Box::new(Embedded::new(embedded::zone_dir(&context.dir, &context.node, zone.id)))
            }
        };
        let turns = if engine.is_local() {
            local_turns.clone()
        } else {
            queue::fair_semaphore("search_queries", REMOTE_SEARCHES_MAX)
        };
        zones.insert(zone.id, Zone::start(Feed::new(&context, &config, zone), engine, turns));
    }
    let budgets = Budgets::new(config.user_cost_per_minute);
    Ok(Service::new().handler(api::Api { context, config, zones, budgets }))
}
