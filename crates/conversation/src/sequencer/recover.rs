//! Recovers stranded changes: changes that were committed in a region that was then lost (R7).

use wire::UserId;
use wire::change::{Change, Event, MembersChanged, Message, Pinned, Reacted, Revised, Role};

use wire::command::Draft;

use super::{Conversation, Member, RequiredMessage};
use crate::dedupe::DedupeEntry;
use crate::moving::DecisionContext;
use crate::roles::{self, MembershipRequest};

impl Conversation {
    /// Returns whether [`Conversation::recover`] needs this change's dedupe entry from the store.
    #[must_use]
    pub fn needs_dedupe_lookup_to_recover(&self, stranded: &Change) -> bool {
        let request = stranded.event.request();
        request.is_some_and(|(user, client_msg_id)| self.needs_store_lookup(user, client_msg_id))
    }

    /// Returns the message that must be loaded before [`Conversation::recover`], or `None` if
    /// nothing is missing.
    #[must_use]
    pub fn needs_message_to_recover(
        &self,
        stranded: &Change,
        first_seq: u64,
    ) -> Option<RequiredMessage> {
        let (seq, user) = match &stranded.event {
            Event::Revised(Revised { message, .. }) => {
                let sent_as = &message.draft.client_msg_id;
                (self.current_seq(message.seq, &message.sender, sent_as, first_seq)?, None)
            }
            Event::Reacted(reacted) => {
                let Reacted { seq, author, sent_as, by, .. } = reacted;
                (self.current_seq(*seq, author, sent_as, first_seq)?, Some(by))
            }
            Event::Pinned(Pinned { seq, author, sent_as, .. }) => {
                (self.current_seq(*seq, author, sent_as, first_seq)?, None)
            }
            Event::Message(message) => {
                (message.draft.thread.filter(|&root| root < first_seq)?, None)
            }
            Event::Created(_)
            | Event::MembersChanged(_)
            | Event::Joined(_)
            | Event::Left(_)
            | Event::Active(_)
            | Event::MovedOut(_)
            | Event::MovedIn(_)
            | Event::SettingsChanged(_)
            | Event::InvitesChanged(_)
            | Event::ProfileChanged(_)
            | Event::Blocked(_)
            | Event::Configured(_)
            | Event::Listed(_)
            | Event::Stored(_)
            | Event::Unknown(_) => return None,
        };
        self.missing_message(seq, user)
    }

