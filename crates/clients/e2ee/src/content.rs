//! The plaintext of a message: a random franking key followed by the content as JSON. The
//! HMAC-SHA256 of the content travels unencrypted, so that a recipient can prove to the server what
//! was sent ([message franking](https://eprint.iacr.org/2017/664)).
//!
//! The content repeats everything that gives a message its meaning: the conversation, its place in
//! the sender's order, and the messages that it refers to.

use mls_member::crypto::{hmac, random, verify_hmac};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

use crate::bytes::{Bytes, digest, to_json};

const FRANKING_BYTES: usize = 32;
pub(crate) const ATTACHMENTS_MAX: usize = 10;

/// The reason that a message has no text. Its `Display` is an explanation for the user.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum Undecryptable {
    /// The device was not in the MLS group when the message was sent.
    #[error("it was sent while this device was not in the conversation")]
    NotForDevice,
    /// The device has yet to be approved.
    #[error("this device has not been approved")]
    NotApproved,
    /// A verified contact has sent it under another identity. History has the text once the user
    /// has confirmed or verified that identity.
    #[error("the sender's safety number has changed; confirm it to read this message")]
    Unconfirmed,
    /// Decryption failed.
    #[error("it is damaged, or this device no longer has its key")]
    Damaged,
    /// The message is not encrypted, is not from an approved device of a member, or is out of place.
    #[error("it failed a security check and may be forged")]
    NotAuthentic,
    /// For a host to report that an operation failed. History may have the text later.
    #[error("this device could not load its keys; try again later")]
    KeysUnavailable,
}

impl Undecryptable {
    /// Parses a message's `body_kind`.
    #[must_use]
    pub fn from_kind(kind: &str) -> Option<Self> {
        serde_json::from_str(&to_json(&kind)).ok()
    }

    /// Returns the name to use as a message's `body_kind`.
    #[must_use]
    pub fn kind(self) -> String {
        to_json(&self).replace('"', "")
    }
}

/// Describes an encrypted file to those who may read it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachment {
    /// The id of the upload.
    pub media_id: String,
    /// The AES-256-GCM key.
    pub key: Bytes,
    /// The hash of the uploaded bytes.
    pub sha256: Bytes,
    /// The name of the file.
    #[serde(default)]
    pub name: String,
    /// The media type of the plaintext.
    #[serde(default)]
    pub content_type: String,
    /// The size of the plaintext.
    #[serde(default)]
    pub bytes: u64,
    /// The width of a picture or video, in pixels.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub width: Option<u32>,
    /// The height of a picture or video, in pixels.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub height: Option<u32>,
    /// The length of a recording.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub duration_ms: Option<u64>,
}

/// A message or an edit to encrypt.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Outgoing {
    /// The idempotency key.
    pub client_msg_id: String,
    /// The `seq` of the message to edit. An edit keeps its attachments and references.
    pub edit_of: Option<u64>,
    /// The text, of up to 16 KiB.
    pub body: String,
    /// The mentioned users. In an edit, `None` keeps them.
    pub mentions: Option<Vec<String>>,
    /// Data of the application. In an edit, `None` keeps it and JSON's `null` removes it.
    #[serde(deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub meta: Option<Box<RawValue>>,
    /// Up to ten encrypted files.
    pub attachments: Vec<Attachment>,
    /// The `seq` of the quoted message.
    pub reply_to: Option<u64>,
    /// The `seq` of the thread's root.
    pub thread: Option<u64>,
}

fn present<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Deserialize::deserialize(from).map(Some)
}

/// The encrypted fields of a message.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Content {
    pub(crate) conversation_id: String,
    /// In an edit, the id of the original message.
    pub(crate) client_msg_id: String,
    pub(crate) order: Order,
    pub(crate) body: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) edit_of: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) reply_to: Option<Reference>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) thread: Option<Reference>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) mentions: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) meta: Option<Box<RawValue>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) attachments: Vec<Attachment>,
    /// Whether the message belongs to the sender's backup.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) archive: bool,
}

/// The place of a message among those that its device has encrypted in one MLS epoch.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Order {
    pub(crate) counter: u64,
    /// The latest message that the sender had received.
    #[serde(default)]
    pub(crate) after_seq: u64,
    /// The lower counters that other processes of the device still had in flight.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) concurrent: Vec<u64>,
    /// The [`short_id`]s of the messages that were pipelined behind an earlier ciphertext of this
    /// one. The server could still deliver those first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) before: Vec<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) serial: Option<Serial>,
}

/// Orders the messages of one process across epochs, because a server can present Welcomes in any
/// order. A stored counter would not do, since it goes back when a copy is restored.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Serial {
    /// A random number for each process and conversation.
    pub(crate) stream: u64,
    pub(crate) number: u64,
}

impl Order {
    /// Returns whether the message with `counter` may come after this one.
    pub(crate) fn may_precede(&self, counter: u64) -> bool {
        counter > self.counter || self.concurrent.contains(&counter)
    }
}

/// Refers to another message. The server assigns `seq`, so that alone would prove nothing.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Reference {
    pub(crate) seq: u64,
    /// The result of [`message_id`]. Absent if the sender could not read the message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) id: Option<Bytes>,
}

/// Identifies a message independently of its position.
pub(crate) fn message_id(sender: &str, client_msg_id: &str) -> Bytes {
    digest(format!("{sender}\0{client_msg_id}").as_bytes())
}

/// Returns the first six bytes of [`message_id`], which JSON can carry as a number.
pub(crate) fn short_id(sender: &str, client_msg_id: &str) -> u64 {
    message_id(sender, client_msg_id)[..6].iter().fold(0, |id, byte| id << 8 | u64::from(*byte))
}

/// The `franking` field of a report, which reveals one message to the moderators.
#[derive(Clone, Debug, Serialize)]
pub struct Franking {
    /// The content as it was sent.
    pub plaintext: Bytes,
    /// The franking key.
    pub key: Bytes,
}

/// The application data of an MLS message. A report needs its exact bytes.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Plaintext {
    franking_key: Bytes,
    content: String,
}

impl Plaintext {
    pub(crate) fn new(content: &Content) -> Self {
        Self { franking_key: Bytes(random(FRANKING_BYTES)), content: to_json(content) }
    }

    /// Returns `None` if the authenticated data does not start with the right tag.
    pub(crate) fn verify(data: &[u8], authenticated_data: &[u8]) -> Option<Self> {
        let (key, content) = data.split_at_checked(FRANKING_BYTES)?;
        let is_franked = verify_hmac(key, content, authenticated_data.get(..FRANKING_BYTES)?);
        let content = String::from_utf8(content.to_vec()).ok().filter(|_| is_franked)?;
        Some(Self { franking_key: Bytes(key.to_vec()), content })
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        [&self.franking_key, self.content.as_bytes()].concat()
    }

    pub(crate) fn tag(&self) -> Vec<u8> {
        hmac(&self.franking_key, self.content.as_bytes())
    }

    pub(crate) fn parse(&self) -> Option<Content> {
        let content: Content = serde_json::from_str(&self.content).ok()?;
        (content.attachments.len() <= ATTACHMENTS_MAX).then_some(content)
    }

    pub(crate) fn into_franking(self) -> Franking {
        Franking { plaintext: Bytes(self.content.into_bytes()), key: self.franking_key }
    }
}
