//! Answers queries about bans, invite links, blocks and MLS groups. They depend on the latest
//! decided state, so their replies wait for the commit like those of commands.

use conversation::sequencer::Conversation;
use wire::ErrorCode;
use wire::command::{Actor, Answer, Query, Refusal};

use crate::outbox::Outcome;

/// Returns `None` if the query is about something else.
pub(super) fn answer(
    state: &Conversation,
    actor: &Actor,
    query: &Query,
    now_ms: u64,
) -> Option<Outcome> {
    if let Query::Restrictions { after, limit } = query {
        Some(state.list_restrictions(actor, (after.as_ref(), *limit), now_ms))
    } else if *query == Query::Invites {
        Some(state.list_invites(actor, now_ms))
    } else if let Query::InvitePreview { key } = query {
        Some(state.preview_invite(actor, key, now_ms))
    } else if *query == Query::MayPost {
        Some(state.check_may_post(actor, now_ms).map(|()| Answer::Noted))
    } else if *query == Query::MlsGroup {
        Some(state.mls_group(actor))
    } else if let Query::MayAdd { user } = query {
        // The gate has verified that this is the stream of `user`.
        if state.person().blocks(&actor.user) {
            let message = format!("{user} does not accept being added by you");
            return Some(Err(Refusal::new(ErrorCode::Blocked, message)));
        }
        Some(Ok(Answer::Noted))
    } else {
        None
    }
}
