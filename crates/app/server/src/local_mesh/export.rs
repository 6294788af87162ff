//! Streams a zone's log to `hearth export`, which cannot open the embedded store of a running mesh.

use std::sync::Arc;

use anyhow::Context as _;
use axum::body::Body;
use export::{Source as _, ZoneLog};
use futures_util::StreamExt as _;
use serde::{Deserialize, Serialize};
use tasks::Tasks;

use super::LocalWorld;
use crate::assembly::Node;

const BATCHES_PER_CHUNK: usize = 64;

/// The body of `POST /v1/export`. The response streams one [`export::Batch`] per line until the
/// client disconnects.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ExportRequest {
    pub(crate) zone: String,
    /// The destination hosts, which are checked against the zone's egress rules.
    pub(crate) hosts: Vec<String>,
    /// The start position. If `None`, only the zone and the hosts are validated, and the response is
    /// the zone's egress rule.
    pub(crate) from: Option<export::Cursors>,
}

/// Streams one batch per line from the zone's first running core. The body ends if that core
/// stops, and the exporter then sends a new request.
pub(super) async fn lines(mesh: &LocalWorld, request: ExportRequest) -> anyhow::Result<Body> {
    let resources = &mesh.resources;
    let (zone, allowed) =
        resources.services.exportable_zone(&resources.world, &request.zone, &request.hosts)?;
    let Some(from) = request.from else { return Ok(serde_json::to_vec(&allowed)?.into()) };
    let (world, zone_id) = (Arc::clone(&resources.world), zone.id);
    // The readers use the core's store, so they must end with that core.
    let open = |core: Node| async move {
        let store = core.services.context("the core has no store")?.store;
        let log = ZoneLog { world, zone: zone_id, store, tasks: Tasks::new("export") };
        Ok(log.open(&from).await?)
    };
    let mut in_zone = mesh.regions.iter().filter(|region| zone.regions.contains(&region.id));
    let region = in_zone.find(|region| region.has_running_core());
    let batches = region.and_then(|region| region.with_running_core(|core| core.run(open)));
    let batches = batches.context("no region of the zone is up")?.await?;
    let chunks = batches.ready_chunks(BATCHES_PER_CHUNK);
    Ok(Body::from_stream(chunks.map(|batches| {
        let lines = batches.iter().map(|batch| Ok(serde_json::to_string(batch)? + "\n"));
        lines.collect::<serde_json::Result<String>>()
    })))
}
