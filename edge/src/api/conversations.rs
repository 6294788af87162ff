//! Creating and viewing groups, and changing their members.

use std::sync::Arc;
use std::time::Duration;

use axum::Json as JsonResponse;
use axum::extract::State;
use conversation::rights::{archive, users_may};
use http::StatusCode;
use serde::Deserialize;
use wire::client::event::GroupPayload;
use wire::client::http::{ChangeMembers, CreateGroup};
use wire::client::mls::{E2ee, Encryption};
use wire::command::{Actor, Administration, Answer, Query, Refusal, UserCommand};
use wire::limits::MEMBERS_PER_PAGE;
use wire::users_may::Ability;
use wire::{ClientMsgId, ConversationId, ConversationKind, ErrorCode, RegionId, UserId};

use super::group_ids::NewGroup;
use super::{administration, directory, external_ids, naming, successors};
use crate::admission::pacing::{MEMBER_CHANGE_WEIGHT, Paced};
use crate::admission::rates::RequestKind;
use crate::extract::{Json, PathParam, User, UserQuery, user_id, user_ids};
use crate::own_membership::{self, Membership};
use crate::problem::Refused;
use crate::problem::internal;
use crate::shared::Shared;

/// Timeout for counting a user's conversations before a new one is created.
const COUNT_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of users in one [`Query::CountMembers`].
const USERS_PER_COUNT: usize = 2_048;
pub(super) const VIEW: Query = Query::View { members_after: None };

pub(super) fn group_payload(
    shared: &Shared,
    user: &User,
    answer: Result<Answer, Refusal>,
) -> Result<(GroupPayload, bool), Refused> {
    let Answer::View { view, created } = answer? else { return Err(internal().into()) };
    let mut group = shared.dispatcher.encoder.group(&view);
    let tenant = shared.env.world.tenancy(&user.actor.tenant);
    group.home_pinned |= tenant.is_some_and(|tenant| tenant.home.is_some());
    Ok((group, created))
}

/// Returns how many members of a conversation are deactivated, unless that is 0. Only those who may
/// see its number of members may get the result.
pub(super) async fn count_deactivated(
    shared: &Shared,
    actor: &Actor,
    id: ConversationId,
    member_count: u32,
) -> Result<Option<u32>, Refusal> {
    let (deactivated, tenant, mut total) = (&shared.auth.deactivated, &actor.tenant, 0);
    // The shorter list travels, because it shares the link with sends.
    let shorter = 1..=deactivated.count(tenant).min(MEMBERS_PER_PAGE);
    if id.kind != ConversationKind::Channel && shorter.contains(&(member_count as usize)) {
        let answer = shared.route.query(id, None, VIEW).await?;
        let Answer::View { view, .. } = answer else { return Err(internal()) };
        for member in &view.members {
            total += u32::from(deactivated.contains(tenant, &member.user_id));
        }
    } else {
        for users in deactivated.list(tenant).chunks(USERS_PER_COUNT) {
            let query = Query::CountMembers { users: users.to_vec() };
            let answer = shared.route.query(id, Some(actor.clone()), query).await?;
            let Answer::MemberCount(count) = answer else { return Err(internal()) };
            total += count;
        }
    }
    Ok((total > 0).then_some(total))
}

/// Checks the encryption of a new conversation against its kind and the tenant's setting.
pub(super) fn check_encryption(
    shared: &Shared,
    actor: &Actor,
    kind: ConversationKind,
    encryption: Option<Encryption>,
) -> Result<(), Refused> {
    let setting = shared.env.world.tenancy(&actor.tenant).map(|it| it.e2ee).unwrap_or_default();
    let unsupported = |detail| Err(Refused::new(ErrorCode::Unsupported, detail));
    match (encryption, setting) {
        (None, E2ee::Allowed | E2ee::Off) => Ok(()),
        (None, E2ee::Required) => {
            Err(Refused::new(ErrorCode::Forbidden, "your tenant requires end-to-end encryption"))
        }
        (Some(_), E2ee::Off) => unsupported("end-to-end encryption is disabled for your tenant"),
        (Some(_), _) if kind == ConversationKind::Channel => {
            unsupported("channels cannot be encrypted")
        }
        (Some(_), E2ee::Allowed | E2ee::Required) => Ok(()),
    }
}

