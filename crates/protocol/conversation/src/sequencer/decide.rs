//! Decides the result of a command without modifying the conversation.

use std::collections::BTreeSet;

use smol_str::SmolStr;
use wire::change::{
    Active, Activity, Change, Created, Event, Expired, Joined, Left, Message, Role, Setting,
    StreamPosition, UserEvent,
};
use wire::codec::UnknownFields;
use wire::command::{Actor, Amendment, Command, Draft, MeshCommand, Refusal, UserCommand};
use wire::directory::{Catalog, group_key};
use wire::limits::{ACTIVITIES_PER_NOTE, MEMBERS_PER_CHANGE};
use wire::{ClientMsgId, ConversationId, ConversationKind, Epoch, ErrorCode, UserId};

use super::closed::check_not_reserved;
use super::directory::EntryNote;
use super::draft::check_not_empty;
use super::person::stream_created;
use super::reactions::Removal;
use super::settings::check_name;
use super::{Caller, Conversation, Decision, Outcome, check_draft, not_found};
use crate::dedupe::{DedupeEntry, Preload, PreloadedPage, fingerprint};
use crate::moving::DecisionContext;
use crate::rights::{self, Action, archive};
use crate::roles::MembershipRequest;

impl Conversation {
    /// Returns whether [`Conversation::decide`] needs this request's dedupe entry from the store.
    #[must_use]
    pub fn needs_dedupe_lookup(&self, actor: &Actor, command: &Command) -> bool {
        let Some(client_msg_id) = command.client_msg_id() else { return false };
        self.facts_for(&actor.tenant).is_ok() && self.needs_store_lookup(&actor.user, client_msg_id)
    }

    /// Returns the next read that helps to make lookups unnecessary, if any. Outsiders cause none.
    /// The changes up to `projected_ver` must be projected.
    #[must_use]
    pub fn wants_preload(&self, sender: &UserId, projected_ver: u64) -> Option<Preload> {
        let may_send = self.role_of(sender).is_some() || sender.is_hook();
        self.dedupe.wants_preload(projected_ver).filter(|_| may_send)
    }

    /// Records the result of that read. `page` is `None` if it is unreadable.
    pub fn preload(&mut self, request: Preload, page: Option<PreloadedPage>, now_ms: u64) {
        self.dedupe.preload(request, page, self.head_ver, now_ms);
    }

    /// Makes lookups and preloads unnecessary if nothing has changed within the deduplication window.
    pub fn expire_dedupe(&mut self, now_ms: u64) {
        self.dedupe.expire_unread(self.last_ts_ms, now_ms);
    }

    /// Returns whether the dedupe cache cannot determine if this id was used before.
    pub(super) fn needs_store_lookup(&self, user: &UserId, client_msg_id: &ClientMsgId) -> bool {
        !self.dedupe.is_surely_new(user, client_msg_id)
            && self.dedupe.find(user, client_msg_id).is_none()
    }

    /// Decides a command from `actor`.
    ///
    /// `stored` is the store's dedupe entry for this (sender, `client_msg_id`). The caller passes
    /// it if [`Conversation::needs_dedupe_lookup`] is true and the entry's position is valid
    /// ([`Conversation::is_entry_valid`]).
    #[must_use]
    pub fn decide(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        command: impl Into<Command>,
        stored: Option<&DedupeEntry>,
    ) -> Decision {
        let command = command.into();
        if let Command::DryRun { command, .. } = command {
            let decision = self.decide(context, actor, *command, stored);
            let would_commit = matches!(decision, Decision::Commit(_));
            return if would_commit { Decision::AlreadyApplied(Outcome::Noted) } else { decision };
        }
        let is_transfer = matches!(command, Command::Mesh(MeshCommand::AcceptTransfer { .. }));
        if !is_transfer && let Err(home) = self.check_served_by(context.shard) {
            return Decision::Moved(home);
        }
        if let Some(decision) = self.decide_if_closed(&command) {
            return decision;
        }
        let standing = self.standing_for(&actor.user, &command, context.now_ms);
        let action = Action::of_command(&command);
        let caller = Caller { actor, standing };
        match action.map_or(Ok(()), |action| self.check_access(actor, &standing, action)) {
            Ok(()) => self.decide_authorized(context, caller, command, stored),
            // A sender who has since been removed or muted still gets the result of their request.
            Err(refusal)
                if command.client_msg_id().is_some()
                    && (refusal.code != ErrorCode::NotFound
                        || self.rejects_as_non_member(actor, &refusal)) =>
            {
                let decision = self.decide_authorized(context, caller, command, stored);
                if answers_retry(&decision) { decision } else { Decision::Reject(refusal) }
            }
            Err(refusal) => Decision::Reject(refusal),
        }
    }

