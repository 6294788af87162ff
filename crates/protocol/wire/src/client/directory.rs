//! The lists of a tenant's groups and conversations.

use serde::{Deserialize, Serialize};

use super::group::SettingsPayload;
use crate::change::JoinPolicy;
use crate::command::View;
use crate::ids::{ConversationId, ConversationKind};

/// Response to `GET /v1/groups`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GroupsResponse {
    /// One page of groups and channels. It can be short even if more follow.
    pub groups: Vec<GroupEntry>,
    /// The `cursor` for the next page, or null on the last page.
    pub next: Option<String>,
}

/// A group or channel in the directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GroupEntry {
    /// The conversation id.
    pub conversation_id: ConversationId,
    /// The kind of conversation.
    pub kind: ConversationKind,
    /// The group name.
    pub name: String,
    /// When the group got this name, in Unix milliseconds.
    #[serde(default)]
    pub named_ms: u64,
    /// The topic, or null if none is set.
    pub topic: Option<String>,
    /// The total number of members.
    pub member_count: u32,
    /// The number of deactivated members. Absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deactivated_count: Option<u32>,
    /// Whether the caller is a member.
    pub joined: bool,
    /// The join policy.
    pub join_policy: JoinPolicy,
    /// Whether users join the group at their first sign-in.
    pub auto_join: bool,
}

impl GroupEntry {
    /// Builds the entry from the response to [`Query::Listing`](crate::command::Query::Listing).
    #[must_use]
    pub fn new(view: &View) -> Self {
        let settings = SettingsPayload::new(&view.settings, &[]);
        Self {
            conversation_id: view.conversation,
            kind: view.conversation.kind,
            name: view.name.as_deref().unwrap_or_default().to_owned(),
            named_ms: view.named_ms,
            topic: settings.topic,
            member_count: view.member_count,
            deactivated_count: None,
            joined: !view.members.is_empty(),
            join_policy: settings.join_policy,
            auto_join: settings.auto_join,
        }
    }
}

/// Response to `GET /v1/conversations`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConversationsResponse {
    /// One page, in no particular order. It can be short or empty even if more follow.
    pub conversations: Vec<ConversationEntry>,
    /// The `cursor` for the next page, or null on the last page.
    pub next: Option<String>,
}

/// A group, channel or direct conversation of the tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConversationEntry {
    /// The conversation id.
    pub conversation_id: ConversationId,
    /// The kind of conversation.
    pub kind: ConversationKind,
    /// The group name, or null for a direct conversation.
    pub name: Option<String>,
    /// The application's own id for the group. Absent if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external_id: Option<String>,
}
