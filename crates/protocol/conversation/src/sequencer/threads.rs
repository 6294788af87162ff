//! Commands about followed threads and mentions. The rules are in [`crate::inbox::threads`].

use wire::change::{Configured, Event, Followed, StreamPosition, UserEvent};
use wire::command::{Actor, MessageNote, MessagePosition, NoteCause, Refusal, ThreadChange};
use wire::person::ConversationSettings;
use wire::{ConversationId, ErrorCode, UserId};

use super::person::stream_created;
use super::{Conversation, Decision, Outcome};
use crate::moving::DecisionContext;
use crate::rights::check_not_app;

impl Conversation {
    pub(super) fn decide_follow(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        root: u64,
    ) -> Result<Decision, Refusal> {
        check_not_app(&actor.user)?;
        // No scrub would follow that removes the record of a thread that has already expired.
        let last_seq = self.targets.get(root).map_or(0, |it| it.last_reply_seq).max(root);
        if !(1..=self.head_seq).contains(&root) || last_seq < self.first_seq {
            return Err(Refusal::new(ErrorCode::NotFound, "no such message"));
        }
        let followed = Followed {
            user: actor.user.clone(),
            root,
            from_seq: self.head_seq + 1,
            is_root_recovered: false,
        };
        Ok(self.commit(context, Event::Followed(followed)))
    }

    pub(super) fn decide_thread_change(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        last: MessagePosition,
        change: ThreadChange,
    ) -> Result<Decision, Refusal> {
        self.check_own_stream(actor)?;
        check_not_app(&actor.user)?;
        let changed = self.inbox.change_thread(&actor.user, last, change);
        Ok(self.commit_all_own(
            context,
            actor,
            Vec::from_iter(changed.map(UserEvent::ThreadChanged)),
        ))
    }

    pub(super) fn decide_message_note(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        mut note: MessageNote,
    ) -> Result<Decision, Refusal> {
        self.check_own_stream(actor)?;
        let message = note.message;
        if !self.inbox.is_current(message.conversation, message.at) {
            return Ok(Decision::AlreadyApplied(Outcome::Noted));
        }
        let is_blocked = |user: &UserId| {
            self.person.blocks(user)
                || (user.is_hook() && user.acts_for_any(&self.person.blocked()))
        };
        note.added_by.take_if(|user| is_blocked(user));
        let is_unseen = note.cause == NoteCause::Edited
            && !is_blocked(&note.sender)
            && self.inbox.may_have_read(message);
        let mut events = Vec::new();
        // Readers hide a mention for as long as its sender is blocked, as the unread counts do.
        if note.is_mention {
            events.extend(self.inbox.new_mention(message, is_unseen).map(UserEvent::Mentioned));
        }
        let mut settings = self.inbox.settings(&message.conversation);
        // The mark makes the next read receipt reach this stream.
        let needs_mark = is_unseen && !events.is_empty() && !settings.marked_unread;
        if !is_blocked(&note.sender) {
            events.extend(self.inbox.note_reply(&actor.user, &note).map(UserEvent::ThreadChanged));
        }
        if needs_mark {
            settings.marked_unread = true;
            return Ok(self.commit_settings(
                context,
                actor,
                events,
                message.conversation,
                settings,
            ));
        }
        Ok(self.commit_all_own(context, actor, events))
    }

    /// Commits `events`, and then the user's settings for a conversation.
    pub(super) fn commit_settings(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        mut events: Vec<UserEvent>,
        conversation: ConversationId,
        settings: ConversationSettings,
    ) -> Decision {
        let ver = self.head_ver + 1 + u64::from(self.facts.is_none()) + events.len() as u64;
        let since = StreamPosition { epoch: self.visible_epoch(context), ver };
        events.push(UserEvent::Configured(Configured { conversation, settings, since }));
        self.commit_all_own(context, actor, events)
    }

    /// Like [`Conversation::commit_own`], for any number of events.
    fn commit_all_own(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        events: Vec<UserEvent>,
    ) -> Decision {
        if events.is_empty() {
            return Decision::AlreadyApplied(Outcome::Noted);
        }
        let created = self.facts.is_none().then(|| stream_created(actor));
        let events = created.into_iter().chain(events.into_iter().map(Event::User));
        let changes =
            (0..).zip(events).map(|(offset, event)| self.new_change(context, offset, event));
        Decision::Commit(changes.collect())
    }
}
