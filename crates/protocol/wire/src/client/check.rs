//! The body of the request to a tenant's send check.

use serde::{Deserialize, Serialize};

use super::content::{AttachmentPayload, MessageContent, Meta};
use crate::command::{Actor, Draft};
use crate::ids::{ClientMsgId, ConversationId, DeviceId, UserId};

/// The request that is posted to `check_url` before a message or an edit is committed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CheckRequest {
    /// Always `message.check`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The conversation id.
    pub conversation_id: ConversationId,
    /// The application's id of the group, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external_id: Option<String>,
    /// The message or edit.
    pub payload: CheckPayload,
}

/// A message or an edit that has not been committed. An edit has only the fields that it replaces.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CheckPayload {
    /// The author.
    pub sender: UserId,
    /// The sending device. It is `app:` if the application acts as the sender.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub device_id: Option<DeviceId>,
    /// True if the sender is a bot or an incoming webhook.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub bot: bool,
    /// The name under which an incoming webhook posts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub username: Option<String>,
    /// The sender's idempotency key.
    pub client_msg_id: ClientMsgId,
    /// Only in an edit: the message that is edited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seq: Option<u64>,
    /// The text. It may be empty if there are attachments.
    pub body: String,
    /// The `seq` of the message that this one replies to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reply_to: Option<u64>,
    /// The `seq` of the thread's root message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub thread: Option<u64>,
    /// Ids of the mentioned users.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mentions: Vec<String>,
    /// Arbitrary JSON from the sender.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub meta: Option<Meta>,
    /// The attached files, with their names, types and sizes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub attachments: Vec<AttachmentPayload>,
}

impl CheckPayload {
    /// Describes a new message, or the edit of the message `seq`.
    #[must_use]
    pub fn new(sender: &Actor, draft: &Draft, seq: Option<u64>) -> Self {
        let MessageContent { body, reply_to, thread, mentions, meta, attachments, .. } =
            MessageContent::from_draft(draft);
        let is_hook = sender.user.is_hook();
        Self {
            sender: sender.user.clone(),
            device_id: sender.device.clone().filter(|_| !is_hook),
            bot: sender.user.is_bot(),
            username: sender.device.as_ref().filter(|_| is_hook).map(ToString::to_string),
            client_msg_id: draft.client_msg_id.clone(),
            seq,
            body,
            reply_to,
            thread,
            mentions,
            meta,
            attachments,
        }
    }
}