    fn decide_authorized(
        &self,
        context: DecisionContext<'_>,
        caller: Caller<'_>,
        command: Command,
        stored: Option<&DedupeEntry>,
    ) -> Decision {
        let decided = match command {
            Command::User(command) => self.decide_for_user(context, caller, command, stored),
            Command::Mesh(command) => self.decide_for_mesh(context, caller, command, stored),
            Command::DryRun { .. } | Command::Unknown(_) => Err(Refusal::new(
                ErrorCode::UnknownType,
                "this node does not support this kind of command",
            )),
        };
        decided.unwrap_or_else(Decision::Reject)
    }

    fn is_archive(&self) -> bool {
        self.id.is_encrypted()
            && self.members.len() == 1
            && self.name().is_some_and(|name| name == archive::NAME)
    }

    fn decide_for_user(
        &self,
        context: DecisionContext<'_>,
        caller: Caller<'_>,
        command: UserCommand,
        stored: Option<&DedupeEntry>,
    ) -> Result<Decision, Refusal> {
        let actor = caller.actor;
        if self.is_archive() {
            archive::check_command(actor, &command)?;
        }
        match command {
            UserCommand::Send(draft) => self.decide_send(context, caller, draft, stored),
            UserCommand::SendAfter { predecessor, draft } => {
                self.decide_send_after(context, caller, &predecessor, draft, stored)
            }
            UserCommand::CreateGroup { name, members, settings, follows_members } => {
                self.decide_group(context, actor, name, members, settings, follows_members)
            }
            UserCommand::OpenDirect { with } => self.decide_direct(context, actor, with),
            UserCommand::PlaceDirect { with, shard } => {
                self.place_direct(context, actor, &with, shard)
            }
            UserCommand::ChangeMembers { add, remove, roles, barred } => self.decide_members(
                context,
                caller,
                MembershipRequest { add: &add, remove: &remove, roles: &roles },
                &barred,
            ),
            UserCommand::Amend { client_msg_id, seq, amendment } => {
                self.decide_amend(context, caller, client_msg_id, seq, amendment, stored)
            }
            UserCommand::Stream { draft, .. } => {
                super::check_stream(&actor.user, &self.id, draft.as_ref())?;
                Ok(Decision::AlreadyApplied(Outcome::Noted))
            }
            UserCommand::Register => self.decide_register(context, actor),
            UserCommand::SignIn => self.decide_sign_in(context, actor),
            UserCommand::AdoptName(name) => self.decide_adopt_name(context, actor, name),
            UserCommand::JoinOpen { is_automatic } => {
                self.decide_join_open(context, &actor.user, is_automatic)
            }
            UserCommand::ChangeSettings(settings) => self.decide_settings(context, actor, settings),
            UserCommand::Leave { barred } => Ok(self.decide_leave(context, &actor.user, &barred)),
            UserCommand::Pin { seq, pinned } => self.decide_pin(context, actor, seq, pinned),
            UserCommand::Invite { key, max_uses, ttl_ms, generation } => {
                self.decide_invite(context, caller, key, max_uses, ttl_ms, generation)
            }
            UserCommand::Join { key } => self.decide_join(context, actor, &key),
            UserCommand::RevokeInvites { key } => self.decide_revoke(context, caller, key),
            UserCommand::Restrict { user, kind, until_ms } => {
                self.decide_restrict(context, caller, user, kind, until_ms)
            }
            UserCommand::RemoveReactions { client_msg_id, seq, emoji, of } => {
                let removal = Removal { client_msg_id, seq, emoji: &emoji, of };
                self.decide_removal(context, actor, removal, stored)
            }
            UserCommand::ChangeProfile(change) => self.decide_profile(context, actor, &change),
            UserCommand::Block { user, active, since } => {
                self.decide_block(context, actor, (user, active), since)
            }
            // The driver calls `decide_mls` instead.
            UserCommand::Mls(_) => Err(Refusal::new(ErrorCode::Internal, "misrouted MLS command")),
            UserCommand::Follow { root } => self.decide_follow(context, actor, root),
            UserCommand::ChangeThread { last, change } => {
                self.decide_thread_change(context, actor, last, change)
            }
            UserCommand::Configure { conversation, change } => {
                self.decide_configure(context, actor, conversation, change)
            }
        }
    }

