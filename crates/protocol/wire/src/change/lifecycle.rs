//! Conversation creation.

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::Role;
use crate::ids::{ConversationKind, TenantId, UserId};

/// See [`Event::Created`](super::Event::Created).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Created {
    /// The tenant that the conversation belongs to.
    pub tenant: TenantId,
    /// The name of the group, if the conversation is one.
    pub name: Option<SmolStr>,
    /// The creator, who becomes the owner of a group.
    pub by: UserId,
    /// All members with their roles, the creator included, sorted by user id.
    pub members: Vec<(UserId, Role)>,
    /// Whether nobody chose the home of this group. Release 0.2.0 did not record that.
    #[serde(default)]
    pub follows_members: bool,
}

crate::record!(Created);

impl Created {
    /// Returns the role of the creator in a conversation of the given kind.
    #[must_use]
    pub fn creator_role(kind: ConversationKind) -> Role {
        match kind {
            ConversationKind::Group | ConversationKind::Channel => Role::Owner,
            ConversationKind::Direct
            | ConversationKind::User
            | ConversationKind::People
            | ConversationKind::Registry => Role::Member,
        }
    }
}
