//! The first sign-in of a user, and the notes that change the [directory](crate::directory).

use bytes::Bytes;
use smol_str::SmolStr;
use wire::change::{Event, Listed, ListedKind, StreamPosition, TableEvent, UserEvent};
use wire::command::{Actor, Answer, Refusal, TableWrite};
use wire::directory::{Catalog, Match};
use wire::limits::PEOPLE_PER_PART;
use wire::person::ProfileChange;
use wire::{ConversationId, ConversationKind, ErrorCode, UserId};

use super::person::check_profile;
use super::{Conversation, Decision, Outcome};
use crate::directory::SIGNED_IN_KEY;
use crate::moving::DecisionContext;

/// Marks that a `name` claim was used. Otherwise every token would restore a name that the user or
/// a moderator has removed.
const NAME_ADOPTED_KEY: &str = "sign-in/name";
/// Marks a profile that the tenant's backend created before the user's first sign-in.
const PROVISIONED_KEY: &str = "sign-in/provisioned";

/// The new state of a catalog's entry.
pub(super) struct EntryNote {
    pub(super) key: UserId,
    /// `None` removes the entry.
    pub(super) name: Option<SmolStr>,
    pub(super) username: SmolStr,
    pub(super) since: StreamPosition,
}

impl Conversation {
    pub(super) fn has_signed_in(&self) -> bool {
        self.entry_since(SIGNED_IN_KEY).is_some()
    }

    pub(super) fn decide_sign_in(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
    ) -> Result<Decision, Refusal> {
        self.check_own_stream(actor)?;
        if self.is_unlisted() {
            return self.mark_with_profile(
                context,
                actor,
                SIGNED_IN_KEY,
                ProfileChange::default(),
                true,
            );
        }
        self.decide_write(context, actor, marker(SIGNED_IN_KEY, &actor.user))
    }

    /// Returns whether the profile stays out of the directory until the user signs in.
    pub(super) fn is_unlisted(&self) -> bool {
        self.entry_since(PROVISIONED_KEY).is_some() && !self.has_signed_in()
    }

    /// Creates the profile of a user who has not signed in, without listing it.
    pub(super) fn decide_provision(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        change: ProfileChange,
    ) -> Result<Decision, Refusal> {
        self.mark_with_profile(context, actor, PROVISIONED_KEY, change, false)
    }

    pub(super) fn decide_adopt_name(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        name: SmolStr,
    ) -> Result<Decision, Refusal> {
        self.check_own_stream(actor)?;
        let change = ProfileChange { display_name: Some(name), ..ProfileChange::default() };
        check_profile(&change)?;
        if !self.person.profile().display_name.is_empty() {
            return Ok(Decision::AlreadyApplied(Outcome::Noted));
        }
        self.mark_with_profile(context, actor, NAME_ADOPTED_KEY, change, true)
    }

    /// Commits a marker together with a profile change, unless the marker exists.
    fn mark_with_profile(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        key: &'static str,
        change: ProfileChange,
        updates_directory: bool,
    ) -> Result<Decision, Refusal> {
        let mut decision = self.decide_write(context, actor, marker(key, &actor.user))?;
        if let Decision::Commit(changes) = &mut decision {
            let offset = changes.len() as u64;
            let since = StreamPosition {
                epoch: self.visible_epoch(context),
                ver: self.head_ver + 1 + offset,
            };
            let mut changed = self.profile_changed(context, actor.user.clone(), change, since);
            changed.has_new_name = updates_directory;
            let event = Event::User(UserEvent::ProfileChanged(changed));
            changes.push(self.new_change(context, offset, event));
        }
        Ok(decision)
    }

    /// Handles [`Query::People`](wire::command::Query::People).
    #[must_use]
    pub fn people(&self, query: &str, after: Option<&Match>, limit: u16) -> Answer {
        let matches = self.directory.find(query, after, limit.into());
        Answer::People { matches, is_split: self.is_split }
    }

    /// Decides a note that changes or removes an entry of this part.
    pub(super) fn decide_listed(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        catalog: Catalog,
        EntryNote { key, name, username, since }: EntryNote,
    ) -> Result<Decision, Refusal> {
        let part = catalog.part_of(&actor.tenant, &key);
        if self.id.kind != ConversationKind::People
            || self.id.root().unique != ConversationId::directory_key(&actor.tenant, part)
        {
            return Err(Refusal::new(ErrorCode::BadRequest, "not the directory of this entry"));
        }
        let known = self.directory.since(&key);
        if known >= Some(since) {
            return Ok(Decision::AlreadyApplied(Outcome::Noted));
        }
        let kind = match name {
            None => ListedKind::Removed,
            Some(_) if catalog == Catalog::Users => ListedKind::User,
            Some(_) => ListedKind::Group,
        };
        if known.is_none() && (self.is_split || self.directory.entry_count() >= PEOPLE_PER_PART) {
            return self.redirect_to_child(context, key.as_str(), Vec::new());
        }
        let is_first = !self.directory.has_name(&key);
        let listed = Listed {
            user: key,
            display_name: name.unwrap_or_default(),
            since,
            kind,
            is_first,
            username,
        };
        Ok(self.commit(context, Event::Table(TableEvent::Listed(listed))))
    }
}

/// Returns a write that is committed only once, because its fixed etag makes any other a retry.
fn marker(key: &str, user: &UserId) -> TableWrite {
    TableWrite {
        table: SmolStr::default(),
        key: key.into(),
        value: Some(Bytes::from(user.to_string())),
        etag: 1,
        if_match: None,
        expires_ms: None,
        may_split: false,
    }
}
