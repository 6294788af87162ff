//! The routes that `hearth up` adds to the [`ControlPlane`]: the drills, and the commands that need
//! its embedded store. See [`control_api`] for the requests.

use std::collections::BTreeSet;
use std::sync::Arc;

use admin::command::Problem;
use admin::console::{CommandLine, Console, QuorumState};
use admin::{AdminCommand, CommandHandler as _, ControlPlane, Target};
use axum::body::Body;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Json, Router};
use control_api::{LinkStatus, RegionStatus, ZoneQuorum};
use kms::KeyRecord;
use serde::Deserialize;
use wire::{NodeId, RegionId};

use super::LocalWorld;
use super::backup_choice::{Offer, Reach};
use super::console::NO_SIMULATED_FAILURES;
use super::export::ExportRequest;
use super::region::Region;
use crate::backup_zone::BackupRequest;
use crate::doctor::Check;
use crate::encryption_command::KeyRequest;

type Shared = State<(Arc<LocalWorld>, Arc<Console>)>;

/// Builds the router. All routes require the control token.
pub(super) fn router(mesh: Arc<LocalWorld>, console: Arc<Console>, token: String) -> Router {
    let additional = Router::new()
        .route("/regions", get(regions))
        .route("/regions/{region}/{verb}", post(change_region))
        .route("/nodes/{region}/{role}/{name}/{verb}", post(change_node))
        .route("/links/{a}/{b}/degrade", post(degrade_link))
        .route("/links/{a}/{b}/{verb}", post(change_link))
        .route("/doctor", post(doctor))
        .route("/backup", post(back_up))
        .route("/backup/destination", post(offer_destination))
        .route("/encryption", post(encryption))
        .route("/export", post(export))
        .with_state((Arc::clone(&mesh), Arc::clone(&console)));
    let world = Arc::clone(&mesh.resources.world);
    let control = ControlPlane { operator: mesh, world, token: Some(token) };
    Router::new().nest("/v1", control.router(Some(console), additional))
}

async fn regions(State((mesh, console)): Shared) -> Json<Vec<RegionStatus>> {
    Json(statuses(&mesh, &console).await)
}

async fn quorums(console: &Console) -> Vec<ZoneQuorum> {
    let quorums = console.quorums().await.into_iter().map(|it| ZoneQuorum {
        warning: (it.state != QuorumState::Healthy)
            .then(|| format!("{}. {}", it.summary, it.detail)),
        state: <&str>::from(it.state).to_owned(),
        zone: it.name,
    });
    quorums.collect()
}

/// Returns the status of each region, in the order of the world.
async fn statuses(mesh: &LocalWorld, console: &Console) -> Vec<RegionStatus> {
    let (healths, quorums) = (console.region_healths().await, quorums(console).await);
    let mut statuses: Vec<_> = mesh.regions.iter().map(|region| region.status()).collect();
    let owned = statuses.iter().flat_map(|status| &status.shards);
    let owned: BTreeSet<String> = owned.map(|it| it.shard.clone()).collect();
    let shards = mesh.resources.world.all_shards();
    for ((region, status), health) in mesh.regions.iter().zip(&mut statuses).zip(healths) {
        let own = quorums.iter().filter(|quorum| region.info.zones.contains(&quorum.zone));
        let homed = shards.iter().filter(|it| it.home == region.id).map(ToString::to_string);
        status.quorums = own.cloned().collect();
        (status.health, status.problems) = (health.state, health.problems);
        status.unowned_shards = homed.filter(|shard| !owned.contains(shard)).collect();
    }
    statuses
}

async fn status(mesh: &LocalWorld, console: &Console, region: &Region) -> RegionStatus {
    let mut statuses = statuses(mesh, console).await.into_iter();
    statuses.find(|it| it.name == region.info.name).expect("every region has a status")
}

async fn change_region(
    State((mesh, console)): Shared,
    Path((name, verb)): Path<(String, String)>,
) -> Result<Json<RegionStatus>, Problem> {
    let region = mesh.region(&name).map_err(not_found)?;
    let target = Target::Region(region.id);
    let command = match verb.as_str() {
        "kill" => AdminCommand::Kill(target),
        "kill-silently" => AdminCommand::KillSilently(region.id),
        "restore" => AdminCommand::Restore(target),
        "drain" => AdminCommand::Drain(target),
        _ => {
            return Err(Problem::conflict(format!(
                "cannot {verb} a region; valid actions: kill, kill-silently, restore, drain"
            )));
        }
    };
    CommandLine(Arc::clone(&console)).execute(&command).await.map_err(Problem::conflict)?;
    Ok(Json(status(&mesh, &console, &region).await))
}

async fn change_node(
    State((mesh, console)): Shared,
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
    CommandLine(Arc::clone(&console)).execute(&command).await.map_err(Problem::conflict)?;
    Ok(Json(status(&mesh, &console, &region).await))
}

