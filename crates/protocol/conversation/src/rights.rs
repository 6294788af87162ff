//! Role-based access control: [`check`] decides whether an actor may perform an [`Action`].
//!
//! The sequencer, the shard owner's reads, salvage, the edges and the services all call it, and none
//! of them compares roles to grant a request. `docs/reference/permissions.md` is generated from it.

mod action;
mod app;
pub mod archive;
mod freeze;
mod requests;
#[cfg(test)]
mod tests;
pub mod users_may;

use wire::change::{Authority, JoinPolicy, PostPolicy, RestrictionKind, Role};
use wire::command::Refusal;
use wire::service::TENANT_ROLES;
use wire::{ConversationKind, ErrorCode};

pub use action::Action;
pub use app::check_app;
pub(crate) use app::check_not_app;

/// Everything on which an actor's rights depend. The default has no conversation and no roles.
#[derive(Clone, Copy, Debug, Default)]
pub struct Standing {
    pub kind: Option<ConversationKind>,
    pub policy: Policy,
    /// `None` for a non-member.
    pub role: Option<Role>,
    /// The ban or mute that is in force.
    pub restriction: Option<RestrictionKind>,
    pub counterpart: Counterpart,
    pub tenant_roles: TenantRoles,
    pub authority: Authority,
    /// Whether the actor is the tenant's backend, which has an owner's role without a membership.
    pub is_app: bool,
}

/// The properties of a conversation that change what ordinary members may do.
#[derive(Clone, Copy, Debug, Default)]
pub struct Policy {
    pub post: PostPolicy,
    pub join: JoinPolicy,
    /// Whether this is a channel, or a group above [`wire::limits::MENTION_ALL_MEMBERS`].
    pub is_large: bool,
    /// Whether the members cannot see each other, as in a channel.
    pub hides_members: bool,
    pub is_encrypted: bool,
    /// Whether the tenant or its backend created this group, which then needs no owner.
    pub is_tenant_owned: bool,
    /// Whether only `app:` may change the group.
    pub is_frozen: bool,
    /// Whether non-members get `not_found`, as from a group with an external id.
    pub is_unlisted: bool,
}

/// The state of the other user of a direct conversation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Counterpart {
    #[default]
    Accepting,
    Blocking,
    Erased,
}

/// A set of tenant roles. Bit `n` represents `TENANT_ROLES[n]`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TenantRoles(u8);

impl TenantRoles {
    pub const NONE: Self = Self(0);
    pub const ADMIN: Self = Self(1);
    pub const MODERATOR: Self = Self(1 << 1);
    pub const COMPLIANCE: Self = Self(1 << 2);

    fn from_names(names: &[impl AsRef<str>]) -> Self {
        let bits =
            names.iter().filter_map(|name| TENANT_ROLES.iter().position(|it| *it == name.as_ref()));
        bits.map(|bit| Self(1 << bit)).fold(Self::NONE, Self::or)
    }

    fn names(self) -> Vec<&'static str> {
        TENANT_ROLES.into_iter().filter(|name| self.intersects(Self::from_names(&[name]))).collect()
    }

    fn or(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }
}

enum Rule {
    /// Any authenticated user of the tenant.
    Anyone,
    /// The holders of any of these roles.
    Tenant(TenantRoles),
    /// Only the tenant's backend.
    App,
    Conversation(Requirement),
    /// Any user of the tenant who is not banned, if the group is open.
    Open,
}

/// The conditions for an action in a conversation.
#[derive(Clone, Copy)]
struct Requirement {
    /// The lowest role that suffices.
    role: Role,
    /// Whether the action exists only in groups and channels.
    needs_group: bool,
    /// Whether only the tenant's backend may perform it.
    needs_app: bool,
    survives_mute: bool,
    /// Whether the action remains possible if the counterpart is blocking or erased.
    survives_block: bool,
    /// The tenant roles that replace membership. A group cannot restrict them.
    granted_to: TenantRoles,
}

