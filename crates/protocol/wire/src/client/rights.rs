//! HTTP bodies for bans and mutes, the invite links of a group, and the users who reacted.

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};

use crate::change::{Invite, Restriction, RestrictionKind};
use crate::ids::InviteKey;

/// Request body of `PUT /v1/groups/{id}/bans/{user}`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PutBan {
    /// Whether to ban or mute the user.
    pub kind: RestrictionKind,
    /// When the restriction ends, in Unix milliseconds. By default it lasts until it is lifted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<u64>,
}

/// Response to `GET /v1/groups/{id}/bans`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BansResponse {
    /// One page of the bans and mutes in force, ordered by user id.
    pub bans: Vec<BanEntry>,
    /// The `cursor` for the next page, or null on the last page.
    pub next: Option<String>,
}

/// A ban or mute that is in force.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BanEntry {
    /// The restricted user.
    pub user_id: String,
    /// Whether the user is banned or muted.
    pub kind: RestrictionKind,
    /// When the restriction ends, in Unix milliseconds. Absent if it lasts until it is lifted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<u64>,
    /// The admin or owner who imposed it.
    pub by: String,
}

impl BanEntry {
    /// Builds the entry, or returns `None` if the restriction was lifted.
    #[must_use]
    pub fn new(restriction: &Restriction) -> Option<Self> {
        let Restriction { user, kind, until_ms, by, .. } = restriction;
        Some(Self {
            user_id: user.to_string(),
            kind: (*kind)?,
            until_ms: *until_ms,
            by: by.to_string(),
        })
    }
}

/// Response to `GET /v1/groups/{id}/permissions`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PermissionsResponse {
    /// False if the caller is muted, or if `post_policy` excludes their role.
    pub may_post: bool,
    /// The time that remains of the caller's timed mute, which ends without an event.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub muted_for_ms: Option<u64>,
}

/// Response to `GET /v1/groups/{id}/invites`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InvitesResponse {
    /// The links that can currently be used, oldest first.
    pub invites: Vec<InviteEntry>,
}

/// Response to `GET /v1/paused-invites`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PausedInvitesResponse {
    /// The paused links of a page of the tenant's conversations. It can be empty before the last page.
    pub invites: Vec<InviteEntry>,
    /// The `cursor` for the next page, or null on the last page.
    pub next: Option<String>,
}

/// An invite link. Its code is not stored, so it cannot be listed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InviteEntry {
    /// The id with which the link can be revoked. It cannot be used to join.
    pub invite_id: String,
    /// Its group.
    pub conversation_id: String,
    /// The creator of the link.
    pub invited_by: String,
    /// The expiry time, in Unix milliseconds.
    pub expires_at_ms: u64,
    /// Maximum number of users who may join with the link. Absent if unlimited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_uses: Option<u32>,
    /// Number of users who have joined with the link.
    pub uses: u32,
    /// Whether the link is rejected because its creator was signed out or suspended.
    #[serde(default)]
    pub paused: bool,
}

impl InviteEntry {
    /// Builds the entry for a stored invite.
    #[must_use]
    pub fn new(group: crate::ConversationId, invite: &Invite, paused: bool) -> Self {
        Self {
            invite_id: HEXLOWER.encode(&invite.key),
            conversation_id: group.to_string(),
            invited_by: invite.by.to_string(),
            expires_at_ms: invite.expires_at_ms,
            max_uses: invite.max_uses,
            uses: invite.uses,
            paused,
        }
    }

    /// Parses an `invite_id`. Returns `None` if it is malformed.
    #[must_use]
    pub fn parse_id(invite_id: &str) -> Option<InviteKey> {
        HEXLOWER.decode(invite_id.as_bytes()).ok()?.try_into().ok()
    }
}

/// Response to `GET /v1/invites/{code}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InvitePreview {
    /// The name of the group.
    pub name: String,
    /// The number of members.
    pub member_count: u32,
    /// The number of deactivated members. Absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deactivated_count: Option<u32>,
    /// The creator of the link.
    pub invited_by: String,
}

/// Response to `GET /v1/conversations/{id}/messages/{seq}/reactions/{emoji}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReactorsResponse {
    /// One page of the ids of the users who reacted, in order.
    pub users: Vec<String>,
    /// The `cursor` for the next page, or null on the last page.
    pub next: Option<String>,
}
