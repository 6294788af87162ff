//! The client of the control plane, for the local mesh and for a deployed node. See [`crate`] for
//! the responses.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ::client::http::{Plain, encode};
use anyhow::{Context as _, anyhow};
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use serde::Serialize;
use serde::de::DeserializeOwned;
use wire::ConversationId;

use crate::discovery::{DataDir, LocalMesh, data_argument};
use crate::{ControlProblem, LinkStatus, MoveStatus, RegionStatus};

/// Timeout for commands to the local mesh. It allows for draining or restoring a region.
const MESH_TIMEOUT: Duration = Duration::from_secs(300);

/// Timeout for commands to a node. It is longer than the node's own timeout, so that the node's
/// error message arrives first.
const NODE_TIMEOUT: Duration = Duration::from_secs(90);

/// A client for the control plane of one process. Paths are those of a deployed node, without the
/// prefix `/v1` of the local mesh.
pub struct Control {
    http: Plain,
    /// The URL to which paths are appended.
    base: String,
    token: String,
    /// The local mesh and its data directory. `None` for a deployed node.
    local: Option<(LocalMesh, PathBuf)>,
}

impl Control {
    /// Locates the mesh that is running in a data directory. A restarted mesh has a new token, and
    /// needs a new client.
    ///
    /// # Errors
    /// Fails if no mesh is running in `dir`.
    pub fn open(dir: &Path) -> anyhow::Result<Self> {
        let mesh = LocalMesh::find(dir)?;
        let control = Self::new(&format!("{}/v1", mesh.control), &mesh.control_token);
        Ok(Self { local: Some((mesh, dir.to_owned())), ..control })
    }

    /// Addresses the admin listener of a deployed node.
    #[must_use]
    pub fn new(url: &str, token: &str) -> Self {
        Self {
            http: Plain::new(Arc::new(net::OsNet)),
            base: url.trim_end_matches('/').to_owned(),
            token: token.trim().to_owned(),
            local: None,
        }
    }

    /// Returns whether the client addresses the local mesh.
    #[must_use]
    pub fn is_local(&self) -> bool {
        self.local.is_some()
    }

    /// Checks a region's name before it becomes part of a path. A deployed node checks it itself.
    ///
    /// # Errors
    /// Fails if the local mesh has no such region.
    pub fn check_region(&self, name: &str) -> anyhow::Result<()> {
        self.local.as_ref().map_or(Ok(()), |(mesh, _)| mesh.region(name).map(drop))
    }

    /// Returns the status of all regions, in world file order.
    ///
    /// # Errors
    /// Fails if the mesh does not respond.
    pub async fn regions(&self) -> anyhow::Result<Vec<RegionStatus>> {
        self.call(Method::GET, "/regions").await
    }

    /// Kills, restores or drains a region, and waits for completion.
    ///
    /// # Errors
    /// Fails if the region does not exist, its state does not allow the operation, or the mesh does
    /// not respond.
    pub async fn change_region(&self, name: &str, verb: &str) -> anyhow::Result<RegionStatus> {
        self.check_region(name)?;
        self.execute(&format!("/regions/{name}/{verb}")).await
    }

    /// Moves a conversation to a region, and waits until it is served there.
    ///
    /// # Errors
    /// Same as [`Control::change_region`]. Also fails if the conversation does not exist.
    pub async fn move_conversation(
        &self,
        id: &ConversationId,
        region: &str,
    ) -> anyhow::Result<MoveStatus> {
        self.check_region(region)?;
        self.execute(&format!("/conversations/{id}/move/{region}")).await
    }

    /// Lets a conversation follow its senders, and returns its current home.
    ///
    /// # Errors
    /// Same as [`Control::move_conversation`].
    pub async fn unpin_conversation(&self, id: &ConversationId) -> anyhow::Result<MoveStatus> {
        self.execute(&format!("/conversations/{id}/unpin")).await
    }

    /// Cuts, heals or degrades the direct link between two regions.
    ///
    /// # Errors
    /// Same as [`Control::change_region`].
    pub async fn change_link(&self, a: &str, b: &str, verb: &str) -> anyhow::Result<LinkStatus> {
        self.check_region(a)?;
        self.check_region(b)?;
        self.execute(&format!("/links/{a}/{b}/{verb}")).await
    }

    /// Sends a command without a body, and waits for its completion.
    ///
    /// # Errors
    /// Fails if the process does not respond in time, or the command fails.
    pub async fn execute<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<T> {
        self.call(Method::POST, path).await
    }

