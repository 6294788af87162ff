//! Recovers stranded changes: changes that were committed in a region that was then lost (R7).

use std::collections::BTreeSet;

use wire::UserId;
use wire::change::{
    Authority, Change, Event, Followed, Joined, MembersChanged, Message, Pinned, Reacted, Revised,
    Role,
};
use wire::command::Draft;

use super::conflicts::{Subject, origin};
use super::scrub::{recover_scrubbed, request_removal};
use super::{Conversation, RequiredMessage};
use crate::dedupe::DedupeEntry;
use crate::moving::DecisionContext;
use crate::rights::Standing;
use crate::roles::{self, MembershipRequest};
use crate::visibility::withheld;

impl Conversation {
    /// Returns whether [`Conversation::recover`] needs this change's dedupe entry from the store.
    #[must_use]
    pub fn needs_dedupe_lookup_to_recover(&self, stranded: &Change) -> bool {
        let request = stranded.event.request();
        // A stranded change may be older than the deduplication window.
        request.is_some_and(|(user, id)| {
            !self.dedupe.was_never_used(user, id) && self.dedupe.find(user, id).is_none()
        })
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
                let Reacted { seq, author, sent_as, .. } = reacted;
                (self.current_seq(*seq, author, sent_as, first_seq)?, reacted.reactor())
            }
            Event::Pinned(Pinned { seq, author, sent_as, .. }) => {
                (self.current_seq(*seq, author, sent_as, first_seq)?, None)
            }
            Event::Message(message) => {
                return self.missing_root(self.replied_seq(message.draft.thread, first_seq)?);
            }
            Event::Created(_)
            | Event::MembersChanged(_)
            | Event::MovedOut(_)
            | Event::MovedIn(_)
            | Event::SettingsChanged(_)
            | Event::InvitesChanged(_)
            | Event::Followed(_)
            | Event::Blocked(_)
            | Event::Scrubbed(_)
            | Event::Closed(_)
            | Event::Expired(_)
            | Event::Mls(_)
            | Event::User(_)
            | Event::Table(_)
            | Event::Unknown(_) => return None,
        };
        self.missing_message(seq, user)
    }

    /// Returns a new change that reapplies a stranded one. Returns `None` if the change is already
    /// present, or if changes after the fork supersede it or make it inapplicable. A message gets a
    /// new `seq` and is marked as recovered. It is recovered even if its sender has since left,
    /// because it was acknowledged. The change's batch must be loaded first
    /// ([`Conversation::needs_conflicts`]).
    ///
    /// `dedupe_entry` is the same as for [`Conversation::decide`]. `first_seq` is the seq of this
    /// conversation's first stranded message. Seqs from there on now refer to different messages,
    /// so references to them are translated.
    #[must_use]
    pub fn recover(
        &self,
        context: DecisionContext<'_>,
        stranded: &Change,
        dedupe_entry: Option<&DedupeEntry>,
        first_seq: u64,
    ) -> Option<Change> {
        if self.is_closed_to(&stranded.event) {
            return None;
        }
        let event = if self.is_epoch_lost(stranded) {
            self.report_lost(&stranded.event, dedupe_entry)?
        } else {
            self.recover_event(context, stranded, dedupe_entry, first_seq)?
        };
        Some(self.new_change(context, 0, event))
    }

    /// For a change that [`Conversation::recover`] skips, returns the change that removes its
    /// dedupe row, unless the request is present on this side of the fork.
    #[must_use]
    pub fn discard(
        &self,
        context: DecisionContext<'_>,
        stranded: &Change,
        dedupe_entry: Option<&DedupeEntry>,
    ) -> Option<Change> {
        let (sender, id) = stranded.event.request()?;
        if self.head_ver == 0 || self.dedupe.find(sender, id).or(dedupe_entry).is_some() {
            return None;
        }
        Some(self.new_change(context, 0, request_removal(stranded)?))
    }

    fn recover_event(
        &self,
        context: DecisionContext<'_>,
        stranded: &Change,
        dedupe_entry: Option<&DedupeEntry>,
        first_seq: u64,
    ) -> Option<Event> {
        let recovered_from = Some(origin(stranded));
        Some(match &stranded.event {
            Event::Message(message) => {
                let message = self.recover_message(message, dedupe_entry, first_seq)?;
                let withheld_from =
                    withheld::add(message.withheld_from.as_deref(), &self.later_members(stranded));
                Event::Message(Message { withheld_from, ..message })
            }
            Event::Created(created) => {
                self.facts.is_none().then(|| Event::Created(created.clone()))?
            }
            Event::MembersChanged(changed) => {
                let changed = self.recover_members(stranded, changed, context.now_ms)?;
                let changed = self.with_successor(changed, &[], context.now_ms);
                Event::MembersChanged(MembersChanged { recovered_from, ..changed })
            }
            // An author's edit does not undo a deletion by a moderator.
            Event::Revised(revised)
                if !is_moderation(revised) && self.is_any_superseded(stranded) =>
            {
                return None;
            }
            Event::Reacted(_) | Event::Pinned(_) if self.is_any_superseded(stranded) => {
                return None;
            }
            Event::Revised(revised) => {
                let revised = self.recover_revised(context, revised, dedupe_entry, first_seq)?;
                self.without_pins(Revised { recovered_from, ..revised })
            }
            Event::Reacted(reacted) => {
                let reacted = self.recover_reacted(reacted, dedupe_entry, first_seq)?;
                Event::Reacted(Reacted { recovered_from, ..reacted })
            }
            Event::SettingsChanged(changed) => {
                Event::SettingsChanged(self.recover_settings(stranded, changed)?)
            }
            Event::Pinned(pinned) => {
                Event::Pinned(Pinned { recovered_from, ..self.recover_pinned(pinned, first_seq)? })
            }
            Event::InvitesChanged(changed) => {
                let are_revoked = self.is_superseded(stranded, &Subject::Invites);
                Event::InvitesChanged(self.recover_invites(context, changed, are_revoked)?)
            }
            Event::Followed(followed) => {
                self.members.get(&followed.user)?;
                Event::Followed(Followed {
                    user: followed.user.clone(),
                    root: self.replied_seq(Some(followed.root), first_seq)?,
                    from_seq: self.head_seq + 1,
                    is_root_recovered: followed.is_root_recovered || followed.root >= first_seq,
                })
            }
            Event::Scrubbed(scrubbed) => Event::Scrubbed(recover_scrubbed(scrubbed)?),
            Event::Closed(closed) => Event::Closed(closed.clone()),
            Event::Mls(_) => self.recover_mls(context, &stranded.event, dedupe_entry, first_seq)?,
            Event::Expired(expired) => self.expiry(expired.clone())?,
            // The move happened on the lost branch. On this branch the conversation has not moved.
            Event::MovedOut(_) | Event::MovedIn(_) => return None,
            Event::Blocked(blocked) => {
                self.takes_block(blocked).then(|| Event::Blocked(blocked.clone()))?
            }
            // User streams, tables and pair records are never in a shard that forks.
            Event::User(_) | Event::Table(_) => return None,
            // Only a newer node knows how to recover this event.
            Event::Unknown(_) => return None,
        })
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
        let thread = self.replied_seq(stranded.draft.thread, first_seq);
        let (thread, reply_no) = match self.next_reply(thread, self.first_seq) {
            Ok(reply_no) => (thread, reply_no),
            Err(_) => (None, None),
        };
        Some(Message {
            seq: self.head_seq + 1,
            draft: Draft {
                reply_to: self.replied_seq(stranded.draft.reply_to, first_seq),
                thread,
                ..stranded.draft.clone()
            },
            reply_no,
            recovered: true,
            ..stranded.clone()
        })
    }

    /// Returns the `ver` from which the user of this stream has been a member. That is earlier than
    /// the note's if the note only restates a membership after a fork.
    pub(super) fn member_since_ver(&self, note: &Joined) -> u64 {
        let known = self.inbox.get(&note.conversation).filter(|known| {
            known.joined
                && known.joined_seq == note.joined_seq
                && known.since.epoch < note.since.epoch
        });
        known.map_or(note.at_ver, |known| known.at_ver.min(note.at_ver))
    }

    /// Extends the effect of a membership request with the users that it named but did not change,
    /// so that it supersedes stranded changes to all of them.
    pub(super) fn with_restated(
        &self,
        by: &UserId,
        request: MembershipRequest<'_>,
        effect: Option<MembersChanged>,
    ) -> MembersChanged {
        let effect = effect.unwrap_or_else(|| self.removal(by, Vec::new()));
        let assigned = request.roles.iter().map(|(user, _)| user);
        let mut named: BTreeSet<&UserId> =
            request.add.iter().chain(request.remove).chain(assigned).collect();
        let assigned = effect.added.iter().chain(&effect.roles).map(|(user, _)| user);
        for user in assigned.chain(&effect.removed) {
            named.remove(user);
        }
        let joined_seq = |user: &UserId| self.members.get(user).map(|member| member.joined_seq);
        let restated = named.into_iter().map(|user| (user.clone(), joined_seq(user))).collect();
        MembersChanged { restated, ..effect }
    }

    /// Reapplies a stranded membership change, reduced to the part that still has an effect and is
    /// not superseded.
    fn recover_members(
        &self,
        change: &Change,
        stranded: &MembersChanged,
        now_ms: u64,
    ) -> Option<MembersChanged> {
        // A ban applies even if the user has joined since, because they could not have done so.
        if let Some(restriction) = &stranded.restriction {
            return self.recover_restriction(restriction, now_ms);
        }
        let applies = |user: &UserId| {
            !self.is_superseded(change, &Subject::Member(user.clone()))
                && !self.is_banned(user, now_ms)
        };
        if let Some(invite) = &stranded.invite {
            return self
                .recover_joined(&stranded.by, invite, now_ms)
                .filter(|_| applies(&stranded.by));
        }
        // Without a link or a tenant role, users can add themselves only to an open group.
        if stranded.authority == Authority::Member
            && stranded.added == [(stranded.by.clone(), Role::Member)]
        {
            return self.recover_open_join(&stranded.by, now_ms).filter(|_| applies(&stranded.by));
        }
        let add: Vec<UserId> =
            stranded.added.iter().map(|(user, _)| user.clone()).filter(applies).collect();
        let remove: Vec<UserId> =
            stranded.removed.iter().filter(|user| applies(user)).cloned().collect();
        let promoted = stranded.added.iter().filter(|(_, role)| *role != Role::Member);
        let mut roles: Vec<(UserId, Role)> =
            promoted.chain(&stranded.roles).filter(|(user, _)| applies(user)).cloned().collect();
        roles.retain(|(user, role)| match stranded.authority {
            Authority::Member if !stranded.by.is_app() => true,
            Authority::Succession if *role == Role::Owner => {
                self.members.contains_key(user) && self.may_inherit(user, now_ms)
            }
            Authority::Member
            | Authority::Succession
            | Authority::TenantAdmin
            | Authority::Restore => self.members.contains_key(user) || add.contains(user),
        });
        let request = MembershipRequest { add: &add, remove: &remove, roles: &roles };
        let changed = roles::change_members(
            &self.members,
            |member| member.role,
            &stranded.by,
            &self.standing_with(&stranded.by, stranded.authority, now_ms).ignoring_freeze(),
            request,
            self.head_seq,
        );
        match changed {
            // The requester's own departure no longer applies, so neither does their succession.
            Err(_) if remove.is_empty() && stranded.removed == [stranded.by.clone()] => None,
            Err(_) => self.recover_with_former_role(&stranded.by, request, now_ms),
            Ok(changed) => changed,
        }
    }

    /// Reapplies a request that was authorized when `by` made it, but would be rejected now.
    ///
    /// It never demotes a current owner. Additions and promotions apply only if `by` has left
    /// voluntarily, because whoever removed, demoted or muted them could not see those grants.
    fn recover_with_former_role(
        &self,
        by: &UserId,
        request: MembershipRequest<'_>,
        now_ms: u64,
    ) -> Option<MembersChanged> {
        let role_of = |user: &UserId| self.members.get(user).map(|member| member.role);
        let was_removed = self.removals.is_removed_after(by, 0) || self.is_banned(by, now_ms);
        // Members who are added to an empty group would have no owner.
        let may_grant = role_of(by).is_none() && !was_removed && !self.members.is_empty();
        let add: &[UserId] = if may_grant { request.add } else { &[] };
        let mut roles = request.roles.to_vec();
        roles.retain(|(user, role)| match role_of(user) {
            Some(current) => current != Role::Owner && (may_grant || *role < current),
            None => add.contains(user),
        });
        let changed = roles::change_members(
            &self.members,
            // Even the last owner may be removed, because a successor is appointed afterwards.
            |member| member.role.min(Role::Admin),
            by,
            &Standing {
                role: Some(Role::Owner),
                restriction: None,
                ..self.standing(by, now_ms).ignoring_freeze()
            },
            MembershipRequest { add, remove: request.remove, roles: &roles },
            self.head_seq,
        );
        changed.ok()?
    }
}

/// Returns whether a revision is the deletion of a message by someone other than its author.
fn is_moderation(revised: &Revised) -> bool {
    let Message { revision, sender, .. } = &revised.message;
    revision.as_ref().is_some_and(|revision| revision.deleted && revision.by != *sender)
}
