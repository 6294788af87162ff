//! The log of a zone for `hearth export`, which cannot open the store of a running mesh.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use axum::body::Body;
use export::{Source as _, ZoneLog};
use futures_util::StreamExt as _;
use serde::{Deserialize, Serialize};
use tasks::Tasks;

use super::LocalWorld;

const REGION_POLL_INTERVAL: Duration = Duration::from_secs(1);
const BATCHES_AT_ONCE: usize = 64;

/// `POST /v1/export`. The answer has an [`export::Batch`] a line, for as long as the caller reads.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ExportRequest {
    pub(crate) zone: String,
    /// Where the records go.
    pub(crate) hosts: Vec<String>,
    /// None: only check the zone and the hosts.
    pub(crate) from: Option<export::Cursors>,
}

/// A batch a line, as the first living region of the zone reads them. The body ends when that
/// region does, and the export asks again.
pub(super) async fn lines(mesh: &LocalWorld, asked: ExportRequest) -> anyhow::Result<Body> {
    let resources = &mesh.resources;
    let zone = resources.services.exportable(&resources.world, &asked.zone, &asked.hosts)?;
    let Some(from) = asked.from else { return Ok(Body::empty()) };
    let mut inside = mesh.regions.iter().filter(|region| zone.regions.contains(&region.id));
    let region = inside.find(|region| region.running_core().is_some());
    let region = Arc::clone(region.context("no region of the zone is up")?);
    let (world, store) = (Arc::clone(&resources.world), resources.store.store(region.id));
    let log = ZoneLog { world, zone: zone.id, store, tasks: Tasks::new("export") };
    let lost = async move {
        while region.running_core().is_some() {
            tokio::time::sleep(REGION_POLL_INTERVAL).await;
        }
    };
    let chunks = log.open(&from).await?.take_until(lost).ready_chunks(BATCHES_AT_ONCE);
    Ok(Body::from_stream(chunks.map(|batches| {
        let lines = batches.iter().map(|batch| Ok(serde_json::to_string(batch)? + "\n"));
        lines.collect::<serde_json::Result<String>>()
    })))
}
