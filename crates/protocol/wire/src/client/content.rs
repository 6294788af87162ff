//! The sender-supplied part of a message as JSON. It is the payload of `message.send` and is
//! flattened into every other type that contains a message.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::base64::Base64;
use crate::code::ErrorCode;
use crate::command::Draft;
use crate::ids::{ClientMsgId, UserId};
use crate::limits;
use crate::message::{Attachment, Body};

/// The sender-supplied content of a message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MessageContent {
    /// The text, up to 16384 bytes of UTF-8. May be empty only if the message has attachments, a
    /// `ciphertext` or a `body_kind`, or was deleted. A request may omit it if it has a `ciphertext`.
    #[cfg_attr(feature = "schema", schemars(length(max = limits::BODY_BYTES)))]
    #[serde(default)]
    pub body: String,
    /// The `seq` of the message that this one replies to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(range(min = 1)))]
    pub reply_to: Option<u64>,
    /// The `seq` of the thread's root message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(range(min = 1)))]
    pub thread: Option<u64>,
    /// Ids of the mentioned users. The reserved id `all:` mentions every member.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "schema", schemars(with = "Vec<crate::UserId>"))]
    #[cfg_attr(feature = "schema", schemars(length(max = limits::MENTIONS)))]
    pub mentions: Vec<String>,
    /// Arbitrary JSON from the sender, up to 4096 bytes. Preserved byte for byte.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub meta: Option<Meta>,
    /// Attached files. In a send, each must be ready and readable by the sender.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "schema", schemars(length(max = limits::ATTACHMENTS)))]
    pub attachments: Vec<AttachmentPayload>,
    /// In an encrypted conversation, the MLS application message that replaces `body`, up to 32768
    /// bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ciphertext: Option<Base64>,
}

impl<'de> Deserialize<'de> for MessageContent {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(rename = "MessageContent", expecting = "struct MessageContent")]
        struct Fields {
            body: Option<String>,
            reply_to: Option<u64>,
            thread: Option<u64>,
            #[serde(default)]
            mentions: Vec<String>,
            meta: Option<Meta>,
            #[serde(default)]
            attachments: Vec<AttachmentPayload>,
            ciphertext: Option<Base64>,
        }
        let it = Fields::deserialize(from)?;
        let body = it.body.or_else(|| it.ciphertext.is_some().then(String::new));
        Ok(Self {
            body: body.ok_or_else(|| serde::de::Error::missing_field("body"))?,
            reply_to: it.reply_to,
            thread: it.thread,
            mentions: it.mentions,
            meta: it.meta,
            attachments: it.attachments,
            ciphertext: it.ciphertext,
        })
    }
}

/// A file attached to a message. A send needs only `media_id`. A delivered message also has the
/// name, type and size, but never a URL.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AttachmentPayload {
    /// The file's id. `GET /v1/media/{id}` returns its URL.
    #[cfg_attr(feature = "schema", schemars(length(min = 1, max = limits::MEDIA_ID_CHARS)))]
    pub media_id: String,
    /// The file name given by the uploader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The media type, detected from the content.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    /// The download size in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    /// The displayed width of an image or video in pixels.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub width: Option<u32>,
    /// The displayed height of an image or video in pixels.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub height: Option<u32>,
    /// The duration of audio or video in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duration_ms: Option<u64>,
}

impl AttachmentPayload {
    /// Creates an attachment reference for a send.
    #[must_use]
    pub fn new(media_id: impl Into<String>) -> Self {
        Self { media_id: media_id.into(), ..Self::default() }
    }

    /// Converts a description to a stored attachment. Returns `None` if it is incomplete.
    #[must_use]
    pub fn into_attachment(self) -> Option<Attachment> {
        let Self { media_id, name, content_type, bytes, width, height, duration_ms } = self;
        let (media_id, name, content_type) = (media_id.into(), name?.into(), content_type?.into());
        Some(Attachment { media_id, name, content_type, bytes: bytes?, width, height, duration_ms })
    }

    /// Converts a stored attachment to its client representation.
    #[must_use]
    pub fn from_attachment(attachment: &Attachment) -> Self {
        let Attachment { media_id, name, content_type, bytes, width, height, duration_ms } =
            attachment;
        let is_resolved = !content_type.is_empty();
        Self {
            media_id: media_id.to_string(),
            name: is_resolved.then(|| name.to_string()),
            content_type: is_resolved.then(|| content_type.to_string()),
            bytes: is_resolved.then_some(*bytes),
            width: *width,
            height: *height,
            duration_ms: *duration_ms,
        }
    }
}

