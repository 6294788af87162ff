//! Carries one later change of a chat or a user's stream.

use std::collections::BTreeSet;

use compliance::later;
use conversation::sequencer::{Conversation, RequiredMessage};
use wire::change::{
    Authority, Change, Configured, Event, Left, MembersChanged, MlsAction, MlsChanged, Restriction,
    Role, Setting, UserEvent,
};
use wire::command::{Actor, Administration, Command, MeshCommand, MlsCommand, UserCommand};
use wire::person::{ConversationSettingsChange, NotifySource, ProfileChange};
use wire::{ConversationKind, UserId};

use super::tally::Effect;
use super::writer::Writer;
use crate::zone::retry;

/// Keeps only the last revision of each message, so that no replaced text is written again.
pub(super) fn without_replaced_texts(mut changes: Vec<Change>) -> Vec<Change> {
    let mut revised = BTreeSet::new();
    changes.reverse();
    changes.retain(|change| {
        let Event::Revised(it) = &change.event else { return true };
        revised.insert((it.sent_epoch, it.sent_ver))
    });
    changes.reverse();
    changes
}

/// `owner` has the tenant, and the user of a user's stream.
pub(super) async fn carry(
    writer: &Writer<'_>,
    state: &mut Conversation,
    owner: &Actor,
    change: Change,
) -> anyhow::Result<Effect> {
    Box::pin(writer.complete_move(state)).await?;
    let mut step = Step { writer, state, owner, ts_ms: change.ts_ms };
    if step.state.id().kind == ConversationKind::User {
        return match Box::pin(step.for_stream(change.event)).await? {
            Some(command) => writer.decide(step.state, owner, command, step.ts_ms).await,
            None => Ok(Effect::Unchanged),
        };
    }
    if let Event::MembersChanged(changed) = change.event {
        Box::pin(step.change_members(changed)).await
    } else if let Event::Mls(changed) = &change.event {
        Box::pin(step.revoke_leaves(changed)).await
    } else {
        Box::pin(step.recover(change)).await
    }
}

struct Step<'a, 'w> {
    writer: &'a Writer<'w>,
    state: &'a mut Conversation,
    owner: &'a Actor,
    ts_ms: u64,
}

impl Step<'_, '_> {
    fn actor(&self, user: UserId) -> Actor {
        Actor { user, ..self.owner.clone() }
    }

    /// An erasure would not find the ID of an author who is no member in the restored data.
    fn is_known(&self, user: &UserId) -> bool {
        user.is_app() || self.state.members().contains_key(user)
    }

    fn author(&self, by: &UserId) -> UserId {
        if self.is_known(by) { by.clone() } else { later::stand_in() }
    }

    async fn for_stream(&self, event: Event) -> anyhow::Result<Option<Command>> {
        Ok(if let Event::Blocked(it) = event {
            Some(UserCommand::Block { user: it.user, active: it.active, since: None }.into())
        } else if let Event::User(UserEvent::ProfileChanged(it)) = event {
            // A new picture is a new file, so the old one is only removed.
            let current = &self.state.person().profile().avatar_media_id;
            let replaced = it.requested.avatar_media_id.as_ref().filter(|id| *id != current);
            let change =
                ProfileChange { avatar_media_id: replaced.map(|_| "".into()), ..it.requested };
            Some(UserCommand::ChangeProfile(change).into())
        } else if let Event::User(UserEvent::Configured(it)) = event {
            let Configured { conversation, settings, .. } = it;
            let change = ConversationSettingsChange {
                muted_until_ms: Some(settings.muted_until_ms),
                notify: Some(settings.notify),
                own_notify: Some(settings.notify_source == NotifySource::Conversation),
                archived: Some(settings.archived),
                pinned: Some(settings.pinned),
                marked_unread: None,
            };
            Some(UserCommand::Configure { conversation, change }.into())
        } else if let Event::User(UserEvent::Left(Left { conversation, at_ver, since })) = event
            // A restored member gets the note of their carried removal instead.
            && self.state.inbox().get(&conversation).is_none()
            && self.writer.exists(conversation).await?
        {
            Some(MeshCommand::NoteLeft { conversation, at_ver, since }.into())
        } else {
            None
        })
    }

    async fn administer(&mut self, by: &UserId, change: Administration) -> anyhow::Result<Effect> {
        let command =
            MeshCommand::Administer { authority: Authority::Restore, change, barred: Vec::new() };
        let actor = self.actor(self.author(by));
        self.writer.decide(self.state, &actor, command, self.ts_ms).await
    }

    async fn change_members(&mut self, changed: MembersChanged) -> anyhow::Result<Effect> {
        if let Some(key) = later::spent_link(&changed) {
            return self.administer(&changed.by, Administration::RevokeInvite(key)).await;
        }
        let MembersChanged { by, added, mut removed, mut roles, restriction, .. } = changed;
        if let Some(restriction) = restriction {
            // It has the successor of an owner whom the application has banned.
            let Restriction { user, kind, until_ms, .. } = *restriction;
            let restrict = Administration::Restrict { user, kind, until_ms };
            let effect = self.administer(&by, restrict).await?;
            return self.assign(&by, roles, Vec::new()).await.map(|_| effect);
        }
        removed.retain(|_| !by.is_erased());
        roles.extend(added.into_iter().filter(|(_, role)| *role == Role::Owner));
        self.assign(&by, roles, removed).await
    }

