//! Group settings, pinned messages, and leaving a group.

use std::sync::Arc;

use axum::Json as JsonResponse;
use axum::extract::State;
use http::StatusCode;
use wire::client::event::GroupPayload;
use wire::client::http::ChangeSettings;
use wire::command::UserCommand;

use super::conversations::group_payload;
use super::own_membership::{self, Membership};
use super::successors;
use crate::admission::rates::RequestKind;
use crate::extract::{self, Json, PathParam, PathParams, User, conversation};
use crate::problem::Refused;
use crate::shared::Shared;

/// `PATCH /v1/groups/{id}`
pub(crate) async fn change_settings(
    State(shared): State<Arc<Shared>>,
    user: User,
    path: PathParam,
    Json(request): Json<ChangeSettings>,
) -> Result<JsonResponse<GroupPayload>, Refused> {
    let id = path.conversation(&shared, &user)?;
    shared.admission.rates.acquire(&user.actor, RequestKind::Send)?;
    let command = UserCommand::ChangeSettings(request.into_settings());
    let answer = shared.route.command(id, user.actor, command).await;
    Ok(JsonResponse(group_payload(&shared, answer)?.0))
}

/// `POST /v1/groups/{id}/leave`
pub(crate) async fn leave(
    State(shared): State<Arc<Shared>>,
    user: User,
    path: PathParam,
) -> Result<StatusCode, Refused> {
    let id = path.conversation(&shared, &user)?;
    shared.admission.rates.acquire_for_tenant(&user.actor.tenant)?;
    let barred = Box::pin(successors::barred(&shared, &user.actor, id, &[])).await?;
    let leave = UserCommand::Leave { barred };
    own_membership::change(&shared, id, &user.actor, leave, Membership::Left).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `PUT /v1/conversations/{id}/pins/{seq}`
pub(crate) async fn pin(
    State(shared): State<Arc<Shared>>,
    user: User,
    PathParams([id, seq]): PathParams<2>,
) -> Result<JsonResponse<GroupPayload>, Refused> {
    set_pin(&shared, user, (&id, &seq), true).await
}

/// `DELETE /v1/conversations/{id}/pins/{seq}`
pub(crate) async fn unpin(
    State(shared): State<Arc<Shared>>,
    user: User,
    PathParams([id, seq]): PathParams<2>,
) -> Result<JsonResponse<GroupPayload>, Refused> {
    set_pin(&shared, user, (&id, &seq), false).await
}

async fn set_pin(
    shared: &Shared,
    user: User,
    (id, seq): (&str, &str),
    pinned: bool,
) -> Result<JsonResponse<GroupPayload>, Refused> {
    let id = conversation(shared, &user, id)?;
    let seq = extract::seq(seq)?;
    shared.admission.rates.acquire(&user.actor, RequestKind::Send)?;
    let answer = shared.route.command(id, user.actor, UserCommand::Pin { seq, pinned }).await;
    Ok(JsonResponse(group_payload(shared, answer)?.0))
}
