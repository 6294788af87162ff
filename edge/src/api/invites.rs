//! Invite links. A code contains its conversation ID, so it works at every edge of the tenant's
//! zone without a lookup table. Every invalid code yields `not_found`, which reveals nothing.

use std::sync::Arc;

use axum::Json as JsonResponse;
use axum::extract::{Request, State};
use http::StatusCode;
use wire::client::event::GroupPayload;
use wire::client::http::{CreateInvite, InviteResponse};
use wire::command::{Answer, UserCommand};
use wire::limits::INVITE_MS_DEFAULT;
use wire::{ErrorCode, InviteCode};

use super::conversations::{charge_added_members, check_conversation_quota, group_payload};
use crate::admission::rates::RequestKind;
use crate::extract::{Json, PathParam, User};
use crate::problem::Refused;
use crate::problem::internal;
use crate::shared::Shared;

/// `POST /v1/groups/{id}/invites`
pub(crate) async fn create(
    State(shared): State<Arc<Shared>>,
    user: User,
    path: PathParam,
    request: Request,
) -> Result<(StatusCode, JsonResponse<InviteResponse>), Refused> {
    let conversation = path.conversation(&shared, &user)?;
    let CreateInvite { max_uses, ttl_s } = Json::or_default(request, &shared).await?;
    shared.admission.rates.acquire(&user.actor, RequestKind::Send)?;
    let code = InviteCode { conversation, secret: rand::random() };
    let ttl_ms = ttl_s.map_or(INVITE_MS_DEFAULT, |ttl_s| ttl_s.saturating_mul(1_000));
    let command = UserCommand::Invite { key: code.key(), max_uses, ttl_ms };
    let Answer::Invited { expires_at_ms } =
        shared.route.command(conversation, user.actor, command).await?
    else {
        return Err(internal().into());
    };
    let url = format!("{}/v1/invites/{code}", shared.env.public_url);
    let code = code.to_string();
    Ok((StatusCode::CREATED, JsonResponse(InviteResponse { code, url, expires_at_ms })))
}

/// `POST /v1/invites/{code}`
pub(crate) async fn join(
    State(shared): State<Arc<Shared>>,
    user: User,
    PathParam(code): PathParam,
) -> Result<JsonResponse<GroupPayload>, Refused> {
    let code = parse(&shared, &user, &code)?;
    charge_added_members(&shared, &user, std::slice::from_ref(&user.actor.user))?;
    check_conversation_quota(&shared, &user.actor).await?;
    let command = UserCommand::Join { key: code.key() };
    let answer = shared.route.command(code.conversation, user.actor, command).await;
    Ok(JsonResponse(group_payload(&shared, answer)?.0))
}

/// `DELETE /v1/invites/{code}`
pub(crate) async fn revoke(
    State(shared): State<Arc<Shared>>,
    user: User,
    PathParam(code): PathParam,
) -> Result<StatusCode, Refused> {
    let code = parse(&shared, &user, &code)?;
    let command = UserCommand::RevokeInvites { key: Some(code.key()) };
    shared.route.command(code.conversation, user.actor, command).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `DELETE /v1/groups/{id}/invites`
pub(crate) async fn revoke_all(
    State(shared): State<Arc<Shared>>,
    user: User,
    path: PathParam,
) -> Result<StatusCode, Refused> {
    let id = path.conversation(&shared, &user)?;
    let command = UserCommand::RevokeInvites { key: None };
    shared.route.command(id, user.actor, command).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Parses an invite code. A malformed code gets the same error as an unknown one.
fn parse(shared: &Shared, user: &User, text: &str) -> Result<InviteCode, Refused> {
    let code = text.parse::<InviteCode>().ok();
    let code = code.filter(|code| {
        shared.env.check_conversation(&user.actor.tenant, &code.conversation).is_ok()
    });
    code.ok_or_else(|| Refused::new(ErrorCode::NotFound, "no such invite"))
}
