//! A message is edited, deleted or pinned, or somebody reacts to it.

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::ids::{ClientMsgId, Epoch, UserId};
use crate::message::Message;

/// See [`Event::Revised`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Revised {
    /// The message from now on, with its [`revision`](Message::revision). Deleted: without content.
    pub message: Message,
    /// The `ver` under which the message was sent.
    pub sent_ver: u64,
    /// The epoch in which it was sent.
    pub sent_epoch: Epoch,
    /// When it was ordered, milliseconds since 1970.
    pub sent_ts_ms: u64,
    /// The name that its author or an admin gave to this change.
    pub client_msg_id: ClientMsgId,
    /// Of the request: a retry has the same.
    pub fingerprint: u64,
    /// It was deleted while it was pinned: the pins that are left.
    #[serde(default)]
    pub pins: Option<Vec<u64>>,
    /// It was deleted: the media ids of the attachments that it lost.
    // Only the last field may be skipped: a new field behind it ends the skipping.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub detached: Vec<SmolStr>,
}

/// See [`Event::Reacted`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Reacted {
    /// The message.
    pub seq: u64,
    /// Who reacts.
    pub by: UserId,
    /// With what.
    pub emoji: SmolStr,
    /// False: the reaction is taken back.
    pub active: bool,
    /// Users who react so to this message, after this change.
    pub count: u32,
    /// The user's own name for this change.
    pub client_msg_id: ClientMsgId,
    /// Of the request: a retry has the same.
    pub fingerprint: u64,
    /// Who sent the message,
    pub author: UserId,
    /// and under which name. A recovered message has another `seq`, and the same name.
    pub sent_as: ClientMsgId,
}

/// See [`Event::Pinned`](super::Event::Pinned).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Pinned {
    /// The message.
    pub seq: u64,
    /// Who pins it.
    pub by: UserId,
    /// False: it is no longer pinned.
    pub pinned: bool,
    /// All pinned messages after this change, the one pinned last at the end.
    pub pins: Vec<u64>,
    /// Who sent the message,
    pub author: UserId,
    /// and under which name. A recovered message has another `seq`, and the same name.
    pub sent_as: ClientMsgId,
}

crate::record!(Revised, Reacted, Pinned);