/// `POST /v1/groups`
pub(crate) async fn create_group(
    State(shared): State<Arc<Shared>>,
    user: User,
    Json(request): Json<CreateGroup>,
) -> Result<(StatusCode, JsonResponse<GroupPayload>), Refused> {
    let is_archive = request.encryption.is_some()
        && archive::is_archive(&request.name, request.members.len(), &request.settings());
    if !is_archive {
        users_may::check(shared.env.world.users_may(&user.actor), Ability::CreateGroup)?;
    }
    if let Some(external_id) = &request.external_id {
        return Box::pin(external_ids::create(&shared, &user, external_id, &request)).await;
    }
    let (group, home) = new_group(&shared, &user, &request)?;
    let settings = request.settings();
    let CreateGroup { name, members, home_region, .. } = request;
    let members = user_ids(&members)?;
    let tenant = shared.env.world.tenancy(&user.actor.tenant);
    let zone = shared.env.world.zone_of(&user.actor.tenant);
    let is_home_fixed = home_region.is_some()
        || tenant.is_some_and(|it| it.home.is_some())
        || zone.is_some_and(|it| it.regions.len() == 1);
    let earlier = group.earlier(&shared, is_home_fixed).await?;
    if let Some(id) = earlier {
        match shared.route.query(id, Some(user.actor.clone()), VIEW).await {
            // The creation may have been lost with its region.
            Err(refusal) if refusal.code == ErrorCode::NotFound => {}
            view => {
                return Ok((StatusCode::OK, JsonResponse(group_payload(&shared, &user, view)?.0)));
            }
        }
    }
    let id = earlier
        .or_else(|| group.id_in(&shared.env.world, home))
        .ok_or_else(|| group.not_offered())?;
    shared.admission.rates.acquire(&user.actor, RequestKind::Conversation)?;
    charge_added_members(&shared, &user, &members)?;
    check_conversation_quota(&shared, &user.actor).await?;
    naming::check_members(&shared, &user.actor, &members).await?;
    user.reauthenticate(&shared).await?;
    let id =
        if is_home_fixed || earlier.is_some() { id } else { group.reserve(&shared, id).await? };
    let follows_members = home_region.is_none();
    let command =
        UserCommand::CreateGroup { name: name.into(), members, settings, follows_members };
    let answer =
        own_membership::change(&shared.route, id, &user.actor, command, Membership::Joined).await;
    Ok((StatusCode::CREATED, JsonResponse(group_payload(&shared, &user, answer)?.0)))
}

/// Applies the tenant's rules and defaults to a request, and chooses the group's home.
pub(super) fn new_group<'a>(
    shared: &Shared,
    user: &'a User,
    request: &CreateGroup,
) -> Result<(NewGroup<'a>, RegionId), Refused> {
    directory::check_settings(shared, &user.actor, &request.settings())?;
    let key = request.client_group_id.as_deref().map(ClientMsgId::new).transpose();
    let key = key.map_err(|_| {
        Refused::bad_request("client_group_id: must be 1 to 64 of A-Z, a-z, 0-9, _ and -")
    })?;
    let kind = request.kind.unwrap_or(ConversationKind::Group);
    check_kind(kind)?;
    check_encryption(shared, &user.actor, kind, request.encryption)?;
    let default = shared.env.world.tenancy(&user.actor.tenant).map(|tenant| tenant.durability);
    let durability = request.durability.or(default).unwrap_or(wire::Durability::Region);
    let home = choose_home(shared, user, request.home_region.as_deref(), durability)?;
    let is_encrypted = request.encryption.is_some();
    Ok((NewGroup { creator: &user.actor, key, kind, durability, is_encrypted }, home))
}

/// Checks that a conversation of this kind can be created.
fn check_kind(kind: ConversationKind) -> Result<(), Refused> {
    if !kind.has_roles() {
        return Err(Refused::bad_request("kind must be group or channel"));
    }
    Ok(())
}

/// Checks that a user may open another conversation. The count comes from the user's own stream and
/// excludes conversations that are still being created. The quota does not stop others from adding
/// the user.
pub(super) async fn check_conversation_quota(
    shared: &Shared,
    actor: &Actor,
) -> Result<(), Refused> {
    if actor.is_app() {
        return Ok(());
    }
    let max = shared.admission.rates.limits(&actor.tenant).conversations_per_user;
    let Some(user_stream) = shared.env.world.user_stream_id(&actor.tenant, &actor.user) else {
        return Ok(());
    };
    let count = shared.route.query(user_stream, Some(actor.clone()), Query::ConversationCount);
    match tokio::time::timeout(COUNT_TIMEOUT, count).await {
        Ok(Ok(Answer::ConversationCount(count))) if count >= u32::from(max) => {
            let message = format!("you are in {count} conversations; the limit is {max}");
            Err(Refused::new(ErrorCode::QuotaExceeded, message))
        }
        // Fail open if the count is unavailable.
        Ok(Ok(_) | Err(_)) | Err(_) => Ok(()),
    }
}

/// Charges the added members to the user's rate limit.
pub(super) fn charge_added_members(
    shared: &Shared,
    user: &User,
    members: &[UserId],
) -> Result<(), Refused> {
    let count = u32::try_from(members.len()).unwrap_or(u32::MAX);
    Ok(shared.admission.rates.acquire(&user.actor, RequestKind::Members(count))?)
}

