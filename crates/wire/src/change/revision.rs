//! Edits, deletions, pins and reactions.

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::StreamPosition;
use crate::ids::{ClientMsgId, Epoch, UserId};
use crate::message::Message;

/// See [`Event::Revised`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Revised {
    /// The updated message with its [`revision`](Message::revision). A deleted message has no
    /// content.
    pub message: Message,
    /// The `ver` of the original send.
    pub sent_ver: u64,
    /// The epoch of the original send.
    pub sent_epoch: Epoch,
    /// When the original send was ordered, in Unix milliseconds.
    pub sent_ts_ms: u64,
    /// The idempotency key of the edit or deletion.
    pub client_msg_id: ClientMsgId,
    /// Hash of the request. A retry has the same fingerprint.
    pub fingerprint: u64,
    /// The remaining pins, if the deleted message was pinned.
    #[serde(default)]
    pub pins: Option<Vec<u64>>,
    /// Media ids of the attachments that a deletion removed.
    #[serde(default)]
    pub detached: Vec<SmolStr>,
    /// If this change was salvaged from a lost region, the position at which it was first
    /// committed.
    #[serde(default)]
    pub recovered_from: Option<StreamPosition>,
}

/// See [`Event::Reacted`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Reacted {
    /// The `seq` of the message.
    pub seq: u64,
    /// The user who reacted.
    pub by: UserId,
    /// The reaction.
    pub emoji: SmolStr,
    /// `true` adds the reaction, `false` removes it.
    pub active: bool,
    /// Number of users with this reaction on the message after the change.
    pub count: u32,
    /// The idempotency key of this change.
    pub client_msg_id: ClientMsgId,
    /// Hash of the request. A retry has the same fingerprint.
    pub fingerprint: u64,
    /// The sender of the message.
    pub author: UserId,
    /// The `client_msg_id` of the message. Unlike `seq`, it is preserved when the message is
    /// recovered.
    pub sent_as: ClientMsgId,
    /// If this change was salvaged from a lost region, the position at which it was first
    /// committed.
    #[serde(default)]
    pub recovered_from: Option<StreamPosition>,
}

/// See [`Event::Pinned`](super::Event::Pinned).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Pinned {
    /// The `seq` of the message.
    pub seq: u64,
    /// The user who pinned or unpinned the message.
    pub by: UserId,
    /// `true` pins the message, `false` unpins it.
    pub pinned: bool,
    /// All pinned messages after this change, in the order in which they were pinned.
    pub pins: Vec<u64>,
    /// The sender of the message.
    pub author: UserId,
    /// The `client_msg_id` of the message. Unlike `seq`, it is preserved when the message is
    /// recovered.
    pub sent_as: ClientMsgId,
    /// If this change was salvaged from a lost region, the position at which it was first
    /// committed.
    #[serde(default)]
    pub recovered_from: Option<StreamPosition>,
}

crate::record!(Revised, Reacted, Pinned);
