//! Derives an actor's [`Standing`] from the conversation, and applies [`rights::check`] to it.

use wire::change::{Authority, Role, Setting};
use wire::command::{Actor, Command, MeshCommand, Permission, Query, Refusal};
use wire::limits::MENTION_ALL_MEMBERS;
use wire::{ConversationId, ConversationKind, TenantId, UserId};

use super::{Conversation, not_found};
use crate::rights::{self, Action, Counterpart, Policy, Standing, TenantRoles};

impl Conversation {
    /// Checks that a user may perform an action at the wall-clock time `now_ms`.
    ///
    /// # Errors
    /// Returns `not_found` if the conversation does not exist, belongs to another tenant, or is
    /// another user's stream. Otherwise fails like [`rights::check`].
    pub fn authorize(&self, actor: &Actor, action: Action, now_ms: u64) -> Result<(), Refusal> {
        self.check_access(actor, &self.standing(&actor.user, now_ms), action)
    }

    /// Checks that a user may make a query.
    ///
    /// # Errors
    /// Same as [`Conversation::authorize`].
    pub fn authorize_query(
        &self,
        actor: &Actor,
        query: &Query,
        now_ms: u64,
    ) -> Result<(), Refusal> {
        let Some(action) = Action::of_query(query) else { return Ok(()) };
        let is_admin = matches!(query, Query::Details { .. } | Query::Listing { is_admin: true });
        let authority = if is_admin { Authority::TenantAdmin } else { Authority::Member };
        let standing = self.standing_with(&actor.user, authority, now_ms);
        if *query == Query::May(Permission::Post) {
            // A timed mute ends without an event, so the client learns when to ask again.
            let retry_after_ms = self.restrictions.remaining_ms(&actor.user, now_ms);
            let checked = self.check_access(actor, &standing, action);
            return checked.map_err(|refusal| Refusal { retry_after_ms, ..refusal });
        }
        // Some lists need the right to change them, but stay readable during a freeze.
        self.check_access(actor, &standing.ignoring_freeze(), action)
    }

    /// Checks [`Action::Read`], which does not depend on the time. A user may read their own stream
    /// even while it is empty.
    ///
    /// # Errors
    /// Same as [`Conversation::authorize`].
    pub fn readable_by(&self, tenant: &TenantId, user: &UserId) -> Result<(), Refusal> {
        self.check_exists_for(tenant, user)?;
        rights::check(&self.standing(user, self.last_ts_ms), Action::Read)
    }

    pub(super) fn check_access(
        &self,
        actor: &Actor,
        standing: &Standing,
        action: Action,
    ) -> Result<(), Refusal> {
        if rights::needs_conversation(action) {
            self.check_exists_for(&actor.tenant, &actor.user)?;
        } else if standing.is_app {
            // The backends of all tenants have the same id, and need no membership.
            self.check_tenant(actor)?;
        }
        rights::check(standing, action)
    }

    /// Returns whether the actor was rejected only because they are not a member of this group.
    pub(super) fn rejects_as_non_member(&self, actor: &Actor, refusal: &Refusal) -> bool {
        refusal.code == self.id.non_member_code() && self.facts_for(&actor.tenant).is_ok()
    }

    fn check_exists_for(&self, tenant: &TenantId, user: &UserId) -> Result<(), Refusal> {
        if self.id.kind != ConversationKind::User {
            return self.facts_for(tenant).map(drop);
        }
        let is_own = self.id.unique == ConversationId::user_key(tenant, user);
        if is_own { self.check_open() } else { Err(not_found()) }
    }

    /// Returns the standing of a user for whom the conversation [exists](Self::check_exists_for).
    pub(super) fn standing(&self, user: &UserId, now_ms: u64) -> Standing {
        let kind = self.id.kind;
        let role = self.role_of(user);
        Standing {
            kind: Some(kind),
            policy: Policy {
                post: self.settings.post_policy(),
                join: self.settings.join_policy(),
                is_tenant_owned: self.is_tenant_owned(),
                // Erasures and restores act under reserved ids, and a freeze does not stop them.
                is_frozen: self.settings.has_value(&Setting::Frozen(true))
                    && !user.as_str().starts_with(UserId::ERASED),
                is_unlisted: self.id.has_external_id(),
                is_encrypted: self.id.is_encrypted(),
                hides_members: kind == ConversationKind::Channel,
                is_large: kind == ConversationKind::Channel
                    || self.members.len() > MENTION_ALL_MEMBERS,
            },
            role: role.or((kind == ConversationKind::User).then_some(Role::Member)),
            restriction: self.restrictions.in_force(user, now_ms),
            counterpart: self.counterpart_of(user),
            tenant_roles: TenantRoles::NONE,
            is_app: user.is_app(),
            authority: Authority::Member,
        }
    }

    /// Returns the role of a member, or that of the tenant's backend.
    pub(super) fn role_of(&self, user: &UserId) -> Option<Role> {
        if user.is_app() && self.id.kind.is_chat() {
            return Some(Role::Owner);
        }
        self.members.get(user).map(|member| member.role)
    }

    pub(super) fn standing_with(
        &self,
        user: &UserId,
        authority: Authority,
        now_ms: u64,
    ) -> Standing {
        let tenant_roles = match authority {
            Authority::TenantAdmin => TenantRoles::ADMIN,
            Authority::Member | Authority::Succession | Authority::Restore => TenantRoles::NONE,
        };
        Standing { tenant_roles, authority, ..self.standing(user, now_ms) }
    }

    /// Returns the standing of a command's actor. A service has checked the token or the secret
    /// behind a mesh command.
    pub(super) fn standing_for(&self, user: &UserId, command: &Command, now_ms: u64) -> Standing {
        if let Command::Mesh(MeshCommand::Administer { authority, .. }) = command {
            return self.standing_with(user, *authority, now_ms);
        }
        let mut standing = self.standing(user, now_ms);
        if matches!(command, Command::Mesh(MeshCommand::Post(_) | MeshCommand::PostParts(_))) {
            // A hook works only while its creator is an admin, so it may post wherever admins may.
            standing.role = user.is_hook().then_some(Role::Admin);
        } else if matches!(
            command,
            Command::Mesh(MeshCommand::Remove { .. } | MeshCommand::ResetText { .. })
        ) {
            standing.tenant_roles = TenantRoles::MODERATOR;
        }
        standing
    }

    pub(super) fn counterpart_of(&self, user: &UserId) -> Counterpart {
        if self.id.kind == ConversationKind::Direct
            && self.facts.is_some()
            && self.members.len() < 2
        {
            Counterpart::Erased
        } else if self.is_blocked(user) {
            Counterpart::Blocking
        } else {
            Counterpart::Accepting
        }
    }
}
