//! The rows of one message, as loaded from a store for a decision or a scrub.

use smol_str::SmolStr;
use wire::change::{Change, Event, Reacted, Recorded};
use wire::{Position, UserId};

/// A message that must be loaded for a decision, and the user whose reactions to it are needed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RequiredMessage {
    pub seq: u64,
    pub user: Option<UserId>,
}

/// A message loaded from the projections for a decision that depends on it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoadedMessage {
    /// The message, or `None` if it does not exist.
    pub change: Option<Recorded>,
    /// The number of users for each reaction.
    pub reactions: Vec<(SmolStr, u32)>,
    /// The [generation](Reacted::generation) of each reaction for which it is not 0.
    pub generations: Vec<(SmolStr, u32)>,
    /// The reactions of the requested user.
    pub user_reactions: Vec<SmolStr>,
    /// The reactions of the requested user that have been withdrawn individually.
    pub user_withdrawn: Vec<SmolStr>,
    /// The number of replies in the message's thread.
    pub replies: u32,
    /// The seq of the latest reply, even if it is deleted, or 0 if there is none.
    pub last_reply_seq: u64,
    /// The stamps of the rows from which the reactions and replies were read.
    pub stamps: Vec<Position>,
}

impl LoadedMessage {
    /// Applies the next change to the reactions and replies of message `seq`, as loaded for `user`.
    pub fn replay(&mut self, seq: u64, user: Option<&UserId>, change: &Change) {
        if let Some(reply) = change.event.message().filter(|it| it.draft.thread == Some(seq)) {
            self.replies = self.replies.max(reply.reply_no.unwrap_or(0));
            self.last_reply_seq = reply.seq;
        } else if let Event::Reacted(reacted) = &change.event
            && reacted.seq == seq
        {
            let Reacted { emoji, count, generation, active, .. } = reacted;
            for (list, value) in
                [(&mut self.reactions, *count), (&mut self.generations, *generation)]
            {
                list.retain(|(known, _)| known != emoji);
                list.extend((value > 0).then(|| (emoji.clone(), value)));
            }
            if user.is_some() && reacted.reactor() == user {
                self.user_withdrawn.retain(|known| known != emoji);
                self.user_withdrawn.extend((!active).then(|| emoji.clone()));
            }
            if reacted.reactor().is_none_or(|reactor| Some(reactor) == user) {
                self.user_reactions.retain(|known| known != emoji);
                self.user_reactions.extend(active.then(|| emoji.clone()));
            }
        }
    }
}
