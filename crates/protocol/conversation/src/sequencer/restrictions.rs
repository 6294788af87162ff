//! Bans and mutes.
//!
//! A restriction belongs to a user and not to a membership, so it outlasts leaving and rejoining.
//! Whoever may remove a user may restrict them. A ban and the removal that it causes are one change.
//! A timed restriction ends by the shard owner's clock, without a further change.

use std::collections::BTreeMap;
use std::ops::Bound;

use wire::change::{Authority, MembersChanged, Restriction, RestrictionKind, Role, StreamPosition};
use wire::command::{Answer, Refusal};
use wire::limits::{RESTRICTIONS, USERS_PAGE_MAX};
use wire::{ErrorCode, UserId};

use super::{Caller, Conversation, Decision, Outcome};
use crate::moving::DecisionContext;
use crate::projection::RestrictionRow;
use crate::rights::{self, Action};

/// Upper estimate of the size of one restriction, in bytes.
const RESTRICTION_BYTES: usize = 640;

/// A group's restrictions. Those that have ended are kept until their number is reused.
#[derive(Clone, Debug, Default)]
pub(super) struct Restrictions {
    by_user: BTreeMap<UserId, Restriction>,
    /// Numbers are assigned without gaps, starting at 0.
    user_by_number: BTreeMap<u16, UserId>,
}

impl Restrictions {
    pub(super) fn load(rows: Vec<RestrictionRow>) -> Self {
        let mut restrictions = Self::default();
        rows.into_iter().for_each(|row| restrictions.apply(&row.restriction));
        restrictions
    }

    pub(super) fn apply(&mut self, restriction: &Restriction) {
        let Restriction { number, user, .. } = restriction;
        if let Some(previous) = self.user_by_number.insert(*number, user.clone()) {
            self.by_user.remove(&previous);
        }
        self.by_user.insert(user.clone(), restriction.clone());
    }

    pub(super) fn in_force(&self, user: &UserId, now_ms: u64) -> Option<RestrictionKind> {
        self.by_user.get(user)?.in_force(now_ms)
    }

    /// Returns the time that remains of a user's timed restriction.
    pub(super) fn remaining_ms(&self, user: &UserId, now_ms: u64) -> Option<u64> {
        let restriction = self.by_user.get(user)?;
        restriction.in_force(now_ms)?;
        Some(restriction.until_ms? - now_ms)
    }

    /// Returns the user's number, or else an unused one, or else that of the oldest restriction
    /// that has ended, or else one of an erased user.
    fn number_for(&self, user: &UserId, now_ms: u64) -> Option<u16> {
        if let Some(own) = self.by_user.get(user) {
            return Some(own.number);
        }
        if self.user_by_number.len() < RESTRICTIONS {
            return u16::try_from(self.user_by_number.len()).ok();
        }
        let ended = self.by_user.values().filter(|it| it.in_force(now_ms).is_none());
        ended.min_by_key(|it| it.since).map(|it| it.number).or_else(|| {
            // Erased users share one id, so `by_user` has at most one of their numbers.
            self.user_by_number.iter().find(|(_, user)| user.is_erased()).map(|(number, _)| *number)
        })
    }

    pub(super) fn estimated_bytes(&self) -> usize {
        self.by_user.len() * RESTRICTION_BYTES
    }
}

fn forbidden(message: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::Forbidden, message)
}

impl Conversation {
    pub(super) fn is_banned(&self, user: &UserId, now_ms: u64) -> bool {
        self.restrictions.in_force(user, now_ms) == Some(RestrictionKind::Ban)
    }

    /// Checks that a membership change adds no banned user.
    pub(super) fn check_none_banned(
        &self,
        changed: &MembersChanged,
        now_ms: u64,
    ) -> Result<(), Refusal> {
        match changed.added.iter().find(|(user, _)| self.is_banned(user, now_ms)) {
            Some((user, _)) => Err(forbidden(format!("{user} is banned from this group"))),
            None => Ok(()),
        }
    }

