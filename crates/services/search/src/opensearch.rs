//! The distributed search engine: one OpenSearch index per generation. The checkpoint is a document
//! in that index, so the cursors stay consistent with it if the index is lost or restored from a
//! snapshot.
//!
//! Several nodes may feed the same index, because OpenSearch rejects a document whose version is
//! not newer.

mod bodies;
mod client;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use boxed_async::boxed_async;
use http::Method;
use serde_json::{Value, json};
use service::{Egress, ServiceContext, StartError};
use tasks::blocking;
use wire::ZoneId;

use self::client::Client;
use crate::checkpoint::Checkpoint;
use crate::config::{Cluster, Config};
use crate::document::{Document, Floor};
use crate::engine::{
    Engine, EngineError, Opened, Purge, Rank, Reader, Request, Writer, unavailable,
};

const BULK_DOCUMENTS: usize = 2_000;

pub(crate) struct OpenSearch {
    client: Client,
    cluster: Cluster,
    /// The name of an index without its generation.
    prefix: String,
}

impl OpenSearch {
    pub(crate) fn new(
        context: &ServiceContext,
        zone: ZoneId,
        cluster: &Cluster,
    ) -> Result<Self, StartError> {
        let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        if !cluster.prefix.starts_with(char::is_alphabetic) || !cluster.prefix.chars().all(is_plain)
        {
            return Err(StartError("search.opensearch: prefix must start with a letter and contain only a-z, 0-9 and -".into()));
        }
        let prefix = index_prefix(cluster, zone);
        Ok(Self {
            client: Client::new(&context.egress, &context.config_dir, zone, cluster)?,
            cluster: cluster.clone(),
            prefix,
        })
    }
}

fn index_prefix(cluster: &Cluster, zone: ZoneId) -> String {
    format!("{}-z{}-", cluster.prefix, zone.0)
}

async fn index_names(client: &Client, prefix: &str) -> Result<Vec<String>, EngineError> {
    let found = client.send(Method::GET, &format!("{prefix}*/_alias"), "").await?;
    Ok(found.iter().filter_map(Value::as_object).flat_map(|found| found.keys()).cloned().collect())
}

async fn read_checkpoint(client: &Client, index: &str) -> Result<Option<String>, EngineError> {
    let found = client.send(Method::GET, &format!("{index}/_doc/checkpoint"), "").await?;
    Ok(found.unwrap_or_default()["_source"]["checkpoint"].as_str().map(str::to_owned))
}

/// Checks that a zone's cluster accepts the credentials, and that the zone's indexes have the
/// current format and can be read.
///
/// # Errors
/// Returns the reason why it does not.
pub async fn probe(
    egress: &Egress,
    config_dir: &Path,
    zone: ZoneId,
    cluster: &Cluster,
    mesh_id: Option<topology::MeshId>,
) -> Result<(), EngineError> {
    let client = Client::new(egress, config_dir, zone, cluster).map_err(unavailable)?;
    let prefix = index_prefix(cluster, zone);
    let reply =
        client.send(Method::GET, &format!("{prefix}*/_count"), "").await?.unwrap_or_default();
    match ["successful", "total"].map(|field| reply["_shards"][field].as_u64()) {
        [Some(up), Some(total)] if up == total => {}
        [Some(up), Some(total)] => {
            return Err(unavailable(format!("{up} of {total} shards responded")));
        }
        _ => return Err(unavailable("the server is not OpenSearch")),
    }
    for name in index_names(&client, &prefix).await? {
        if let Some(checkpoint) = read_checkpoint(&client, &name).await? {
            Checkpoint::check(&checkpoint, mesh_id)?;
        }
    }
    Ok(())
}

/// Returns the URLs of a zone's indexes in the clusters that this node uses. The node must be
/// outside that zone.
///
/// # Errors
/// Fails if a cluster does not respond.
pub async fn foreign_indexes(
    context: &ServiceContext,
    config: &Config,
    zone: ZoneId,
) -> Result<BTreeSet<String>, EngineError> {
    let zone = context.world.zone(zone).ok_or_else(|| unavailable("the zone is unknown"))?;
    let (own, mut found) = (config.opensearch.get(&zone.name), BTreeSet::new());
    let local_zones: Vec<_> = context.world.zones_of(context.node.region).collect();
    for local in local_zones {
        let Some(cluster) = config.opensearch.get(&local.name) else { continue };
        let url = cluster.url.trim_end_matches('/');
        let shared = own.filter(|own| own.url.trim_end_matches('/') == url);
        // Two zones may share a cluster that runs in a region of both.
        if shared.is_some() && local.regions.iter().any(|region| zone.regions.contains(region)) {
            continue;
        }
        let client = Client::new(&context.egress, &context.config_dir, local.id, cluster)
            .map_err(unavailable)?;
        let names = index_names(&client, &index_prefix(shared.unwrap_or(cluster), zone.id)).await?;
        found.extend(names.iter().map(|name| format!("{url}/{name}")));
    }
    Ok(found)
}

