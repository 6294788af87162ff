//! Presence: a user's online state, aggregated over their devices.

use serde::{Deserialize, Serialize};

use crate::change::StreamPosition;
use crate::ids::{TenantId, UserId};
use crate::person::{Profile, ShowPresence};

/// A user id qualified by its tenant.
pub type TenantUser = (TenantId, UserId);

/// The presence of a user or of one device. The order of the variants matters: a user's presence is
/// the maximum over their devices.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Presence {
    /// Disconnected or invisible.
    Offline {
        /// When the user was last online, in Unix milliseconds. 0 if unknown.
        last_seen_ms: u64,
    },
    /// Connected but idle.
    Away,
    /// Connected and active.
    Online,
    /// Connected, with do-not-disturb enabled.
    Dnd,
}

/// The part of a user stream that watchers' edges need: what decides who sees the user's presence,
/// and the profile.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Privacy {
    /// Position of the settings in the user stream. The latest wins, regardless of which edge
    /// reports it.
    pub since: StreamPosition,
    /// Whether the last-seen time is hidden from other users.
    pub hides_last_seen: bool,
    /// Sorted hashes of the users to whom this user always appears offline.
    pub blocked: Vec<u64>,
    /// Who can see the user's presence.
    #[serde(default)]
    pub show_presence: ShowPresence,
    /// See [`PrivateData::conversations`](crate::command::PrivateData::conversations).
    #[serde(default)]
    pub conversations: Vec<u64>,
    /// The user's public profile.
    #[serde(default)]
    pub profile: Profile,
    /// See [`PrivateData::channels`](crate::command::PrivateData::channels).
    #[serde(default)]
    pub channels: Vec<u64>,
}

crate::record!(Privacy);

impl Privacy {
    /// Returns the approximate encoded size, in units of one hash.
    #[must_use]
    pub fn weight(&self) -> usize {
        let Profile { display_name, avatar_media_id, status_text, username, meta, .. } =
            &self.profile;
        let text_bytes = display_name.len()
            + avatar_media_id.len()
            + status_text.len()
            + username.len()
            + meta.len();
        let hashes = self.blocked.len() + self.conversations.len() + self.channels.len();
        hashes + text_bytes / size_of::<u64>()
    }
}

/// The presence state of a session, which carries over when the session is resumed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct DevicePresence {
    /// The state set by the device. `Offline` means invisible.
    pub state: Presence,
    /// The users whose presence the session watches.
    pub watches: Vec<UserId>,
}

crate::record!(DevicePresence);

impl Default for DevicePresence {
    fn default() -> Self {
        Self { state: Presence::Online, watches: Vec::new() }
    }
}

impl Default for Presence {
    fn default() -> Self {
        Self::UNKNOWN
    }
}

impl Presence {
    /// The presence of a user about whom nothing is known.
    pub const UNKNOWN: Self = Self::Offline { last_seen_ms: 0 };

    /// Returns whether the user appears offline.
    #[must_use]
    pub fn is_offline(self) -> bool {
        matches!(self, Self::Offline { .. })
    }

    /// Returns whether a user is known to be at a device in this state. An invisible device cannot
    /// report that it is idle, so it does not count.
    #[must_use]
    pub fn is_attended(self) -> bool {
        matches!(self, Self::Online | Self::Dnd)
    }

    /// Returns the last-seen time if the user is offline and the time is known.
    #[must_use]
    pub fn last_seen_ms(self) -> Option<u64> {
        match self {
            Self::Offline { last_seen_ms } if last_seen_ms > 0 => Some(last_seen_ms),
            _ => None,
        }
    }
}
