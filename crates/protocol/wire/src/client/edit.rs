//! Requests to edit a message. Fields that a request omits keep their values.

use serde::{Deserialize, Serialize};

use super::content::{MessageContent, Meta};
use super::mls::Base64;
use crate::code::ErrorCode;
use crate::command::Edit;
use crate::ids::ClientMsgId;
#[cfg(feature = "schema")]
use crate::limits;

/// Request body of `PATCH /v1/conversations/{id}/messages/{seq}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct EditMessage {
    /// The caller's idempotency key for the edit.
    #[cfg_attr(feature = "schema", schemars(with = "crate::ClientMsgId"))]
    pub client_msg_id: String,
    /// The new text, up to 16384 bytes of UTF-8. It may be empty if the message has attachments.
    /// Required unless there is a `ciphertext`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "String", length(max = limits::BODY_BYTES)))]
    pub body: Option<String>,
    /// The new list of mentioned users. If omitted, the list is unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "Option<Vec<crate::UserId>>"))]
    #[cfg_attr(feature = "schema", schemars(length(max = limits::MENTIONS)))]
    pub mentions: Option<Vec<String>>,
    /// The new `meta`: arbitrary JSON of up to 4096 bytes, or `null` to remove it. If omitted, it is
    /// unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "Meta::present")]
    pub meta: Option<Meta>,
    /// In an encrypted conversation, the MLS application message that replaces `body`, up to 32768
    /// bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ciphertext: Option<Base64>,
    /// Ignored, because the check always applies.
    #[serde(default, skip_serializing)]
    #[cfg_attr(feature = "schema", schemars(skip))]
    pub require_current_epoch: bool,
}

impl EditMessage {
    /// Validates the request and converts it to an edit.
    ///
    /// # Errors
    /// Returns `bad_request` or `too_large` with a human-readable message.
    pub fn into_edit(self) -> Result<Edit, (ErrorCode, String)> {
        let id = ClientMsgId::new(self.client_msg_id);
        let id = id.map_err(|error| (ErrorCode::BadRequest, error.to_string()))?;
        let Self { body, ciphertext, .. } = self;
        if body.is_none() && ciphertext.is_none() {
            return Err((ErrorCode::BadRequest, "body is missing".into()));
        }
        let text = MessageContent::text(body.unwrap_or_default());
        let content = MessageContent { ciphertext, ..text };
        into_edit(id, content, self.mentions, self.meta)
    }
}

/// Validates the fields of an edit. `None` keeps the message's current value.
pub(super) fn into_edit(
    client_msg_id: ClientMsgId,
    content: MessageContent,
    mentions: Option<Vec<String>>,
    meta: Option<Meta>,
) -> Result<Edit, (ErrorCode, String)> {
    let (keeps_mentions, keeps_meta) = (mentions.is_none(), meta.is_none());
    let (mentions, meta) = (mentions.unwrap_or_default(), meta.filter(|it| it.text() != "null"));
    let content = MessageContent { mentions, meta, ..content };
    Ok(Edit { draft: content.into_any_draft(client_msg_id)?, keeps_mentions, keeps_meta })
}