    /// An owner is added if the restored group lacks them.
    async fn assign(
        &mut self,
        by: &UserId,
        assigned: Vec<(UserId, Role)>,
        remove: Vec<UserId>,
    ) -> anyhow::Result<Effect> {
        let (mut add, mut roles) = (Vec::new(), Vec::new());
        for (user, role) in assigned {
            if !self.is_known(&user) {
                let tenant = &self.owner.tenant;
                if role != Role::Owner || self.writer.is_lost_account(tenant, &user).await? {
                    continue;
                }
                add.push(user.clone());
            }
            roles.push((user, role));
        }
        // Only the removal of a member keeps them from returning by the link with which they joined.
        for user in remove.iter().filter(|user| *user != by) {
            if !self.is_known(user)
                && !self.writer.is_lost_account(&self.owner.tenant, user).await?
            {
                let (add, remove, roles) = (vec![user.clone()], Vec::new(), Vec::new());
                self.administer(by, Administration::ChangeMembers { add, remove, roles }).await?;
            }
        }
        if roles.is_empty() && remove.is_empty() {
            return Ok(Effect::Unchanged);
        }
        self.administer(by, Administration::ChangeMembers { add, remove, roles }).await
    }

    async fn revoke_leaves(&mut self, changed: &MlsChanged) -> anyhow::Result<Effect> {
        let revocation = if let MlsAction::Revoked { user, .. } = &changed.action {
            Some((user.clone(), MlsCommand::RemoveLeaves))
        } else if changed.action == MlsAction::Reset {
            // The revocation of a group's last leaf is a reset, which names no device.
            let generation = changed.group.generation.saturating_sub(1);
            let first = self.state.members().iter().max_by_key(|(_, member)| member.role);
            first.map(|(user, _)| (user.clone(), MlsCommand::Reset { generation }))
        } else {
            let device = changed.devices.first();
            device.map(|it| (it.user.clone(), MlsCommand::DeleteDevice(it.device.clone())))
        };
        let Some((user, command)) = revocation else { return Ok(Effect::Unchanged) };
        let context = self.writer.context(self.state, self.ts_ms)?;
        match self.state.decide_mls(context, &self.actor(user), command, None) {
            Ok(decision) => self.writer.commit(self.state, decision.changes).await,
            Err(refusal) => Ok(Effect::of_refusal(&refusal)),
        }
    }

    /// Treats a change like one that a failover has stranded.
    async fn recover(&mut self, mut change: Change) -> anyhow::Result<Effect> {
        if !Box::pin(self.load_message(&change)).await? {
            return Ok(Effect::Unchanged);
        }
        self.reduce(&mut change.event);
        let context = self.writer.context(self.state, self.ts_ms)?;
        let recovered = self.state.recover(context, &change, None, u64::MAX);
        if let Event::Revised(edit) = change.event
            && recovered.as_ref().is_some_and(|it| matches!(it.event, Event::Mls(_)))
        {
            // The keys of the new text are lost, and the old one may have been a secret.
            let (client_msg_id, seq) = (edit.client_msg_id, edit.message.seq);
            let (actor, remove) =
                (self.actor(UserId::erased()), MeshCommand::Remove { client_msg_id, seq });
            return self.writer.decide(self.state, &actor, remove, self.ts_ms).await;
        }
        self.writer.commit(self.state, Vec::from_iter(recovered)).await
    }

    /// Removes what refers to the lost history.
    fn reduce(&self, event: &mut Event) {
        if let Event::Revised(it) = event
            && let Some(revision) = &mut it.message.revision
            && revision.deleted
            && !self.is_known(&revision.by)
        {
            revision.by = UserId::erased();
        } else if let Event::Reacted(it) = event
            && it.removed.is_some()
        {
            it.by = self.author(&it.by);
        } else if let Event::Pinned(it) = event {
            it.by = self.author(&it.by);
        } else if let Event::InvitesChanged(it) = event {
            it.by = self.author(&it.by);
            it.invites.retain(|invite| invite.revoked);
        } else if let Event::SettingsChanged(it) = event {
            it.by = self.author(&it.by);
            it.settings.retain(later::is_carried);
            for setting in &mut it.settings {
                if let Setting::AvatarMediaId(id) = setting {
                    *id = "".into();
                }
            }
        } else if let Event::Expired(it) = event {
            it.first_seq = it.first_seq.min(self.state.head_seq() + 1);
        }
    }

    /// Loads the message that a change amends. Returns `false` if the restored data lacks it, or the
    /// reaction to withdraw. A `seq` alone may name another message in a later era.
    async fn load_message(&mut self, change: &Change) -> anyhow::Result<bool> {
        let (seq, user) = if let Event::Revised(it) = &change.event {
            (it.message.seq, None)
        } else if let Event::Reacted(it) = &change.event {
            (it.seq, it.reactor().cloned())
        } else if let Event::Pinned(it) = &change.event {
            (it.seq, None)
        } else {
            return Ok(true);
        };
        if seq > self.state.head_seq() {
            return Ok(false);
        }
        let (id, needed) = (change.conversation, RequiredMessage { seq, user });
        let store = &self.writer.store;
        let loaded = retry(|| store.message(id, &needed)).await?;
        let Some(sent) = &loaded.change else { return Ok(false) };
        let is_sent_as = |author: &UserId, sent_as: &wire::ClientMsgId| {
            let message = sent.event.message();
            message.is_some_and(|it| it.sender == *author && it.draft.client_msg_id == *sent_as)
        };
        let is_subject = if let Event::Revised(it) = &change.event {
            (it.sent_epoch, it.sent_ver) == (sent.epoch, sent.ver)
        } else if let Event::Reacted(it) = &change.event {
            let is_present = needed.user.is_none() || loaded.user_reactions.contains(&it.emoji);
            is_present && is_sent_as(&it.author, &it.sent_as)
        } else {
            matches!(&change.event, Event::Pinned(it) if is_sent_as(&it.author, &it.sent_as))
        };
        self.state.evict_messages(self.state.head_ver());
        self.state.load_message(self.state.messages_generation(), &needed, loaded);
        Ok(is_subject)
    }
}
