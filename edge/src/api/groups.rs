//! Group settings, pinned messages, and finding, joining and leaving groups.

use std::sync::Arc;
use std::time::Duration;

use axum::Json as JsonResponse;
use axum::extract::State;
use conversation::rights::{self, Action, archive};
use futures_util::future::try_join_all;
use http::StatusCode;
use serde::Deserialize;
use tokio::time::Instant;
use wire::change::Setting;
use wire::client::directory::{GroupEntry, GroupsResponse};
use wire::client::event::GroupPayload;
use wire::client::http::ChangeSettings;
use wire::command::{Actor, Answer, Query, Refusal, UserCommand};
use wire::directory::Catalog;
use wire::limits::{DIRECTORY_PAGE_DEFAULT, DIRECTORY_PAGE_MAX};
use wire::{ConversationId, ErrorCode};

use super::conversations::{
    charge_added_members, check_conversation_quota, count_deactivated, group_payload,
};
use super::{administration, directory, successors};
use crate::admission::rates::RequestKind;
use crate::extract::{self, Json, PathParam, PathParams, User, UserQuery, conversation};
use crate::own_membership::{self, Membership};
use crate::problem::{Refused, internal};
use crate::route::unavailable;
use crate::shared::Shared;

/// A group's home counts as unreachable after this time.
const LISTING_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ListParams {
    #[serde(default)]
    query: String,
    cursor: Option<String>,
    limit: Option<u16>,
    #[serde(default)]
    all: bool,
}

/// `GET /v1/groups`
pub(crate) async fn list(
    State(shared): State<Arc<Shared>>,
    UserQuery(user, ListParams { query, cursor, limit, all }): UserQuery<ListParams>,
) -> Result<JsonResponse<GroupsResponse>, Refused> {
    if all {
        rights::check_tenant(&user.claims.roles, Action::AdministerGroups)?;
    }
    let catalog = if all { Catalog::Groups } else { Catalog::OpenGroups };
    let limit = extract::limit(limit, DIRECTORY_PAGE_DEFAULT, DIRECTORY_PAGE_MAX)?;
    let (mut next, deadline) = (cursor, Instant::now() + LISTING_TIMEOUT);
    // The archives that release 0.3.0 put into the catalog are adjacent, and can fill many pages.
    loop {
        let page = directory::page(&shared, &user.actor, catalog, &query, next.as_deref(), limit);
        let (keys, cursor) = page.await?;
        shared.sign_ins.settled(&user.actor).await;
        let mut reads = Vec::new();
        for key in keys {
            let id: ConversationId = key.as_str().parse().map_err(|_| internal())?;
            if all || !shared.env.is_read_only(&user.actor.tenant, &id) {
                reads.push(read_entry(&shared, &user.actor, id, all));
            }
        }
        let groups: Vec<_> = try_join_all(reads).await?.into_iter().flatten().collect();
        next = cursor;
        if !all || !groups.is_empty() || next.is_none() || Instant::now() >= deadline {
            return Ok(JsonResponse(GroupsResponse { groups, next }));
        }
    }
}

/// Returns `None` if the group is erased or an archive, or if the actor may not join it. An
/// unreachable group fails only an admin's list, which must be complete.
async fn read_entry(
    shared: &Shared,
    actor: &Actor,
    id: ConversationId,
    is_admin: bool,
) -> Result<Option<GroupEntry>, Refusal> {
    let omitted = [ErrorCode::NotFound, ErrorCode::Forbidden];
    let read = async {
        let answer = shared.route.query(id, Some(actor.clone()), Query::Listing { is_admin });
        let Answer::View { view, .. } = answer.await? else { return Err(internal()) };
        if archive::is_view_of_archive(&view) {
            return Ok(None);
        }
        let deactivated_count = count_deactivated(shared, actor, id, view.member_count).await?;
        Ok(Some(GroupEntry { deactivated_count, ..GroupEntry::new(&view) }))
    };
    let entry = tokio::time::timeout(LISTING_TIMEOUT, Box::pin(read)).await;
    match entry.unwrap_or_else(|_| Err(unavailable())) {
        Err(refusal) if omitted.contains(&refusal.code) => Ok(None),
        Err(refusal) if refusal.code == ErrorCode::HomeUnavailable && !is_admin => Ok(None),
        entry => entry,
    }
}

/// `POST /v1/groups/{id}/join`
pub(crate) async fn join(
    State(shared): State<Arc<Shared>>,
    user: User,
    path: PathParam,
) -> Result<JsonResponse<GroupPayload>, Refused> {
    let id = path.conversation(&shared, &user)?;
    let actor = &user.actor;
    directory::check_enabled(&shared, actor)?;
    charge_added_members(&shared, &user, std::slice::from_ref(&actor.user))?;
    if let Err(exceeded) = check_conversation_quota(&shared, actor).await {
        // This may be the retry of the join that reached the quota.
        shared
            .route
            .query(id, Some(actor.clone()), Query::Membership)
            .await
            .map_err(|_| exceeded)?;
    }
    shared.admission.rates.acquire_for_tenant(actor)?;
    let command = UserCommand::JoinOpen { is_automatic: false };
    let answer =
        own_membership::change(&shared.route, id, actor, command, Membership::Joined).await;
    Ok(JsonResponse(group_payload(&shared, &user, answer)?.0))
}

/// `PATCH /v1/groups/{id}`
pub(crate) async fn change_settings(
    State(shared): State<Arc<Shared>>,
    user: User,
    path: PathParam,
    Json(request): Json<ChangeSettings>,
) -> Result<JsonResponse<GroupPayload>, Refused> {
    let id = path.conversation(&shared, &user)?;
    shared.admission.rates.acquire(&user.actor, RequestKind::Send)?;
    let settings = request.clone().into_settings();
    directory::check_settings(&shared, &user.actor, &settings)?;
    // The group would treat a tenant admin as an outsider.
    if settings.iter().any(Setting::belongs_to_app) && administration::administers(&user) {
        rights::check_app(&user.actor)?;
    }
    // Other requests would fail anyway, and leave entries in the audit log.
    let may_override = settings.iter().all(Setting::concerns_joining)
        || request.auto_join.is_some()
        || shared.env.world.default_group_id(&user.actor.tenant) == Some(id);
    let command = UserCommand::ChangeSettings(settings);
    let mut answer = shared.route.command(id, user.actor.clone(), command).await;
    if may_override && answer.as_ref().is_err_and(|it| administration::overrides(&user, id, it)) {
        answer =
            Box::pin(administration::apply(&shared, &user, id, "administer_settings", &request))
                .await;
    }
    Ok(JsonResponse(group_payload(&shared, &user, answer)?.0))
}

/// `POST /v1/groups/{id}/leave`
pub(crate) async fn leave(
    State(shared): State<Arc<Shared>>,
    user: User,
    path: PathParam,
) -> Result<StatusCode, Refused> {
    let id = path.conversation(&shared, &user)?;
    shared.admission.rates.acquire_for_tenant(&user.actor)?;
    shared.sign_ins.settled(&user.actor).await;
    let barred = Box::pin(successors::barred(&shared, &user.actor, id, &[])).await?;
    let leave = UserCommand::Leave { barred };
    own_membership::change(&shared.route, id, &user.actor, leave, Membership::Left).await?;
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
    let answer =
        shared.route.command(id, user.actor.clone(), UserCommand::Pin { seq, pinned }).await;
    Ok(JsonResponse(group_payload(shared, &user, answer)?.0))
}