    /// Sends a command with a JSON body, and waits without a time limit, as a backup requires.
    ///
    /// # Errors
    /// Fails if the process does not respond, or the command fails.
    pub async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        params: &impl Serialize,
    ) -> anyhow::Result<T> {
        self.parse(self.send(Method::POST, path, serde_json::to_vec(params)?).await?).await
    }

    /// Like [`Control::post`], but returns the body of the response as a stream.
    ///
    /// # Errors
    /// Same as [`Control::post`].
    pub async fn stream(&self, path: &str, params: &impl Serialize) -> anyhow::Result<Incoming> {
        let response = self.send(Method::POST, path, serde_json::to_vec(params)?).await?;
        if response.status().is_success() {
            return Ok(response.into_body());
        }
        let (status, body) = self.read(response).await?;
        Err(self.rejection(status, &body))
    }

    /// Reloads the process's files, and returns what it applied and what it rejected.
    ///
    /// # Errors
    /// Fails if the process does not respond, or cannot reload at all.
    pub async fn reload<T: DeserializeOwned>(&self) -> anyhow::Result<T> {
        let response = self.send(Method::POST, "/reload", Vec::new()).await?;
        let (status, body) = self.read(response).await?;
        // A partial reload has an error status, but the same body as a complete one.
        serde_json::from_slice(&body).map_err(|_| self.rejection(status, &body))
    }

    async fn call<T: DeserializeOwned>(&self, method: Method, path: &str) -> anyhow::Result<T> {
        let (limit, verb) =
            if self.is_local() { (MESH_TIMEOUT, "finish") } else { (NODE_TIMEOUT, "respond") };
        let exchange = async { self.parse(self.send(method, path, Vec::new()).await?).await };
        let response = tokio::time::timeout(limit, Box::pin(exchange)).await;
        response
            .map_err(|_| anyhow!("{} did not {verb} within {} s", self.peer(), limit.as_secs()))?
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        body: Vec<u8>,
    ) -> anyhow::Result<Response<Incoming>> {
        let request = Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.base))
            .header(header::AUTHORIZATION, format!("Bearer {}", self.token))
            .header(header::CONTENT_TYPE, "application/json")
            .body(body.into())
            .map_err(|error| self.no_response(&format!("invalid request: {error}")))?;
        self.http.send(request).await.map_err(|error| self.no_response(&error))
    }

    async fn read(&self, response: Response<Incoming>) -> anyhow::Result<(StatusCode, Vec<u8>)> {
        let status = response.status();
        let body = response.into_body().collect().await;
        let body = body.map_err(|error| self.no_response(&error.to_string()))?;
        Ok((status, body.to_bytes().into()))
    }

    async fn parse<T: DeserializeOwned>(&self, response: Response<Incoming>) -> anyhow::Result<T> {
        let (status, body) = self.read(response).await?;
        if !status.is_success() {
            return Err(self.rejection(status, &body));
        }
        serde_json::from_slice(&body).with_context(|| {
            format!("{} sent a response that this version of hearth cannot parse", self.peer())
        })
    }

    fn rejection(&self, status: StatusCode, body: &[u8]) -> anyhow::Error {
        match serde_json::from_slice::<ControlProblem>(body) {
            Ok(problem) => anyhow!(problem.message),
            Err(_) => anyhow!("{} responded with status {}", self.peer(), status.as_u16()),
        }
    }

    fn no_response(&self, error: &str) -> anyhow::Error {
        match &self.local {
            Some((_, dir)) => anyhow!(
                "the mesh in {} is not responding ({error}): restart it with `hearth up{}`",
                dir.display(),
                data_argument(dir)
            ),
            None => anyhow!("request to {} failed: {error}", self.base),
        }
    }

    fn peer(&self) -> &str {
        if self.is_local() { "the mesh" } else { &self.base }
    }
}

/// Command-line options that send a command to a deployed node instead of the local mesh.
#[derive(clap::Args, Debug)]
pub struct AdminEndpoint {
    /// Send the command to this admin endpoint of a deployment instead of the local mesh, for
    /// example http://10.0.0.7:9400
    #[arg(long, value_name = "URL", requires = "token_file")]
    admin: Option<String>,
    /// File containing the node's admin token (its `[admin] token_file`)
    #[arg(long, value_name = "FILE", requires = "admin")]
    token_file: Option<PathBuf>,
}

/// Returns one parameter of a query string, with its value percent-encoded.
#[must_use]
pub fn parameter(name: &str, value: &str) -> String {
    format!("{name}={}", encode(value))
}

impl AdminEndpoint {
    /// Calls an operation of the compliance service, through the node if `--admin` was given and
    /// otherwise through the local mesh. `query` must be URL-encoded.
    ///
    /// # Errors
    /// Fails if the node or mesh does not respond, or the operation fails.
    pub async fn compliance<T: DeserializeOwned>(
        &self,
        data: &DataDir,
        zone: Option<&str>,
        operation: &str,
        query: &str,
    ) -> anyhow::Result<T> {
        let zone = zone.map(|zone| format!("zone={}&", encode(zone))).unwrap_or_default();
        self.control(data)?.execute(&format!("/compliance/{operation}?{zone}{query}")).await
    }

    /// Returns a client for the node if `--admin` was given, and otherwise for the local mesh.
    ///
    /// # Errors
    /// Fails if the token file cannot be read, or no local mesh is running.
    pub fn control(&self, data: &DataDir) -> anyhow::Result<Control> {
        self.node()?.map_or_else(|| Control::open(&data.path()?), Ok)
    }

    /// Returns a client for the node, or `None` if `--admin` was not given.
    ///
    /// # Errors
    /// Fails if the token file cannot be read.
    pub fn node(&self) -> anyhow::Result<Option<Control>> {
        let (Some(admin), Some(token_file)) = (&self.admin, &self.token_file) else {
            return Ok(None);
        };
        let token =
            config::text::read(token_file).with_context(|| token_file.display().to_string())?;
        Ok(Some(Control::new(admin, &token)))
    }
}
