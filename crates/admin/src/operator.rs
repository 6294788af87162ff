//! What operators may ask of a node beside looking at it: to drain, to take work again, to read its
//! files again, to move a conversation, to fail a region over and back, to end sessions. Only with the token that
//! the node was started with; a node without one refuses.

use std::sync::Arc;

use axum::extract::{ConnectInfo, Request, State};
use axum::http::StatusCode;
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Json, Router};
use serde::Serialize;
use topology::World;

use crate::access::{self, Caller, problem};
use crate::command::{CommandHandler, CommandRoutes};

/// What a node does when it is asked.
pub trait Operator: CommandHandler {
    /// Gives away what it has and takes nothing new. Returns at once; `/status` tells how far it
    /// is. Again: nothing new.
    ///
    /// # Errors
    /// Why it cannot now. Nothing has changed.
    fn drain(&self) -> Result<(), String>;

    /// Takes work again.
    ///
    /// # Errors
    /// As [`Operator::drain`].
    fn undrain(&self) -> Result<(), String>;

    /// Reads its files again. May block for as long as reading a few files takes.
    fn reload(&self) -> ReloadOutcome;
}

/// What came of a reload. What is refused stays as it was.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ReloadOutcome {
    /// What holds from now on.
    pub taken: Vec<String>,
    /// What does not, each with the reason and the cure.
    pub refused: Vec<String>,
}

/// Who may ask, and of whom.
#[derive(Clone)]
pub struct NodeControl {
    /// The node.
    pub operator: Arc<dyn Operator>,
    /// Resolves region names.
    pub world: Arc<World>,
    /// What a Bearer must show; none: nobody may.
    pub token: Option<String>,
}

/// The routes.
pub(super) fn router(steering: NodeControl) -> Router {
    let NodeControl { operator, world, token } = steering;
    let commands =
        CommandRoutes { handler: operator.clone(), world, unknown_region: StatusCode::CONFLICT };
    let routes = Router::new()
        .route("/drain", post(drain))
        .route("/undrain", post(undrain))
        .route("/reload", post(reload))
        .with_state(operator)
        .merge(commands.router())
        .route_layer(middleware::from_fn(audit));
    access::with_secret(routes, token.as_deref())
}

async fn audit(
    ConnectInfo(Caller(who)): ConnectInfo<Caller>,
    request: Request,
    next: Next,
) -> Response {
    tracing::info!(target: "audit", what = %request.uri(), %who, "order.started");
    next.run(request).await
}

async fn drain(State(operator): State<Arc<dyn Operator>>) -> Response {
    match operator.drain() {
        Ok(()) => {
            (StatusCode::ACCEPTED, Json(serde_json::json!({ "draining": true }))).into_response()
        }
        Err(why) => problem(StatusCode::CONFLICT, &why),
    }
}

async fn undrain(State(operator): State<Arc<dyn Operator>>) -> Response {
    match operator.undrain() {
        Ok(()) => Json(serde_json::json!({ "draining": false })).into_response(),
        Err(why) => problem(StatusCode::CONFLICT, &why),
    }
}

async fn reload(State(operator): State<Arc<dyn Operator>>) -> Response {
    match tokio::task::spawn_blocking(move || operator.reload()).await {
        Ok(reloaded) if reloaded.refused.is_empty() => Json(reloaded).into_response(),
        Ok(reloaded) => (StatusCode::CONFLICT, Json(reloaded)).into_response(),
        Err(error) => problem(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()),
    }
}
