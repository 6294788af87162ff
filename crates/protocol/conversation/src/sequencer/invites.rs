//! Invite links to a group.
//!
//! The group's own state counts the uses of a link, so the count is always consistent with the
//! membership. The group stores only the [key](wire::ids::InviteCode::key) of a code, never the
//! code itself. A request with an invalid code gets the same response as one for a group that does
//! not exist.
//!
//! A link works only while its creator may invite, which is checked at each use. It is revoked when
//! its creator leaves the group. A member who was removed cannot return by an older link.

use std::collections::BTreeMap;
use std::ops::Range;

use wire::change::{Authority, Event, Invite, InvitesChanged, MembersChanged, Role};
use wire::command::{Actor, Answer, Refusal};
use wire::limits::{INVITE_MS_MAX, INVITES, INVITES_PER_MEMBER};
use wire::timeline::Timeline;
use wire::{ErrorCode, InviteKey, UserId};

use super::{Caller, Conversation, Decision, Outcome};
use crate::dates;
use crate::moving::DecisionContext;
use crate::projection::InviteRow;
use crate::rights::{self, Action};
use crate::roles;

/// Number of the [`INVITES`] slots that are reserved for admins and owners.
const RESERVED: usize = 10;

/// A group's invites by number. Invalid invites are kept until their number is reused.
#[derive(Clone, Debug, Default)]
pub(super) struct Invites(BTreeMap<u16, Invite>);

impl Invites {
    pub(super) fn load(rows: Vec<InviteRow>) -> Self {
        Self(rows.into_iter().map(|row| (row.invite.number, row.invite)).collect())
    }

    pub(super) fn apply(&mut self, invite: &Invite) {
        self.0.insert(invite.number, invite.clone());
    }

    fn find(&self, key: &InviteKey) -> Option<&Invite> {
        self.0.values().find(|invite| invite.key == *key)
    }

    /// Returns an unused number, or else the number of the invalid invite with the earliest expiry
    /// time.
    fn free_number(&self, context: DecisionContext<'_>) -> Option<u16> {
        let unused = (0..INVITES as u16).find(|number| !self.0.contains_key(number));
        let invalid = || self.0.values().filter(|invite| !is_valid(invite, context));
        let oldest = || invalid().min_by_key(|invite| invite.expires_at_ms).map(|it| it.number);
        unused.or_else(oldest)
    }

    pub(super) fn estimated_bytes(&self) -> usize {
        self.0.len() * (size_of::<Invite>() + 64)
    }
}

fn is_used_up(invite: &Invite) -> bool {
    invite.max_uses.is_some_and(|max| invite.uses >= max)
}

fn period(invite: &Invite, timeline: &Timeline) -> Range<u64> {
    timeline.grant(invite.created_ms..invite.expires_at_ms, invite.stretch)
}

fn is_valid(invite: &Invite, context: DecisionContext<'_>) -> bool {
    !invite.revoked && !is_used_up(invite) && context.now_ms < period(invite, context.timeline).end
}

fn used(invite: &Invite) -> Invite {
    Invite { uses: invite.uses.saturating_add(1), ..invite.clone() }
}

fn revoked(invite: &Invite) -> Invite {
    Invite { revoked: true, ..invite.clone() }
}

fn no_invite() -> Refusal {
    Refusal::new(ErrorCode::NotFound, "no such invite")
}

fn forbidden(message: &str) -> Refusal {
    Refusal::new(ErrorCode::Forbidden, message)
}

impl Conversation {
    pub(super) fn decide_invite(
        &self,
        context: DecisionContext<'_>,
        Caller { actor, standing }: Caller<'_>,
        key: InviteKey,
        max_uses: Option<u32>,
        ttl_ms: u64,
        generation: u64,
    ) -> Result<Decision, Refusal> {
        let is_admin = rights::check(&standing, Action::ManageInvites).is_ok();
        let now_ms = context.now_ms;
        if let Some(Invite { expires_at_ms, .. }) = self.invites.find(&key) {
            return Ok(Decision::AlreadyApplied(Outcome::Invited {
                expires_at_ms: *expires_at_ms,
            }));
        }
        if max_uses == Some(0) || !(1..=INVITE_MS_MAX).contains(&ttl_ms) {
            let message = "max_uses must be at least 1, and ttl_s between 1 and one year";
            return Err(Refusal::new(ErrorCode::BadRequest, message));
        }
        let is_own = |invite: &&Invite| invite.by == actor.user && is_valid(invite, context);
        if !is_admin && self.invites.0.values().filter(is_own).count() >= INVITES_PER_MEMBER {
            let message =
                format!("you already have {INVITES_PER_MEMBER} active invite links to this group");
            return Err(Refusal::new(ErrorCode::QuotaExceeded, message));
        }
        let active = self.invites.0.values().filter(|invite| is_valid(invite, context)).count();
        let has_room = is_admin || active < INVITES - RESERVED;
        let number = self.invites.free_number(context).filter(|_| has_room).ok_or_else(|| {
            let message = format!("this group has {active} active invite links: revoke some");
            Refusal::new(ErrorCode::QuotaExceeded, message)
        })?;
        let (by, expires_at_ms) = (actor.user.clone(), now_ms + ttl_ms);
        let (uses, created_ver) = (0, self.head_ver + 1);
        let invite = Invite {
            number,
            key,
            by,
            expires_at_ms,
            max_uses,
            uses,
            revoked: false,
            created_ver,
            created_ms: now_ms,
            generation,
            stretch: context.timeline.stretch(),
        };
        Ok(self.invites_changed(context, &actor.user, vec![invite]))
    }