/// Returns the home region of a new group: the requested one, or the tenant's default for this
/// edge.
fn choose_home(
    shared: &Shared,
    user: &User,
    requested: Option<&str>,
    durability: wire::Durability,
) -> Result<RegionId, Refused> {
    let tenant = &user.actor.tenant;
    let Some(requested) = requested else {
        let home = shared.env.world.default_home(tenant, shared.route.origin(tenant, durability));
        return home.ok_or_else(|| Refused::new(ErrorCode::Forbidden, "tenant not served here"));
    };
    let region = shared.env.world.region_by_name(requested);
    let region = region.ok_or_else(|| Refused::bad_request("home_region is not a known region"))?;
    if shared.env.world.zone_of(tenant).is_some_and(|zone| zone.regions.contains(&region.id)) {
        if region.state != topology::RegionState::Active {
            return Err(Refused::bad_request(format!("home_region is {}", region.state.name())));
        }
        return Ok(region.id);
    }
    tracing::warn!(
        target: "hearth::residency",
        evidence = "refused",
        %tenant,
        region = %region.name,
        edge = %shared.env.node,
        "rejected a home region outside the tenant's zone"
    );
    Err(Refused::new(ErrorCode::ResidencyDenied, "home_region is outside the tenant's zone"))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct MembersPage {
    members_after: Option<String>,
}

/// `GET /v1/groups/{id}`
pub(crate) async fn view(
    State(shared): State<Arc<Shared>>,
    UserQuery(user, MembersPage { members_after }): UserQuery<MembersPage>,
    path: PathParam,
) -> Result<JsonResponse<GroupPayload>, Refused> {
    let id = path.conversation(&shared, &user)?;
    let members_after = members_after.as_deref().map(user_id).transpose()?;
    let query = administration::view_query(&user, members_after);
    let read = |query| shared.route.query(id, Some(user.actor.clone()), query);
    let answer = match read(query).await {
        Err(refusal)
            if refusal.code == id.non_member_code()
                && id.kind.has_roles()
                && shared.env.world.shows_directory(&user.actor) =>
        {
            // A user who may join an open group sees it without its members.
            let listing = read(Query::Listing { is_admin: false }).await;
            listing.map_err(|other| if other.code.is_retryable() { other } else { refusal })
        }
        answer => answer,
    };
    let (mut group, _) = group_payload(&shared, &user, answer)?;
    group.deactivated_count =
        Box::pin(count_deactivated(&shared, &user.actor, id, group.member_count)).await?;
    shared.app_audit.record_read(&user.actor, id).await?;
    Ok(JsonResponse(group))
}

/// `POST /v1/groups/{id}/members`
pub(crate) async fn change_members(
    State(shared): State<Arc<Shared>>,
    user: User,
    path: PathParam,
    Json(request): Json<ChangeMembers>,
) -> Result<JsonResponse<GroupPayload>, Refused> {
    let id = path.conversation(&shared, &user)?;
    let ChangeMembers { add, remove, roles } = request;
    let roles = roles
        .into_iter()
        .map(|(user, role)| Ok((user_id(&user)?, role)))
        .collect::<Result<Vec<_>, Refused>>()?;
    let (add, remove) = (user_ids(&add)?, user_ids(&remove)?);
    charge_added_members(&shared, &user, &add)?;
    naming::check_members(&shared, &user.actor, &add).await?;
    Box::pin(naming::check_removable(&shared, &user.actor, &remove)).await?;
    shared.admission.pace(&user.actor, Paced::Members, MEMBER_CHANGE_WEIGHT).await;
    user.reauthenticate(&shared).await?;
    shared.admission.rates.acquire_for_tenant(&user.actor)?;
    let joined = add.contains(&user.actor.user).then_some(Membership::Joined);
    let left = remove.contains(&user.actor.user).then_some(Membership::Left);
    let affected: Vec<UserId> =
        roles.iter().map(|(user, _)| user).chain(&remove).cloned().collect();
    let may_remove_last_owner =
        affected.iter().any(|it| *it == user.actor.user || user.actor.is_app());
    let barred = if may_remove_last_owner && id.kind.has_roles() {
        Box::pin(successors::barred(&shared, &user.actor, id, &affected)).await?
    } else {
        Vec::new()
    };
    let command = UserCommand::ChangeMembers {
        add: add.clone(),
        remove: remove.clone(),
        roles: roles.clone(),
        barred,
    };
    let mut answer = shared.route.command(id, user.actor.clone(), command).await;
    if answer.as_ref().is_err_and(|refusal| administration::overrides(&user, id, refusal)) {
        let change = Administration::ChangeMembers { add, remove, roles };
        answer = Box::pin(administration::apply(&shared, &user, id, "administer", &change)).await;
    }
    if let (Ok(answer), Some(expected)) = (&answer, joined.or(left)) {
        own_membership::wait_for_inbox(&shared.route, &user.actor, answer, expected).await;
    }
    Ok(JsonResponse(group_payload(&shared, &user, answer)?.0))
}
