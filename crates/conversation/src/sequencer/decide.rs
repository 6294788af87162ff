//! Decides the result of a command without modifying the conversation.

use std::collections::BTreeSet;

use smol_str::SmolStr;
use wire::change::{Active, Activity, Change, Created, Event, Joined, Left, Message, Role};
use wire::codec::UnknownFields;
use wire::command::{Actor, Amendment, Command, Draft, MeshCommand, Refusal, UserCommand};
use wire::limits::{ACTIVITIES_PER_NOTE, MEMBERS_PER_CHANGE};
use wire::{ClientMsgId, ConversationId, ConversationKind, Epoch, ErrorCode, UserId};

use super::settings::check_name;
use super::{Conversation, Decision, Member, Outcome, check_draft, not_found};
use crate::dedupe::{DedupeEntry, Preload, fingerprint};
use crate::moving::DecisionContext;
use crate::roles::{self, MembershipRequest};

impl Conversation {
    /// Returns whether [`Conversation::decide`] needs this request's dedupe entry from the store.
    #[must_use]
    pub fn needs_dedupe_lookup(&self, actor: &Actor, command: &Command) -> bool {
        let Some(client_msg_id) = command.client_msg_id() else { return false };
        self.facts_for(&actor.tenant).is_ok() && self.needs_store_lookup(&actor.user, client_msg_id)
    }

    /// See [`Dedupe::wants_preload`](crate::dedupe::Dedupe::wants_preload). Only members are
    /// preloaded.
    #[must_use]
    pub fn wants_preload(&self, sender: &UserId) -> Option<Preload> {
        self.dedupe.wants_preload(sender).filter(|_| self.members.contains_key(sender))
    }

    /// See [`Dedupe::preload`](crate::dedupe::Dedupe::preload).
    pub fn preload(&mut self, asked: Preload, sent: Option<&[ClientMsgId]>) {
        self.dedupe.preload(asked, sent);
    }

    /// Returns whether the dedupe cache cannot determine if this id was used before.
    pub(super) fn needs_store_lookup(&self, user: &UserId, client_msg_id: &ClientMsgId) -> bool {
        !self.dedupe.is_surely_new(user, client_msg_id)
            && self.dedupe.find(user, client_msg_id).is_none()
    }

    /// Decides a command from `actor`.
    ///
    /// `seen` is the store's dedupe entry for this (sender, `client_msg_id`). The caller passes it
    /// if [`Conversation::needs_dedupe_lookup`] is true and the entry's position is valid
    /// ([`Conversation::counts`]).
    #[must_use]
    pub fn decide(
        &self,
        moment: DecisionContext<'_>,
        actor: &Actor,
        command: impl Into<Command>,
        seen: Option<&DedupeEntry>,
    ) -> Decision {
        let command = command.into();
        let arrives = matches!(command, Command::Mesh(MeshCommand::AcceptTransfer { .. }));
        if !arrives && let Err(elsewhere) = self.served_from(moment.shard) {
            return Decision::Moved(elsewhere);
        }
        let decided = match command {
            Command::User(command) => self.decide_for_user(moment, actor, command, seen),
            Command::Mesh(command) => self.decide_for_mesh(moment, actor, command, seen),
            Command::Unknown(_) => Err(Refusal::new(
                ErrorCode::UnknownType,
                "this node does not support this kind of command",
            )),
        };
        decided.unwrap_or_else(Decision::Refuse)
    }

