//! Client representations of messages, edits, deletions and reactions.

use serde::{Deserialize, Serialize};

use super::content::{MessageContent, with_content};
use crate::change::{Change, Message, Reacted, Revised};
use crate::command::{Ack, MessageAnnotations, message_id};
use crate::ids::Durability;
use crate::message::Revision;

/// Payload of `message.ack`, and the HTTP response to a send, edit, deletion or reaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AckPayload {
    /// The id of a newly sent message. It is the same for every retry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message_id: Option<String>,
    /// The `seq` of the message.
    pub seq: u64,
    /// The `ver` of the change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ver: Option<u64>,
    /// The epoch in which the change was committed. Never decreases within a conversation.
    pub epoch: u64,
    /// When the change was ordered, in Unix milliseconds.
    pub ts_ms: u64,
    /// The durability that the change has reached.
    pub durability: Durability,
    /// True if an earlier request with this `client_msg_id` was already committed.
    pub duplicate: bool,
}

impl AckPayload {
    /// Builds the acknowledgement of a send (with `message_id`) or of a change to a message.
    #[must_use]
    pub fn new(ack: &Ack, message_id: Option<String>, durability: Durability) -> Self {
        let Ack { seq, epoch, ts_ms, duplicate, ver } = *ack;
        let ver = Some(ver);
        Self { message_id, seq, ver, epoch: epoch.0, ts_ms, durability, duplicate }
    }
}

/// A message: the payload of `message.new` and an element of history pages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(!remote))]
pub struct MessagePayload {
    /// The message id. It is the same for every retry.
    pub message_id: String,
    /// The `seq` of the message.
    pub seq: u64,
    /// Position of the change in its conversation. Starts at 1 and counts every change, not only
    /// messages.
    pub ver: u64,
    /// The epoch in which the change was committed. Never decreases within a conversation.
    pub epoch: u64,
    /// The user who sent the message.
    pub sender: String,
    /// For a webhook whose id lacks the hash of its creator, the id with that hash.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sender_alias: Option<String>,
    /// True if the sender is a bot or an incoming webhook. Users cannot set this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub bot: bool,
    /// The display name under which a webhook posted the message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub username: Option<String>,
    /// The sending device. Empty if the sender's token had no device, and absent if the sender has
    /// been erased.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub device_id: Option<String>,
    /// When the change was ordered, in Unix milliseconds.
    pub ts_ms: u64,
    /// The message content.
    #[serde(flatten, skip_deserializing)]
    #[cfg_attr(feature = "schema", schemars(!skip_deserializing))]
    pub content: MessageContent,
    /// Present if the text is unavailable: `sealed`, `opaque` or `unknown`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body_kind: Option<String>,
    /// The sender's idempotency key.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub client_msg_id: String,
    /// True if the message was appended again, with a new `seq`, after a lost region returned.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub recovered: bool,
    /// When the message was last edited, in Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub edited_ts_ms: Option<u64>,
    /// True if the message was deleted. It then has no content.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deleted: bool,
    /// The user who deleted the message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deleted_by: Option<String>,
    /// The reactions to the message. Only in history pages.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reactions: Vec<ReactionEntry>,
    /// Number of replies in the message's thread. Only in history pages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub thread_replies: Option<u32>,
    /// The `seq` of the latest reply in the thread. Only in history pages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub thread_last_seq: Option<u64>,
}

with_content!(MessagePayload);

/// The aggregate of one kind of reaction to a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReactionEntry {
    /// The reaction.
    pub emoji: String,
    /// Number of users with this reaction.
    pub count: u32,
    /// Whether the caller is one of them.
    pub me: bool,
}

