//! Messages and what becomes of them, as clients are told.

use serde::{Deserialize, Serialize};

use super::content::{MessageContent, with_content};
use crate::change::{Change, Message, Reacted, Revised};
use crate::command::{Ack, MessageNotes, message_id};
use crate::ids::Durability;
use crate::message::Revision;

/// `message.ack`, and the answer to a message, an edit, a deletion or a reaction over HTTP.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AckPayload {
    /// To a send: the same for every retry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message_id: Option<String>,
    /// Of the message; dense from 1.
    pub seq: u64,
    /// Of the change; dense from 1. Left out where an older node decided it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ver: Option<u64>,
    /// Never falls.
    pub epoch: u64,
    /// Milliseconds since 1970.
    pub ts_ms: u64,
    /// How durable it is.
    pub durability: Durability,
    /// An earlier send counted.
    pub duplicate: bool,
}

impl AckPayload {
    /// The answer to the send of a message with this id, or to a change of a message.
    #[must_use]
    pub fn new(ack: &Ack, message_id: Option<String>, durability: Durability) -> Self {
        let Ack { seq, epoch, ts_ms, duplicate, ver } = *ack;
        let ver = (ver > 0).then_some(ver);
        Self { message_id, seq, ver, epoch: epoch.0, ts_ms, durability, duplicate }
    }
}

/// `message.new`, and a message of history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct MessagePayload {
    /// The same for every retry.
    pub message_id: String,
    /// Dense number of the message.
    pub seq: u64,
    /// Dense number of the change.
    pub ver: u64,
    /// Never falls.
    pub epoch: u64,
    /// Who.
    pub sender: String,
    /// The sender is a bot or an incoming webhook. No user can forge it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub bot: bool,
    /// The name under which a hook posted it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub username: Option<String>,
    /// From where; empty when the sender's token named no device.
    pub device_id: String,
    /// Milliseconds since 1970.
    pub ts_ms: u64,
    /// What.
    #[serde(flatten, skip_deserializing)]
    pub content: MessageContent,
    /// Why there is no text: `sealed`, `opaque` or `unknown`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body_kind: Option<String>,
    /// The sender's own name for it; empty from edges that told it in history only.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub client_msg_id: String,
    /// Appended again after the loss and return of a region.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub recovered: bool,
    /// When it was last edited, milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub edited_ts_ms: Option<u64>,
    /// It was deleted: `body` is empty.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deleted: bool,
    /// Who deleted it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deleted_by: Option<String>,
    /// In history only.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reactions: Vec<ReactionEntry>,
    /// In history only: replies in the thread that it started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub thread_replies: Option<u32>,
    /// In history only: the last of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub thread_last_seq: Option<u64>,
}

with_content!(MessagePayload);

/// See [`MessagePayload::reactions`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReactionEntry {
    /// Which.
    pub emoji: String,
    /// Users who react so.
    pub count: u32,
    /// The reader is one of them.
    pub me: bool,
}

impl MessagePayload {
    /// The message of a change.
    #[must_use]
    pub fn new(change: &Change, message: &Message) -> Self {
        let Change { conversation, ver, epoch, ts_ms, .. } = change;
        let Message { seq, sender, device, draft, recovered, revision, reply_no: _, later: _ } =
            message;
        let device = device.as_ref().filter(|_| !sender.is_hook());
        let deletion = revision.as_ref().filter(|revision| revision.deleted);
        let edit = revision.as_ref().filter(|revision| !revision.deleted);
        Self {
            message_id: message_id(conversation, message).to_string(),
            seq: *seq,
            ver: *ver,
            epoch: epoch.0,
            sender: sender.to_string(),
            bot: sender.is_bot(),
            username: message.username().map(str::to_owned),
            device_id: device.map(ToString::to_string).unwrap_or_default(),
            ts_ms: *ts_ms,
            content: MessageContent::of(draft),
            body_kind: draft.body.unreadable().map(str::to_owned),
            client_msg_id: draft.client_msg_id.to_string(),
            recovered: *recovered,
            edited_ts_ms: edit.map(|edit| edit.ts_ms),
            deleted: deletion.is_some(),
            deleted_by: deletion.map(|deletion| deletion.by.to_string()),
            reactions: Vec::new(),
            thread_replies: None,
            thread_last_seq: None,
        }
    }

    /// What others added to it, as history shows it.
    pub fn add_notes(&mut self, notes: MessageNotes) {
        let MessageNotes { seq: _, reactions, thread_replies, thread_last_seq } = notes;
        let entry = |reaction: crate::command::Reaction| ReactionEntry {
            emoji: reaction.emoji.to_string(),
            count: reaction.count,
            me: reaction.me,
        };
        self.reactions = reactions.into_iter().map(entry).collect();
        if thread_replies > 0 {
            self.thread_replies = Some(thread_replies);
            self.thread_last_seq = Some(thread_last_seq);
        }
    }
}

/// `message.edited`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct EditedPayload {
    /// Number of the message.
    pub seq: u64,
    /// Dense number of the change.
    pub ver: u64,
    /// Of the change.
    pub epoch: u64,
    /// Who edited it.
    pub sender: String,
    /// When, milliseconds since 1970.
    pub ts_ms: u64,
    /// What it says now. Empty when it was deleted since.
    #[serde(flatten, skip_deserializing)]
    pub content: MessageContent,
    /// As in [`MessagePayload`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body_kind: Option<String>,
}

with_content!(EditedPayload);

impl EditedPayload {
    /// The edit of a change.
    #[must_use]
    pub fn new(change: &Change, Revised { message, .. }: &Revised) -> Self {
        Self {
            seq: message.seq,
            ver: change.ver,
            epoch: change.epoch.0,
            sender: message.sender.to_string(),
            ts_ms: change.ts_ms,
            content: MessageContent::of(&message.draft),
            body_kind: message.draft.body.unreadable().map(str::to_owned),
        }
    }
}

/// `message.deleted`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedPayload {
    /// Number of the message.
    pub seq: u64,
    /// Dense number of the change.
    pub ver: u64,
    /// Of the change.
    pub epoch: u64,
    /// Who deleted it: its author, or an admin.
    pub sender: String,
    /// When, milliseconds since 1970.
    pub ts_ms: u64,
    /// It was pinned: the pins that are left.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pins: Option<Vec<u64>>,
}

impl DeletedPayload {
    /// The deletion of a change.
    #[must_use]
    pub fn new(change: &Change, revised: &Revised, revision: &Revision) -> Self {
        Self {
            seq: revised.message.seq,
            ver: change.ver,
            epoch: change.epoch.0,
            sender: revision.by.to_string(),
            ts_ms: change.ts_ms,
            pins: revised.pins.clone(),
        }
    }
}

/// `reaction`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReactionPayload {
    /// Number of the message.
    pub seq: u64,
    /// Dense number of the change.
    pub ver: u64,
    /// Of the change.
    pub epoch: u64,
    /// Who reacts.
    pub sender: String,
    /// When, milliseconds since 1970.
    pub ts_ms: u64,
    /// With what.
    pub emoji: String,
    /// False: the reaction is taken back.
    pub active: bool,
    /// Users who react so, after it.
    pub count: u32,
}

impl ReactionPayload {
    /// The reaction of a change.
    #[must_use]
    pub fn new(change: &Change, reacted: &Reacted) -> Self {
        Self {
            seq: reacted.seq,
            ver: change.ver,
            epoch: change.epoch.0,
            sender: reacted.by.to_string(),
            ts_ms: change.ts_ms,
            emoji: reacted.emoji.to_string(),
            active: reacted.active,
            count: reacted.count,
        }
    }
}