    /// Returns a new change that reapplies a stranded one. Returns `None` if the change is already
    /// present, or if changes after the fork make it inapplicable. A message gets a new `seq` and
    /// is marked as recovered. It is recovered even if its sender has since left, because it was
    /// acknowledged.
    ///
    /// `dedupe_entry` is the same as for [`Conversation::decide`]. `first_seq` is the seq of this
    /// conversation's first stranded message. Seqs from there on now refer to different messages,
    /// so references to them are dropped.
    #[must_use]
    pub fn recover(
        &self,
        context: DecisionContext<'_>,
        stranded: &Change,
        dedupe_entry: Option<&DedupeEntry>,
        first_seq: u64,
    ) -> Option<Change> {
        let event = match &stranded.event {
            Event::Message(message) => {
                Event::Message(self.recover_message(message, dedupe_entry, first_seq)?)
            }
            Event::Created(created) => {
                self.facts.is_none().then(|| Event::Created(created.clone()))?
            }
            Event::MembersChanged(changed) => Event::MembersChanged(self.recover_members(changed)?),
            Event::Joined(joined) => {
                let known = self.inbox.get(&joined.conversation);
                let is_known = known.is_some_and(|join| join.at_ver >= joined.at_ver);
                (!is_known).then(|| stranded.event.clone())?
            }
            Event::Left(left) => {
                let known = self.inbox.get(&left.conversation);
                let is_known = known.is_some_and(|join| join.at_ver >= left.at_ver);
                (!is_known).then(|| stranded.event.clone())?
            }
            Event::Revised(revised) => {
                self.recover_revised(context, revised, dedupe_entry, first_seq)?
            }
            Event::Reacted(reacted) => self.recover_reacted(reacted, dedupe_entry, first_seq)?,
            Event::SettingsChanged(changed) => {
                Event::SettingsChanged(self.recover_settings(stranded, changed)?)
            }
            Event::Pinned(pinned) => Event::Pinned(self.recover_pinned(pinned, first_seq)?),
            Event::InvitesChanged(changed) => {
                Event::InvitesChanged(self.recover_invites(context, changed)?)
            }
            Event::Active(active) => self.new_activity(&active.conversations)?,
            // A later change by the user takes precedence.
            Event::ProfileChanged(changed) => {
                let known = self.person.since();
                (known < changed.since).then(|| stranded.event.clone())?
            }
            Event::Blocked(blocked) => {
                let known = self.person.block_of(&blocked.user).map(|block| block.since);
                (known < Some(blocked.since)).then(|| stranded.event.clone())?
            }
            Event::Configured(configured) => {
                let known = self.inbox.configured_since(&configured.conversation);
                (known < Some(configured.since)).then(|| stranded.event.clone())?
            }
            Event::Listed(listed) => {
                let known = self.directory.since(&listed.user);
                (known < Some(listed.since)).then(|| stranded.event.clone())?
            }
            Event::Stored(stored) => (self.table.since(&stored.key) < Some(stored.since))
                .then(|| stranded.event.clone())?,
            // The move happened on the lost branch. On this branch the conversation has not moved.
            Event::MovedOut(_) | Event::MovedIn(_) => return None,
            // Only a newer node knows how to recover this event.
            Event::Unknown(_) => return None,
        };
        Some(self.new_change(context, 0, event))
    }

    fn recover_message(
        &self,
        stranded: &Message,
        dedupe_entry: Option<&DedupeEntry>,
        first_seq: u64,
    ) -> Option<Message> {
        let is_present = self
            .dedupe
            .find(&stranded.sender, &stranded.draft.client_msg_id)
            .or(dedupe_entry)
            .is_some();
        if is_present || self.facts.is_none() {
            return None;
        }
        let before_fork = |seq: Option<u64>| seq.filter(|&seq| seq < first_seq);
        let thread = before_fork(stranded.draft.thread);
        let (thread, reply_no) = match self.next_reply(thread) {
            Ok(reply_no) => (thread, reply_no),
            Err(_) => (None, None),
        };
        Some(Message {
            seq: self.head_seq + 1,
            draft: Draft {
                reply_to: before_fork(stranded.draft.reply_to),
                thread,
                ..stranded.draft.clone()
            },
            reply_no,
            recovered: true,
            ..stranded.clone()
        })
    }

    /// Reapplies a stranded membership change, provided that the requester is still authorized, and
    /// reduces it to the part that still has an effect.
    fn recover_members(&self, stranded: &MembersChanged) -> Option<MembersChanged> {
        if let Some(invite) = &stranded.invite {
            return self.recover_joined(&stranded.by, invite);
        }
        let add: Vec<UserId> = stranded.added.iter().map(|(user, _)| user.clone()).collect();
        let promoted = stranded.added.iter().filter(|(_, role)| *role != Role::Member);
        let roles: Vec<(UserId, Role)> = promoted.chain(&stranded.roles).cloned().collect();
        let request = MembershipRequest { add: &add, remove: &stranded.removed, roles: &roles };
        let changed = roles::change_members(
            self.id.kind,
            &self.members,
            |member| member.role,
            &stranded.by,
            request,
            self.head_seq,
        );
        match changed {
            // A user who left must stay out, even if other members have left since.
            Err(_) if stranded.removed == [stranded.by.clone()] => {
                let seniority = |member: &Member| (member.role, member.joined_seq);
                roles::leave(self.id.kind, &self.members, seniority, &stranded.by, self.head_seq)
                    .ok()
            }
            changed => changed.ok()?,
        }
    }
}