    fn decide_for_mesh(
        &self,
        context: DecisionContext<'_>,
        caller: Caller<'_>,
        command: MeshCommand,
        stored: Option<&DedupeEntry>,
    ) -> Result<Decision, Refusal> {
        let actor = caller.actor;
        match command {
            MeshCommand::NoteJoined { conversation, name, joined_seq, at_ver, since } => {
                let joined = Joined { conversation, name, joined_seq, at_ver, since };
                let joined = Joined { at_ver: self.member_since_ver(&joined), ..joined };
                let joined = Event::User(UserEvent::Joined(joined));
                self.decide_note(context, actor, &conversation, since, joined)
            }
            MeshCommand::NoteLeft { conversation, at_ver, since } => {
                let left = Event::User(UserEvent::Left(Left { conversation, at_ver, since }));
                self.decide_note(context, actor, &conversation, since, left)
            }
            MeshCommand::NoteActive { conversations } => {
                self.decide_activity(context, actor, &conversations)
            }
            MeshCommand::NoteConsented { conversation, since } => {
                self.decide_consent(context, actor, conversation, since)
            }
            MeshCommand::NoteMessage(note) => self.decide_message_note(context, actor, note),
            MeshCommand::NoteBlocked { user, active, since } => {
                self.decide_block(context, actor, (user, active), Some(since))
            }
            MeshCommand::NoteListed { display_name, username, since } => {
                let note = EntryNote {
                    key: actor.user.clone(),
                    name: Some(display_name),
                    username,
                    since,
                };
                self.decide_listed(context, actor, Catalog::Users, note)
            }
            MeshCommand::NoteGroup { catalog, group, name, since } => {
                let note = EntryNote { key: group_key(group), name, username: "".into(), since };
                self.decide_listed(context, actor, catalog, note)
            }
            MeshCommand::CreateDefaultGroup(name) => {
                self.decide_default_group(context, actor, name)
            }
            MeshCommand::Write(write) => self.decide_write(context, actor, write),
            MeshCommand::Post(draft) => self.decide_send(context, caller, draft, stored),
            MeshCommand::PostParts(drafts) => self.decide_parts(context, caller, drafts, stored),
            MeshCommand::Remove { client_msg_id, seq } => {
                self.decide_amend(context, caller, client_msg_id, seq, Amendment::Delete, stored)
            }
            MeshCommand::Administer { change, barred, .. } => {
                self.decide_administration(context, caller, change, &barred)
            }
            MeshCommand::AppointSuccessor { barred } => {
                Ok(self.decide_successor(context, &actor.user, &barred))
            }
            MeshCommand::Close => self.decide_close(context, actor),
            // The driver reads a page and calls `decide_scrub` instead.
            MeshCommand::Scrub { .. } => {
                Err(Refusal::new(ErrorCode::Internal, "the rows to scrub were not read"))
            }
            MeshCommand::Expire { first_seq, detached, after_ver, last_stamp } => {
                let requested = Expired { first_seq, detached, pins: None, after_ver };
                self.decide_expire(context, actor, requested, last_stamp)
            }
            MeshCommand::ResetText { field, text } => {
                self.decide_reset_text(context, actor, field, text)
            }
            MeshCommand::Move { to } => self.decide_move(context, to),
            MeshCommand::UnpinHome => self.decide_home_pin(context, false),
            MeshCommand::AcceptTransfer { generation: n, .. } => Ok(self.decide_accept_transfer(n)),
            MeshCommand::ExpectTransfer(_) => {
                Err(Refusal::new(ErrorCode::Conflict, "the conversation is already here"))
            }
        }
    }

    /// Returns the client-visible epoch for a change decided now. It never decreases.
    pub(super) fn visible_epoch(&self, context: DecisionContext<'_>) -> Epoch {
        self.location.visible_epoch(context.epoch).max(self.last_epoch)
    }

    /// Wraps an event in a change that comes `offset` changes after the next `ver`. The epoch never
    /// decreases.
    pub(super) fn new_change(
        &self,
        context: DecisionContext<'_>,
        offset: u64,
        event: Event,
    ) -> Change {
        Change {
            conversation: self.id,
            ver: self.head_ver + 1 + offset,
            epoch: self.visible_epoch(context),
            ts_ms: self.ts_ms(context),
            event,
        }
    }

