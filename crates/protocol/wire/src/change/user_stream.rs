//! User stream events that track which conversations a user belongs to and their activity.

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::StreamPosition;
use crate::ids::ConversationId;

/// See [`UserEvent::Joined`](super::UserEvent::Joined).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Joined {
    /// The conversation.
    pub conversation: ConversationId,
    /// The name of the group, if the conversation is one.
    pub name: Option<SmolStr>,
    /// The first `seq` that can count as unread for the member.
    pub joined_seq: u64,
    /// The `ver` at which the user was added to that conversation.
    pub at_ver: u64,
    /// The position in that conversation of the change that caused the note. Notes are ordered by
    /// it, because a `ver` is reused after the loss of a region.
    pub since: StreamPosition,
}

/// See [`UserEvent::Left`](super::UserEvent::Left).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Left {
    /// The conversation.
    pub conversation: ConversationId,
    /// The `ver` at which the user was removed from that conversation.
    pub at_ver: u64,
    /// See [`Joined::since`].
    pub since: StreamPosition,
}

/// See [`UserEvent::Consented`](super::UserEvent::Consented).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Consented {
    /// The conversation.
    pub conversation: ConversationId,
    /// The position in that conversation of the user's action.
    pub since: StreamPosition,
}

/// See [`UserEvent::Active`](super::UserEvent::Active).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Active {
    /// At most [`ACTIVITIES_PER_NOTE`](crate::limits::ACTIVITIES_PER_NOTE).
    pub conversations: Vec<Activity>,
}

/// The latest message of a conversation, as reported to a user stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Activity {
    /// The conversation.
    pub conversation: ConversationId,
    /// The `seq` of the message.
    pub seq: u64,
    /// When the change was ordered, in Unix milliseconds.
    pub ts_ms: u64,
    /// Further messages up to this time are not reported. If it equals [`Activity::ts_ms`], the
    /// next message is reported.
    pub until_ms: u64,
}

crate::record!(Joined, Left, Consented, Active, Activity);
