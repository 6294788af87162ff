//! Open groups, which every user of the tenant may join, and the tenant's default group.
//!
//! Only a ban keeps a user out. A member who was removed may return, but not automatically.

use smol_str::SmolStr;
use wire::change::{Created, Event, JoinPolicy, MembersChanged, Role, Setting};
use wire::command::{Actor, Refusal};
use wire::{ErrorCode, UserId};

use super::settings::check_name;
use super::{Conversation, Decision, Outcome};
use crate::moving::DecisionContext;
use crate::rights::{self, Action};
use crate::roles;

impl Conversation {
    /// Returns whether the tenant itself created this group. No member inherits such a group.
    pub(super) fn is_tenant_owned(&self) -> bool {
        self.facts.as_ref().is_some_and(|facts| facts.by.is_app())
    }

    pub(super) fn decide_default_group(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        name: SmolStr,
    ) -> Result<Decision, Refusal> {
        if self.facts.is_some() {
            return Ok(Decision::AlreadyApplied(Outcome::Noted));
        }
        check_name(&name)?;
        let created = Created {
            tenant: actor.tenant.clone(),
            name: Some(name),
            by: actor.user.clone(),
            members: Vec::new(),
            follows_members: true,
        };
        let settings = vec![Setting::JoinPolicy(JoinPolicy::Open), Setting::AutoJoin(true)];
        let configured = self.initial_settings(actor, settings)?;
        let mut changes = vec![self.new_change(context, 0, Event::Created(created))];
        changes.extend(configured.map(|event| self.new_change(context, 1, event)));
        Ok(Decision::Commit(changes))
    }

    /// Checks the join policy and `auto_join` of a request. Closing a group also ends `auto_join`.
    pub(super) fn check_joining(&self, requested: &mut Vec<Setting>) -> Result<(), Refusal> {
        let policy = requested.iter().rev().find_map(|setting| {
            let Setting::JoinPolicy(policy) = setting else { return None };
            Some(*policy)
        });
        let is_open = policy.unwrap_or(self.settings.join_policy()) == JoinPolicy::Open;
        if is_open && self.id.is_encrypted() {
            return Err(Refusal::new(ErrorCode::Unsupported, "encrypted groups cannot be open"));
        }
        if !is_open && requested.contains(&Setting::AutoJoin(true)) {
            return Err(Refusal::new(ErrorCode::BadRequest, "auto_join: the group must be open"));
        }
        if !is_open && policy.is_some() {
            requested.push(Setting::AutoJoin(false));
        }
        Ok(())
    }

    pub(super) fn decide_join_open(
        &self,
        context: DecisionContext<'_>,
        user: &UserId,
        is_automatic: bool,
    ) -> Result<Decision, Refusal> {
        rights::check_not_app(user)?;
        if self.members.contains_key(user) {
            return Ok(Decision::AlreadyApplied(Outcome::View { created: false }));
        }
        if is_automatic && !self.settings.has_value(&Setting::AutoJoin(true)) {
            return Err(Refusal::new(ErrorCode::Forbidden, "this group does not add newcomers"));
        }
        Ok(self.commit(context, Event::MembersChanged(self.open_join(user)?)))
    }

    /// Re-adds a user who joined in a lost region, if they could still join (R7).
    pub(super) fn recover_open_join(&self, user: &UserId, now_ms: u64) -> Option<MembersChanged> {
        rights::check(&self.standing(user, now_ms).ignoring_freeze(), Action::Join).ok()?;
        self.open_join(user).ok().filter(|_| !self.members.contains_key(user))
    }

    fn open_join(&self, user: &UserId) -> Result<MembersChanged, Refusal> {
        roles::check_size(self.id.kind, self.members.len() + 1)?;
        let mut changed = self.removal(user, Vec::new());
        changed.added.push((user.clone(), Role::Member));
        changed.member_count += 1;
        Ok(changed)
    }
}
