//! Client representations of conversations and their members.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::content::Meta;
use super::mls::Encryption;
use crate::change::{
    Change, Event, HistoryVisibility, JoinPolicy, MembersChanged, PostPolicy, Role, Setting,
};
use crate::ids::{ConversationId, ConversationKind, Durability};

/// A conversation of any kind, as seen by its members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GroupPayload {
    /// The conversation id.
    pub conversation_id: ConversationId,
    /// The kind of conversation.
    pub kind: ConversationKind,
    /// The group name, or null for a direct conversation.
    pub name: Option<String>,
    /// When the group got this name, in Unix milliseconds. Absent if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub named_ms: Option<u64>,
    /// The residency zone in which the conversation is stored.
    pub zone: String,
    /// The conversation's home region.
    pub home_region: String,
    /// Whether the home was chosen by `home_region`, the tenant's `home` or an operator's move. If
    /// not, the conversation may move to the region that serves its senders best.
    #[serde(default)]
    pub home_pinned: bool,
    /// The region that currently serves the conversation.
    pub acting_region: String,
    /// The durability class of its messages.
    pub durability: Durability,
    /// The epoch of the latest change. Never decreases.
    pub epoch: u64,
    /// The `seq` of the latest message, or 0 if there is none.
    pub head_seq: u64,
    /// The messages before this `seq` have expired under the retention policy. Initially 1.
    #[serde(default = "initial_first_seq")]
    pub first_seq: u64,
    /// The total number of members.
    pub member_count: u32,
    /// The number of deactivated members. Only in the response to `GET`, and absent if
    /// there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deactivated_count: Option<u32>,
    /// One page of members.
    pub members: Vec<MemberPayload>,
    /// Pass this as `members_after` to get the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub members_next: Option<String>,
    /// The application's data, exactly as it was written. Absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "Option<crate::schema::Object>"))]
    pub meta: Option<Meta>,
    /// Present if the conversation is end-to-end encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<Encryption>,
    /// The group's settings and pins.
    #[serde(flatten)]
    pub settings: SettingsPayload,
}

pub(super) fn initial_first_seq() -> u64 {
    1
}

/// The group's settings and pins.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SettingsPayload {
    /// The topic, or null if none is set.
    #[serde(default)]
    pub topic: Option<String>,
    /// The media id of the group's avatar, or null if none is set.
    #[serde(default)]
    pub avatar_media_id: Option<String>,
    /// The members who may post in a group.
    #[serde(default)]
    pub post_policy: PostPolicy,
    /// The join policy.
    #[serde(default)]
    pub join_policy: JoinPolicy,
    /// Whether users join the group at their first sign-in.
    #[serde(default)]
    pub auto_join: bool,
    /// Whether members can see the messages from before they joined.
    #[serde(default)]
    pub history_visibility: HistoryVisibility,
    /// The application's own id for the group. Absent if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external_id: Option<String>,
    /// Whether only `app:` can change the conversation.
    #[serde(default)]
    pub frozen: bool,
    /// The `seq` of each pinned message, in the order in which they were pinned.
    #[serde(default)]
    pub pins: Vec<u64>,
}

impl SettingsPayload {
    /// Builds the payload from the given settings, using defaults for the rest.
    #[must_use]
    pub fn new(settings: &[Setting], pins: &[u64]) -> Self {
        let mut payload = Self { pins: pins.to_vec(), ..Self::default() };
        let non_empty = |text: &SmolStr| (!text.is_empty()).then(|| text.to_string());
        for setting in settings {
            match setting {
                Setting::Topic(topic) => payload.topic = non_empty(topic),
                Setting::AvatarMediaId(id) => payload.avatar_media_id = non_empty(id),
                Setting::PostPolicy(policy) => payload.post_policy = *policy,
                Setting::JoinPolicy(policy) => payload.join_policy = *policy,
                Setting::AutoJoin(is_on) => payload.auto_join = *is_on,
                Setting::HistoryVisibility(visibility) => payload.history_visibility = *visibility,
                Setting::ExternalId { text, .. } => payload.external_id = non_empty(text),
                Setting::Frozen(is_on) => payload.frozen = *is_on,
                // These are fields of the enclosing payload. A flattened `meta` would lose its text.
                Setting::Name(_) | Setting::Meta(_) => {}
                Setting::HomePin { .. } | Setting::Unknown(_) => {}
            }
        }
        payload
    }
}

