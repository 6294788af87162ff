//! Membership changes, and the succession of a group's last owner.
//!
//! Ownership passes to the longest-standing admin or, except in a channel, member. It never passes
//! to a bot or to a user who is muted or `barred`: suspended, or about to be erased. Without such a
//! person the group has no owner until a tenant admin appoints one. An owner who is muted or barred
//! keeps the role, but does not count as a remaining owner.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use wire::change::{Authority, MembersChanged, RestrictionKind, Role};
use wire::command::{Actor, Administration, Answer, Refusal};
use wire::limits::MEMBERS_PER_PAGE;
use wire::{ConversationKind, ErrorCode, UserId};

use super::closed::check_not_reserved;
use super::{Caller, Conversation, Decision, Member, Outcome};
use crate::moving::DecisionContext;
use crate::people;
use crate::roles::{self, MembershipRequest};

impl Conversation {
    pub(super) fn decide_administration(
        &self,
        context: DecisionContext<'_>,
        caller: Caller<'_>,
        change: Administration,
        barred: &[UserId],
    ) -> Result<Decision, Refusal> {
        match change {
            Administration::ChangeMembers { add, remove, roles } => {
                let request = MembershipRequest { add: &add, remove: &remove, roles: &roles };
                self.decide_members(context, caller, request, barred)
            }
            Administration::ChangeSettings(settings) => {
                self.decide_settings(context, caller.actor, settings)
            }
            Administration::Restrict { user, kind, until_ms } => {
                self.decide_restrict(context, caller, user, kind, until_ms)
            }
            Administration::RevokeInvite(key) => {
                self.decide_invite_change(context, &caller.actor.user, &key, |it| it.revoked = true)
            }
            Administration::ResumeInvite { key, generation } => {
                self.decide_invite_change(context, &caller.actor.user, &key, |it| {
                    it.generation = generation
                })
            }
        }
    }

    pub(super) fn decide_members(
        &self,
        context: DecisionContext<'_>,
        Caller { actor, standing }: Caller<'_>,
        request: MembershipRequest<'_>,
        barred: &[UserId],
    ) -> Result<Decision, Refusal> {
        check_not_reserved(request.add)?;
        let (by, now_ms) = (&actor.user, context.now_ms);
        let role_of = |member: &Member| member.role;
        let mut changed =
            roles::change_members(&self.members, role_of, by, &standing, request, self.head_seq)?;
        // A restore repeats the original choice.
        if standing.authority != Authority::Restore {
            if let Some(changed) = &changed {
                self.check_appointment(changed, barred, now_ms)?;
            }
            changed = changed.map(|changed| self.with_successor(changed, barred, now_ms));
        }
        if context.has_forks {
            changed = Some(self.with_restated(by, request, changed));
        }
        let Some(changed) = changed else {
            return Ok(Decision::AlreadyApplied(Outcome::View { created: false }));
        };
        self.check_none_banned(&changed, now_ms)?;
        Ok(self.commit_members(context, changed))
    }

    /// Rejects the appointment of muted owners if nobody could then manage the group.
    fn check_appointment(
        &self,
        changed: &MembersChanged,
        barred: &[UserId],
        now_ms: u64,
    ) -> Result<(), Refusal> {
        if self.is_tenant_owned()
            || appointees(changed).next().is_none()
            || self.appoints_unmuted(changed, now_ms)
        {
            return Ok(());
        }
        let assigned = changed.roles.iter().map(|(user, _)| user);
        let excluded: BTreeSet<&UserId> = assigned.chain(&changed.removed).chain(barred).collect();
        if self
            .successors(now_ms)
            .iter()
            .any(|user| self.is_owner(user) && !excluded.contains(user))
        {
            return Ok(());
        }
        Err(Refusal::new(ErrorCode::BadRequest, "a muted user cannot be the only owner"))
    }

    fn appoints_unmuted(&self, changed: &MembersChanged, now_ms: u64) -> bool {
        appointees(changed)
            .any(|user| self.restrictions.in_force(user, now_ms) != Some(RestrictionKind::Mute))
    }

    pub(super) fn decide_leave(
        &self,
        context: DecisionContext<'_>,
        user: &UserId,
        barred: &[UserId],
    ) -> Decision {
        let left = self.removal(user, vec![user.clone()]);
        self.commit_members(context, self.with_successor(left, barred, context.now_ms))
    }

    /// The suspended owner keeps their role, because a suspension can end. If it already has,
    /// they are not in `barred`, and nothing changes.
    pub(super) fn decide_successor(
        &self,
        context: DecisionContext<'_>,
        user: &UserId,
        barred: &[UserId],
    ) -> Decision {
        let heir =
            self.heir(&barred.iter().collect(), context.now_ms).filter(|_| self.is_owner(user));
        let Some(heir) = heir else { return Decision::AlreadyApplied(Outcome::Noted) };
        self.commit_members(context, promote(self.removal(user, Vec::new()), heir))
    }

