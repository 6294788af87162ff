//! Membership and role changes.

use serde::{Deserialize, Serialize};

use super::{Invite, Restriction, RestrictionKind, StreamPosition};
use crate::ids::UserId;

/// A member's role in a conversation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum Role {
    /// Can read and post.
    Member,
    /// Can also add and remove members.
    Admin,
    /// Can also assign roles.
    Owner,
}

/// The source of the right to make a membership change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Authority {
    /// The requester's own role in the group.
    #[default]
    Member,
    /// The requester was the last owner, and the group chose the new one.
    Succession,
    /// The requester's role `tenant_admin`.
    TenantAdmin,
    /// A restore repeats a change that was authorized when it was first made.
    Restore,
}

/// See [`Event::MembersChanged`](super::Event::MembersChanged). The three lists are sorted and
/// contain only actual changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct MembersChanged {
    /// The user who requested the change.
    pub by: UserId,
    /// Added members and their roles.
    pub added: Vec<(UserId, Role)>,
    /// Removed members.
    pub removed: Vec<UserId>,
    /// Existing members whose role changed, with the new role.
    pub roles: Vec<(UserId, Role)>,
    /// The latest `seq` at the time of the change. Added members join at the next one.
    pub head_seq: u64,
    /// Number of members after the change.
    #[serde(default)]
    pub member_count: u32,
    /// The invite with which a user joined, including this use.
    #[serde(default)]
    pub invite: Option<Invite>,
    /// Users named by the request whose membership and role were already as requested, each with
    /// their `joined_seq` if they are a member. They are recorded only while a salvage is pending,
    /// so that it does not override the request.
    #[serde(default)]
    pub restated: Vec<(UserId, Option<u64>)>,
    /// If this change was salvaged from a lost region, the position at which it was first
    /// committed.
    #[serde(default)]
    pub recovered_from: Option<StreamPosition>,
    /// The ban or mute that was imposed or lifted. The lists are then empty, except that `removed`
    /// contains a banned member.
    #[serde(default)]
    pub restriction: Option<Box<Restriction>>,
    /// Why `by` could make the change. Salvage reapplies it with the same authority.
    #[serde(default)]
    pub authority: Authority,
}

impl MembersChanged {
    /// Returns the user whom this change bans, who need not have been a member.
    #[must_use]
    pub fn banned(&self) -> Option<&UserId> {
        let restriction = self.restriction.as_deref()?;
        (restriction.kind == Some(RestrictionKind::Ban)).then_some(&restriction.user)
    }
}

crate::record!(MembersChanged);