#[boxed_async]
impl Engine for OpenSearch {
    fn name(&self) -> &'static str {
        "opensearch"
    }

    fn is_local(&self) -> bool {
        false
    }

    async fn generations(&self) -> Result<Vec<u64>, EngineError> {
        let names = index_names(&self.client, &self.prefix).await?;
        Ok(names.iter().filter_map(|name| name.strip_prefix(&self.prefix)?.parse().ok()).collect())
    }

    async fn open(&self, generation: u64) -> Result<Opened, EngineError> {
        let index = Index {
            client: self.client.clone(),
            cluster: self.cluster.clone(),
            name: format!("{}{generation}", self.prefix),
            alias: Arc::default(),
        };
        let checkpoint = read_checkpoint(&self.client, &index.name).await?;
        if checkpoint.is_some() {
            index.read_alias().await?;
        }
        Ok(Opened { reader: Arc::new(index.clone()), writer: Box::new(index), checkpoint })
    }

    async fn remove(&self, generation: u64) -> Result<(), EngineError> {
        let name = format!("{}{generation}", self.prefix);
        self.client.send(Method::DELETE, &name, "").await.map(drop)
    }
}

#[derive(Clone)]
struct Index {
    client: Client,
    cluster: Cluster,
    name: String,
    /// A random alias, set once the index exists. All requests use it, so they fail after the index
    /// is deleted, even if another node has recreated it.
    alias: Arc<OnceLock<String>>,
}

impl Index {
    async fn create(&self) -> Result<(), EngineError> {
        let alias = format!("{}-{:x}", self.name, rand::random::<u64>());
        let body = bodies::index(&self.cluster, &alias).to_string();
        self.client.send(Method::PUT, &self.name, body).await?;
        self.read_alias().await
    }

    async fn read_alias(&self) -> Result<(), EngineError> {
        let path = format!("{}/_alias", self.name);
        let found = self.client.send(Method::GET, &path, "").await?.ok_or_else(index_missing)?;
        let mut aliases = found[&self.name]["aliases"].as_object().into_iter().flatten();
        let (alias, _) =
            aliases.find(|it| it.0.starts_with(&self.name)).ok_or_else(index_missing)?;
        self.alias.get_or_init(|| alias.clone());
        Ok(())
    }

    async fn post(&self, path: &str, body: String) -> Result<Value, EngineError> {
        let path = format!("{}/{path}", self.alias.get().ok_or_else(index_missing)?);
        self.client.send(Method::POST, &path, body).await?.ok_or_else(index_missing)
    }

    async fn bulk(&self, body: String) -> Result<(), EngineError> {
        let path = "_bulk?require_alias=true&filter_path=error.type,items.index.status";
        let response = self.post(path, body).await?;
        for item in response["items"].as_array().ok_or_else(bad_response)? {
            match item["index"]["status"].as_u64().ok_or_else(bad_response)? {
                // 409 means that the index already has this version or a later one.
                200 | 201 | 409 => {}
                404 => return Err(index_missing()),
                status => {
                    return Err(unavailable(format!(
                        "a document was rejected with status {status}"
                    )));
                }
            }
        }
        Ok(())
    }
}

#[boxed_async]
impl Reader for Index {
    async fn search(&self, request: Arc<Request>) -> Result<Vec<Rank>, EngineError> {
        if self.alias.get().is_none() {
            return Ok(Vec::new());
        }
        let body = bodies::search(&request).to_string();
        let response = self.post("_search?allow_partial_search_results=false", body).await?;
        // Scores are returned as floats.
        let number = |value: &Value| value.as_u64().or_else(|| Some(value.as_f64()? as u64));
        let rank = |hit: &Value| {
            let values: Option<Vec<u64>> = hit["sort"].as_array()?.iter().map(number).collect();
            let (id, _seq) = hit["_id"].as_str()?.rsplit_once(':')?;
            let conversation = Some(id.parse().ok()?);
            Some(Rank { conversation, ..Rank::from_values(&values?, request.order)? })
        };
        let hits = response["hits"]["hits"].as_array().ok_or_else(bad_response)?;
        hits.iter().map(|hit| rank(hit).ok_or_else(bad_response)).collect()
    }
}

#[boxed_async]
impl Writer for Index {
    async fn commit(
        &mut self,
        batch: Vec<Document>,
        checkpoint: String,
    ) -> Result<(), EngineError> {
        if self.alias.get().is_none() {
            self.create().await?;
        }
        let bulks = blocking(move || {
            Ok::<_, EngineError>(batch.chunks(BULK_DOCUMENTS).map(bodies::bulk).collect::<Vec<_>>())
        });
        for body in bulks.await? {
            self.bulk(body).await?;
        }
        self.post("_refresh", String::new()).await?;
        let body = json!({"checkpoint": checkpoint}).to_string();
        self.post("_doc/checkpoint?require_alias=true", body).await.map(drop)
    }

    /// A node that lags behind could add deleted documents again, so only a rebuild removes them.
    fn raise_floor(&mut self, _: Floor) {}

    async fn purge(&mut self) -> Result<Purge, EngineError> {
        let index = self.clone();
        Ok(Box::pin(async move {
            // The translog also contains the deleted words.
            index.post("_flush", String::new()).await?;
            let path = "_forcemerge?only_expunge_deletes=true&wait_for_completion=false";
            index.post(path, String::new()).await.map(drop)
        }))
    }

    async fn release(&mut self) -> Result<(), EngineError> {
        Ok(())
    }
}

fn index_missing() -> EngineError {
    EngineError::Damaged("the index does not exist in OpenSearch".into())
}

fn bad_response() -> EngineError {
    unavailable("unexpected response format from OpenSearch")
}
