//! The authenticated routes of a node: drain, undrain, reload, conversation moves, failover,
//! failback and ending sessions. They require the token that the node was started with. A node
//! without a token rejects them all.

use std::sync::Arc;

use axum::extract::{ConnectInfo, Request, State};
use axum::http::StatusCode;
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Json, Router};
use serde::{Deserialize, Serialize};
use topology::World;

use crate::access::{self, Caller, problem};
use crate::command::{CommandHandler, CommandRoutes};
use crate::console::{CommandLine, Console};

/// The lifecycle operations of a node.
pub trait Operator: CommandHandler {
    /// Starts handing over the node's work and stops accepting new work. Returns immediately;
    /// `/status` reports the progress. Idempotent.
    ///
    /// # Errors
    /// Returns the reason if the node cannot drain in its current state. Nothing has changed in
    /// that case.
    fn drain(&self) -> Result<(), String>;

    /// Resumes accepting work.
    ///
    /// # Errors
    /// Same as [`Operator::drain`].
    fn undrain(&self) -> Result<(), String>;

    /// Reloads the node's files. May block while it reads them.
    fn reload(&self) -> ReloadOutcome;
}

/// The result of a reload. Rejected parts keep their previous configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReloadOutcome {
    /// Descriptions of the parts that were applied.
    pub taken: Vec<String>,
    /// The parts that were rejected, each with the reason and a hint.
    pub refused: Vec<String>,
}

/// The target and the credentials of a node's authenticated routes.
#[derive(Clone)]
pub struct NodeControl {
    /// The node that executes the commands.
    pub operator: Arc<dyn Operator>,
    /// Resolves region names.
    pub world: Arc<World>,
    /// The required bearer token. If `None`, all requests are rejected.
    pub token: Option<String>,
}

/// Builds the authenticated routes. Their commands appear in the history of `console`.
pub(super) fn router(control: NodeControl, console: Option<Arc<Console>>) -> Router {
    let NodeControl { operator, world, token } = control;
    let mut handler: Arc<dyn CommandHandler> = operator.clone();
    if let Some(console) = &console {
        handler = Arc::new(CommandLine(Arc::clone(console)));
    }
    let commands = CommandRoutes { handler, world, unknown_region: StatusCode::CONFLICT };
    let routes = Router::new()
        .route("/drain", post(drain))
        .route("/undrain", post(undrain))
        .route("/reload", post(reload))
        .route_layer(middleware::from_fn_with_state(console, add_to_history))
        .with_state(operator)
        .merge(commands.router())
        .route_layer(middleware::from_fn(audit));
    access::with_secret(routes, token.as_deref())
}

async fn add_to_history(
    State(console): State<Option<Arc<Console>>>,
    request: Request,
    next: Next,
) -> Response {
    let kind = request.uri().path().trim_start_matches('/').to_owned();
    let response = next.run(request).await;
    if let Some(console) = console {
        console.record_finished(&kind, None, response.status().is_success());
    }
    response
}

async fn audit(
    ConnectInfo(Caller(who)): ConnectInfo<Caller>,
    request: Request,
    next: Next,
) -> Response {
    // The edge logs the user's subject instead.
    let uri = request.uri();
    let what =
        if uri.path().ends_with("/sessions/end") { uri.path().into() } else { uri.to_string() };
    tracing::info!(target: "audit", %what, %who, "order.started");
    next.run(request).await
}

async fn drain(State(operator): State<Arc<dyn Operator>>) -> Response {
    match operator.drain() {
        Ok(()) => {
            (StatusCode::ACCEPTED, Json(serde_json::json!({ "draining": true }))).into_response()
        }
        Err(reason) => problem(StatusCode::CONFLICT, &reason),
    }
}

async fn undrain(State(operator): State<Arc<dyn Operator>>) -> Response {
    match operator.undrain() {
        Ok(()) => Json(serde_json::json!({ "draining": false })).into_response(),
        Err(reason) => problem(StatusCode::CONFLICT, &reason),
    }
}

async fn reload(State(operator): State<Arc<dyn Operator>>) -> Response {
    match tokio::task::spawn_blocking(move || operator.reload()).await {
        Ok(reloaded) if reloaded.refused.is_empty() => Json(reloaded).into_response(),
        Ok(reloaded) => (StatusCode::CONFLICT, Json(reloaded)).into_response(),
        Err(error) => problem(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()),
    }
}
