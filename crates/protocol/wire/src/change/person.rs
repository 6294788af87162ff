//! User stream events about the user: profile, blocks and per-conversation settings.

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::ids::{ConversationId, Epoch, UserId};
use crate::person::{ConversationSettings, Profile, ProfileChange, UserSettings};

/// A position in the history of a user stream. Later positions compare greater even if `ver`
/// restarted lower after the loss of a region, because the epoch never decreases.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize,
)]
pub struct StreamPosition {
    /// The client-visible epoch of the change.
    pub epoch: Epoch,
    /// The `ver` of the change.
    pub ver: u64,
}

/// See [`UserEvent::ProfileChanged`](super::UserEvent::ProfileChanged).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct ProfileChanged {
    /// The user whose profile changed.
    pub by: UserId,
    /// The new profile.
    pub profile: Profile,
    /// The new settings.
    pub settings: UserSettings,
    /// Position of this change.
    pub since: StreamPosition,
    /// Whether this replaces an earlier profile.
    #[serde(default)]
    pub is_replacement: bool,
    /// Whether the directory must be updated, because the profile or one of its names is new.
    #[serde(default)]
    pub has_new_name: bool,
    /// The fields that this change sets, including those that keep their value.
    #[serde(default)]
    pub requested: ProfileChange,
}

/// See [`Event::Blocked`](super::Event::Blocked).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Blocked {
    /// The blocking user.
    pub by: UserId,
    /// The blocked user.
    pub user: UserId,
    /// `true` blocks the user, `false` unblocks them.
    pub active: bool,
    /// Position of the change in the user stream of `by`.
    pub since: StreamPosition,
}

/// See [`UserEvent::Configured`](super::UserEvent::Configured).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Configured {
    /// The conversation.
    pub conversation: ConversationId,
    /// The new settings.
    pub settings: ConversationSettings,
    /// See [`ProfileChanged::since`].
    pub since: StreamPosition,
}

/// See [`TableEvent::Listed`](super::TableEvent::Listed).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Listed {
    /// The listed user, or a [group key](crate::directory::group_key).
    pub user: UserId,
    /// The current name.
    pub display_name: SmolStr,
    /// The position in the user stream or group at which it had this name.
    pub since: StreamPosition,
    /// The kind of entry.
    #[serde(default)]
    pub kind: ListedKind,
    /// Whether this replaces no earlier name, so that there is nothing to scrub.
    #[serde(default)]
    pub is_first: bool,
    /// See [`Profile::username`].
    #[serde(default)]
    pub username: SmolStr,
}

/// See [`Listed`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ListedKind {
    /// Found by name, username and id.
    #[default]
    User,
    /// Found by name.
    Group,
    /// A tombstone, which keeps a late note from restoring the entry.
    Removed,
}

crate::record!(ProfileChanged, Blocked, Configured, Listed);
