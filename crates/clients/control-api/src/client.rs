//! Clients for the control API of the local mesh and for the admin listeners of a deployment. See
//! [`crate`] for the responses.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ::client::http::{Plain, encode};
use anyhow::Context as _;
use http::{Method, StatusCode};
use serde::de::DeserializeOwned;
use wire::ConversationId;

use crate::discovery::{DataDir, LocalMesh};
use crate::{
    ControlProblem, EndedSessions, FailoverStatus, LinkStatus, MoveStatus, RegionStatus,
    TenantResidency,
};

/// Timeout for control API requests. It allows for draining or restoring a region.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(300);

/// Timeout for admin commands. It is longer than the node's own timeout, so that the node's error
/// message arrives first.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(90);

/// A client for the control API of the running local mesh.
pub struct Control {
    http: Plain,
    mesh: LocalMesh,
    dir: String,
}

impl Control {
    /// Locates the mesh that is running in a data directory.
    ///
    /// # Errors
    /// Fails if no mesh is running in `dir`.
    pub fn open(dir: &Path) -> anyhow::Result<Self> {
        let mesh = LocalMesh::find(dir)?;
        Ok(Self { http: Plain::new(Arc::new(net::OsNet)), mesh, dir: dir.display().to_string() })
    }

    /// Returns the status of all regions, in world file order.
    ///
    /// # Errors
    /// Fails if the mesh does not respond.
    pub async fn regions(&self) -> anyhow::Result<Vec<RegionStatus>> {
        self.call(Method::GET, "/v1/regions").await
    }

    /// Kills, restores or drains a region, and waits for completion.
    ///
    /// # Errors
    /// Fails if the region does not exist, its state does not allow the operation, or the mesh does
    /// not respond.
    pub async fn change_region(&self, name: &str, verb: &str) -> anyhow::Result<RegionStatus> {
        self.mesh.region(name)?;
        self.call(Method::POST, &format!("/v1/regions/{name}/{verb}")).await
    }

    /// Fails a region over (`failover`, optionally accepting data loss) or back (`failback`), and
    /// waits for completion.
    ///
    /// # Errors
    /// Same as [`Control::change_region`].
    pub async fn fail_region(&self, name: &str, command: &str) -> anyhow::Result<FailoverStatus> {
        self.mesh.region(name)?;
        self.call(Method::POST, &format!("/v1/regions/{name}/{command}")).await
    }

    /// Kills or restores one node, such as `r1/core/2`, and waits for completion.
    ///
    /// # Errors
    /// Same as [`Control::change_region`].
    pub async fn change_node(&self, node: &str, verb: &str) -> anyhow::Result<RegionStatus> {
        self.call(Method::POST, &format!("/v1/nodes/{node}/{verb}")).await
    }

    /// Ends the sessions that match `query` on all running edges.
    ///
    /// # Errors
    /// Fails if the tenant or user name is invalid, or the mesh does not respond.
    pub async fn end_sessions(&self, query: &str) -> anyhow::Result<EndedSessions> {
        self.call(Method::POST, &format!("/v1/sessions/end?{query}")).await
    }

    /// Searches all regions for data of tenants whose zone does not include them.
    ///
    /// # Errors
    /// Fails if the mesh does not respond.
    pub async fn residency(&self) -> anyhow::Result<Vec<TenantResidency>> {
        self.call(Method::POST, "/v1/residency").await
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
        self.mesh.region(region)?;
        self.call(Method::POST, &format!("/v1/conversations/{id}/move/{region}")).await
    }

    /// Cuts, heals or degrades the direct link between two regions.
    ///
    /// # Errors
    /// Same as [`Control::change_region`].
    pub async fn change_link(&self, a: &str, b: &str, verb: &str) -> anyhow::Result<LinkStatus> {
        self.mesh.region(a)?;
        self.mesh.region(b)?;
        self.call(Method::POST, &format!("/v1/links/{a}/{b}/{verb}")).await
    }

    async fn call<T: DeserializeOwned>(&self, method: Method, path: &str) -> anyhow::Result<T> {
        let request = self.http.call(method, &self.mesh.control, path, &self.mesh.control_token);
        let response = tokio::time::timeout(CHANGE_TIMEOUT, request).await;
        let response = response.map_err(|_| {
            anyhow::anyhow!("the mesh did not finish within {} s", CHANGE_TIMEOUT.as_secs())
        })?;
        let (status, body) = response.map_err(|error| {
            anyhow::anyhow!(
                "the mesh in {} is not responding ({error}): restart it with `hearth up{}`",
                self.dir,
                crate::discovery::data_argument(self.dir.as_ref())
            )
        })?;
        parse_response("the mesh", status, &body)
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
        self.execute_anywhere(data, &format!("/compliance/{operation}?{zone}{query}")).await
    }

    /// Sends a command to the node if `--admin` was given, and otherwise to the local mesh.
    ///
    /// # Errors
    /// Same as [`Self::compliance`].
    pub async fn execute_anywhere<T: DeserializeOwned>(
        &self,
        data: &DataDir,
        path: &str,
    ) -> anyhow::Result<T> {
        if let Some(response) = self.execute(path).await? {
            return Ok(response);
        }
        Control::open(&data.path()?)?.call(Method::POST, &format!("/v1{path}")).await
    }

    /// Sends a command to the node and waits for completion. Returns `None` if `--admin` was not
    /// given.
    ///
    /// # Errors
    /// Fails if the token file cannot be read, the node does not respond, or the command fails.
    pub async fn execute<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<Option<T>> {
        let (Some(admin), Some(token_file)) = (&self.admin, &self.token_file) else {
            return Ok(None);
        };
        let token = std::fs::read_to_string(token_file)
            .with_context(|| token_file.display().to_string())?;
        let http = Plain::new(Arc::new(net::OsNet));
        let response = tokio::time::timeout(
            COMMAND_TIMEOUT,
            http.call(Method::POST, admin, path, token.trim()),
        )
        .await;
        let timeout_message =
            || format!("{admin} did not respond within {} s", COMMAND_TIMEOUT.as_secs());
        let (status, body) = response
            .with_context(timeout_message)?
            .map_err(|error| anyhow::anyhow!("request to {admin} failed: {error}"))?;
        parse_response(admin, status, &body).map(Some)
    }
}

fn parse_response<T: DeserializeOwned>(
    peer: &str,
    status: StatusCode,
    body: &[u8],
) -> anyhow::Result<T> {
    if status.is_success() {
        return serde_json::from_slice(body).with_context(|| {
            format!("{peer} sent a response that this version of hearth cannot parse")
        });
    }
    match serde_json::from_slice::<ControlProblem>(body) {
        Ok(problem) => anyhow::bail!("{}", problem.message),
        Err(_) => anyhow::bail!("{peer} responded with status {}", status.as_u16()),
    }
}
