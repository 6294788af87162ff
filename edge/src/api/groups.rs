//! Group settings, pinned messages, and leaving a group.

use std::sync::Arc;

use axum::Json as JsonResponse;
use axum::extract::State;
use http::StatusCode;
use wire::client::event::GroupPayload;
use wire::client::http::ChangeSettings;
use wire::command::{Actor, Answer, Query, Refusal, UserCommand};
use wire::{ConversationId, UserId};

use super::conversations::group_payload;
use super::own_membership::{self, Membership};
use crate::admission::rates::RequestKind;
use crate::extract::{self, Json, PathParam, PathParams, User, conversation};
use crate::problem::{Refused, internal};
use crate::shared::Shared;

/// Successors are checked until this many are active: the owner who leaves, the heir, and a reserve
/// in case the heir leaves at the same time.
const ACTIVE_SUCCESSORS: usize = 3;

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
    let barred = Box::pin(barred_successors(&shared, &user.actor, id)).await?;
    let leave = UserCommand::Leave { barred };
    own_membership::change(&shared, id, &user.actor, leave, Membership::Left).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Returns the suspended and erased users who would otherwise succeed the actor as an owner.
async fn barred_successors(
    shared: &Shared,
    actor: &Actor,
    id: ConversationId,
) -> Result<Vec<UserId>, Refusal> {
    let query = Query::Successors { if_owner: true };
    let Answer::Successors(users) = shared.route.query(id, Some(actor.clone()), query).await?
    else {
        return Err(internal());
    };
    let (mut barred, mut active) = (Vec::new(), 0);
    for user in users {
        let candidate = Actor { tenant: actor.tenant.clone(), user, device: None };
        if shared.auth.is_account_active(&candidate).await? {
            active += 1;
        } else {
            barred.push(candidate.user);
        }
        if active == ACTIVE_SUCCESSORS {
            break;
        }
    }
    Ok(barred)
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