impl Meta {
    /// Returns the `meta` among a group's settings, if any.
    #[must_use]
    pub fn of_group(settings: &[Setting]) -> Option<Self> {
        settings.iter().find_map(|setting| {
            let Setting::Meta(text) = setting else { return None };
            Self::new(text.to_string())
        })
    }
}

/// A member of a conversation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MemberPayload {
    /// The user id.
    pub user_id: String,
    /// The member's role.
    pub role: Role,
    /// The first `seq` that can count as unread for the member.
    pub joined_seq: u64,
}

/// Payload of `conversation.joined`: the conversation and the user's membership in it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct JoinedPayload {
    /// The conversation id.
    pub conversation_id: ConversationId,
    /// The kind of conversation.
    pub kind: ConversationKind,
    /// The group name, or null for a direct conversation.
    pub name: Option<String>,
    /// The residency zone in which the conversation is stored.
    pub zone: String,
    /// The conversation's home region.
    pub home_region: String,
    /// The region that currently serves the conversation.
    pub acting_region: String,
    /// The durability class of its messages.
    pub durability: Durability,
    /// The epoch in which the change was committed.
    pub epoch: u64,
    /// Position of the change in its conversation. Starts at 1 and counts every change, not only
    /// messages.
    pub ver: u64,
    /// The `seq` of the latest message, or 0 if there is none.
    pub head_seq: u64,
    /// The total number of members.
    pub member_count: u32,
    /// The user's role.
    pub role: Role,
    /// The first `seq` that can count as unread for the member.
    pub joined_seq: u64,
    /// The application's data, exactly as it was written. Absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "Option<crate::schema::Object>"))]
    pub meta: Option<Meta>,
    /// Present if the conversation is end-to-end encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<Encryption>,
    /// The group's settings and pins.
    #[serde(flatten)]
    pub settings: SettingsPayload,
}

/// Payload of `conversation.left`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LeftPayload {
    /// Position of the change in its conversation. Starts at 1 and counts every change, not only
    /// messages.
    pub ver: u64,
    /// The epoch in which the change was committed.
    pub epoch: u64,
    /// The user who removed the member, which may be the member themselves.
    pub by: String,
}

/// Payload of `conversation.updated`. Absent fields are unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct UpdatedPayload {
    /// Position of the change in its conversation. Starts at 1 and counts every change, not only
    /// messages.
    pub ver: u64,
    /// The epoch in which the change was committed.
    pub epoch: u64,
    /// The user who made the change. Absent if an operator moved the conversation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// Added members.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub added: Vec<AddedPayload>,
    /// Removed members.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removed: Vec<String>,
    /// Existing members whose role changed, with the new role.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub roles: BTreeMap<String, Role>,
    /// Number of members after the change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member_count: Option<u32>,
    /// The new home region.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub home_region: Option<String>,
    /// The region that currently serves the conversation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub acting_region: Option<String>,
    /// The new group name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The new topic. Empty if it was cleared.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// The media id of the new avatar. Empty if it was cleared.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub avatar_media_id: Option<String>,
    /// The new post policy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub post_policy: Option<PostPolicy>,
    /// The new join policy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub join_policy: Option<JoinPolicy>,
    /// Whether users now join the group at their first sign-in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auto_join: Option<bool>,
    /// The new history visibility.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history_visibility: Option<HistoryVisibility>,
    /// The application's own id for the group. Only the change after its creation has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external_id: Option<String>,
    /// The application's new data, which replaces all earlier data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "Option<crate::schema::Object>"))]
    pub meta: Option<Meta>,
    /// Whether only `app:` can now change the conversation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub frozen: Option<bool>,
    /// The new list of pinned messages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pins: Option<Vec<u64>>,
    /// The messages before this `seq` have expired. Discard them with their reactions and pins.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_seq: Option<u64>,
    /// Whether an erased user's id was replaced in earlier messages and changes. Clients should
    /// reload what they have cached of the conversation.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rewritten: bool,
}