impl MessagePayload {
    /// Builds the payload from a change.
    #[must_use]
    pub fn new(change: &Change, message: &Message) -> Self {
        let Change { conversation, ver, epoch, ts_ms, .. } = change;
        let Message {
            seq,
            sender,
            device,
            draft,
            recovered,
            revision,
            reply_no: _,
            withheld_from: _,
            unknown: _,
        } = message;
        let device = device.as_ref().filter(|_| !sender.is_hook());
        let device_id = device.map(ToString::to_string).unwrap_or_default();
        let deletion = revision.as_ref().filter(|revision| revision.deleted);
        let edit = revision.as_ref().filter(|revision| !revision.deleted);
        Self {
            message_id: message_id(conversation, message).to_string(),
            seq: *seq,
            ver: *ver,
            epoch: epoch.0,
            sender: sender.to_string(),
            sender_alias: draft.sender_alias.as_ref().map(ToString::to_string),
            bot: sender.is_program(),
            username: message.username().map(str::to_owned),
            device_id: (!sender.is_erased()).then_some(device_id),
            ts_ms: *ts_ms,
            content: MessageContent::from_draft(draft),
            body_kind: draft.body.unreadable_kind().map(str::to_owned),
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

    /// See [`Message::blocked_as`].
    #[must_use]
    pub fn blocked_as(&self) -> &str {
        self.sender_alias.as_deref().unwrap_or(&self.sender)
    }

    /// Adds the reactions and thread counters that history pages include.
    pub fn add_annotations(&mut self, annotations: MessageAnnotations) {
        let MessageAnnotations { reactions, thread_replies, thread_last_seq, .. } = annotations;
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

/// Payload of `message.edited`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(!remote))]
pub struct EditedPayload {
    /// The `seq` of the message.
    pub seq: u64,
    /// Position of the change in its conversation. Starts at 1 and counts every change, not only
    /// messages.
    pub ver: u64,
    /// The epoch in which the change was committed.
    pub epoch: u64,
    /// The user who edited the message.
    pub sender: String,
    /// When the change was made, in Unix milliseconds.
    pub ts_ms: u64,
    /// The new content. Empty if the message has since been deleted.
    #[serde(flatten, skip_deserializing)]
    #[cfg_attr(feature = "schema", schemars(!skip_deserializing))]
    pub content: MessageContent,
    /// Present if the text is unavailable: `sealed`, `opaque` or `unknown`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body_kind: Option<String>,
}

with_content!(EditedPayload);

impl EditedPayload {
    /// Builds the payload from a change.
    #[must_use]
    pub fn new(change: &Change, Revised { message, .. }: &Revised) -> Self {
        Self {
            seq: message.seq,
            ver: change.ver,
            epoch: change.epoch.0,
            sender: message.sender.to_string(),
            ts_ms: change.ts_ms,
            content: MessageContent::from_draft(&message.draft),
            body_kind: message.draft.body.unreadable_kind().map(str::to_owned),
        }
    }
}

/// Payload of `message.deleted`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DeletedPayload {
    /// The `seq` of the message.
    pub seq: u64,
    /// Position of the change in its conversation. Starts at 1 and counts every change, not only
    /// messages.
    pub ver: u64,
    /// The epoch in which the change was committed.
    pub epoch: u64,
    /// The user who deleted the message: its author or an admin.
    pub sender: String,
    /// When the change was made, in Unix milliseconds.
    pub ts_ms: u64,
    /// The remaining pins, if the deleted message was pinned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pins: Option<Vec<u64>>,
    /// The root of the thread, if the deleted message was a reply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub thread: Option<u64>,
}

impl DeletedPayload {
    /// Builds the payload from a change.
    #[must_use]
    pub fn new(change: &Change, revised: &Revised, revision: &Revision) -> Self {
        Self {
            seq: revised.message.seq,
            ver: change.ver,
            epoch: change.epoch.0,
            sender: revision.by.to_string(),
            ts_ms: change.ts_ms,
            pins: revised.pins.clone(),
            thread: revised.message.draft.thread,
        }
    }
}

/// Payload of `reaction`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReactionPayload {
    /// The `seq` of the message.
    pub seq: u64,
    /// Position of the change in its conversation. Starts at 1 and counts every change, not only
    /// messages.
    pub ver: u64,
    /// The epoch in which the change was committed.
    pub epoch: u64,
    /// The user whose reaction changed. With `all`, the user who removed the reactions. In a channel
    /// it is absent, like `removed_by`, unless the recipient is one of those two users.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub sender: String,
    /// When the change was made, in Unix milliseconds.
    pub ts_ms: u64,
    /// The reaction.
    pub emoji: String,
    /// `true` adds the reaction, `false` removes it.
    pub active: bool,
    /// Number of users with this reaction on the message after the change.
    pub count: u32,
    /// The admin or owner who removed the reaction. Absent if users change their own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removed_by: Option<String>,
    /// Whether this reaction was removed for all users. `count` is then 0.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub all: bool,
}

impl ReactionPayload {
    /// Builds the payload from a change.
    #[must_use]
    pub fn new(change: &Change, reacted: &Reacted) -> Self {
        Self {
            seq: reacted.seq,
            ver: change.ver,
            epoch: change.epoch.0,
            sender: reacted.reactor().unwrap_or(&reacted.by).to_string(),
            ts_ms: change.ts_ms,
            emoji: reacted.emoji.to_string(),
            active: reacted.active,
            count: reacted.count,
            removed_by: reacted.removed.as_ref().map(|_| reacted.by.to_string()),
            all: reacted.reactor().is_none(),
        }
    }

    /// Removes the user ids.
    #[must_use]
    pub fn anonymous(self) -> Self {
        Self { sender: String::new(), removed_by: None, ..self }
    }
}
