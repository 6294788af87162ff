//! Invite links. A code contains its conversation ID, so it works at every edge of the tenant's
//! zone without a lookup table. Every invalid code yields `not_found`, which reveals nothing.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Json as JsonResponse;
use axum::extract::{Request, State};
use futures_util::future::try_join_all;
use http::StatusCode;
use wire::change::Invite;
use wire::client::event::GroupPayload;
use wire::client::http::{CreateInvite, InviteResponse};
use wire::client::rights::{InviteEntry, InvitePreview, InvitesResponse};
use wire::command::{Actor, Administration, Answer, Query, Refusal, UserCommand};
use wire::limits::INVITE_MS_DEFAULT;
use wire::revocation::{Grant, UNNUMBERED};
use wire::{ErrorCode, InviteCode, UserId};

use super::administration;
use super::conversations::{
    charge_added_members, check_conversation_quota, count_deactivated, group_payload,
};
use super::creations::Attempt;
use crate::admission::rates::RequestKind;
use crate::extract::{Json, PathParam, PathParams, User, conversation};
use crate::own_membership::{self, Membership};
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
    let headers = request.headers().clone();
    let CreateInvite { max_uses, ttl_s } = Json::or_default(request, &shared).await?;
    shared.admission.rates.acquire(&user.actor, RequestKind::Send)?;
    let purpose = format!("invite {conversation} {max_uses:?} {ttl_s:?}");
    let attempt = Box::pin(Attempt::begin(&shared, &user.actor, &headers, &purpose)).await?;
    let code = InviteCode { conversation, secret: attempt.creation.secret };
    if attempt.creation.is_complete {
        // A group forgets a revoked link when it needs the room, and would then create it again.
        let query = Query::InvitePreview { key: code.key() };
        match shared.route.query(conversation, Some(user.actor.clone()), query).await {
            Err(refusal) if refusal.code == ErrorCode::NotFound => attempt.creation.check_new()?,
            found => found.map(drop)?,
        }
    }
    let ttl_ms = ttl_s.map_or(INVITE_MS_DEFAULT, |ttl_s| ttl_s.saturating_mul(1_000));
    let generation = shared.auth.revocations.stamp(&user.claims).generation.unwrap_or(UNNUMBERED);
    let command = UserCommand::Invite { key: code.key(), max_uses, ttl_ms, generation };
    let Answer::Invited { expires_at_ms } =
        shared.route.command(conversation, user.actor, command).await?
    else {
        return Err(internal().into());
    };
    Box::pin(attempt.complete(&shared)).await?;
    let url = format!("{}/v1/invites/{code}", shared.env.public_url);
    let code = code.to_string();
    Ok((StatusCode::CREATED, JsonResponse(InviteResponse { code, url, expires_at_ms })))
}

/// `GET /v1/groups/{id}/invites`
pub(crate) async fn list(
    State(shared): State<Arc<Shared>>,
    user: User,
    path: PathParam,
) -> Result<JsonResponse<InvitesResponse>, Refused> {
    let id = path.conversation(&shared, &user)?;
    let Answer::Invites(invites) =
        shared.route.query(id, Some(user.actor.clone()), Query::Invites).await?
    else {
        return Err(internal().into());
    };
    let creators: BTreeSet<UserId> = invites.iter().map(|invite| invite.by.clone()).collect();
    let mut checks = Vec::new();
    for creator in &creators {
        checks.push(is_active(&shared, &user.actor, creator));
    }
    let verdicts = try_join_all(checks).await?;
    let active: BTreeSet<&UserId> =
        creators.iter().zip(verdicts).filter_map(|(user, active)| active.then_some(user)).collect();
    let entry = |invite: &Invite| {
        let grant = Grant::new(invite.granted_ms(), invite.generation, None);
        let is_revoked = is_revoked(&shared, &user.actor, &invite.by, &grant);
        InviteEntry::new(id, invite, is_revoked || !active.contains(&invite.by))
    };
    Ok(JsonResponse(InvitesResponse { invites: invites.iter().map(entry).collect() }))
}