    pub(super) fn decide_restrict(
        &self,
        context: DecisionContext<'_>,
        Caller { actor, standing }: Caller<'_>,
        user: UserId,
        kind: Option<RestrictionKind>,
        until_ms: Option<u64>,
    ) -> Result<Decision, Refusal> {
        rights::check_not_app(&user)?;
        if user == actor.user && kind.is_some() {
            return Err(Refusal::new(ErrorCode::BadRequest, "you cannot ban or mute yourself"));
        }
        if self.members.get(&user).is_some_and(|target| target.role != Role::Member) {
            rights::check(&standing, Action::RestrictAdmins)?;
        }
        let now_ms = context.now_ms;
        if until_ms.is_some_and(|until_ms| until_ms <= now_ms) {
            return Err(Refusal::new(ErrorCode::BadRequest, "until_ms: must be in the future"));
        }
        let known = self.restrictions.by_user.get(&user);
        let is_unchanged =
            known.map_or(kind.is_none(), |it| (it.kind, it.until_ms) == (kind, until_ms));
        // While a salvage is pending, the request is recorded so that it supersedes stranded ones.
        if is_unchanged && !context.has_forks {
            return Ok(Decision::AlreadyApplied(Outcome::Noted));
        }
        let Some(number) = self.restrictions.number_for(&user, now_ms) else {
            if kind.is_none() {
                return Ok(Decision::AlreadyApplied(Outcome::Noted));
            }
            let message = format!("this group has {RESTRICTIONS} bans and mutes: lift some");
            return Err(Refusal::new(ErrorCode::QuotaExceeded, message));
        };
        let since = StreamPosition { epoch: self.visible_epoch(context), ver: self.head_ver + 1 };
        let restriction =
            Restriction { number, user, kind, until_ms, by: actor.user.clone(), since };
        let mut changed = self.restricted(restriction);
        // Anyone else who bans an owner is an owner too.
        if standing.is_app && standing.authority != Authority::Restore {
            changed = self.with_successor(changed, &[], now_ms);
        }
        Ok(self.commit_members(context, changed))
    }

    /// Builds the change that records a restriction and removes a banned member.
    fn restricted(&self, restriction: Restriction) -> MembersChanged {
        let is_removed = restriction.kind == Some(RestrictionKind::Ban)
            && self.members.contains_key(&restriction.user);
        let removed = Vec::from_iter(is_removed.then(|| restriction.user.clone()));
        let removal = self.removal(&restriction.by, removed);
        MembersChanged { restriction: Some(Box::new(restriction)), ..removal }
    }

    /// Reapplies a stranded restriction unless the user's restriction has changed since (R7).
    pub(super) fn recover_restriction(
        &self,
        stranded: &Restriction,
        now_ms: u64,
    ) -> Option<MembersChanged> {
        let Restriction { user, since, .. } = stranded;
        self.facts.as_ref()?;
        if self.restrictions.by_user.get(user).is_some_and(|known| known.since >= *since) {
            return None;
        }
        let number = self.restrictions.number_for(user, now_ms)?;
        Some(self.restricted(Restriction { number, ..stranded.clone() }))
    }

    /// Handles [`Query::Restrictions`](wire::command::Query::Restrictions).
    #[must_use]
    pub fn list_restrictions(&self, after: Option<&UserId>, limit: u16, now_ms: u64) -> Answer {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let rest = self.restrictions.by_user.range::<UserId, _>((from, Bound::Unbounded));
        let mut rest = rest.map(|(_, it)| it).filter(|it| it.in_force(now_ms).is_some());
        let limit = usize::from(limit.clamp(1, USERS_PAGE_MAX));
        let restrictions: Vec<Restriction> = rest.by_ref().take(limit).cloned().collect();
        let next = rest.next().and(restrictions.last()).map(|last| last.user.clone());
        Answer::Restrictions { restrictions, next }
    }
}
