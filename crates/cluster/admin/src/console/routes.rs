//! The console's HTTP routes, described in `docs/reference/console-api.md`. Views need no
//! authentication. Admin commands, drills and lookups require the secret.
//!
//! There are no cookies and no CORS headers, so a cross-origin page can use no route.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::rejection::JsonRejection;
use axum::extract::{ConnectInfo, DefaultBodyLimit, Path, Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Redirect, Response, Sse};
use axum::routing::{get, post};
use axum::{Json, Router};
use futures_util::StreamExt as _;
use serde::Deserialize;
use serde_json::json;
use tasks::clock::unix_time;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use wire::ConversationId;

use super::drill::{SECONDS_DEFAULT, SECONDS_MAX};
use super::orders::BUSY;
use super::report::{EVENTS_MAX, HISTORY_S};
use super::request::Request;
use super::service::Console;
use super::stream;
use crate::access::{self, Caller, problem};

/// Maximum number of concurrent streams per listener. Further streams are rejected.
const STREAMS_MAX: usize = 32;
const REQUEST_BYTES_MAX: usize = 4_096;

type Shared = State<Arc<Console>>;

/// Builds the router. Streams end when `stop` is cancelled, so that the listener can shut down.
pub(crate) fn router(console: Arc<Console>, stop: CancellationToken) -> Router {
    let permits = Arc::new(Semaphore::new(STREAMS_MAX));
    let commands = Router::new()
        .route("/v1/orders", post(submit_command))
        .route("/v1/drill", post(start_drill))
        .route("/v1/drill/stop", post(stop_drill))
        // The ID of a direct conversation can be derived from its users, so even metadata is private.
        .route("/v1/mesh/conversations/{id}", get(conversation))
        .layer(DefaultBodyLimit::max(REQUEST_BYTES_MAX));
    Router::new()
        .route("/console", get(Redirect::temporary("console/")))
        .route("/console/", get(page))
        .route("/console/{*file}", get(page))
        .route("/v1/mesh", get(mesh))
        .route(
            "/v1/mesh/stream",
            get(move |console, headers| watch(console, headers, permits, stop)),
        )
        .route("/v1/mesh/events", get(events))
        .route("/v1/mesh/history", get(history))
        .route("/v1/mesh/latency", get(latency))
        .route("/v1/drill", get(drill))
        .route("/v1/orders", get(records))
        .route("/v1/orders/{id}", get(record))
        .merge(access::with_secret(commands, console.options.secret.as_deref()))
        .with_state(console)
}

async fn page(State(console): Shared, file: Option<Path<String>>, headers: HeaderMap) -> Response {
    let file = file.as_ref().map_or("", |Path(file)| file);
    match console.options.page.respond(file, &headers, Vec::new) {
        Some(response) => response.map(Body::from),
        None => problem(StatusCode::NOT_FOUND, "the console has no such file"),
    }
}

async fn mesh(State(console): Shared) -> impl IntoResponse {
    let node_reports = console.reports().await;
    Json(console.mesh(&node_reports))
}

async fn watch(
    State(console): Shared,
    headers: HeaderMap,
    permits: Arc<Semaphore>,
    stop: CancellationToken,
) -> Response {
    // A cross-origin page cannot read the stream, but it could exhaust the permits.
    if headers.get("sec-fetch-site").is_some_and(|site| site != "same-origin" && site != "none") {
        return problem(
            StatusCode::FORBIDDEN,
            "cross-origin requests to the console stream are not allowed",
        );
    }
    let Ok(permit) = permits.try_acquire_owned() else {
        return problem(
            StatusCode::SERVICE_UNAVAILABLE,
            "too many open console streams; use another node",
        );
    };
    Sse::new(stream::frames(console, permit).take_until(stop.cancelled_owned())).into_response()
}

#[derive(Deserialize)]
struct Paging {
    after: Option<u64>,
    limit: Option<usize>,
}

