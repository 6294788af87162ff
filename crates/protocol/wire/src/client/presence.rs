//! Client representations of presence.

use serde::{Deserialize, Serialize};

use crate::ids::UserId;
use crate::presence::Presence;

/// A user's presence as seen by others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum PresenceState {
    /// Connected and active.
    Online,
    /// Connected but idle.
    Away,
    /// Connected, with do-not-disturb enabled.
    Dnd,
    /// Disconnected or invisible.
    Offline,
}

/// The presence that a device sets for its user.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum PresenceChoice {
    /// Connected and active.
    Online,
    /// Connected but idle.
    Away,
    /// Connected, with do-not-disturb enabled.
    Dnd,
    /// The device appears to be disconnected.
    Invisible,
}

/// Payload of `presence`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PresencePayload {
    /// The user id.
    pub user_id: String,
    /// The user's presence, aggregated over all devices.
    pub state: PresenceState,
    /// When the user was last online, in Unix milliseconds. Present only for offline users who
    /// share it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_seen_ms: Option<u64>,
}

/// Response to `GET /v1/presence`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PresenceResponse {
    /// The presence of each requested user, in the order of the request.
    pub presence: Vec<PresencePayload>,
}

/// Payload of `presence.set`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PresenceSetPayload {
    /// The presence of this device.
    pub state: PresenceChoice,
}

/// Payload of `presence.watch` and `presence.unwatch`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PresenceWatchPayload {
    /// The users to watch or unwatch.
    #[cfg_attr(feature = "schema", schemars(with = "Vec<UserId>"))]
    #[cfg_attr(feature = "schema", schemars(length(max = crate::limits::PRESENCE_WATCHES)))]
    pub user_ids: Vec<String>,
}

impl PresenceWatchPayload {
    pub(super) fn from_users(users: &[UserId]) -> Self {
        Self { user_ids: users.iter().map(ToString::to_string).collect() }
    }
}

impl PresencePayload {
    /// Builds the payload that other users receive.
    #[must_use]
    pub fn new(user: &UserId, presence: Presence) -> Self {
        let state = match presence {
            Presence::Online => PresenceState::Online,
            Presence::Away => PresenceState::Away,
            Presence::Dnd => PresenceState::Dnd,
            Presence::Offline { .. } => PresenceState::Offline,
        };
        Self { user_id: user.to_string(), state, last_seen_ms: presence.last_seen_ms() }
    }
}

impl From<PresenceChoice> for Presence {
    fn from(choice: PresenceChoice) -> Self {
        match choice {
            PresenceChoice::Online => Self::Online,
            PresenceChoice::Away => Self::Away,
            PresenceChoice::Dnd => Self::Dnd,
            PresenceChoice::Invisible => Self::UNKNOWN,
        }
    }
}
