//! Bans and mutes in groups and channels.

use std::sync::Arc;

use axum::Json as JsonResponse;
use axum::extract::State;
use http::StatusCode;
use tasks::clock::unix_ms;
use wire::change::RestrictionKind;
use wire::client::rights::{BanEntry, BansResponse, PermissionsResponse, PutBan};
use wire::command::{Answer, Permission, Query, UserCommand};
use wire::{ErrorCode, UserId};

use super::{naming, successors};
use crate::admission::rates::RequestKind;
use crate::extract::{
    Json, PathParam, PathParams, User, UserQuery, UsersPage, conversation, user_id,
};
use crate::problem::{Refused, internal};
use crate::shared::Shared;

/// `GET /v1/groups/{id}/bans`
pub(crate) async fn list(
    State(shared): State<Arc<Shared>>,
    UserQuery(user, page): UserQuery<UsersPage>,
    path: PathParam,
) -> Result<JsonResponse<BansResponse>, Refused> {
    let id = path.conversation(&shared, &user)?;
    let (after, limit) = page.bounds()?;
    let query = Query::Restrictions { after, limit };
    let Answer::Restrictions { restrictions, next } =
        shared.route.query(id, Some(user.actor), query).await?
    else {
        return Err(internal().into());
    };
    let bans = restrictions.iter().filter_map(BanEntry::new).collect();
    Ok(JsonResponse(BansResponse { bans, next: next.map(|user| user.to_string()) }))
}

/// `GET /v1/groups/{id}/permissions`
pub(crate) async fn permissions(
    State(shared): State<Arc<Shared>>,
    user: User,
    path: PathParam,
) -> Result<JsonResponse<PermissionsResponse>, Refused> {
    let id = path.conversation(&shared, &user)?;
    let query = Query::May(Permission::Post);
    let permissions = match shared.route.query(id, Some(user.actor), query).await {
        Ok(_) => PermissionsResponse { may_post: true, muted_for_ms: None },
        Err(refusal) if [ErrorCode::Forbidden, ErrorCode::Blocked].contains(&refusal.code) => {
            PermissionsResponse { may_post: false, muted_for_ms: refusal.retry_after_ms }
        }
        Err(refusal) => return Err(refusal.into()),
    };
    Ok(JsonResponse(permissions))
}

/// `PUT /v1/groups/{id}/bans/{user}`
pub(crate) async fn impose(
    State(shared): State<Arc<Shared>>,
    user: User,
    PathParams([id, target]): PathParams<2>,
    Json(PutBan { kind, until_ms }): Json<PutBan>,
) -> Result<StatusCode, Refused> {
    restrict(&shared, user, (&id, &target), Some(kind), until_ms).await
}

/// `DELETE /v1/groups/{id}/bans/{user}`
pub(crate) async fn lift(
    State(shared): State<Arc<Shared>>,
    user: User,
    PathParams([id, target]): PathParams<2>,
) -> Result<StatusCode, Refused> {
    restrict(&shared, user, (&id, &target), None, None).await
}

async fn restrict(
    shared: &Shared,
    user: User,
    (id, target): (&str, &str),
    kind: Option<RestrictionKind>,
    until_ms: Option<u64>,
) -> Result<StatusCode, Refused> {
    let id = conversation(shared, &user, id)?;
    let target = user_id(target)?;
    if kind.is_some() {
        Box::pin(naming::check_exists(shared, &user.actor, &target)).await?;
    }
    if user.actor.is_app()
        && kind == Some(RestrictionKind::Ban)
        && until_ms.is_none_or(|ms| ms > unix_ms())
    {
        Box::pin(successors::prepare_ban(shared, &user.actor, id, &target)).await?;
    }
    let command = if kind.is_some() && shared.auth.erased.contains(&user.actor.tenant, &target) {
        // An erased user needs no restriction. This checks the caller's role without storing the id.
        UserCommand::Restrict { user: UserId::erased(), kind: None, until_ms: None }
    } else {
        UserCommand::Restrict { user: target.clone(), kind, until_ms }
    };
    shared.admission.rates.acquire(&user.actor, RequestKind::Send)?;
    let answer = shared.route.command(id, user.actor.clone(), command).await?;
    // There was nothing to lift, perhaps because the id is wrong.
    if kind.is_none() && matches!(answer, Answer::Noted) {
        Box::pin(naming::check_exists(shared, &user.actor, &target)).await?;
    }
    Ok(StatusCode::NO_CONTENT)
}
