//! Drafts and committed messages.

mod attachment;
mod body;

use serde::{Deserialize, Serialize, Serializer};

use crate::codec::UnknownFields;
use crate::ids::{ClientMsgId, ConversationId, DeviceId, MessageId, UserId};

pub use attachment::Attachment;
pub use body::{Body, Opaque, Sealed};

/// A message in the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Message {
    /// Position of the message in its conversation. Starts at 1 and has no gaps.
    pub seq: u64,
    /// The user who sent the message.
    pub sender: UserId,
    /// The sending device, if the token had one. For a webhook, see [`Message::username`].
    pub device: Option<DeviceId>,
    /// The content supplied by the sender.
    pub draft: Draft,
    /// True if the message was appended again, with a new `seq`, after a lost region returned.
    pub recovered: bool,
    /// For a thread reply, its position in the thread, starting at 1.
    #[serde(default)]
    pub reply_no: Option<u32>,
    /// The latest edit, or the deletion.
    #[serde(default)]
    pub revision: Option<Revision>,
    /// For a recovered message, a Bloom filter of the members who must not see it because they
    /// joined after it was first sent.
    #[serde(default)]
    pub withheld_from: Option<Box<[u8]>>,
    /// Fields from a newer node, preserved when the message is recovered.
    #[serde(default)]
    pub unknown: UnknownFields,
}

impl Message {
    /// Returns the display name under which a webhook posted the message. A webhook has no device,
    /// so the name is stored in `device`.
    #[must_use]
    pub fn username(&self) -> Option<&str> {
        self.device.as_ref().filter(|_| self.sender.is_hook()).map(DeviceId::as_str)
    }

    /// Returns the id to compare with a reader's blocks. See [`UserId::acts_for_any`].
    #[must_use]
    pub fn blocked_as(&self) -> &UserId {
        self.draft.sender_alias.as_deref().unwrap_or(&self.sender)
    }

    /// Returns whether the message was deleted.
    #[must_use]
    pub fn is_deleted(&self) -> bool {
        self.revision.as_ref().is_some_and(|revision| revision.deleted)
    }
}

/// An edit or deletion of a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Revision {
    /// The user who edited or deleted the message.
    pub by: UserId,
    /// When the change was made, in Unix milliseconds.
    pub ts_ms: u64,
    /// Whether the message was deleted.
    pub deleted: bool,
    /// Fingerprint of the original draft, used to recognize a retry of the send.
    pub sent_fingerprint: u64,
}

/// A message that has not been assigned a `seq` yet. A field added here appears in every stored and
/// transmitted encoding of a message.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(remote = "Self")]
pub struct Draft {
    /// The sender's idempotency key for the message, remembered for 30 days.
    pub client_msg_id: ClientMsgId,
    /// The content. A text has 1 to 16384 bytes, or may be empty if there are attachments.
    pub body: Body,
    /// The `seq` of the message that this one replies to.
    pub reply_to: Option<u64>,
    /// The `seq` of the thread's root message.
    pub thread: Option<u64>,
    /// Ids of the mentioned users.
    pub mentions: Vec<UserId>,
    /// Arbitrary JSON from the sender, up to 4096 bytes. Preserved byte for byte.
    pub meta: Option<String>,
    /// Attached files. An edit does not change them.
    #[serde(default)]
    pub attachments: Vec<Attachment>,
    /// If the id of the sending webhook lacks the [hash of its creator](UserId::hook_id), that id
    /// with the hash.
    #[serde(default)]
    pub sender_alias: Option<Box<UserId>>,
    /// Fields from a newer edge, preserved when the draft becomes a message.
    #[serde(default)]
    pub unknown: UnknownFields,
}

crate::record!(Message, Revision, Draft);

impl Draft {
    /// Creates a text-only message.
    #[must_use]
    pub fn text(client_msg_id: ClientMsgId, text: impl Into<String>) -> Self {
        Self {
            client_msg_id,
            body: Body::Text(text.into()),
            reply_to: None,
            thread: None,
            mentions: Vec::new(),
            meta: None,
            attachments: Vec::new(),
            sender_alias: None,
            unknown: UnknownFields::default(),
        }
    }

    /// Omits empty trailing fields, so that appending one does not change the fingerprint of a
    /// message that is retried across an upgrade.
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let Self {
            client_msg_id,
            body,
            reply_to,
            thread,
            mentions,
            meta,
            attachments,
            sender_alias,
            unknown,
        } = self;
        let first = (client_msg_id, body, reply_to, thread, mentions, meta);
        if sender_alias.is_some() || !unknown.bytes().is_empty() {
            (first, attachments, sender_alias, unknown).serialize(to)
        } else if attachments.is_empty() {
            first.serialize(to)
        } else {
            (first, attachments).serialize(to)
        }
    }
}

/// Derives the client-visible id of a message.
#[must_use]
pub fn message_id(conversation: &ConversationId, message: &Message) -> MessageId {
    MessageId::derive(conversation, &message.sender, &message.draft.client_msg_id)
}
