//! Reads the users who reacted to a message with one emoji.

use std::sync::Arc;

use conversation::rights::Action;
use conversation::sequencer::{Conversation, RequiredMessage, stored_reaction};
use smol_str::SmolStr;
use store::{ReactionKey, ReactorPage, StoreError};
use topology::World;
use wire::command::{Actor, Answer, Refusal};
use wire::limits::USERS_PAGE_MAX;
use wire::{ConversationId, ErrorCode, UserId};

use super::{Pages, READ_TIMEOUT};
use crate::outbox::Outcome;
use consumer::retry::retry_within;

/// See [`wire::command::Query::Reactors`].
pub(crate) struct ReactorsPage {
    pub(crate) conversation: ConversationId,
    pub(crate) seq: u64,
    pub(crate) emoji: SmolStr,
    pub(crate) after: Option<UserId>,
    pub(crate) limit: u16,
}

/// A page as one member may see it.
pub(crate) struct ReactorsRead {
    page: ReactorsPage,
    /// Set for an ordinary reader of a channel, who cannot list other readers.
    only_user: Option<UserId>,
    custom_reactions: Arc<[String]>,
}

impl ReactorsPage {
    /// Builds the read for `reader`, who must be a member of `state`.
    pub(crate) fn read_by(
        self,
        state: &Conversation,
        reader: Actor,
        world: &World,
    ) -> ReactorsRead {
        let is_limited =
            state.authorize(&reader, Action::ListReactors, state.last_ts_ms()).is_err();
        let custom_reactions = world.custom_reactions(&reader.tenant).unwrap_or_default();
        ReactorsRead { page: self, only_user: is_limited.then_some(reader.user), custom_reactions }
    }
}

impl Pages {
    pub(super) async fn reactors(&self, read: &ReactorsRead) -> Result<Outcome, StoreError> {
        let ReactorsPage { conversation: id, seq, limit, .. } = read.page;
        let (text, after) = (&read.page.emoji, read.page.after.as_ref());
        let needed = RequiredMessage { seq, user: read.only_user.clone() };
        let loaded = retry_within(READ_TIMEOUT, || self.store.message(id, &needed)).await?;
        let message = loaded.change.as_ref().and_then(|change| change.event.message());
        if message.is_none_or(|message| message.is_deleted()) {
            return Ok(Err(Refusal::new(
                ErrorCode::NotFound,
                "no such message, or it was deleted",
            )));
        }
        let is_stored = loaded.reactions.iter().any(|(emoji, _)| emoji == text);
        let emoji = match stored_reaction(text, &read.custom_reactions, is_stored) {
            Ok(emoji) => emoji,
            Err(refusal) => return Ok(Err(refusal)),
        };
        if let Some(user) = &read.only_user {
            let is_listed = loaded.user_reactions.contains(&emoji) && after < Some(user);
            let users = is_listed.then(|| user.clone()).into_iter().collect();
            return Ok(Ok(Answer::Reactors { users, next: None }));
        }
        let generation = loaded.generations.iter().find(|(known, _)| *known == emoji);
        let generation = generation.map_or(0, |(_, generation)| *generation);
        let sent_epoch = loaded.change.as_ref().map(|sent| sent.epoch).unwrap_or_default();
        let reaction = ReactionKey { seq, emoji, generation, sent_epoch };
        let limit = usize::from(limit.clamp(1, USERS_PAGE_MAX));
        let page = || self.store.reactors(id, &reaction, after.cloned(), limit);
        let ReactorPage { users, next } = retry_within(READ_TIMEOUT, page).await?;
        Ok(Ok(Answer::Reactors { users, next }))
    }
}