async fn change_link(
    State((mesh, console)): Shared,
    Path((a, b, verb)): Path<(String, String, String)>,
) -> Result<Json<LinkStatus>, Problem> {
    let ends @ [first, second] = link_ends(&mesh, &a, &b)?;
    let command = match verb.as_str() {
        "cut" => AdminCommand::Cut(first, second),
        "heal" => AdminCommand::Heal(first, second),
        _ => {
            return Err(Problem::conflict(format!(
                "cannot {verb} a link; valid actions: cut, heal, degrade"
            )));
        }
    };
    CommandLine(Arc::clone(&console)).execute(&command).await.map_err(Problem::conflict)?;
    Ok(Json(link_status(&mesh, &console, ends).await))
}

#[derive(Deserialize)]
struct Degradation {
    loss: f64,
}

async fn degrade_link(
    State((mesh, console)): Shared,
    Path((a, b)): Path<(String, String)>,
    Query(Degradation { loss }): Query<Degradation>,
) -> Result<Json<LinkStatus>, Problem> {
    let ends @ [first, second] = link_ends(&mesh, &a, &b)?;
    if mesh.resources.site.is_some() {
        return Err(Problem::conflict(NO_SIMULATED_FAILURES));
    }
    if !(0.0..=1.0).contains(&loss) {
        let message = "the loss must be a fraction from 0 to 1, such as 0.01 for 1 %";
        return Err(Problem(StatusCode::BAD_REQUEST, message.into()));
    }
    mesh.resources.conditions.set_loss(first.0, second.0, loss);
    let scope = format!("{a} to {b} with {} % packet loss", (loss * 100.0) as f32);
    console.record_finished("degrade", Some(scope), true);
    Ok(Json(link_status(&mesh, &console, ends).await))
}

fn link_ends(mesh: &LocalWorld, a: &str, b: &str) -> Result<[RegionId; 2], Problem> {
    let (first, second) = (mesh.region(a).map_err(not_found)?, mesh.region(b).map_err(not_found)?);
    if first.id == second.id {
        return Err(Problem::conflict(format!(
            "a link needs two different regions, but both are {a}"
        )));
    }
    Ok([first.id, second.id])
}

async fn link_status(mesh: &LocalWorld, console: &Console, ends: [RegionId; 2]) -> LinkStatus {
    let link = mesh.resources.conditions.link(ends[0].0, ends[1].0);
    let [a, b] = ends.map(|region| mesh.resources.world.region_name(region));
    LinkStatus { a, b, cut: link.cut, loss: link.loss, quorums: quorums(console).await }
}

async fn doctor(State((mesh, console)): Shared) -> Result<Json<Vec<Check>>, Problem> {
    super::doctor::settle(&mesh).await;
    let healths = console.region_healths().await;
    let checks = tokio::task::spawn_blocking(move || super::doctor::run(&mesh, &healths)).await;
    checks.map_err(Problem::conflict)?.map(Json).map_err(Problem::conflict)
}

async fn export(
    State((mesh, console)): Shared,
    Json(request): Json<ExportRequest>,
) -> Result<Body, Problem> {
    // `hearth export` starts with one request without cursors, and may then reconnect many times.
    let (is_first, zone) = (request.from.is_none(), request.zone.clone());
    let lines = super::export::lines(&mesh, request).await;
    if is_first {
        console.record_finished("export", Some(zone), lines.is_ok());
    }
    lines.map_err(Problem::conflict)
}

async fn back_up(
    State((mesh, console)): Shared,
    Json(request): Json<BackupRequest>,
) -> Result<Json<backup::Summary>, Problem> {
    let zone = request.zone.clone();
    let summary = Box::pin(super::backups::serve(&mesh.resources, request)).await;
    console.record_finished("backup", Some(zone), summary.is_ok());
    summary.map(Json).map_err(Problem::conflict)
}

async fn offer_destination(
    State((mesh, _)): Shared,
    Json(offer): Json<Offer>,
) -> Result<Json<Reach>, Problem> {
    mesh.offer_destination(&offer).map(Json).map_err(Problem::conflict)
}

async fn encryption(
    State((mesh, console)): Shared,
    Json(request): Json<KeyRequest>,
) -> Result<Json<KeyRecord>, Problem> {
    let resources = &mesh.resources;
    let zone = request.zone(&resources.world).map_err(not_found)?;
    let up =
        mesh.regions.iter().filter(|it| zone.regions.contains(&it.id) && it.has_running_core());
    let stores: Vec<_> = up.map(|region| resources.region_store(region.id)).collect();
    let store = stores.first().ok_or_else(|| Problem::conflict("no region of the zone is up"))?;
    let record = request.execute(store.clone(), zone, &resources.kms).await;
    console.record_finished("encryption", Some(zone.name.clone()), record.is_ok());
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