    fn invites_changed(
        &self,
        context: DecisionContext<'_>,
        by: &UserId,
        invites: Vec<Invite>,
    ) -> Decision {
        self.commit(
            context,
            Event::InvitesChanged(InvitesChanged { by: by.clone(), invites, revokes_all: false }),
        )
    }

    /// Commits a membership change. Invites created by the removed users are revoked first, or they
    /// would become valid again if those users rejoined.
    pub(super) fn commit_members(
        &self,
        context: DecisionContext<'_>,
        changed: MembersChanged,
    ) -> Decision {
        let is_affected = |invite: &&Invite| {
            is_valid(invite, context) && changed.removed.binary_search(&invite.by).is_ok()
        };
        let invites: Vec<Invite> =
            self.invites.0.values().filter(is_affected).map(revoked).collect();
        let first = (!invites.is_empty()).then(|| {
            Event::InvitesChanged(InvitesChanged {
                by: changed.by.clone(),
                invites,
                revokes_all: false,
            })
        });
        let events = (0..).zip(first.into_iter().chain([Event::MembersChanged(changed)]));
        Decision::Commit(
            events.map(|(offset, event)| self.new_change(context, offset, event)).collect(),
        )
    }

    fn may_invite(&self, user: &UserId, now_ms: u64) -> bool {
        rights::check(&self.standing(user, now_ms).ignoring_freeze(), Action::Invite).is_ok()
    }

    /// Returns the invite with this key if the actor can join with it or is already a member.
    fn usable_invite(
        &self,
        actor: &Actor,
        key: &InviteKey,
        context: DecisionContext<'_>,
    ) -> Result<&Invite, Refusal> {
        let now_ms = context.now_ms;
        self.facts_for(&actor.tenant).map_err(|_| no_invite())?;
        let invite = self.invites.find(key).filter(|invite| !invite.revoked);
        let invite =
            invite.filter(|invite| self.may_invite(&invite.by, now_ms)).ok_or_else(no_invite)?;
        // This also covers a retry of the invite's last permitted use.
        if self.members.contains_key(&actor.user) {
            return Ok(invite);
        }
        self.check_may_return(&actor.user, invite, now_ms)?;
        if is_used_up(invite) {
            let message = "this invite has reached its maximum number of uses";
            return Err(Refusal::new(ErrorCode::InviteUsedUp, message));
        }
        if !dates::is_running(&period(invite, context.timeline), now_ms) {
            return Err(Refusal::new(ErrorCode::InviteExpired, "this invite has expired"));
        }
        Ok(invite)
    }

    fn check_may_return(&self, user: &UserId, invite: &Invite, now_ms: u64) -> Result<(), Refusal> {
        if self.is_banned(user, now_ms) {
            return Err(forbidden("you are banned from this group"));
        }
        if self.removals.is_removed_after(user, invite.created_ver) {
            return Err(forbidden("this link is older than your removal: ask for a new one"));
        }
        Ok(())
    }

    pub(super) fn decide_join(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        key: &InviteKey,
    ) -> Result<Decision, Refusal> {
        let invite = self.usable_invite(actor, key, context)?;
        rights::check_not_app(&actor.user)?;
        if self.members.contains_key(&actor.user) {
            return Ok(Decision::AlreadyApplied(Outcome::View { created: false }));
        }
        self.standing(&actor.user, context.now_ms).check_unfrozen()?;
        roles::check_size(self.id.kind, self.members.len() + 1)?;
        Ok(self.commit(context, Event::MembersChanged(self.joined_by(&actor.user, invite))))
    }

    /// Handles [`Query::InvitePreview`](wire::command::Query::InvitePreview).
    ///
    /// # Errors
    /// Fails like a request to join with this link.
    pub fn preview_invite(
        &self,
        actor: &Actor,
        key: &InviteKey,
        context: DecisionContext<'_>,
    ) -> Result<Answer, Refusal> {
        let invite = self.usable_invite(actor, key, context)?;
        Ok(Answer::InvitePreview {
            name: self.name().unwrap_or_default(),
            member_count: u32::try_from(self.members.len()).unwrap_or(u32::MAX),
            invited_by: invite.by.clone(),
            granted_ms: Some(invite.granted_ms()),
            generation: invite.generation,
        })
    }