    /// Returns the timestamp for a change decided now.
    pub(super) fn ts_ms(&self, context: DecisionContext<'_>) -> u64 {
        crate::dates::after(self.last_ts_ms, context.now_ms)
    }

    pub(super) fn commit(&self, context: DecisionContext<'_>, event: Event) -> Decision {
        Decision::Commit(vec![self.new_change(context, 0, event)])
    }

    fn decide_send(
        &self,
        context: DecisionContext<'_>,
        Caller { actor, standing }: Caller<'_>,
        draft: Draft,
        stored: Option<&DedupeEntry>,
    ) -> Result<Decision, Refusal> {
        if self.id.kind == ConversationKind::User {
            return Err(Refusal::new(
                ErrorCode::BadRequest,
                "messages cannot be sent to a user stream",
            ));
        }
        check_draft(&draft)?;
        check_not_empty(&draft.body, &draft.attachments)?;
        let expected = self.fingerprint_of_retry(&actor.user, &draft, stored, fingerprint);
        let duplicate =
            self.find_duplicate(context, actor, &draft.client_msg_id, expected, stored)?;
        if let Some(ack) = duplicate {
            return Ok(Decision::AlreadyApplied(Outcome::Ack(ack)));
        }
        if draft.mentions.iter().any(UserId::is_everyone) {
            rights::check(&standing, Action::MentionAll)?;
        }
        self.check_encryption(context, actor, &draft.body)?;
        for (field, seq) in [("reply_to", draft.reply_to), ("thread", draft.thread)] {
            if seq.is_some_and(|seq| seq > self.head_seq) {
                return Err(Refusal::new(
                    ErrorCode::BadRequest,
                    format!("{field}: no such message yet"),
                ));
            }
        }
        let first_seq = draft.thread.map_or(1, |_| self.first_visible_seq(&actor.user));
        let reply_no = self.next_reply(draft.thread, first_seq)?;
        Ok(self.commit(
            context,
            Event::Message(Message {
                seq: self.head_seq + 1,
                sender: actor.user.clone(),
                device: actor.device.clone(),
                draft,
                recovered: false,
                reply_no,
                withheld_from: None,
                revision: None,
                unknown: UnknownFields::default(),
            }),
        ))
    }

    /// A retry and a permanent error do not depend on the predecessor. If that has only left the
    /// cache, the sender tries again without naming it.
    fn decide_send_after(
        &self,
        context: DecisionContext<'_>,
        caller: Caller<'_>,
        predecessor: &ClientMsgId,
        draft: Draft,
        stored: Option<&DedupeEntry>,
    ) -> Result<Decision, Refusal> {
        let is_next = self.dedupe.find(&caller.actor.user, predecessor).is_some();
        let decision = self.decide_send(context, caller, draft, stored)?;
        if !is_next && matches!(decision, Decision::Commit(_)) {
            let message = "the sender's previous message has not been accepted";
            return Err(Refusal::new(ErrorCode::Conflict, message));
        }
        Ok(decision)
    }

    fn decide_parts(
        &self,
        context: DecisionContext<'_>,
        caller: Caller<'_>,
        drafts: Vec<Draft>,
        mut stored: Option<&DedupeEntry>,
    ) -> Result<Decision, Refusal> {
        if drafts.is_empty() || drafts.iter().any(|draft| draft.thread.is_some()) {
            return Err(Refusal::new(
                ErrorCode::BadRequest,
                "a post needs parts outside of threads",
            ));
        }
        let mut changes = Vec::new();
        for (offset, draft) in (0..).zip(drafts) {
            let decision = self.decide_send(context, caller, draft, stored.take())?;
            let Decision::Commit(part) = decision else {
                let message = "the id of a later part was used for another message";
                let reused = Refusal::new(ErrorCode::ClientMsgIdReused, message);
                return if offset == 0 { Ok(decision) } else { Err(reused) };
            };
            for mut change in part {
                change.ver += offset;
                if let Event::Message(message) = &mut change.event {
                    message.seq += offset;
                }
                changes.push(change);
            }
        }
        Ok(Decision::Commit(changes))
    }

    /// Validates a request to create this group, which must not exist yet.
    ///
    /// # Errors
    /// Returns `bad_request`, `too_large` or `unsupported`.
    pub fn check_group(
        &self,
        actor: &Actor,
        name: &str,
        members: &[UserId],
        settings: &[Setting],
    ) -> Result<(), Refusal> {
        check_name(name)?;
        if !archive::is_archive(name, members.len(), settings) {
            archive::check_name(&self.id, name)?;
        }
        check_not_reserved(members)?;
        if members.len() > MEMBERS_PER_CHANGE {
            let message = format!("members: more than {MEMBERS_PER_CHANGE} users");
            return Err(Refusal::new(ErrorCode::TooLarge, message));
        }
        self.initial_settings(actor, settings.to_vec()).map(drop)
    }

