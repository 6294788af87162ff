//! The plaintext of a message: a random franking key followed by the content as JSON. The
//! HMAC-SHA256 of the content travels unencrypted, so that a recipient can prove to the server what
//! was sent ([message franking](https://eprint.iacr.org/2017/664)).

use ring::{digest, hmac};
use serde::{Deserialize, Serialize};
use wire::client::Meta;
use wire::client::mls::Base64;

use super::keys::Descriptor;
use super::random;

const FRANKING_KEY_BYTES: usize = 32;

/// The reason that a message has no text. Its name is the message's `body_kind`, and its `Display`
/// is an explanation for the user.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum Undecryptable {
    /// The device was not in the MLS group when the message was sent.
    #[error("it was sent while this device was not in the conversation")]
    NotForDevice,
    /// Decryption failed.
    #[error("it is damaged, or this device no longer has its key")]
    Damaged,
    /// The message is not encrypted, or its sender, id or franking tag does not match.
    #[error("it failed a security check and may be forged")]
    NotAuthentic,
    /// The device could not read its keys or the conversation's changes. History may have the text.
    #[error("this device could not load its keys; try again later")]
    KeysUnavailable,
}

impl Undecryptable {
    /// Parses a message's `body_kind`.
    #[must_use]
    pub fn from_kind(kind: &str) -> Option<Self> {
        let all = [Self::NotForDevice, Self::Damaged, Self::NotAuthentic, Self::KeysUnavailable];
        all.into_iter().find(|reason| reason.kind() == kind)
    }

    pub(super) fn kind(self) -> &'static str {
        match self {
            Self::NotForDevice => "not_for_device",
            Self::Damaged => "damaged",
            Self::NotAuthentic => "not_authentic",
            Self::KeysUnavailable => "keys_unavailable",
        }
    }
}

/// The encrypted fields of a message.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Content {
    #[serde(default)]
    pub(super) body: String,
    pub(super) client_msg_id: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) edit_of: Option<u64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) mentions: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) meta: Option<Meta>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) attachments: Vec<Descriptor>,
    /// Whether the attachment is an archive of the sender's history.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) archive: bool,
}

impl Content {
    pub(super) fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("plain data in memory always serializes")
    }
}

/// The application data of an MLS message. A report needs its exact bytes.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Plaintext {
    pub(super) franking_key: Base64,
    pub(super) content: Base64,
}

impl Plaintext {
    pub(super) fn new(content: &Content) -> Self {
        let franking_key = Base64(random::<FRANKING_KEY_BYTES>().to_vec().into());
        Self { franking_key, content: Base64(content.to_json().into()) }
    }

    /// Returns `None` if the tag does not match.
    pub(super) fn verify(data: &[u8], tag: &[u8]) -> Option<Self> {
        let (key, content) = data.split_at_checked(FRANKING_KEY_BYTES)?;
        hmac::verify(&hmac::Key::new(hmac::HMAC_SHA256, key), content, tag).ok()?;
        Some(Self {
            franking_key: Base64(key.to_vec().into()),
            content: Base64(content.to_vec().into()),
        })
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        [&self.franking_key.0[..], &self.content.0[..]].concat()
    }

    pub(super) fn tag(&self) -> Vec<u8> {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.franking_key.0);
        hmac::sign(&key, &self.content.0).as_ref().to_vec()
    }

    pub(super) fn parse(&self) -> Option<Content> {
        serde_json::from_slice(&self.content.0).ok()
    }
}

pub(super) fn sha256(bytes: &[u8]) -> Base64 {
    Base64(digest::digest(&digest::SHA256, bytes).as_ref().to_vec().into())
}