impl UpdatedPayload {
    /// Builds the payload for a change to members, settings or pins, or for an expiry. For any
    /// other change only `ver`, `epoch` and `rewritten` are set.
    #[must_use]
    pub fn new(change: &Change) -> Self {
        let base = Self { ver: change.ver, epoch: change.epoch.0, ..Self::default() };
        if let Event::MembersChanged(changed) = &change.event {
            base.with_members(change.conversation.kind, changed)
        } else if let Event::SettingsChanged(changed) = &change.event {
            Self { by: changed.author().map(ToString::to_string), ..base }
                .with_settings(&changed.settings)
        } else if let Event::Pinned(pinned) = &change.event {
            Self { by: Some(pinned.by.to_string()), pins: Some(pinned.pins.clone()), ..base }
        } else if let Event::Expired(expired) = &change.event {
            Self { first_seq: Some(expired.first_seq), pins: expired.pins.clone(), ..base }
        } else {
            Self { rewritten: change.event.rewrites_users(), ..base }
        }
    }

    /// A channel reports only its member count, never user ids.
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

    /// Adds the given changed settings.
    #[must_use]
    pub fn with_settings(mut self, settings: &[Setting]) -> Self {
        for setting in settings {
            match setting {
                Setting::Name(name) => self.name = Some(name.to_string()),
                Setting::Topic(topic) => self.topic = Some(topic.to_string()),
                Setting::AvatarMediaId(id) => self.avatar_media_id = Some(id.to_string()),
                Setting::PostPolicy(policy) => self.post_policy = Some(*policy),
                Setting::JoinPolicy(policy) => self.join_policy = Some(*policy),
                Setting::AutoJoin(is_on) => self.auto_join = Some(*is_on),
                Setting::ExternalId { text, .. } => self.external_id = Some(text.to_string()),
                Setting::Meta(text) => self.meta = Meta::new(text.to_string()),
                Setting::Frozen(is_on) => self.frozen = Some(*is_on),
                Setting::HistoryVisibility(visibility) => {
                    self.history_visibility = Some(*visibility)
                }
                Setting::HomePin { .. } | Setting::Unknown(_) => {}
            }
        }
        self
    }

    /// Merges two updates of the same conversation.
    #[must_use]
    pub fn merged(old: Self, new: Self) -> Self {
        /// The net change to one user's membership.
        enum MemberChange {
            Added(Role),
            Removed,
            RoleChanged(Role),
        }
        let mut users = BTreeMap::new();
        for update in [&old, &new] {
            for AddedPayload { user_id, role } in &update.added {
                users.insert(user_id.clone(), MemberChange::Added(*role));
            }
            users.extend(update.removed.iter().map(|user| (user.clone(), MemberChange::Removed)));
            for (user, role) in &update.roles {
                let is_new = matches!(users.get(user), Some(MemberChange::Added(_)));
                users.insert(
                    user.clone(),
                    if is_new {
                        MemberChange::Added(*role)
                    } else {
                        MemberChange::RoleChanged(*role)
                    },
                );
            }
        }
        let mut update = Self {
            by: new.by.or(old.by),
            member_count: new.member_count.or(old.member_count),
            home_region: new.home_region.or(old.home_region),
            acting_region: new.acting_region.or(old.acting_region),
            name: new.name.or(old.name),
            topic: new.topic.or(old.topic),
            avatar_media_id: new.avatar_media_id.or(old.avatar_media_id),
            post_policy: new.post_policy.or(old.post_policy),
            join_policy: new.join_policy.or(old.join_policy),
            auto_join: new.auto_join.or(old.auto_join),
            history_visibility: new.history_visibility.or(old.history_visibility),
            external_id: new.external_id.or(old.external_id),
            meta: new.meta.or(old.meta),
            frozen: new.frozen.or(old.frozen),
            pins: new.pins.or(old.pins),
            first_seq: new.first_seq.max(old.first_seq),
            rewritten: new.rewritten || old.rewritten,
            ver: new.ver,
            epoch: new.epoch,
            added: Vec::new(),
            removed: Vec::new(),
            roles: BTreeMap::new(),
        };
        for (user_id, change) in users {
            match change {
                MemberChange::Added(role) => update.added.push(AddedPayload { user_id, role }),
                MemberChange::Removed => update.removed.push(user_id),
                MemberChange::RoleChanged(role) => drop(update.roles.insert(user_id, role)),
            }
        }
        update
    }
}

/// A member who was added to a conversation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AddedPayload {
    /// The user id.
    pub user_id: String,
    /// The member's role.
    pub role: Role,
}
