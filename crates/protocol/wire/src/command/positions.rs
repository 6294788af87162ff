//! The positions from which a session starts without waiting for the homes of its conversations.

use serde::{Deserialize, Serialize};

use super::answer::PersonView;
use crate::change::Home;
use crate::ids::{ConversationId, Epoch};

/// What a region has stored of a user's stream and conversations. All of it is committed, but it may
/// be out of date, so it grants no access.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Positions {
    /// The `ver` of the user's stream that the other fields reflect.
    pub stream_ver: u64,
    /// The user's conversations, ordered by id.
    pub conversations: Vec<StoredPosition>,
    /// See [`Answer::Leaves`](crate::command::Answer::Leaves).
    pub leaves: Vec<(ConversationId, u64, u64)>,
    /// The user's profile and settings.
    pub person: PersonView,
    /// The last restore of the zone.
    pub restore: crate::Restore,
}

/// A membership, and how far a region has stored its conversation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct StoredPosition {
    /// The conversation.
    pub conversation: ConversationId,
    /// The `ver` of the change that added the user.
    pub at_ver: u64,
    /// The `seq` of the first message after that change.
    pub joined_seq: u64,
    /// The `ver` and epoch of the latest stored change, if there is one.
    pub head: Option<(u64, Epoch)>,
    /// The shard in which the conversation has last arrived, if it has moved.
    pub home: Option<Home>,
}

crate::record!(Positions, StoredPosition);
