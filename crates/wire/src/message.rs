//! Messages, as the log holds them and before they have a place in it.

mod attachment;
mod body;

use serde::{Deserialize, Serialize, Serializer};

use crate::codec::Later;
use crate::ids::{ClientMsgId, ConversationId, DeviceId, MessageId, UserId};

pub use attachment::Attachment;
pub use body::{Body, Opaque, Sealed};

/// A message in the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Message {
    /// Dense number of the message in its conversation, from 1.
    pub seq: u64,
    /// The user who sent it.
    pub sender: UserId,
    /// The device it was sent from, if the token named one. For a hook: [`Message::username`].
    pub device: Option<DeviceId>,
    /// As its sender wrote it.
    pub draft: Draft,
    /// Appended again after the loss and return of a region.
    pub recovered: bool,
    /// In a thread: the number of this reply, from 1.
    #[serde(default)]
    pub reply_no: Option<u32>,
    /// Its last edit, or its deletion.
    #[serde(default)]
    pub revision: Option<Revision>,
    /// Of a newer node. Stays when the message is recovered.
    #[serde(default)]
    pub later: Later,
}

impl Message {
    /// The name under which a hook posted it. A hook has no device, so that field holds the name.
    #[must_use]
    pub fn username(&self) -> Option<&str> {
        self.device.as_ref().filter(|_| self.sender.is_hook()).map(DeviceId::as_str)
    }

    /// It has lost its content.
    #[must_use]
    pub fn is_deleted(&self) -> bool {
        self.revision.as_ref().is_some_and(|revision| revision.deleted)
    }
}

/// What became of a message after it was sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Revision {
    /// The user who edited or deleted it.
    pub by: UserId,
    /// When, milliseconds since 1970.
    pub ts_ms: u64,
    /// It has no content any more.
    pub deleted: bool,
    /// Of the draft as it was sent: by this a retry of the send is recognised.
    pub sent_fingerprint: u64,
}

/// What a sender writes: a message that has no seq yet. A field that is added here is in every
/// stored and sent form.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(remote = "Self")]
pub struct Draft {
    /// The sender's own name for it.
    pub client_msg_id: ClientMsgId,
    /// A text has 1..16384 bytes. With attachments it may be empty.
    pub body: Body,
    /// The seq it replies to.
    pub reply_to: Option<u64>,
    /// The seq that started its thread.
    pub thread: Option<u64>,
    /// Users it mentions.
    pub mentions: Vec<UserId>,
    /// The sender's own JSON, as they wrote it.
    pub meta: Option<String>,
    /// Its files. An edit keeps them.
    #[serde(default)]
    pub attachments: Vec<Attachment>,
    /// Of a newer edge. Stays when the draft becomes a message.
    #[serde(default)]
    pub later: Later,
}

crate::record!(Message, Revision, Draft);

impl Draft {
    /// A text and nothing else.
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
            later: Later::default(),
        }
    }

    /// Leaves out empty fields at the end. An older owner would hash them into the fingerprint, and
    /// a retry across an upgrade would look like another message.
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let Self { client_msg_id, body, reply_to, thread, mentions, meta, attachments, later } =
            self;
        let first = (client_msg_id, body, reply_to, thread, mentions, meta);
        if attachments.is_empty() && later.bytes().is_empty() {
            return first.serialize(to);
        }
        (first, attachments, later).serialize(to)
    }
}

/// Derives what clients call a message.
#[must_use]
pub fn message_id(conversation: &ConversationId, message: &Message) -> MessageId {
    MessageId::derive(conversation, &message.sender, &message.draft.client_msg_id)
}