    fn decide_for_user(
        &self,
        moment: DecisionContext<'_>,
        actor: &Actor,
        command: UserCommand,
        seen: Option<&DedupeEntry>,
    ) -> Result<Decision, Refusal> {
        match command {
            UserCommand::Send(draft) => {
                self.decide_send(moment, (actor, self.member_role(actor)), draft, seen)
            }
            UserCommand::CreateGroup { name, members } => {
                self.decide_group(moment, actor, name, members)
            }
            UserCommand::OpenDirect { with } => self.decide_direct(moment, actor, with),
            UserCommand::ChangeMembers { add, remove, roles } => self.decide_members(
                moment,
                actor,
                MembershipRequest { add: &add, remove: &remove, roles: &roles },
            ),
            UserCommand::Amend { client_msg_id, seq, amendment } => {
                let by = (actor, self.member_role(actor));
                self.decide_amend(moment, by, (client_msg_id, seq), amendment, seen)
            }
            UserCommand::Register => self.decide_register(moment, actor),
            UserCommand::ChangeSettings(settings) => self.decide_settings(moment, actor, settings),
            UserCommand::Leave => self.decide_leave(moment, actor),
            UserCommand::Pin { seq, pinned } => self.decide_pin(moment, actor, seq, pinned),
            UserCommand::Invite { key, max_uses, ttl_ms } => {
                self.decide_invite(moment, actor, key, max_uses, ttl_ms)
            }
            UserCommand::Join { key } => self.decide_join(moment, actor, &key),
            UserCommand::RevokeInvites { key } => self.decide_revoke(moment, actor, key),
            UserCommand::ChangeProfile(change) => self.decide_profile(moment, actor, &change),
            UserCommand::Block { user, active, since } => {
                self.decide_block(moment, actor, (user, active), since)
            }
            UserCommand::Configure { conversation, change } => {
                self.decide_configure(moment, actor, conversation, change)
            }
        }
    }

    fn decide_for_mesh(
        &self,
        moment: DecisionContext<'_>,
        actor: &Actor,
        command: MeshCommand,
        seen: Option<&DedupeEntry>,
    ) -> Result<Decision, Refusal> {
        match command {
            MeshCommand::NoteJoined { conversation, name, joined_seq, at_ver } => {
                let joined = Event::Joined(Joined { conversation, name, joined_seq, at_ver });
                self.decide_note(moment, actor, &conversation, at_ver, joined)
            }
            MeshCommand::NoteLeft { conversation, at_ver } => {
                let left = Event::Left(Left { conversation, at_ver });
                self.decide_note(moment, actor, &conversation, at_ver, left)
            }
            MeshCommand::NoteActive { conversations } => {
                self.decide_activity(moment, actor, &conversations)
            }
            MeshCommand::NoteBlocked { user, active, since } => {
                self.decide_block(moment, actor, (user, active), Some(since))
            }
            MeshCommand::NoteListed { letter, display_name, since } => {
                self.decide_listed(moment, actor, (letter, display_name), since)
            }
            MeshCommand::Write(write) => self.decide_write(moment, actor, write),
            // A hook is created by an admin, so it may post wherever admins may.
            MeshCommand::Post(draft) => {
                let role = actor.user.is_hook().then_some(Role::Admin);
                self.decide_send(moment, (actor, role), draft, seen)
            }
            MeshCommand::Remove { client_msg_id, seq } => {
                let by = (actor, Some(Role::Admin));
                self.decide_amend(moment, by, (client_msg_id, seq), Amendment::Delete, seen)
            }
            MeshCommand::Move { to } => self.decide_move(moment, to),
            MeshCommand::AcceptTransfer { n, .. } => Ok(self.decide_accept_transfer(n)),
        }
    }

    /// Returns the client-visible epoch for a change decided now. It never decreases.
    pub(super) fn visible_epoch(&self, moment: DecisionContext<'_>) -> Epoch {
        self.location.visible(moment.epoch).max(self.last_epoch)
    }

    /// Wraps an event in a change that comes `ahead` changes after the next `ver`. The epoch and
    /// timestamp never decrease.
    pub(super) fn number(&self, moment: DecisionContext<'_>, ahead: u64, event: Event) -> Change {
        Change {
            conversation: self.id,
            ver: self.head_ver + 1 + ahead,
            epoch: self.visible_epoch(moment),
            ts_ms: self.ts_ms(moment),
            event,
        }
    }

    /// Returns the timestamp for a change decided now. It never decreases.
    pub(super) fn ts_ms(&self, moment: DecisionContext<'_>) -> u64 {
        moment.now_ms.max(self.last_ts_ms)
    }

    pub(super) fn commit(&self, moment: DecisionContext<'_>, event: Event) -> Decision {
        Decision::Commit(vec![self.number(moment, 0, event)])
    }

