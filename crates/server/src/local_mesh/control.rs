//! The control API of the local mesh, used by `hearth region` and similar commands. See
//! [`control_api`] for the requests.

use std::sync::Arc;

use admin::command::{CommandRoutes, Problem};
use admin::{AdminCommand, CommandHandler, Target};
use async_trait::async_trait;
use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use control_api::{LinkStatus, RegionStatus};
use kms::KeyRecord;
use serde_json::Value;
use wire::NodeId;

use super::LocalWorld;
use super::export::ExportRequest;
use crate::encryption_command::KeyRequest;

/// Builds the router. All routes require the control token.
pub(super) fn router(mesh: Arc<LocalWorld>, token: String) -> Router {
    let token: Arc<str> = format!("Bearer {token}").into();
    let commands = CommandRoutes {
        handler: Arc::new(Detached(Arc::clone(&mesh))),
        world: Arc::clone(&mesh.resources.world),
        unknown_region: StatusCode::NOT_FOUND,
    };
    Router::new()
        .route("/v1/regions", get(regions))
        .route("/v1/regions/{region}/{verb}", post(change_region))
        .route("/v1/nodes/{region}/{role}/{name}/{verb}", post(change_node))
        .route("/v1/links/{a}/{b}/{verb}", post(change_link))
        .route("/v1/encryption", post(encryption))
        .route("/v1/export", post(export))
        .with_state(mesh)
        .nest("/v1", commands.router())
        .layer(middleware::from_fn(move |request, next| {
            authorize(Arc::clone(&token), request, next)
        }))
}

/// Runs each command in its own task, so that a client that disconnects cannot interrupt it.
struct Detached(Arc<LocalWorld>);

#[async_trait]
impl CommandHandler for Detached {
    async fn execute(&self, command: &AdminCommand) -> Result<Value, String> {
        let (mesh, command) = (Arc::clone(&self.0), command.clone());
        let task = tokio::spawn(async move { mesh.execute(&command).await });
        task.await.map_err(|error| error.to_string())?
    }
}

async fn authorize(token: Arc<str>, request: Request, next: Next) -> Response {
    let presented =
        request.headers().get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
    if presented == Some(&*token) {
        next.run(request).await
    } else {
        Problem(
            StatusCode::UNAUTHORIZED,
            "missing or invalid token: use the control token from hearth.json".into(),
        )
        .into_response()
    }
}

async fn regions(State(mesh): State<Arc<LocalWorld>>) -> Json<Vec<RegionStatus>> {
    Json(mesh.regions.iter().map(|region| region.status()).collect())
}

async fn change_region(
    State(mesh): State<Arc<LocalWorld>>,
    Path((name, verb)): Path<(String, String)>,
) -> Result<Json<RegionStatus>, Problem> {
    let region = mesh.region(&name).map_err(not_found)?;
    let target = Target::Region(region.id);
    let command = match verb.as_str() {
        "kill" => AdminCommand::Kill(target),
        "restore" => AdminCommand::Restore(target),
        "drain" => AdminCommand::Drain(target),
        _ => {
            return Err(Problem::conflict(format!(
                "cannot {verb} a region; valid actions: kill, restore, drain"
            )));
        }
    };
    Detached(mesh).execute(&command).await.map_err(Problem::conflict)?;
    Ok(Json(region.status()))
}

async fn change_node(
    State(mesh): State<Arc<LocalWorld>>,
    Path((region, role, name, verb)): Path<(String, String, String, String)>,
) -> Result<Json<RegionStatus>, Problem> {
    // Both `r1/core/1` and `eu-west/core/1` name a node.
    let name = format!("{region}/{role}/{name}");
    let id = name.parse::<NodeId>().or_else(|_| mesh.resources.world.parse_node_name(&name));
    let id = id.map_err(not_found)?;
    let region = mesh.region_of(&id).map_err(not_found)?;
    let command = match verb.as_str() {
        "kill" => AdminCommand::Kill(Target::Node(id)),
        "restore" => AdminCommand::Restore(Target::Node(id)),
        _ => {
            return Err(Problem::conflict(format!(
                "cannot {verb} a node; valid actions: kill, restore"
            )));
        }
    };
    Detached(mesh).execute(&command).await.map_err(Problem::conflict)?;
    Ok(Json(region.status()))
}

async fn change_link(
    State(mesh): State<Arc<LocalWorld>>,
    Path((a, b, verb)): Path<(String, String, String)>,
) -> Result<Json<LinkStatus>, Problem> {
    let (first, second) =
        (mesh.region(&a).map_err(not_found)?, mesh.region(&b).map_err(not_found)?);
    if first.id == second.id {
        return Err(Problem::conflict(format!(
            "a link needs two different regions, but both are {a}"
        )));
    }
    let command = match verb.as_str() {
        "cut" => AdminCommand::Cut(first.id, second.id),
        "heal" => AdminCommand::Heal(first.id, second.id),
        _ => {
            return Err(Problem::conflict(format!(
                "cannot {verb} a link; valid actions: cut, heal"
            )));
        }
    };
    Detached(mesh).execute(&command).await.map_err(Problem::conflict)?;
    Ok(Json(LinkStatus { a, b, cut: verb == "cut" }))
}

async fn export(
    State(mesh): State<Arc<LocalWorld>>,
    Json(request): Json<ExportRequest>,
) -> Result<Body, Problem> {
    super::export::lines(&mesh, request).await.map_err(Problem::conflict)
}

async fn encryption(
    State(mesh): State<Arc<LocalWorld>>,
    Json(request): Json<KeyRequest>,
) -> Result<Json<KeyRecord>, Problem> {
    let resources = &mesh.resources;
    let zone = request.zone(&resources.world).map_err(not_found)?;
    let up =
        mesh.regions.iter().filter(|it| zone.regions.contains(&it.id) && it.has_running_core());
    let stores: Vec<_> = up.map(|region| resources.region_store(region.id)).collect();
    let store = stores.first().ok_or_else(|| Problem::conflict("no region of the zone is up"))?;
    let record = request.execute(store.clone(), zone, &resources.kms).await;
    let record = record.map_err(Problem::conflict)?;
    for store in stores {
        let Some(keys) = store.zone_keys(zone.id) else { continue };
        // If this fails, the region's next periodic refresh loads the key or logs the error.
        let _ = keys.refresh().await;
    }
    Ok(Json(record))
}

fn not_found(error: impl std::fmt::Display) -> Problem {
    Problem(StatusCode::NOT_FOUND, format!("{error:#}"))
}
