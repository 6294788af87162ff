//! Presence frames between an edge and a region's presence hub.
//!
//! The edge assigns each watched user a number that it never reuses on a stream. An update
//! therefore takes four bytes, and a late update cannot be attributed to the wrong user.
//! A hub uses the same frames to watch users at the hubs of other regions, on behalf of its edges.

use super::{UNSUPPORTED, frame};
use crate::codec::{Unknown, kinds};
use crate::presence::{Presence, Privacy, TenantUser};

/// Maximum number of users in one frame.
pub const PRESENCE_USERS_PER_FRAME: usize = 2_000;
/// Once the privacy settings in a frame exceed this [weight](Privacy::weight), no more are added.
pub const PRESENCE_BLOCKS_PER_FRAME: usize = 20_000;

/// A frame to a presence hub.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ToPresenceHub {
    /// Reports users who have gained or lost sessions at the sending edge.
    Update {
        /// The users and their current presence.
        users: Vec<(TenantUser, Presence)>,
        /// If set, users that have not been reported on this stream have no session at the sender.
        is_all: bool,
        /// Changed privacy settings, by index into `users`.
        privacy: Vec<(u32, Privacy)>,
    },
    /// Subscribes to users. The hub sends their current presence and then every change.
    Watch {
        /// The users and the numbers assigned to them.
        users: Vec<(u32, TenantUser)>,
    },
    /// Unsubscribes from users.
    Unwatch {
        /// The numbers assigned to the users.
        users: Vec<u32>,
    },
    /// The hub sent a frame of a kind that this node does not recognize.
    Unsupported {
        /// The unrecognized kind.
        kind: u16,
    },
    /// A frame from a newer node.
    Unknown(Unknown),
}

/// A frame from a presence hub.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FromPresenceHub {
    /// The presence of watched users changed.
    Changed {
        /// The new presence, by assigned number.
        users: Vec<(u32, Presence)>,
        /// Changed privacy settings, by assigned number.
        privacy: Vec<(u32, Privacy)>,
    },
    /// The edge sent a frame of a kind that this node does not recognize.
    Unsupported {
        /// The unrecognized kind.
        kind: u16,
    },
    /// A frame from a newer node.
    Unknown(Unknown),
}

frame!(ToPresenceHub);
frame!(FromPresenceHub);

kinds! {
    ToPresenceHub:
    140 => Update { users, is_all; privacy },
    141 => Watch { users },
    142 => Unwatch { users },
    UNSUPPORTED => Unsupported { kind },
}

kinds! {
    FromPresenceHub:
    143 => Changed { users; privacy },
    UNSUPPORTED => Unsupported { kind },
}
