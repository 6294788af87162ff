//! Answers queries about bans, invite links and blocks. They depend on the latest decided state, so
//! their replies wait for the commit like those of commands.

use conversation::sequencer::Conversation;
use wire::ErrorCode;
use wire::command::{Actor, Answer, Query, Refusal};

use crate::outbox::Outcome;

/// Returns whether [`answer`] handles the query.
pub(super) fn handles(query: &Query) -> bool {
    matches!(
        query,
        Query::Restrictions { .. }
            | Query::Invites
            | Query::InvitePreview { .. }
            | Query::MayPost
            | Query::MayAdd { .. }
    )
}

pub(super) fn answer(state: &Conversation, actor: &Actor, query: &Query, now_ms: u64) -> Outcome {
    if let Query::Restrictions { after, limit } = query {
        state.list_restrictions(actor, (after.as_ref(), *limit), now_ms)
    } else if let Query::InvitePreview { key } = query {
        state.preview_invite(actor, key, now_ms)
    } else if *query == Query::MayPost {
        state.check_may_post(actor, now_ms).map(|()| Answer::Noted)
    } else if let Query::MayAdd { user } = query {
        // The gate has verified that this is the stream of `user`.
        if state.person().blocks(&actor.user) {
            let message = format!("{user} does not accept being added by you");
            return Err(Refusal::new(ErrorCode::Blocked, message));
        }
        Ok(Answer::Noted)
    } else {
        state.list_invites(actor, now_ms)
    }
}
