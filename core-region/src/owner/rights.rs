//! Answers authorized queries about bans, invite links, blocks and MLS groups. They depend on the
//! latest decided state, so their replies wait for the commit like those of commands.

use conversation::sequencer::Conversation;
use wire::command::{Actor, Answer, Query};

use super::decide::Decider;
use crate::outbox::Outcome;

/// Returns `None` if the query is about something else.
pub(super) fn answer(
    state: &Conversation,
    actor: &Actor,
    query: &Query,
    decider: &Decider,
) -> Option<Outcome> {
    let now_ms = decider.now_ms;
    if let Query::Restrictions { after, limit } = query {
        Some(Ok(state.list_restrictions(after.as_ref(), *limit, now_ms)))
    } else if let Query::InvitePreview { key } = query {
        Some(state.preview_invite(actor, key, decider.context()))
    } else if matches!(query, Query::May(_)) {
        Some(Ok(Answer::Noted))
    } else if let Query::Successors { if_owner } = query {
        Some(state.list_successors(actor, *if_owner, now_ms))
    } else if let Query::CountMembers { users } = query {
        Some(state.count_members(actor, users))
    } else if *query == Query::MlsGroup {
        Some(state.mls_group(decider.context(), actor, decider.open_fork()))
    } else if let Query::MayAdd { user } = query {
        // The gate has verified that this is the stream of `user`.
        Some(Ok(Answer::Named(state.named(user, &actor.user))))
    } else {
        None
    }
}
