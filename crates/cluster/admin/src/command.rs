//! Admin commands.
//!
//! A command arrives through the control plane or the console. Both parse it into an
//! [`AdminCommand`] and pass it to the process's [`CommandHandler`].

use std::sync::Arc;

use axum::extract::{Path, Query, RawQuery, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Json, Router};
use boxed_async::boxed_async;
use serde::Deserialize;
use serde_json::Value;
use topology::World;
use wire::{ConversationId, NodeId, RegionId, TenantId, UserId, ZoneId};

use crate::access::problem;

/// An operation requested by an operator, with its names resolved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminCommand {
    /// Hands shards and sessions over to other nodes.
    Drain(Target),
    /// Accepts work again after a drain.
    Undrain(Target),
    /// Moves a region's single-region shards to other regions. If the region is down and
    /// `accept_loss` is false, nothing changes and the result describes the possible data loss.
    Failover { region: RegionId, accept_loss: bool },
    /// Returns those shards to their region.
    Failback(RegionId),
    /// Moves a conversation to a home region, and pins it there.
    Move { conversation: ConversationId, to: RegionId },
    /// Lets a conversation follow its senders.
    Unpin(ConversationId),
    /// Closes the sessions of one user, or of a whole tenant.
    EndSessions { tenant: TenantId, user: Option<UserId> },
    /// Calls an operator's operation of the compliance service, such as `purge`, in the given zone
    /// or in any zone. `query` holds its URL-encoded parameters.
    Compliance { zone: Option<ZoneId>, operation: String, query: String },
    /// Issues a reset code for an account or, without a username, the tenant's setup code.
    AccountCode { tenant: TenantId, username: Option<String> },
    /// Searches the storage that the process can reach for data outside its tenant's zone.
    Residency,
    /// Reports which nodes run with this node's world. Deployments only.
    Rollout,
    /// Copies a zone's files for a region change. Returns `null` until that is done. Deployments
    /// only.
    CopyFiles(ZoneId),
    /// Simulates a crash. Local mesh only.
    Kill(Target),
    /// Like `Kill`, but the region's edges leave their sockets open. Local mesh only.
    KillSilently(RegionId),
    /// Restarts killed or drained nodes. Local mesh only.
    Restore(Target),
    /// Drops direct traffic between two regions. Local mesh only.
    Cut(RegionId, RegionId),
    /// Restores direct traffic between two regions. Local mesh only.
    Heal(RegionId, RegionId),
}

/// One node, or all nodes of a region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    Region(RegionId),
    Node(NodeId),
}

impl Target {
    pub(crate) fn contains(&self, node: &NodeId) -> bool {
        match self {
            Self::Region(region) => node.region == *region,
            Self::Node(target) => target == node,
        }
    }
}

/// Executes admin commands for one process: a single node, or the whole local mesh.
#[boxed_async]
pub trait CommandHandler: Send + Sync + 'static {
    /// Runs a command to completion and returns its result as JSON.
    ///
    /// # Errors
    /// Returns a message for the operator if the command is unsupported or fails.
    async fn execute(&self, command: &AdminCommand) -> Result<Value, String>;
}

/// A rejected request: its status code and a message for the operator.
pub struct Problem(pub StatusCode, pub String);

impl Problem {
    /// The command cannot be executed.
    pub fn conflict(error: impl std::fmt::Display) -> Self {
        Self(StatusCode::CONFLICT, format!("{error:#}"))
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        problem(self.0, &self.1)
    }
}

/// The routes of the control plane that execute an [`AdminCommand`].
#[derive(Clone)]
pub(crate) struct CommandRoutes {
    pub(crate) handler: Arc<dyn CommandHandler>,
    /// Resolves region names.
    pub(crate) world: Arc<World>,
}

type Reply = Result<Json<Value>, Problem>;

impl CommandRoutes {
    /// Builds the router. The caller must add authentication.
    pub(crate) fn router(self) -> Router {
        Router::new()
            .route("/sessions/end", post(end_sessions))
            .route("/conversations/{id}/move/{region}", post(move_conversation))
            .route("/conversations/{id}/unpin", post(unpin_conversation))
            .route("/regions/{region}/failover", post(fail_over))
            .route("/regions/{region}/failback", post(fail_back))
            .route("/compliance/{operation}", post(compliance))
            .route("/accounts/code", post(account_code))
            .route("/residency", post(residency))
            .route("/rollout", post(rollout))
            .route("/zones/{zone}/copy-files", post(copy_files))
            .with_state(self)
    }