    fn member_role(&self, actor: &Actor) -> Option<Role> {
        self.members.get(&actor.user).map(|member| member.role)
    }

    /// Decides a send by an actor with the given role, which is `None` for a non-member.
    fn decide_send(
        &self,
        moment: DecisionContext<'_>,
        (actor, role): (&Actor, Option<Role>),
        draft: Draft,
        seen: Option<&DedupeEntry>,
    ) -> Result<Decision, Refusal> {
        self.facts_for(&actor.tenant)?;
        if self.id.kind == ConversationKind::User {
            self.readable_by(&actor.tenant, &actor.user)?;
            return Err(Refusal::new(
                ErrorCode::BadRequest,
                "messages cannot be sent to a user stream",
            ));
        }
        check_draft(&draft)?;
        // Deduplicate before checking membership, so that a sender who has since been removed still
        // gets the result of their send.
        let already =
            self.already(moment, actor, &draft.client_msg_id, fingerprint(&draft), seen)?;
        if let Some(ack) = already {
            return Ok(Decision::Already(Outcome::Ack(ack)));
        }
        let role = role.ok_or_else(roles::not_a_member)?;
        self.may_post(role)?;
        self.check_not_blocked(&actor.user)?;
        for (field, seq) in [("reply_to", draft.reply_to), ("thread", draft.thread)] {
            if seq.is_some_and(|seq| seq > self.head_seq) {
                return Err(Refusal::new(
                    ErrorCode::BadRequest,
                    format!("{field}: no such message yet"),
                ));
            }
        }
        let reply_no = self.next_reply(draft.thread)?;
        Ok(self.commit(
            moment,
            Event::Message(Message {
                seq: self.head_seq + 1,
                sender: actor.user.clone(),
                device: actor.device.clone(),
                draft,
                recovered: false,
                reply_no,
                revision: None,
                unknown: UnknownFields::default(),
            }),
        ))
    }

    fn decide_group(
        &self,
        moment: DecisionContext<'_>,
        actor: &Actor,
        name: SmolStr,
        members: Vec<UserId>,
    ) -> Result<Decision, Refusal> {
        if !self.id.kind.has_roles() {
            return Err(Refusal::new(ErrorCode::BadRequest, "not the id of a group"));
        }
        if let Some(facts) = &self.facts {
            // The id was generated for a single creation, so a request with the same id is a retry.
            if facts.tenant == actor.tenant
                && facts.by == actor.user
                && self.members.contains_key(&actor.user)
            {
                return Ok(Decision::Already(Outcome::View { created: true }));
            }
            return Err(not_found());
        }
        check_name(&name)?;
        if members.len() > MEMBERS_PER_CHANGE {
            let message = format!("members: more than {MEMBERS_PER_CHANGE} users");
            return Err(Refusal::new(ErrorCode::TooLarge, message));
        }
        let others: BTreeSet<UserId> =
            members.into_iter().filter(|user| *user != actor.user).collect();
        let mut members: Vec<(UserId, Role)> =
            others.into_iter().map(|user| (user, Role::Member)).collect();
        let at = members.partition_point(|(user, _)| *user < actor.user);
        members.insert(at, (actor.user.clone(), Created::creator_role(self.id.kind)));
        Ok(self.commit(
            moment,
            Event::Created(Created {
                tenant: actor.tenant.clone(),
                name: Some(name),
                by: actor.user.clone(),
                members,
            }),
        ))
    }

    fn decide_direct(
        &self,
        moment: DecisionContext<'_>,
        actor: &Actor,
        with: UserId,
    ) -> Result<Decision, Refusal> {
        if with == actor.user {
            return Err(Refusal::new(
                ErrorCode::BadRequest,
                "a direct conversation must be with another user",
            ));
        }
        let named = ConversationId::direct_key(&actor.tenant, &actor.user, &with);
        if self.id.kind != ConversationKind::Direct || self.id.unique != named {
            return Err(Refusal::new(
                ErrorCode::BadRequest,
                "not the id of this direct conversation",
            ));
        }
        if self.facts.is_some() {
            return Ok(Decision::Already(Outcome::View { created: false }));
        }
        self.check_not_blocked(&actor.user)?;
        let role = Created::creator_role(ConversationKind::Direct);
        let mut members = vec![(actor.user.clone(), role), (with, role)];
        members.sort_unstable();
        let by = actor.user.clone();
        Ok(self.commit(
            moment,
            Event::Created(Created { tenant: actor.tenant.clone(), name: None, by, members }),
        ))
    }

