//! Who is there (DESIGN 3.5): a user as others see them, over all their devices.

use serde::{Deserialize, Serialize};

use crate::change::Since;
use crate::ids::{TenantId, UserId};

/// A user, named over all tenants.
pub type TenantUser = (TenantId, UserId);

/// Whether a user, or one device of theirs, is there. In this order: of two devices the greater one
/// counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Presence {
    /// They are not, or do not want to be seen.
    Offline {
        /// When they last were, milliseconds since 1970; 0: nobody knows.
        last_seen_ms: u64,
    },
    /// Connected, but elsewhere with their mind.
    Away,
    /// There.
    Online,
    /// There, and not to be disturbed.
    Dnd,
}

/// What a user lets others see of their presence.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Privacy {
    /// Where they have said so in their own stream: the latest counts, whoever tells it.
    pub since: Since,
    /// Nobody sees when they were last there.
    pub hides_last_seen: bool,
    /// Hashes of the users to whom they are never there, sorted.
    pub blocked: Vec<u64>,
}

crate::record!(Privacy);

/// What a device has set in a session. It goes on in the session that resumes this one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct DevicePresence {
    /// Offline: invisible.
    pub state: Presence,
    /// The users that it has asked for.
    pub watches: Vec<UserId>,
}

crate::record!(DevicePresence);

/// Of a device that has set nothing.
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
    /// Of a user of whom nobody has heard.
    pub const UNKNOWN: Self = Self::Offline { last_seen_ms: 0 };

    /// Whether others see them as gone.
    #[must_use]
    pub fn is_offline(self) -> bool {
        matches!(self, Self::Offline { .. })
    }

    /// When they last were there, if they are not and somebody knows.
    #[must_use]
    pub fn last_seen_ms(self) -> Option<u64> {
        match self {
            Self::Offline { last_seen_ms } if last_seen_ms > 0 => Some(last_seen_ms),
            _ => None,
        }
    }
}
