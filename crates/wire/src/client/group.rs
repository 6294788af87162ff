//! Conversations and who is in them, as clients are told.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::change::{Change, Event, JoinPolicy, MembersChanged, PostPolicy, Role, Setting};
use crate::ids::{ConversationId, ConversationKind, Durability};

/// `GET /v1/groups/{id}`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupPayload {
    /// Which.
    pub conversation_id: ConversationId,
    /// What kind.
    pub kind: ConversationKind,
    /// A group's name; null for a direct conversation.
    pub name: Option<String>,
    /// Residency zone, by name.
    pub zone: String,
    /// Where it lives, by name.
    pub home_region: String,
    /// Where it is served now, by name.
    pub acting_region: String,
    /// Of its messages.
    pub durability: Durability,
    /// Never falls.
    pub epoch: u64,
    /// Number of its last message.
    pub head_seq: u64,
    /// All its members.
    pub member_count: u32,
    /// A page of them.
    pub members: Vec<MemberPayload>,
    /// Ask with `?members_after=` this user for more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub members_next: Option<String>,
    /// What its members agree on.
    #[serde(flatten)]
    pub settings: SettingsPayload,
}

/// What the members of a conversation agree on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingsPayload {
    /// What a group is about; null: nothing is said.
    #[serde(default)]
    pub topic: Option<String>,
    /// A group's picture; null: none.
    #[serde(default)]
    pub avatar_media_id: Option<String>,
    /// Who posts.
    #[serde(default)]
    pub post_policy: PostPolicy,
    /// Who makes invite links.
    #[serde(default)]
    pub join_policy: JoinPolicy,
    /// Pinned messages, the one pinned last at the end.
    #[serde(default)]
    pub pins: Vec<u64>,
}

impl SettingsPayload {
    /// Of these values; where there is none, the default holds.
    #[must_use]
    pub fn new(settings: &[Setting], pins: &[u64]) -> Self {
        let mut payload = Self { pins: pins.to_vec(), ..Self::default() };
        let said = |text: &SmolStr| (!text.is_empty()).then(|| text.to_string());
        for setting in settings {
            match setting {
                Setting::Topic(topic) => payload.topic = said(topic),
                Setting::AvatarMediaId(id) => payload.avatar_media_id = said(id),
                Setting::PostPolicy(policy) => payload.post_policy = *policy,
                Setting::JoinPolicy(policy) => payload.join_policy = *policy,
                // Clients have it beside.
                Setting::Name(_) => {}
                Setting::Unknown(_) => {}
            }
        }
        payload
    }
}

/// See [`GroupPayload::members`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberPayload {
    /// The member.
    pub user_id: String,
    /// What they may do.
    pub role: Role,
    /// First seq that they may count as unread.
    pub joined_seq: u64,
}

/// `conversation.joined`: the conversation, and its new member's place in it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinedPayload {
    /// Which.
    pub conversation_id: ConversationId,
    /// What kind.
    pub kind: ConversationKind,
    /// A group's name; null for a direct conversation.
    pub name: Option<String>,
    /// Residency zone, by name.
    pub zone: String,
    /// Where it lives, by name.
    pub home_region: String,
    /// Where it is served now, by name.
    pub acting_region: String,
    /// Of its messages.
    pub durability: Durability,
    /// Of the change.
    pub epoch: u64,
    /// Dense number of the change.
    pub ver: u64,
    /// Number of its last message.
    pub head_seq: u64,
    /// All its members.
    pub member_count: u32,
    /// What the user may do.
    pub role: Role,
    /// First seq that the user may count as unread.
    pub joined_seq: u64,
    /// What its members agree on.
    #[serde(flatten)]
    pub settings: SettingsPayload,
}

/// `conversation.left`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftPayload {
    /// Dense number of the change.
    pub ver: u64,
    /// Of the change.
    pub epoch: u64,
    /// Who removed the user; perhaps the user.
    pub by: String,
}

/// `conversation.updated`: what changed, and nothing else.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdatedPayload {
    /// Dense number of the change.
    pub ver: u64,
    /// Of the change.
    pub epoch: u64,
    /// Who asked for it; absent when an operator moved the conversation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// Now in.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub added: Vec<AddedPayload>,
    /// Now out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removed: Vec<String>,
    /// Still in, with another role.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub roles: BTreeMap<String, Role>,
    /// All members after it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member_count: Option<u32>,
    /// Where it lives now, by name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub home_region: Option<String>,
    /// Where it is served now, by name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub acting_region: Option<String>,
    /// The group's name from now on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// What it is about from now on; empty: nothing is said.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// Its picture from now on; empty: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub avatar_media_id: Option<String>,
    /// Who posts from now on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub post_policy: Option<PostPolicy>,
    /// Who makes invite links from now on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub join_policy: Option<JoinPolicy>,
    /// The pinned messages from now on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pins: Option<Vec<u64>>,
}

impl UpdatedPayload {
    /// What a change of members, settings or pins says. Of any other change: only its place.
    #[must_use]
    pub fn new(change: &Change) -> Self {
        let place = Self { ver: change.ver, epoch: change.epoch.0, ..Self::default() };
        if let Event::MembersChanged(changed) = &change.event {
            place.with_members(change.conversation.kind, changed)
        } else if let Event::SettingsChanged(changed) = &change.event {
            Self { by: Some(changed.by.to_string()), ..place }.with_settings(&changed.settings)
        } else if let Event::Pinned(pinned) = &change.event {
            Self { by: Some(pinned.by.to_string()), pins: Some(pinned.pins.clone()), ..place }
        } else {
            place
        }
    }

    /// A channel tells how many members it has, and names none.
    fn with_members(self, kind: ConversationKind, changed: &MembersChanged) -> Self {
        let MembersChanged { by, added, removed, roles, member_count, .. } = changed;
        let member_count = (!added.is_empty() || !removed.is_empty()).then_some(*member_count);
        if kind == ConversationKind::Channel {
            return Self { member_count, ..self };
        }
        let added = added
            .iter()
            .map(|(user, role)| AddedPayload { user_id: user.to_string(), role: *role });
        Self {
            by: Some(by.to_string()),
            added: added.collect(),
            removed: removed.iter().map(ToString::to_string).collect(),
            roles: roles.iter().map(|(user, role)| (user.to_string(), *role)).collect(),
            member_count,
            ..self
        }
    }

    /// With these settings, which changed.
    #[must_use]
    pub fn with_settings(mut self, settings: &[Setting]) -> Self {
        for setting in settings {
            match setting {
                Setting::Name(name) => self.name = Some(name.to_string()),
                Setting::Topic(topic) => self.topic = Some(topic.to_string()),
                Setting::AvatarMediaId(id) => self.avatar_media_id = Some(id.to_string()),
                Setting::PostPolicy(policy) => self.post_policy = Some(*policy),
                Setting::JoinPolicy(policy) => self.join_policy = Some(*policy),
                Setting::Unknown(_) => {}
            }
        }
        self
    }
}

/// See [`UpdatedPayload::added`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddedPayload {
    /// The member.
    pub user_id: String,
    /// What they may do.
    pub role: Role,
}