async fn events(
    State(console): Shared,
    Query(Paging { after, limit }): Query<Paging>,
) -> impl IntoResponse {
    Json(console.reports().await.events(after, limit.unwrap_or(EVENTS_MAX).min(EVENTS_MAX)))
}

#[derive(Deserialize)]
struct Window {
    window_s: Option<u64>,
}

async fn history(State(console): Shared, Query(window): Query<Window>) -> impl IntoResponse {
    let window_s = window.window_s.unwrap_or(HISTORY_S as u64);
    Json(console.reports().await.history.seconds(window_s, unix_time().as_secs()))
}

async fn latency(State(console): Shared) -> impl IntoResponse {
    Json(console.reports().await.history.latencies(unix_time().as_secs()))
}

async fn conversation(State(console): Shared, Path(id): Path<String>) -> Response {
    let Ok(id) = id.parse::<ConversationId>() else {
        return problem(StatusCode::BAD_REQUEST, "this is not a valid conversation ID");
    };
    if id.kind.is_chat()
        && console.options.world.has_shard(&id.shard)
        && let Some(found) = console.look_up(id).await
    {
        return Json(found).into_response();
    }
    problem(StatusCode::NOT_FOUND, "no such conversation")
}

async fn drill(State(console): Shared) -> Response {
    Json(json!({ "drill": console.drill_report() })).into_response()
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DrillRequest {
    seconds: Option<u64>,
}

async fn start_drill(
    console: Shared,
    request: Result<Json<DrillRequest>, JsonRejection>,
) -> Response {
    let seconds = match request {
        Ok(Json(request)) => request.seconds.unwrap_or(SECONDS_DEFAULT),
        Err(error) => return problem(StatusCode::BAD_REQUEST, &error.body_text()),
    };
    if !(1..=SECONDS_MAX).contains(&seconds) {
        let error = format!("`seconds` must be between 1 and {SECONDS_MAX}");
        return problem(StatusCode::BAD_REQUEST, &error);
    }
    match console.0.start_drill(seconds) {
        Ok(()) => (StatusCode::ACCEPTED, drill(console).await).into_response(),
        Err(error) => problem(StatusCode::CONFLICT, error),
    }
}

async fn stop_drill(console: Shared) -> Response {
    console.0.stop_drill();
    drill(console).await
}

async fn records(State(console): Shared) -> impl IntoResponse {
    Json(console.records().values().cloned().collect::<Vec<_>>())
}

async fn record(State(console): Shared, Path(id): Path<u64>) -> Response {
    match console.records().get(&id) {
        Some(record) => Json(record).into_response(),
        None => problem(StatusCode::NOT_FOUND, "no such order on this console"),
    }
}

async fn submit_command(
    State(console): Shared,
    ConnectInfo(Caller(client_ip)): ConnectInfo<Caller>,
    request: Result<Json<Request>, JsonRejection>,
) -> Response {
    let request = match request {
        Ok(Json(request)) => request,
        Err(error) => return problem(StatusCode::BAD_REQUEST, &error.body_text()),
    };
    let supported = console.options.deployment.supported_commands();
    if !supported.contains(&request.kind.as_str()) {
        let error = format!(
            "{} supports only these orders: {}",
            console.options.name,
            supported.join(", ")
        );
        return problem(StatusCode::BAD_REQUEST, &error);
    }
    match request.command(&console.options.world) {
        Err(error) => problem(StatusCode::BAD_REQUEST, &error),
        Ok(command) if request.dry_run => match console.dry_run(&command).await {
            Ok(plan) => Json(json!({ "plan": plan })).into_response(),
            Err(error) => problem(StatusCode::CONFLICT, &error),
        },
        Ok(command) => match console.submit(request, command, client_ip.to_string()) {
            Some(record) => {
                (StatusCode::ACCEPTED, Json(json!({ "order": record }))).into_response()
            }
            None => problem(StatusCode::TOO_MANY_REQUESTS, BUSY),
        },
    }
}
