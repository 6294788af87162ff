//! Reads a zone's log from the local mesh's control API, one batch per line.

use std::path::PathBuf;

use boxed_async::boxed_async;
use control_api::client::Control;
use export::{Batch, Cursors, Source, SourceError};
use futures_util::stream::{self, BoxStream, StreamExt as _};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use service::egress::ZoneHosts;

use crate::local_mesh::export::ExportRequest;

pub(super) struct LocalLog {
    pub(super) dir: PathBuf,
    pub(super) zone: String,
    /// The broker hosts, which the mesh checks against the zone's egress rules.
    pub(super) hosts: Vec<String>,
}

impl LocalLog {
    /// Returns the zone's egress rule, unless the mesh rejects this export.
    pub(super) async fn check(&self) -> anyhow::Result<ZoneHosts> {
        let body = self.request(None).await?.collect().await?;
        Ok(serde_json::from_slice(&body.to_bytes())?)
    }

    async fn request(&self, from: Option<Cursors>) -> anyhow::Result<Incoming> {
        let params = ExportRequest { zone: self.zone.clone(), hosts: self.hosts.clone(), from };
        Control::open(&self.dir)?.stream("/export", &params).await
    }
}

#[boxed_async]
impl Source for LocalLog {
    async fn open(&self, from: &Cursors) -> Result<BoxStream<'static, Batch>, SourceError> {
        let body = self.request(Some(from.clone())).await;
        let body = body.map_err(|error| SourceError(format!("{error:#}")))?;
        let chunks = stream::unfold((body, Vec::new()), |(mut body, mut buffer)| async move {
            buffer.extend_from_slice(&body.frame().await?.ok()?.into_data().ok()?);
            let complete = buffer.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
            let rest = buffer.split_off(complete);
            let batches = serde_json::Deserializer::from_slice(&buffer).into_iter();
            let batches = batches.collect::<Result<Vec<Batch>, _>>().ok()?;
            Some((stream::iter(batches), (body, rest)))
        });
        Ok(chunks.flatten().boxed())
    }
}
