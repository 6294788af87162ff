//! Full-text search. A node with this service follows every shard of its region's zones into an index,
//! and answers `GET /v1/search` from it.
//!
//! The index only proposes. The owner of a conversation supplies each hit's text, as it would a page
//! of history. So a stale index may miss a message, and never shows one that the caller may not read.
//!
//! | module | what |
//! |---|---|
//! | `feed`, [`document`], [`words`] | from the shard logs to terms |
//! | `indexer`, `checkpoint` | batches, committed with their cursors |
//! | [`engine`], [`embedded`], `opensearch` | where an index rests |
//! | `index`, `zone` | which index answers, how current it is, and rebuilds |
//! | `api`, [`query`], `rights` | from a request to a search |
//! | `page`, `snippet` | from ranks to verified hits |

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod api;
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
pub mod query;
mod rights;
mod snippet;
pub mod words;
mod zone;

use std::collections::HashMap;
use std::sync::Arc;

use service::{Service, Site, StartError};

pub use crate::config::{Cluster, Config};
use crate::embedded::Embedded;
use crate::engine::Engine;
use crate::feed::Feed;
use crate::opensearch::OpenSearch;
use crate::zone::Zone;

/// Adds the JSON Schemas of the API types to the generators.
#[cfg(feature = "schema")]
pub fn add_schemas(responses: &mut schemars::SchemaGenerator) {
    responses.subschema_for::<page::Page>();
}

/// # Errors
/// When the configuration is wrong. The state of an index is never a reason.
pub async fn start(site: Site, config: Config) -> Result<Service, StartError> {
    if let Some(name) = config.opensearch.keys().find(|it| site.world.zone_by_name(it).is_none()) {
        return Err(StartError(format!("search.opensearch: the world has no zone {name:?}")));
    }
    let config = Arc::new(config);
    // Nodes may share `site.dir`.
    let dir = site.dir.join("search").join(site.node.to_string().replace('/', "-"));
    let mut zones = HashMap::new();
    for zone in site.world.zones_of(site.node.region) {
        let engine: Box<dyn Engine> = match config.opensearch.get(&zone.name) {
            Some(cluster) => Box::new(OpenSearch::new(&site, zone.id, cluster)?),
            None => Box::new(Embedded::new(dir.join(format!("z{}", zone.id.0)))),
        };
        zones.insert(zone.id, Zone::start(Feed::new(&site, &config, zone), engine));
    }
    Ok(Service::new().handler(api::Api::new(site, config, zones)))
}
