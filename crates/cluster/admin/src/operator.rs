//! The control plane: the authenticated routes for admin commands, drain and reload.
//!
//! A deployed node serves them on its admin listener. `hearth up` serves them on a separate port,
//! together with its drills. They require the token that the process was started with. A node
//! without a token rejects them all.

use std::sync::Arc;

use axum::extract::{ConnectInfo, Request, State};
use axum::http::StatusCode;
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Json, Router};
use boxed_async::boxed_async;
use serde::{Deserialize, Serialize};
use topology::World;

use crate::access::{self, Caller, problem};
use crate::command::{CommandHandler, CommandRoutes};
use crate::console::{CommandLine, Console};

/// The lifecycle operations of a process.
#[boxed_async]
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

    /// Reloads the process's files.
    ///
    /// # Errors
    /// Returns the reason if the process cannot reload at all. A rejected file is not an error.
    async fn reload(&self) -> Result<ReloadOutcome, String>;
}

/// The result of a reload. Rejected parts keep their previous configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReloadOutcome {
    /// Descriptions of the parts that were applied.
    pub taken: Vec<String>,
    /// The parts that were rejected, each with the reason and a hint.
    pub refused: Vec<String>,
}

/// The target and the credentials of the authenticated routes.
#[derive(Clone)]
pub struct ControlPlane {
    /// The process that executes the commands.
    pub operator: Arc<dyn Operator>,
    /// Resolves region names.
    pub world: Arc<World>,
    /// The required bearer token. If `None`, all requests are rejected.
    pub token: Option<String>,
}

impl ControlPlane {
    /// Builds the authenticated routes, including `additional`. Commands appear in the history of
    /// `console`.
    pub fn router(&self, console: Option<Arc<Console>>, additional: Router) -> Router {
        access::with_secret(self.routes(console).merge(additional), self.token.as_deref())
    }

    /// Like [`Self::router`], for a listener that other machines can reach: logs each authenticated
    /// request with the caller's address.
    pub(crate) fn audited_router(&self, console: Option<Arc<Console>>) -> Router {
        let routes = self.routes(console).route_layer(middleware::from_fn(audit));
        access::with_secret(routes, self.token.as_deref())
    }

    fn routes(&self, console: Option<Arc<Console>>) -> Router {
        let handler: Arc<dyn CommandHandler> = match &console {
            Some(console) => Arc::new(CommandLine(Arc::clone(console))),
            None => self.operator.clone(),
        };
        let commands = CommandRoutes { handler, world: Arc::clone(&self.world) };
        Router::new()
            .route("/drain", post(drain))
            .route("/undrain", post(undrain))
            .route("/reload", post(reload))
            .route_layer(middleware::from_fn_with_state(console, add_to_history))
            .with_state(Arc::clone(&self.operator))
            .merge(commands.router())
    }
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
    // The reload must finish even if the client disconnects.
    match tokio::spawn(async move { operator.reload().await }).await {
        Ok(Ok(reloaded)) if reloaded.refused.is_empty() => Json(reloaded).into_response(),
        Ok(Ok(reloaded)) => (StatusCode::CONFLICT, Json(reloaded)).into_response(),
        Ok(Err(reason)) => problem(StatusCode::CONFLICT, &reason),
        Err(error) => problem(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()),
    }
}
