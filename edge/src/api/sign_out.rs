//! The routes that revoke all earlier tokens of a user or a bot.

use std::sync::Arc;

use axum::Json as JsonResponse;
use axum::extract::State;
use conversation::rights::{self, Action};
use http::StatusCode;
use region_cache::UserKey;
use serde_json::{Value, json};
use shard_client::calls;
use tasks::clock::unix_ms;
use wire::UserId;
use wire::service::{CallHead, Caller};

use crate::extract::{PathParam, User};
use crate::problem::Refused;
use crate::session::revocation::revoke;
use crate::shared::Shared;

/// `POST /v1/users/me/sign-out`
pub(crate) async fn me(
    State(shared): State<Arc<Shared>>,
    User { actor, .. }: User,
) -> Result<StatusCode, Refused> {
    let key = UserKey { tenant: actor.tenant, user: actor.user };
    Box::pin(revoke(&shared.sessions, &key, None, None)).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `POST /v1/users/{user}/sign-out`. A user who has never connected may have a token too.
pub(crate) async fn user(
    State(shared): State<Arc<Shared>>,
    admin: User,
    PathParam(id): PathParam,
) -> Result<StatusCode, Refused> {
    let key = target(&admin, Action::SignOutUsers, id)?;
    Box::pin(super::naming::check_exists(&shared, &admin.actor, &key.user)).await?;
    // An erased user has no valid token, and their id must not be stored again.
    if !shared.auth.erased.contains(&key.tenant, &key.user) {
        Box::pin(revoke(&shared.sessions, &key, None, Some(admin.actor.user))).await?;
    }
    Ok(StatusCode::NO_CONTENT)
}

/// `POST /v1/bots/{user}/token`
pub(crate) async fn replace_bot_token(
    State(shared): State<Arc<Shared>>,
    mut admin: User,
    PathParam(id): PathParam,
) -> Result<JsonResponse<Value>, Refused> {
    shared.auth.apply_demotion(&mut admin.claims);
    let key = target(&admin, Action::ManageBots, id)?;
    let path = vec![key.user.to_string(), admin.actor.user.to_string()];
    let call = |operation: &'static str| {
        let head = CallHead {
            path: path.clone(),
            caller: Some(Caller { actor: admin.actor.clone(), roles: Vec::new() }),
            headers: vec![shared.auth.issued_header(&admin.claims)],
            ..CallHead::new("hooks", operation, key.tenant.clone())
        };
        Box::pin(calls::call(&shared.env.world, &shared.env.mesh, head, calls::body("")))
    };
    call("find_bot").await?;
    let number =
        Box::pin(revoke(&shared.sessions, &key, None, Some(admin.actor.user.clone()))).await?;
    call("hand_over_bot").await?;
    let token = shared.auth.verifier().issue_bot(&key.tenant, &key.user, number + 1, unix_ms());
    Ok(JsonResponse(json!({"token": token})))
}

/// Returns the user whose tokens a tenant admin revokes.
fn target(admin: &User, action: Action, id: String) -> Result<UserKey, Refused> {
    rights::check_tenant(&admin.claims.roles, action)?;
    let user = UserId::new(id).map_err(|error| Refused::bad_request(error.to_string()))?;
    Ok(UserKey { tenant: admin.actor.tenant.clone(), user })
}