/// A JSON value preserved byte for byte, including key order, number formatting and whitespace.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(transparent)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(inline))]
pub struct Meta(Box<RawValue>);

impl Meta {
    /// Returns `None` if the text is not valid JSON.
    #[must_use]
    pub fn new(text: String) -> Option<Self> {
        RawValue::from_string(text).ok().map(Self)
    }

    /// Returns the original JSON text.
    #[must_use]
    pub fn text(&self) -> &str {
        self.0.get()
    }

    /// Returns the JSON value `null`, with which an edit removes the `meta` of a message.
    #[must_use]
    pub fn null() -> Self {
        Self(RawValue::NULL.to_owned())
    }

    /// Deserializes a field that is present, so that `null` differs from an omitted field.
    pub(super) fn present<'de, D: serde::Deserializer<'de>>(
        from: D,
    ) -> Result<Option<Self>, D::Error> {
        Self::deserialize(from).map(Some)
    }
}

impl PartialEq for Meta {
    fn eq(&self, other: &Self) -> bool {
        self.text() == other.text()
    }
}

impl Eq for Meta {}

impl MessageContent {
    /// The JSON field names.
    const FIELDS: [&str; 7] =
        ["body", "reply_to", "thread", "mentions", "meta", "attachments", "ciphertext"];

    /// Creates a text-only message.
    #[must_use]
    pub fn text(body: impl Into<String>) -> Self {
        Self { body: body.into(), ..Self::default() }
    }

    /// Converts a draft to its client representation.
    #[must_use]
    pub fn from_draft(draft: &Draft) -> Self {
        Self {
            body: draft.body.text().unwrap_or_default().to_owned(),
            reply_to: draft.reply_to,
            thread: draft.thread,
            mentions: draft.mentions.iter().map(ToString::to_string).collect(),
            meta: draft.meta.clone().and_then(Meta::new),
            attachments: draft.attachments.iter().map(AttachmentPayload::from_attachment).collect(),
            ciphertext: draft.body.ciphertext().cloned().map(Base64),
        }
    }

    /// Converts to a draft, checking the limits that do not depend on the conversation.
    ///
    /// # Errors
    /// Returns `bad_request` or `too_large` with a human-readable message.
    pub fn into_draft(self, client_msg_id: ClientMsgId) -> Result<Draft, (ErrorCode, String)> {
        if self.body.is_empty() && self.attachments.is_empty() && self.ciphertext.is_none() {
            return Err((ErrorCode::BadRequest, "body is empty".into()));
        }
        self.into_any_draft(client_msg_id)
    }

    /// Also accepts an empty draft. Only the home knows whether an edited message has attachments.
    pub(super) fn into_any_draft(
        self,
        client_msg_id: ClientMsgId,
    ) -> Result<Draft, (ErrorCode, String)> {
        let Self { body, reply_to, thread, mentions, meta, attachments, ciphertext } = self;
        let too_large = |message| Err((ErrorCode::TooLarge, message));
        if let Some(Base64(ciphertext)) = &ciphertext {
            if !body.is_empty() {
                return Err((
                    ErrorCode::BadRequest,
                    "body and ciphertext are mutually exclusive".into(),
                ));
            }
            if ciphertext.len() > limits::CIPHERTEXT_BYTES {
                return too_large(format!("ciphertext exceeds {} bytes", limits::CIPHERTEXT_BYTES));
            }
        }
        if body.len() > limits::BODY_BYTES {
            return too_large(format!("body exceeds {} bytes", limits::BODY_BYTES));
        }
        if mentions.len() > limits::MENTIONS {
            return too_large(format!("more than {} mentions", limits::MENTIONS));
        }
        if meta.as_ref().is_some_and(|meta| meta.text().len() > limits::META_BYTES) {
            return too_large(format!("meta exceeds {} bytes", limits::META_BYTES));
        }
        let mentions = mentions
            .iter()
            .map(UserId::new)
            .collect::<Result<_, _>>()
            .map_err(|e| (ErrorCode::BadRequest, format!("mentions: {e}")))?;
        let meta = meta.map(|meta| meta.text().to_owned());
        let attachments: Vec<_> = attachments
            .into_iter()
            .map(|attachment| Attachment::unresolved(attachment.media_id))
            .collect();
        Attachment::check_all(&attachments)?;
        let mut draft = Draft::text(client_msg_id, body);
        if let Some(Base64(ciphertext)) = ciphertext {
            draft.body = Body::mls(ciphertext);
        }
        Ok(Draft { reply_to, thread, mentions, meta, attachments, ..draft })
    }
}