const MEMBER: Requirement = Requirement {
    role: Role::Member,
    needs_group: false,
    needs_app: false,
    survives_mute: false,
    survives_block: false,
    granted_to: TenantRoles::NONE,
};
const READER: Requirement = Requirement { survives_mute: true, survives_block: true, ..MEMBER };
const ADMIN: Requirement = Requirement { role: Role::Admin, needs_group: true, ..MEMBER };
const OWNER: Requirement = Requirement { role: Role::Owner, ..ADMIN };

fn rule(action: Action, policy: Policy) -> Rule {
    let admin_if = |is_limited| if is_limited { Role::Admin } else { Role::Member };
    let or_tenant_admin = |base| Requirement { granted_to: TenantRoles::ADMIN, ..base };
    Rule::Conversation(match action {
        Action::ViewDetails => or_tenant_admin(READER),
        // A device cannot read an encrypted conversation unless it joins and repairs its MLS group.
        Action::Read | Action::ManageKeys | Action::DeleteOwn => READER,
        Action::ListReactors => Requirement { role: admin_if(policy.hides_members), ..READER },
        Action::Leave => Requirement { needs_group: true, ..READER },
        Action::Post | Action::Edit | Action::Pin => {
            Requirement { role: admin_if(policy.post == PostPolicy::Admins), ..MEMBER }
        }
        Action::MentionAll => Requirement { role: admin_if(policy.is_large), ..MEMBER },
        Action::Type | Action::React => MEMBER,
        Action::RemoveOwnReaction | Action::Subscribe => {
            Requirement { survives_block: true, ..MEMBER }
        }
        Action::Invite => {
            Requirement { role: admin_if(policy.join == JoinPolicy::Invite), ..ADMIN }
        }
        Action::RevokeOwnInvite | Action::LowerOwnRole => {
            Requirement { needs_group: true, ..MEMBER }
        }
        Action::DeleteAny => {
            Requirement { role: Role::Admin, granted_to: TenantRoles::MODERATOR, ..MEMBER }
        }
        Action::RemoveReactions => Requirement { role: Role::Admin, ..MEMBER },
        Action::Join => return Rule::Open,
        Action::ManageApp => return Rule::App,
        Action::ChangeSettings if policy.is_tenant_owned => or_tenant_admin(ADMIN),
        Action::ChangeSettings
        | Action::ManageInvites
        | Action::ManageHooks
        | Action::RestrictMembers => ADMIN,
        Action::AddMembers
        | Action::RemoveMembers
        | Action::ChangeJoinPolicy
        | Action::ManagePausedInvites => or_tenant_admin(ADMIN),
        Action::RestrictAdmins => OWNER,
        Action::ChangeAppSettings => Requirement { needs_app: true, needs_group: true, ..MEMBER },
        Action::RemoveAdmins | Action::AssignRoles => or_tenant_admin(OWNER),

        Action::CreateGroup
        | Action::OpenDirect
        | Action::UseInvite
        | Action::LookUp
        | Action::EditProfile
        | Action::ManageAccount => return Rule::Anyone,
        Action::ViewAllProfiles | Action::Moderate => {
            return Rule::Tenant(TenantRoles::ADMIN.or(TenantRoles::MODERATOR));
        }
        // Rules need an admin, because a classifier receives every message of the tenant.
        Action::ManageRules
        | Action::EraseEvidence
        | Action::AdministerGroups
        | Action::SignOutUsers
        | Action::AdministerAccounts
        | Action::ManageBots
        | Action::ManageSubscriptions
        | Action::ManageSearch
        | Action::ViewBackups
        | Action::SetRetention
        | Action::ExportUsers
        | Action::Erase => return Rule::Tenant(TenantRoles::ADMIN),
        Action::ViewErasures => {
            return Rule::Tenant(TenantRoles::ADMIN.or(TenantRoles::COMPLIANCE));
        }
        Action::ManageHolds | Action::ReadAudit => return Rule::Tenant(TenantRoles::COMPLIANCE),
    })
}

/// Decides whether an actor may perform an action.
///
/// # Errors
/// Returns `not_a_member`, `forbidden` or `blocked`. In a direct conversation it returns `not_found`
/// to third parties, and `bad_request` for an action that needs a group.
pub fn check(standing: &Standing, action: Action) -> Result<(), Refusal> {
    check_rule(standing, action)?;
    if action.survives_freeze() { Ok(()) } else { standing.check_unfrozen() }
}

