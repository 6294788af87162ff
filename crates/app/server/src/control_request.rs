//! Sends requests with a JSON body to the control API of the local mesh.

use std::path::Path;
use std::sync::Arc;

use anyhow::bail;
use client::http::Plain;
use control_api::ControlProblem;
use control_api::discovery::LocalMesh;
use http::{Request, header};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use serde::Serialize;

/// Returns the body of a successful response from the mesh in `dir`.
pub(crate) async fn post(
    dir: &Path,
    path: &str,
    params: &impl Serialize,
) -> anyhow::Result<Incoming> {
    // Read the discovery file each time, because a restarted mesh has a new token.
    let mesh = LocalMesh::find(dir)?;
    let request = Request::post(format!("{}{path}", mesh.control))
        .header(header::AUTHORIZATION, format!("Bearer {}", mesh.control_token))
        .header(header::CONTENT_TYPE, "application/json")
        .body(serde_json::to_vec(params)?.into())?;
    let response = Plain::new(Arc::new(net::OsNet)).send(request).await;
    let (head, body) = response.map_err(anyhow::Error::msg)?.into_parts();
    if head.status.is_success() {
        return Ok(body);
    }
    match serde_json::from_slice::<ControlProblem>(&body.collect().await?.to_bytes()) {
        Ok(problem) => bail!("{}", problem.message),
        Err(_) => bail!("the mesh responded with status {}", head.status.as_u16()),
    }
}
