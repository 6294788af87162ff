//! Reactions: one emoji ([UTS #51](https://unicode.org/reports/tr51/)) in its fully qualified form,
//! or the `:name:` of one of the tenant's custom reactions.
//!
//! Admins and owners can remove one user's reaction, or everyone's. The latter starts a new
//! [generation](Reacted::generation), so that it is one small change however many users reacted.
//! A stored reaction can always be removed, even if it could no longer be added.

use smol_str::SmolStr;
use wire::change::{Event, Reacted, Reactors};
use wire::command::{Actor, Refusal};
use wire::limits::{EMOJI_BYTES, REACTION_KINDS, REACTIONS_PER_USER};
use wire::{ClientMsgId, ErrorCode, UserId};

use super::amend::{Requester, message_not_loaded};
use super::targets::{MessageMeta, Target};
use super::{Conversation, Decision, Outcome};
use crate::dedupe::{DedupeEntry, fingerprint_of_removal};
use crate::moving::DecisionContext;
use crate::rights::{self, Action};

/// Requests emoji presentation. Some keyboards append it to emoji that do not need it.
const EMOJI_PRESENTATION: char = '\u{fe0f}';
const KEYCAP: char = '\u{20e3}';

fn not_a_reaction() -> Refusal {
    let message = "emoji: must be one emoji, or the :name: of one of the tenant's custom reactions";
    Refusal::new(ErrorCode::BadRequest, message)
}

pub(super) fn check_length(text: &str) -> Result<(), Refusal> {
    if (1..=EMOJI_BYTES).contains(&text.len()) { Ok(()) } else { Err(not_a_reaction()) }
}

/// Returns the form in which a reaction is stored. If `text` itself `is_stored`, it is returned
/// whether or not it is valid today.
///
/// # Errors
/// Returns `bad_request` if `text` is not stored, not an emoji and not in `custom`.
pub fn stored_reaction(text: &str, custom: &[String], is_stored: bool) -> Result<SmolStr, Refusal> {
    if is_stored || custom.iter().any(|name| name == text) {
        return Ok(text.into());
    }
    let emoji = emojis::get(text).or_else(|| emojis::get(text.strip_suffix(EMOJI_PRESENTATION)?));
    // The table also maps a digit with a presentation selector to its keycap.
    let emoji = emoji.filter(|emoji| emoji.as_str().contains(KEYCAP) == text.contains(KEYCAP));
    emoji.map(|emoji| emoji.as_str().into()).ok_or_else(not_a_reaction)
}

/// An admin's request to remove other users' reactions of one kind from message `seq`.
pub(super) struct Removal<'a> {
    pub(super) client_msg_id: ClientMsgId,
    pub(super) seq: u64,
    pub(super) emoji: &'a str,
    pub(super) of: Reactors,
}

/// A change to one kind of reaction to a message.
pub(super) enum ReactionChange {
    /// The requester adds or removes their own reaction.
    Own { active: bool },
    /// An admin or owner removes other users' reactions.
    Remove(Reactors),
}

impl ReactionChange {
    /// Returns the change that an event records.
    pub(super) fn of(reacted: &Reacted) -> Self {
        reacted.removed.clone().map_or(Self::Own { active: reacted.active }, Self::Remove)
    }

    fn is_addition(&self) -> bool {
        matches!(self, Self::Own { active: true })
    }

    /// Returns the user whose reaction changes if `by` makes the request, or `None` for everyone.
    fn reactor<'a>(&'a self, by: &'a UserId) -> Option<&'a UserId> {
        match self {
            Self::Own { .. } => Some(by),
            Self::Remove(Reactors::User(user)) => Some(user),
            Self::Remove(Reactors::All) => None,
        }
    }

    /// Returns whether this change removes a reaction that exists.
    fn removes_stored(&self, target: &Target, by: &UserId, text: &str) -> bool {
        let is_stored = match self.reactor(by) {
            Some(user) => target.reactions_of(user).is_some_and(|own| own.contains(text)),
            None => target.reactions.contains_key(text),
        };
        is_stored && !self.is_addition()
    }

    /// Builds the event. A request that changes no count is committed too. Otherwise it would have
    /// no dedupe entry, and its retry could undo a later reaction.
    pub(super) fn event(
        self,
        target: &Target,
        sent: &MessageMeta,
        Requester { by, client_msg_id, fingerprint }: Requester<'_>,
        emoji: SmolStr,
    ) -> Result<Reacted, Refusal> {
        let (active, generation) = (self.is_addition(), target.generation_of(&emoji));
        let (count, generation) = match self.reactor(by) {
            Some(user) => (count_after(target, user, &emoji, active)?, generation),
            None => (0, generation.saturating_add(1)),
        };
        Ok(Reacted {
            seq: sent.message.seq,
            by: by.clone(),
            emoji,
            active,
            count,
            client_msg_id,
            fingerprint,
            author: sent.message.sender.clone(),
            sent_as: sent.message.draft.client_msg_id.clone(),
            recovered_from: None,
            generation,
            removed: match self {
                Self::Own { .. } => None,
                Self::Remove(reactors) => Some(reactors),
            },
        })
    }
}

/// Checks the limits and returns the number of users with a reaction after `user` changes theirs.
fn count_after(target: &Target, user: &UserId, emoji: &str, active: bool) -> Result<u32, Refusal> {
    let own = target.reactions_of(user).ok_or_else(message_not_loaded)?;
    let (was_active, count) =
        (own.contains(emoji), target.reactions.get(emoji).copied().unwrap_or(0));
    if active && !was_active && own.len() >= REACTIONS_PER_USER {
        let message = format!("you can add at most {REACTIONS_PER_USER} reactions to a message");
        return Err(Refusal::new(ErrorCode::TooLarge, message));
    }
    if active && count == 0 && target.reactions.len() >= REACTION_KINDS {
        let message = format!("a message has at most {REACTION_KINDS} kinds of reactions");
        return Err(Refusal::new(ErrorCode::TooLarge, message));
    }
    Ok(count.saturating_sub(was_active.into()).saturating_add(active.into()))
}

impl Conversation {
    /// Validates the reaction that `by` has named and returns its stored form. A blocked
    /// user may only remove one that exists, because every change shows its emoji to the members.
    pub(super) fn resolve_reaction(
        &self,
        context: DecisionContext<'_>,
        change: &ReactionChange,
        target: &Target,
        by: &UserId,
        text: &str,
    ) -> Result<SmolStr, Refusal> {
        let is_stored = change.removes_stored(target, by, text);
        let emoji = stored_reaction(text, context.custom_reactions, is_stored)?;
        if !change.removes_stored(target, by, &emoji) {
            rights::check(&self.standing(by, context.now_ms), Action::React)?;
        }
        Ok(emoji)
    }

    pub(super) fn decide_removal(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        Removal { client_msg_id, seq, emoji, of }: Removal<'_>,
        stored: Option<&DedupeEntry>,
    ) -> Result<Decision, Refusal> {
        let fingerprint = fingerprint_of_removal(seq, emoji, &of);
        if let Some(ack) =
            self.find_duplicate(context, actor, &client_msg_id, fingerprint, stored)?
        {
            return Ok(Decision::AlreadyApplied(Outcome::Ack(ack)));
        }
        let (target, sent) = self.amendable(&actor.user, seq)?;
        let change = ReactionChange::Remove(of);
        let emoji = self.resolve_reaction(context, &change, target, &actor.user, emoji)?;
        let by = Requester { by: &actor.user, client_msg_id, fingerprint };
        Ok(self.commit(context, Event::Reacted(change.event(target, sent, by, emoji)?)))
    }
}
