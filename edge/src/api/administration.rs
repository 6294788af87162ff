//! A tenant admin's access to every group and channel.

use conversation::rights::{self, Action};
use serde::Serialize;
use shard_client::calls;
use wire::command::{Answer, Query, Refusal};
use wire::service::{CallHead, Caller, STORED_LISTS};
use wire::{ConversationId, ErrorCode, UserId};

use crate::extract::User;
use crate::problem::internal;
use crate::shared::Shared;

pub(super) fn administers(user: &User) -> bool {
    rights::check_tenant(&user.claims.roles, Action::AdministerGroups).is_ok()
}

/// Returns the query for the view that this user gets of a conversation.
pub(super) fn view_query(user: &User, members_after: Option<UserId>) -> Query {
    if administers(user) { Query::Details { members_after } } else { Query::View { members_after } }
}

/// Returns whether the user's tenant role may overcome the rejection of a change.
pub(super) fn overrides(user: &User, id: ConversationId, refusal: &Refusal) -> bool {
    let lacks_right = [ErrorCode::Forbidden, id.non_member_code()].contains(&refusal.code);
    lacks_right && id.kind.has_roles() && administers(user)
}

/// Has the built-in service audit and apply a change, and returns the new view.
pub(super) async fn apply(
    shared: &Shared,
    user: &User,
    id: ConversationId,
    operation: &str,
    change: &impl Serialize,
) -> Result<Answer, Refusal> {
    let roles = user.claims.roles.iter().map(Into::into).collect();
    let head = CallHead {
        caller: Some(Caller { actor: user.actor.clone(), roles }),
        path: vec![id.to_string()],
        ..CallHead::new(STORED_LISTS, operation, user.actor.tenant.clone())
    };
    let body = serde_json::to_vec(change).map_err(|_| internal())?;
    calls::call(&shared.env.world, &shared.env.mesh, head, calls::body(body)).await?;
    shared.route.query(id, Some(user.actor.clone()), view_query(user, None)).await
}