/// Splits a JSON object into the message content and the remaining fields.
pub(super) fn split(object: &str) -> serde_json::Result<(MessageContent, Fields<'_>)> {
    let content = serde_json::from_str(object)?;
    let mut fields: Fields<'_> = serde_json::from_str(object)?;
    fields.retain(|name, _| !MessageContent::FIELDS.contains(&name.as_str()));
    // Clients may ask for this check, which always applies.
    fields.remove("require_current_epoch");
    Ok((content, fields))
}

pub(super) type Fields<'a> = BTreeMap<String, &'a RawValue>;

/// Formats an error from parsing the remaining fields. For an unknown field, the content fields are
/// added to the list of expected names.
pub(super) fn describe_error(error: &serde_json::Error) -> String {
    let message = error.to_string();
    if !message.starts_with("unknown field") {
        return message;
    }
    format!("{message}, or a message field: `{}`", MessageContent::FIELDS.join("`, `"))
}

/// Implements serde's traits for structs that derive them with `#[serde(remote = "Self")]` and have
/// a flattened `content` field. Deserializing through serde's `flatten` would lose the original
/// text of `meta`.
macro_rules! with_content {
    ($($type:ident),+ $(,)?) => {$(
        impl serde::Serialize for $type {
            fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                // Calls the inherent function generated by `remote`, not the trait method.
                $type::serialize(self, to)
            }
        }
        impl<'de> serde::Deserialize<'de> for $type {
            fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                use serde::de::{Error as _, value::MapDeserializer};
                let object = Box::<serde_json::value::RawValue>::deserialize(from)?;
                let (content, fields) =
                    $crate::client::content::split(object.get()).map_err(D::Error::custom)?;
                let fields = MapDeserializer::new(fields.into_iter());
                let this = $type::deserialize(fields)
                    .map_err(|error| D::Error::custom($crate::client::content::describe_error(&error)))?;
                Ok(Self { content, ..this })
            }
        }
    )+};
}
pub(super) use with_content;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::http::PostMessage;

    #[test]
    fn field_list_matches_the_serialized_fields() {
        let content = MessageContent {
            body: "hi".into(),
            reply_to: Some(1),
            thread: Some(1),
            mentions: vec!["bob".into()],
            meta: Meta::new("1".into()),
            attachments: vec![AttachmentPayload::new("med_1")],
            ciphertext: Some(Base64::default()),
        };
        let printed: serde_json::Map<String, serde_json::Value> =
            serde_json::from_str(&serde_json::to_string(&content).unwrap()).unwrap();
        let mut names = MessageContent::FIELDS;
        names.sort_unstable();
        assert_eq!(printed.keys().collect::<Vec<_>>(), names.each_ref());
    }

    #[test]
    fn flattened_content_round_trips_and_invalid_objects_are_rejected() {
        let meta = r#"{ "z":1180591620717411303424, "a":[1.0, 1e400],"z2" :null}"#;
        let object = format!(
            r#"{{"body":"hi","meta":{meta},"conversation_id":"c","mentions":["bob"],"client_msg_id":"m"}}"#
        );
        let post: PostMessage = serde_json::from_str(&object).unwrap();
        assert_eq!((post.conversation_id.as_str(), post.client_msg_id.as_str()), ("c", "m"));
        assert_eq!(post.content.meta.as_ref().unwrap().text(), meta);
        let printed = serde_json::to_string(&post).unwrap();
        assert!(printed.contains(meta), "{printed}");
        assert_eq!(serde_json::from_str::<PostMessage>(&printed).unwrap(), post);
        for bad in [
            r#"{"body":"hi","client_msg_id":"m"}"#,
            r#"{"body":"hi","client_msg_id":"m","conversation_id":"c","other":1}"#,
            r#"{"body":7,"client_msg_id":"m","conversation_id":"c"}"#,
            r#"{"client_msg_id":"m","conversation_id":"c"}"#,
            "[]",
        ] {
            assert!(serde_json::from_str::<PostMessage>(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn unknown_field_error_lists_all_known_fields() {
        let post = r#"{"text":"hi","body":"hi","client_msg_id":"m","conversation_id":"c"}"#;
        let error = serde_json::from_str::<PostMessage>(post).unwrap_err().to_string();
        for name in ["text", "conversation_id", "client_msg_id", "body", "reply_to", "meta"] {
            assert!(error.contains(&format!("`{name}`")), "{name}: {error}");
        }
    }
}