    fn decide_group(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        name: SmolStr,
        members: Vec<UserId>,
        settings: Vec<Setting>,
        follows_members: bool,
    ) -> Result<Decision, Refusal> {
        if !self.id.kind.has_roles() {
            return Err(Refusal::new(ErrorCode::BadRequest, "not the id of a group"));
        }
        if let Some(facts) = &self.facts {
            // The id was generated for a single creation, so a request with the same id is a retry.
            if facts.tenant == actor.tenant
                && facts.by == actor.user
                && self.role_of(&actor.user).is_some()
            {
                return Ok(Decision::AlreadyApplied(Outcome::View { created: true }));
            }
            return Err(not_found());
        }
        self.check_group(actor, &name, &members, &settings)?;
        let others: BTreeSet<UserId> =
            members.into_iter().filter(|user| *user != actor.user).collect();
        let mut members: Vec<(UserId, Role)> =
            others.into_iter().map(|user| (user, Role::Member)).collect();
        if !actor.is_app() {
            let index = members.partition_point(|(user, _)| *user < actor.user);
            members.insert(index, (actor.user.clone(), Created::creator_role(self.id.kind)));
        }
        let name = wire::person::without_padding(&name);
        let by = actor.user.clone();
        let created = Created {
            tenant: actor.tenant.clone(),
            name: Some(name),
            by,
            members,
            follows_members,
        };
        let mut changes = vec![self.new_change(context, 0, Event::Created(created))];
        let configured = self.initial_settings(actor, settings)?;
        changes.extend(configured.map(|event| self.new_change(context, 1, event)));
        Ok(Decision::Commit(changes))
    }

    fn decide_activity(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        reported: &[Activity],
    ) -> Result<Decision, Refusal> {
        self.check_own_stream(actor)?;
        if reported.len() > ACTIVITIES_PER_NOTE {
            return Err(Refusal::new(ErrorCode::TooLarge, "too many conversations in one note"));
        }
        let committed_note = self.new_activity(reported).map(|event| self.commit(context, event));
        Ok(committed_note.unwrap_or(Decision::AlreadyApplied(Outcome::Noted)))
    }

    /// Returns an event with the activities that are new to this stream, or `None` if there are
    /// none.
    fn new_activity(&self, reported: &[Activity]) -> Option<Event> {
        let is_new_activity = |reported: &&Activity| {
            self.inbox
                .get(&reported.conversation)
                .is_some_and(|join| join.is_new_activity(reported))
        };
        let conversations: Vec<Activity> =
            reported.iter().filter(is_new_activity).cloned().collect();
        (!conversations.is_empty())
            .then_some(Event::User(UserEvent::Active(Active { conversations })))
    }

    fn decide_note(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        conversation: &ConversationId,
        since: StreamPosition,
        event: Event,
    ) -> Result<Decision, Refusal> {
        self.check_own_stream(actor)?;
        if self.inbox.get(conversation).is_some_and(|join| join.covers(since)) {
            return Ok(Decision::AlreadyApplied(Outcome::Noted));
        }
        Ok(self.commit_own(context, actor, |_| event))
    }

    fn decide_register(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
    ) -> Result<Decision, Refusal> {
        if self.id.kind != ConversationKind::User {
            return Err(Refusal::new(ErrorCode::BadRequest, "not a user's own stream"));
        }
        self.readable_by(&actor.tenant, &actor.user)?;
        Ok(match self.facts {
            Some(_) => Decision::AlreadyApplied(Outcome::Noted),
            None => self.commit(context, stream_created(actor)),
        })
    }
}

/// Returns whether a decision comes from the dedupe entry of an earlier request.
fn answers_retry(decision: &Decision) -> bool {
    match decision {
        Decision::AlreadyApplied(outcome) => matches!(outcome, Outcome::Ack(_)),
        Decision::Reject(refusal) => {
            [ErrorCode::ClientMsgIdReused, ErrorCode::MlsLost].contains(&refusal.code)
        }
        Decision::Commit(_) | Decision::Moved(_) | Decision::NeedsReload => false,
    }
}