    fn decide_members(
        &self,
        moment: DecisionContext<'_>,
        actor: &Actor,
        wish: MembershipRequest<'_>,
    ) -> Result<Decision, Refusal> {
        self.readable_by(&actor.tenant, &actor.user)?;
        if !self.id.kind.has_roles() {
            return Err(Refusal::new(
                ErrorCode::BadRequest,
                "only the members of a group can change",
            ));
        }
        let changed = roles::change_members(
            self.id.kind,
            &self.members,
            |member| member.role,
            &actor.user,
            wish,
            self.head_seq,
        )?;
        Ok(match changed {
            Some(changed) => self.commit_members(moment, changed),
            None => Decision::Already(Outcome::View { created: false }),
        })
    }

    fn decide_leave(
        &self,
        moment: DecisionContext<'_>,
        actor: &Actor,
    ) -> Result<Decision, Refusal> {
        self.role_in_group(actor)?;
        let standing = |member: &Member| (member.role, member.joined_seq);
        let left = roles::leave(self.id.kind, &self.members, standing, &actor.user, self.head_seq)?;
        Ok(self.commit_members(moment, left))
    }

    fn decide_activity(
        &self,
        moment: DecisionContext<'_>,
        actor: &Actor,
        reported: &[Activity],
    ) -> Result<Decision, Refusal> {
        self.check_own_stream(actor)?;
        if reported.len() > ACTIVITIES_PER_NOTE {
            return Err(Refusal::new(ErrorCode::TooLarge, "too many conversations in one note"));
        }
        let committed_note = self.new_activity(reported).map(|event| self.commit(moment, event));
        Ok(committed_note.unwrap_or(Decision::Already(Outcome::Noted)))
    }

    /// Returns an event with the activities that are new to this stream, or `None` if there are
    /// none.
    pub(super) fn new_activity(&self, reported: &[Activity]) -> Option<Event> {
        let is_new_activity = |reported: &&Activity| {
            self.inbox
                .get(&reported.conversation)
                .is_some_and(|join| join.is_new_activity(reported))
        };
        let conversations: Vec<Activity> =
            reported.iter().filter(is_new_activity).cloned().collect();
        (!conversations.is_empty()).then_some(Event::Active(Active { conversations }))
    }

    fn decide_note(
        &self,
        moment: DecisionContext<'_>,
        actor: &Actor,
        about: &ConversationId,
        at_ver: u64,
        event: Event,
    ) -> Result<Decision, Refusal> {
        self.check_own_stream(actor)?;
        if self.inbox.get(about).is_some_and(|join| join.at_ver >= at_ver) {
            return Ok(Decision::Already(Outcome::Noted));
        }
        Ok(self.commit_own(moment, actor, |_| event))
    }

    fn decide_register(
        &self,
        moment: DecisionContext<'_>,
        actor: &Actor,
    ) -> Result<Decision, Refusal> {
        if self.id.kind != ConversationKind::User {
            return Err(Refusal::new(ErrorCode::BadRequest, "not a user's own stream"));
        }
        self.readable_by(&actor.tenant, &actor.user)?;
        Ok(match self.facts {
            Some(_) => Decision::Already(Outcome::Noted),
            None => self.commit(moment, founded_by(actor)),
        })
    }
}

/// Returns the event that creates a user's own stream.
pub(super) fn founded_by(actor: &Actor) -> Event {
    Event::Created(Created {
        tenant: actor.tenant.clone(),
        name: None,
        by: actor.user.clone(),
        members: vec![(actor.user.clone(), Created::creator_role(ConversationKind::User))],
    })
}
