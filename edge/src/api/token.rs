//! `POST /v1/ws/token`: issues a single-use stream token, for contexts where the identity token
//! should not be exposed.

use std::sync::Arc;

use axum::Json as JsonResponse;
use axum::extract::{Request, State};
use limits::overload::Work;
use tasks::clock::unix_ms;
use wire::client::http::{StreamTokenRequest, StreamTokenResponse};
use wire::command::{Actor, client_device};

use crate::extract::{Json, User};
use crate::problem::Refused;
use crate::shared::Shared;

pub(crate) async fn stream_token(
    State(shared): State<Arc<Shared>>,
    user: User,
    request: Request,
) -> Result<JsonResponse<StreamTokenResponse>, Refused> {
    let StreamTokenRequest { device_id } = Json::or_default(request, &shared).await?;
    let device = device_id.as_deref().map(client_device).transpose()?;
    // Run the upgrade's checks here, because a browser cannot see why an upgrade was rejected.
    let actor = Actor { device: device.clone().or(user.actor.device), ..user.actor };
    shared.admission.check_session(&actor)?;
    shared.admission.shedding.admit(Work::Connections)?;
    let ttl_s = shared.env.limits.stream_token_ttl.as_secs();
    let issued = shared.auth.verifier().issue_stream(&user.claims, device, ttl_s, unix_ms());
    let auth::StreamToken { token, expires_at_ms } =
        issued.map_err(|error| Refused::new(error.code(), error.to_string()))?;
    let url = format!("{}/v1/stream", websocket_url(&shared.env.public_url));
    Ok(JsonResponse(StreamTokenResponse { token, expires_at_ms, url }))
}

fn websocket_url(url: &str) -> String {
    match url.split_once("://") {
        Some(("https", rest)) => format!("wss://{rest}"),
        Some(("http", rest)) => format!("ws://{rest}"),
        _ => url.to_owned(),
    }
}