/// `GET /v1/invites/{code}`
pub(crate) async fn preview(
    State(shared): State<Arc<Shared>>,
    user: User,
    PathParam(code): PathParam,
) -> Result<JsonResponse<InvitePreview>, Refused> {
    let code = parse(&shared, &user, &code)?;
    let preview = check_invite(&shared, &user.actor, &code).await?;
    let count = count_deactivated(&shared, &user.actor, code.conversation, preview.member_count);
    let deactivated_count = Box::pin(count).await?;
    Ok(JsonResponse(InvitePreview { deactivated_count, ..preview }))
}

/// Checks that the actor can use a link. The group checks its creator's role, but only an edge can
/// check their account.
async fn check_invite(
    shared: &Shared,
    actor: &Actor,
    code: &InviteCode,
) -> Result<InvitePreview, Refused> {
    let query = Query::InvitePreview { key: code.key() };
    let Answer::InvitePreview { name, member_count, invited_by, granted_ms, generation } =
        shared.route.query(code.conversation, Some(actor.clone()), query).await?
    else {
        return Err(internal().into());
    };
    if granted_ms
        .is_some_and(|ms| is_revoked(shared, actor, &invited_by, &Grant::new(ms, generation, None)))
        || !is_active(shared, actor, &invited_by).await?
    {
        return Err(no_invite());
    }
    Ok(InvitePreview {
        name: name.to_string(),
        member_count,
        deactivated_count: None,
        invited_by: invited_by.to_string(),
    })
}

/// Returns whether a link's creator has been signed out everywhere since they created it.
fn is_revoked(shared: &Shared, actor: &Actor, creator: &UserId, grant: &Grant) -> bool {
    let cutoffs = shared.auth.revocations.stored(&actor.tenant, creator);
    cutoffs.is_some_and(|it| it.revokes(grant))
}

/// Returns whether a link's creator, who is in the actor's tenant, can still use their account.
async fn is_active(shared: &Shared, actor: &Actor, creator: &UserId) -> Result<bool, Refusal> {
    let creator = Actor { tenant: actor.tenant.clone(), user: creator.clone(), device: None };
    Box::pin(shared.auth.is_account_active(&creator)).await
}

/// `POST /v1/invites/{code}`
pub(crate) async fn join(
    State(shared): State<Arc<Shared>>,
    user: User,
    PathParam(code): PathParam,
) -> Result<JsonResponse<GroupPayload>, Refused> {
    let code = parse(&shared, &user, &code)?;
    charge_added_members(&shared, &user, std::slice::from_ref(&user.actor.user))?;
    tokio::try_join!(
        check_conversation_quota(&shared, &user.actor),
        check_invite(&shared, &user.actor, &code),
    )?;
    shared.admission.rates.acquire_for_tenant(&user.actor)?;
    let command = UserCommand::Join { key: code.key() };
    let id = code.conversation;
    let answer =
        own_membership::change(&shared.route, id, &user.actor, command, Membership::Joined).await;
    Ok(JsonResponse(group_payload(&shared, &user, answer)?.0))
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

/// `DELETE /v1/groups/{id}/invites/{invite_id}`
pub(crate) async fn revoke_listed(
    State(shared): State<Arc<Shared>>,
    user: User,
    PathParams([id, invite_id]): PathParams<2>,
) -> Result<StatusCode, Refused> {
    let id = conversation(&shared, &user, &id)?;
    let key = InviteEntry::parse_id(&invite_id).ok_or_else(no_invite)?;
    let command = UserCommand::RevokeInvites { key: Some(key) };
    match shared.route.command(id, user.actor.clone(), command).await {
        Err(refusal) if administration::overrides(&user, id, &refusal) => {
            let change = Administration::RevokeInvite(key);
            Box::pin(administration::apply(&shared, &user, id, "administer", &change)).await?
        }
        answer => answer?,
    };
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
    code.ok_or_else(no_invite)
}

fn no_invite() -> Refused {
    Refused::new(ErrorCode::NotFound, "no such invite")
}
