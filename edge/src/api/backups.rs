//! `GET /v1/backups`: the state of the zone's backup, for tenant admins.

use std::sync::Arc;

use axum::Json as JsonResponse;
use axum::extract::State;
use conversation::rights::{self, Action};
use shard_client::calls;
use wire::client::http::BackupsResponse;
use wire::limits::HTTP_BODY_BYTES;
use wire::service::{CallHead, STORED_LISTS};

use crate::extract::User;
use crate::problem::{Refused, internal};
use crate::shared::Shared;

pub(super) async fn status(
    State(shared): State<Arc<Shared>>,
    user: User,
) -> Result<JsonResponse<BackupsResponse>, Refused> {
    rights::check_tenant(&user.claims.roles, Action::ViewBackups)?;
    let zone = shared.env.world.zone_of(&user.actor.tenant);
    let known = zone.and_then(|zone| shared.backups.lock().get(&zone.id).cloned());
    if let Some(status) = known {
        return Ok(JsonResponse(status));
    }
    let head = CallHead::new(STORED_LISTS, "backups", user.actor.tenant.clone());
    let mut reply = calls::call(&shared.env.world, &shared.env.mesh, head, calls::body("")).await?;
    let body = calls::read(&mut reply.body, HTTP_BODY_BYTES).await?;
    Ok(JsonResponse(serde_json::from_slice(&body).map_err(|_| internal())?))
}