fn check_rule(standing: &Standing, action: Action) -> Result<(), Refusal> {
    match rule(action, standing.policy) {
        Rule::Anyone => Ok(()),
        Rule::App if standing.is_app => Ok(()),
        Rule::App => Err(forbidden("only the application's backend can make this request")),
        Rule::Tenant(roles) if roles.intersects(standing.tenant_roles) => Ok(()),
        Rule::Tenant(roles) => {
            Err(forbidden(format!("this request requires the role {}", roles.names().join(" or "))))
        }
        Rule::Conversation(required) => check_in_conversation(standing, action, required),
        Rule::Open => check_join(standing),
    }
}

/// Calls [`check`] for an action outside conversations, with the `roles` claim of a token.
///
/// # Errors
/// Returns `forbidden`.
pub fn check_tenant(roles: &[impl AsRef<str>], action: Action) -> Result<(), Refusal> {
    check(&Standing { tenant_roles: TenantRoles::from_names(roles), ..Standing::default() }, action)
}

/// Returns whether an action applies to an existing conversation.
pub(crate) fn needs_conversation(action: Action) -> bool {
    matches!(rule(action, Policy::default()), Rule::Conversation(_) | Rule::Open)
}

fn check_join(standing: &Standing) -> Result<(), Refusal> {
    if !standing.kind.is_some_and(ConversationKind::has_roles) {
        // This fails like every other action that needs a group.
        return check_in_conversation(standing, Action::Join, ADMIN);
    }
    if standing.policy.join != JoinPolicy::Open {
        if standing.policy.is_unlisted {
            check_in_conversation(standing, Action::Join, READER)?;
        }
        return Err(forbidden("this group is not open"));
    }
    if standing.restriction == Some(RestrictionKind::Ban) {
        return Err(forbidden("you are banned from this group"));
    }
    Ok(())
}

fn check_in_conversation(
    standing: &Standing,
    action: Action,
    required: Requirement,
) -> Result<(), Refusal> {
    let is_group = standing.kind.is_some_and(ConversationKind::has_roles);
    // Outsiders get their usual error.
    if required.needs_app && (standing.role.is_some() || standing.tenant_roles != TenantRoles::NONE)
    {
        check_rule(standing, Action::ManageApp)?;
    }
    let is_granted = required.granted_to.intersects(standing.tenant_roles)
        || standing.authority == Authority::Restore;
    // Only the deletion of a reported message reaches into a direct conversation.
    if is_granted && (is_group || action == Action::DeleteAny) {
        return Ok(());
    }
    let Some(role) = standing.role else {
        return Err(if is_group && !standing.policy.is_unlisted {
            Refusal::new(ErrorCode::NotAMember, "not a member of this conversation")
        } else {
            Refusal::new(ErrorCode::NotFound, "no such conversation")
        });
    };
    if required.needs_group && !is_group {
        return Err(Refusal::new(ErrorCode::BadRequest, "this is not a group"));
    }
    app::check_limits(standing, action)?;
    if role < required.role {
        let holders = if required.role == Role::Owner { "owners" } else { "admins and owners" };
        return Err(forbidden(format!("only {holders} can {} here", action.description())));
    }
    match standing.restriction.filter(|_| !required.survives_mute) {
        Some(RestrictionKind::Mute) => return Err(forbidden("you are muted in this group")),
        Some(RestrictionKind::Ban) => return Err(forbidden("you are banned from this group")),
        None => {}
    }
    if required.survives_block { Ok(()) } else { standing.counterpart.check() }
}

impl Counterpart {
    /// Checks that the other user accepts new content.
    pub(crate) fn check(self) -> Result<(), Refusal> {
        match self {
            Self::Accepting => Ok(()),
            Self::Blocking => {
                let message = "the other user does not accept messages from you";
                Err(Refusal::new(ErrorCode::Blocked, message))
            }
            Self::Erased => Err(forbidden("the other user has been erased")),
        }
    }
}

fn forbidden(message: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::Forbidden, message)
}