    async fn execute(&self, command: AdminCommand) -> Reply {
        self.handler.execute(&command).await.map(Json).map_err(Problem::conflict)
    }

    fn zone(&self, name: &str) -> Result<ZoneId, Problem> {
        self.world.zone_by_name(name).map(|zone| zone.id).ok_or_else(|| {
            let known: Vec<_> = self.world.zones.iter().map(|zone| &*zone.name).collect();
            Problem::conflict(format!("no zone {name:?}; known zones: {}", known.join(", ")))
        })
    }

    fn region(&self, name: &str) -> Result<RegionId, Problem> {
        self.world.region_by_name(name).map(|region| region.id).ok_or_else(|| {
            let known: Vec<_> = self.world.regions.iter().map(|region| &*region.name).collect();
            Problem::conflict(format!("no region {name:?}; known regions: {}", known.join(", ")))
        })
    }
}

async fn move_conversation(
    State(routes): State<CommandRoutes>,
    Path((id, region)): Path<(String, String)>,
) -> Reply {
    let to = routes.region(&region)?;
    routes.execute(AdminCommand::Move { conversation: conversation(&id)?, to }).await
}

async fn unpin_conversation(State(routes): State<CommandRoutes>, Path(id): Path<String>) -> Reply {
    routes.execute(AdminCommand::Unpin(conversation(&id)?)).await
}

fn conversation(id: &str) -> Result<ConversationId, Problem> {
    id.parse().map_err(|error| Problem::conflict(format!("{id:?}: {error}")))
}

#[derive(Deserialize)]
struct FailoverQuery {
    #[serde(default)]
    accept_loss: bool,
}

async fn fail_over(
    State(routes): State<CommandRoutes>,
    Path(region): Path<String>,
    Query(FailoverQuery { accept_loss }): Query<FailoverQuery>,
) -> Reply {
    routes.execute(AdminCommand::Failover { region: routes.region(&region)?, accept_loss }).await
}

async fn residency(State(routes): State<CommandRoutes>) -> Reply {
    routes.execute(AdminCommand::Residency).await
}

async fn rollout(State(routes): State<CommandRoutes>) -> Reply {
    routes.execute(AdminCommand::Rollout).await
}

async fn copy_files(State(routes): State<CommandRoutes>, Path(zone): Path<String>) -> Reply {
    routes.execute(AdminCommand::CopyFiles(routes.zone(&zone)?)).await
}

async fn fail_back(State(routes): State<CommandRoutes>, Path(region): Path<String>) -> Reply {
    routes.execute(AdminCommand::Failback(routes.region(&region)?)).await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SessionsQuery {
    tenant: String,
    user: Option<String>,
}

async fn end_sessions(
    State(routes): State<CommandRoutes>,
    Query(SessionsQuery { tenant, user }): Query<SessionsQuery>,
) -> Reply {
    let tenant = TenantId::new(&tenant).map_err(Problem::conflict)?;
    let user = user.as_deref().map(UserId::new).transpose().map_err(Problem::conflict)?;
    routes.execute(AdminCommand::EndSessions { tenant, user }).await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AccountQuery {
    tenant: Option<String>,
    username: Option<String>,
}

async fn account_code(
    State(routes): State<CommandRoutes>,
    Query(AccountQuery { tenant, username }): Query<AccountQuery>,
) -> Reply {
    let tenant = routes.world.accounts_tenant(tenant.as_deref());
    let tenant = tenant.map_err(|refusal| Problem::conflict(refusal.message))?;
    routes.execute(AdminCommand::AccountCode { tenant, username }).await
}

#[derive(Deserialize)]
struct ZoneQuery {
    zone: Option<String>,
}

async fn compliance(
    State(routes): State<CommandRoutes>,
    Path(operation): Path<String>,
    Query(ZoneQuery { zone }): Query<ZoneQuery>,
    RawQuery(query): RawQuery,
) -> Reply {
    let zone = zone.map(|name| routes.zone(&name)).transpose()?;
    let query = query.unwrap_or_default();
    routes.execute(AdminCommand::Compliance { zone, operation, query }).await
}