    /// Handles [`Query::Invites`](wire::command::Query::Invites).
    #[must_use]
    pub fn list_invites(&self, context: DecisionContext<'_>) -> Answer {
        let is_open = |invite: &&Invite| {
            is_valid(invite, context) && self.may_invite(&invite.by, context.now_ms)
        };
        let corrected = |invite: &Invite| Invite {
            expires_at_ms: period(invite, context.timeline).end,
            ..invite.clone()
        };
        let mut invites: Vec<Invite> =
            self.invites.0.values().filter(is_open).map(corrected).collect();
        invites.sort_by_key(|invite| invite.created_ver);
        Answer::Invites(invites)
    }

    fn joined_by(&self, user: &UserId, invite: &Invite) -> MembersChanged {
        MembersChanged {
            by: user.clone(),
            added: vec![(user.clone(), Role::Member)],
            removed: Vec::new(),
            roles: Vec::new(),
            head_seq: self.head_seq,
            member_count: u32::try_from(self.members.len() + 1).unwrap_or(u32::MAX),
            invite: Some(used(invite)),
            authority: Authority::Member,
            restated: Vec::new(),
            recovered_from: None,
            restriction: None,
        }
    }

    pub(super) fn decide_revoke(
        &self,
        context: DecisionContext<'_>,
        Caller { actor, standing }: Caller<'_>,
        key: Option<InviteKey>,
    ) -> Result<Decision, Refusal> {
        if !self.id.kind.has_roles() || self.facts_for(&actor.tenant).is_err() {
            return Err(no_invite());
        }
        let invites: Vec<&Invite> = match &key {
            Some(key) => {
                let invite = self.invites.find(key).ok_or_else(no_invite)?;
                let is_own = invite.by == actor.user;
                // Its creator may have left, which has revoked it.
                if !is_own || !invite.revoked {
                    let action =
                        if is_own { Action::RevokeOwnInvite } else { Action::ManageInvites };
                    rights::check(&standing, action)
                        .map_err(|refusal| Refusal { code: ErrorCode::Forbidden, ..refusal })?;
                }
                vec![invite]
            }
            None => {
                rights::check(&standing, Action::ManageInvites)?;
                self.invites.0.values().collect()
            }
        };
        let invites = invites.into_iter().filter(|invite| !invite.revoked);
        let revoked: Vec<Invite> = invites.map(revoked).collect();
        let revokes_all = key.is_none();
        if revoked.is_empty() && !(revokes_all && context.has_forks) {
            return Ok(Decision::AlreadyApplied(Outcome::Noted));
        }
        let changed = InvitesChanged { by: actor.user.clone(), invites: revoked, revokes_all };
        Ok(self.commit(context, Event::InvitesChanged(changed)))
    }

    /// Changes a link for a caller whose right has been checked. A revoked link stays as it is.
    pub(super) fn decide_invite_change(
        &self,
        context: DecisionContext<'_>,
        by: &UserId,
        key: &InviteKey,
        change: impl FnOnce(&mut Invite),
    ) -> Result<Decision, Refusal> {
        let known = self.invites.find(key).ok_or_else(no_invite)?;
        let mut invite = known.clone();
        change(&mut invite);
        if known.revoked || invite == *known {
            return Ok(Decision::AlreadyApplied(Outcome::Noted));
        }
        Ok(self.invites_changed(context, by, vec![invite]))
    }

    /// Re-adds a user who joined by invite in a lost region and counts the use, unless the invite
    /// has since been revoked or the user has been banned or removed (R7).
    pub(super) fn recover_joined(
        &self,
        user: &UserId,
        invite: &Invite,
        now_ms: u64,
    ) -> Option<MembersChanged> {
        let known = self.invites.find(&invite.key).filter(|known| !known.revoked)?;
        self.check_may_return(user, known, now_ms).ok()?;
        let has_room = roles::check_size(self.id.kind, self.members.len() + 1).is_ok();
        (has_room && !self.members.contains_key(user)).then(|| self.joined_by(user, known))
    }

    /// Recovers stranded invites that are unknown here, and stranded revocations of known invites
    /// (R7). `are_revoked` is whether all invites have been revoked since.
    pub(super) fn recover_invites(
        &self,
        context: DecisionContext<'_>,
        stranded: &InvitesChanged,
        are_revoked: bool,
    ) -> Option<InvitesChanged> {
        let mut known = self.invites.clone();
        let mut invites = Vec::new();
        for invite in &stranded.invites {
            let recovered = match known.find(&invite.key) {
                Some(existing) if invite.revoked && !existing.revoked => revoked(existing),
                Some(_) => continue,
                None if invite.revoked || are_revoked => continue,
                None => match known.free_number(context) {
                    // The link is older than everything after the fork, whatever its `ver` was.
                    Some(number) => Invite { number, created_ver: 0, ..invite.clone() },
                    None => continue,
                },
            };
            known.apply(&recovered);
            invites.push(recovered);
        }
        let by = stranded.by.clone();
        (!invites.is_empty()).then_some(InvitesChanged { by, invites, revokes_all: false })
    }
}
