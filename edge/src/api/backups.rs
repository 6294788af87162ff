//! `GET /v1/backups`: the state of the scheduled backups, for tenant admins.

use std::sync::Arc;

use axum::Json as JsonResponse;
use axum::extract::State;
use conversation::rights::{self, Action};
use wire::client::http::BackupsResponse;

use crate::extract::User;
use crate::problem::Refused;
use crate::shared::Shared;

pub(super) async fn status(
    State(shared): State<Arc<Shared>>,
    user: User,
) -> Result<JsonResponse<BackupsResponse>, Refused> {
    rights::check_tenant(&user.claims.roles, Action::ViewBackups)?;
    let zone = shared.env.world.zone_of(&user.actor.tenant);
    let status = zone.and_then(|zone| shared.backups.lock().get(&zone.id).cloned());
    Ok(JsonResponse(status.unwrap_or_default()))
}
