//! Forwards the drafts of a streamed reply to a conversation's watchers. Nothing is logged or kept.

use conversation::sequencer::Decision;
use wire::command::{Actor, Answer, UserCommand};
use wire::signal::{Signal, SignalDelivery, TypingDraft};

use super::decide::{Decider, ReplyTo};
use super::entry::Entry;
use crate::feed::Feed;

/// Serves [`UserCommand::Stream`]. A success promises no
/// delivery, so it does not wait for a commit.
pub(super) fn serve(
    decider: &mut Decider,
    feed: &Feed,
    entry: &Entry,
    to: ReplyTo,
    actor: Actor,
    active: bool,
    draft: Option<TypingDraft>,
) {
    let state = &entry.conversation;
    let conversation = state.id();
    let command = UserCommand::Stream { active, draft: draft.clone() };
    if let Decision::Reject(refusal) = state.decide(decider.context(), &actor, command, None) {
        return decider.reply(entry, to, Err(refusal));
    }
    if state.shares_signals() {
        let signal = match draft {
            Some(draft) => Signal::Draft { active, draft: Box::new(draft) },
            None => Signal::Typing { active },
        };
        feed.signal(SignalDelivery { conversation, user: actor.user, signal });
    }
    to.reply(Ok(Answer::Noted));
}