    /// Builds a change that removes these members, who must be sorted, and does nothing else.
    pub(super) fn removal(&self, by: &UserId, removed: Vec<UserId>) -> MembersChanged {
        MembersChanged {
            by: by.clone(),
            added: Vec::new(),
            member_count: u32::try_from(self.members.len() - removed.len()).unwrap_or(u32::MAX),
            removed,
            roles: Vec::new(),
            head_seq: self.head_seq,
            invite: None,
            restated: Vec::new(),
            recovered_from: None,
            restriction: None,
            authority: Authority::Member,
        }
    }

    /// Adds the promotion of a successor to a change that removes or demotes the last owner.
    pub(super) fn with_successor(
        &self,
        changed: MembersChanged,
        barred: &[UserId],
        now_ms: u64,
    ) -> MembersChanged {
        let demoted = changed.roles.iter().filter(|(user, role)| {
            self.members.get(user).is_some_and(|member| *role < member.role)
        });
        let mut excluded: BTreeSet<&UserId> =
            demoted.map(|(user, _)| user).chain(&changed.removed).collect();
        let appoints = self.appoints_unmuted(&changed, now_ms);
        // Scan the members only when an owner goes, because there may be a million of them.
        if appoints || !excluded.iter().any(|user| self.is_owner(user)) {
            return changed;
        }
        excluded.extend(barred);
        match self.heir(&excluded, now_ms) {
            Some(heir) => promote(changed, heir),
            None => changed,
        }
    }

    /// Handles [`Query::Successors`](wire::command::Query::Successors).
    ///
    /// # Errors
    /// Returns `not_found` unless the conversation exists in the actor's tenant.
    pub fn list_successors(
        &self,
        actor: &Actor,
        if_owner: bool,
        now_ms: u64,
    ) -> Result<Answer, Refusal> {
        self.facts_for(&actor.tenant)?;
        let may_cause_succession =
            self.role_of(&actor.user) == Some(Role::Owner) && !self.is_tenant_owned();
        if if_owner && !may_cause_succession {
            return Ok(Answer::Successors(Vec::new()));
        }
        Ok(Answer::Successors(self.successors(now_ms)))
    }

    /// Handles [`Query::CountMembers`](wire::command::Query::CountMembers).
    ///
    /// # Errors
    /// Returns `not_found` unless the conversation exists in the actor's tenant.
    pub fn count_members(&self, actor: &Actor, users: &[UserId]) -> Result<Answer, Refusal> {
        self.facts_for(&actor.tenant)?;
        let count = users.iter().filter(|user| self.role_of(user).is_some()).count();
        Ok(Answer::MemberCount(u32::try_from(count).unwrap_or(u32::MAX)))
    }

    /// Returns the member to promote, or `None` if an owner remains or nobody qualifies.
    fn heir(&self, excluded: &BTreeSet<&UserId>, now_ms: u64) -> Option<UserId> {
        let first = self.successors(now_ms).into_iter().find(|user| !excluded.contains(user));
        first.filter(|user| !self.is_owner(user) && !self.is_tenant_owned())
    }

    /// Returns the unmuted owners, and then the possible heirs by seniority, up to one page.
    fn successors(&self, now_ms: u64) -> Vec<UserId> {
        let qualified = self.members.iter().filter(|(user, member)| match member.role {
            Role::Owner => self.restrictions.in_force(user, now_ms).is_none(),
            Role::Member if self.id.kind == ConversationKind::Channel => false,
            Role::Admin | Role::Member => self.may_inherit(user, now_ms),
        });
        let mut qualified: Vec<_> = qualified.collect();
        qualified.sort_by_key(|(_, member)| (Reverse(member.role), member.joined_seq));
        qualified.into_iter().take(MEMBERS_PER_PAGE).map(|(user, _)| user.clone()).collect()
    }

    pub(super) fn may_inherit(&self, user: &UserId, now_ms: u64) -> bool {
        people::is_person(user) && self.restrictions.in_force(user, now_ms).is_none()
    }

    fn is_owner(&self, user: &UserId) -> bool {
        self.members.get(user).is_some_and(|member| member.role == Role::Owner)
    }
}

/// Returns the users whom a change makes owners.
fn appointees(changed: &MembersChanged) -> impl Iterator<Item = &UserId> {
    let assigned = changed.added.iter().chain(&changed.roles);
    assigned.filter(|(_, role)| *role == Role::Owner).map(|(user, _)| user)
}

fn promote(mut changed: MembersChanged, heir: UserId) -> MembersChanged {
    changed.roles.retain(|(user, _)| *user != heir);
    changed.roles.push((heir, Role::Owner));
    changed.roles.sort();
    if changed.authority == Authority::Member {
        changed.authority = Authority::Succession;
    }
    changed
}
