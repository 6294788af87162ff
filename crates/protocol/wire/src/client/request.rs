//! Client-to-server frames.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::content::{MessageContent, Meta};
use super::edit::into_edit;
use super::event::{ReceiptKind, TypingDraft, TypingState};
use super::json::check_unique_fields;
use super::json::truncate_middle;
use super::mls::Base64;
pub use super::presence::{PresenceChoice, PresenceSetPayload, PresenceWatchPayload};
use crate::code::ErrorCode;
use crate::command::{Amendment, Draft};
use crate::ids::{ClientMsgId, ConversationId, UserId};
use crate::limits;
use crate::trace::TraceParent;

/// Maximum nesting depth of a client's JSON. The protocol needs only a few levels; the rest is for
/// `meta`.
pub const DEPTH_MAX: usize = 32;

/// A validated client frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// Echoed as `re` in the response.
    pub id: Option<String>,
    /// The requested operation.
    pub body: RequestBody,
}

/// The operations that a client can request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RequestBody {
    /// `message.send`
    Send {
        /// The conversation.
        conversation: ConversationId,
        /// The message content.
        draft: Draft,
    },
    /// `message.edit`, `message.delete` or `reaction.set`
    Amend {
        /// The conversation.
        conversation: ConversationId,
        /// The idempotency key of this change.
        client_msg_id: ClientMsgId,
        /// The `seq` of the message.
        seq: u64,
        /// The change to apply.
        amendment: Amendment,
    },
    /// `typing.send`
    Typing {
        /// The conversation.
        conversation: ConversationId,
        /// `false` if the user stopped typing.
        active: bool,
        /// Part of a streamed reply.
        draft: Option<TypingDraft>,
        /// The root of the thread in which the user is typing.
        thread: Option<u64>,
    },
    /// `receipt.send`
    Receipt {
        /// The conversation.
        conversation: ConversationId,
        /// The kind of receipt.
        kind: ReceiptKind,
        /// The receipt covers all messages up to and including this `seq`.
        seq: u64,
        /// The `seq` of a root message, if the receipt covers only the replies in its thread.
        thread: Option<u64>,
    },
    /// `presence.set`
    SetPresence(PresenceChoice),
    /// `presence.watch`
    WatchPresence(Vec<UserId>),
    /// `presence.unwatch`
    UnwatchPresence(Vec<UserId>),
    /// `sync`: requests everything after the given positions.
    Sync {
        /// The client's position in each conversation.
        after: BTreeMap<ConversationId, SyncAfter>,
        /// The epoch at each position, where the client knows it.
        epochs: BTreeMap<ConversationId, u64>,
        /// See [`SyncPayload::ended`].
        ended: Vec<ConversationId>,
        /// See [`SyncPayload::era`].
        era: Option<crate::Era>,
    },
    /// `resume`: replaces an earlier session and requests everything after the given positions.
    Resume {
        /// The ticket from that session's `hello`.
        ticket: String,
        /// The client's position in each conversation.
        after: BTreeMap<ConversationId, SyncAfter>,
        /// The epoch at each position, where the client knows it.
        epochs: BTreeMap<ConversationId, u64>,
    },
    /// `token.renew`: extends the session beyond the expiry of its original token.
    RenewToken {
        /// A new identity token for the same user.
        token: String,
    },
    /// `ping`
    Ping,
}

/// A client's position in a conversation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncAfter {
    /// The client has all messages up to this `seq` and receives later messages.
    Seq(u64),
    /// The client has all changes up to this `ver` and receives later changes, including edits and
    /// membership changes.
    Ver(u64),
}

/// An invalid client frame, with the fields to echo in the error response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{code}: {message}")]
pub struct RequestError {
    /// The machine-readable error code.
    pub code: ErrorCode,
    /// A human-readable description.
    pub message: String,
    /// The frame's `id`, if present.
    pub re: Option<String>,
    /// The frame's `conversation_id`, if present.
    pub conversation_id: Option<String>,
    /// The frame's `client_msg_id`, if present.
    pub client_msg_id: Option<String>,
}

/// The envelope of every client frame.
#[derive(Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "ClientEnvelope"))]
#[doc(hidden)] // Public only for schema generation.
pub struct RawEnvelope<'a> {
    /// Echoed as `re` in the response.
    #[serde(borrow, default)]
    #[cfg_attr(feature = "schema", schemars(length(max = limits::REQUEST_ID_CHARS)))]
    id: Option<Cow<'a, str>>,
    /// The frame type, which determines the payload.
    #[serde(borrow, rename = "type")]
    kind: Cow<'a, str>,
    /// The conversation id.
    #[serde(borrow, default)]
    conversation_id: Option<Cow<'a, str>>,
    /// The sender's idempotency key.
    #[serde(borrow, default)]
    client_msg_id: Option<Cow<'a, str>>,
    /// The payload, which depends on `type`.
    #[serde(borrow, default)]
    payload: Option<&'a RawValue>,
    /// The client's span, in the W3C Trace Context format. An invalid value is ignored.
    #[serde(borrow, default)]
    #[cfg_attr(feature = "schema", schemars(with = "Option<String>"))]
    traceparent: Option<&'a RawValue>,
}

/// Payload of `sync`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SyncPayload {
    /// The last `seq` that the client has in each conversation, or 0 for none.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schemars(with = "BTreeMap<String, u64>"))]
    #[cfg_attr(feature = "schema", schemars(extend("maxProperties" = limits::SYNC_CONVERSATIONS)))]
    pub after: BTreeMap<ConversationId, u64>,
    /// The last `ver` that the client has in each conversation that is not in `after`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(feature = "schema", schemars(with = "BTreeMap<String, u64>"))]
    pub after_ver: BTreeMap<ConversationId, u64>,
    /// The `epoch` of the message or change at each position. A position that a failover or a
    /// restore has abandoned gets `sync.reset`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(feature = "schema", schemars(with = "BTreeMap<String, u64>"))]
    pub epochs: BTreeMap<ConversationId, u64>,
    /// The named conversations that the user has left. Instead of `not_a_member`, each gets the
    /// rest of one membership, up to its `conversation.left`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ended: Vec<ConversationId>,
    /// The `restore.era` of the positions. Without it, a ticket or `epochs`, a position that follows a
    /// restore gets `sync.reset` once in each session.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "Option<u8>"))]
    pub era: Option<crate::Era>,
}

/// Payload of `resume`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ResumePayload {
    /// The `resume` ticket from the earlier session's `hello`. Valid once, for 24 hours.
    pub ticket: String,
    /// The last `seq` that the client has in each conversation, or 0 for none.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schemars(with = "BTreeMap<String, u64>"))]
    #[cfg_attr(feature = "schema", schemars(extend("maxProperties" = limits::SYNC_CONVERSATIONS)))]
    pub after: BTreeMap<ConversationId, u64>,
    /// The last `ver` that the client has in each conversation that is not in `after`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(feature = "schema", schemars(with = "BTreeMap<String, u64>"))]
    pub after_ver: BTreeMap<ConversationId, u64>,
    /// The `epoch` of the message or change at each position. A position that a failover or a
    /// restore has abandoned gets `sync.reset`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(feature = "schema", schemars(with = "BTreeMap<String, u64>"))]
    pub epochs: BTreeMap<ConversationId, u64>,
}

/// Payload of `token.renew`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RenewTokenPayload {
    /// A new identity token for the same user.
    pub token: String,
}

/// Payload of `typing.send`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TypingSendPayload {
    /// Whether the user is typing.
    pub state: TypingState,
    /// Part of a streamed reply. Only bots and `app:` send it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub draft: Option<TypingDraft>,
    /// The `seq` of the root message, if the user is typing in its thread.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub thread: Option<u64>,
}

/// Payload of `receipt.send`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReceiptSendPayload {
    /// The kind of receipt.
    pub kind: ReceiptKind,
    /// The receipt covers all messages up to and including this `seq`.
    pub seq: u64,
    /// The `seq` of a root message, if the receipt covers only the replies in its thread.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub thread: Option<u64>,
}

impl SyncPayload {
    pub(super) fn from_positions(
        after: &BTreeMap<ConversationId, SyncAfter>,
        epochs: &BTreeMap<ConversationId, u64>,
    ) -> Self {
        let mut payload = Self { epochs: epochs.clone(), ..Self::default() };
        for (id, after) in after {
            match after {
                SyncAfter::Seq(seq) => payload.after.insert(*id, *seq),
                SyncAfter::Ver(ver) => payload.after_ver.insert(*id, *ver),
            };
        }
        payload
    }

    fn positions(&self) -> Result<BTreeMap<ConversationId, SyncAfter>, (ErrorCode, String)> {
        let count = self.after.len() + self.after_ver.len();
        let by_seq = self.after.iter().map(|(&id, &seq)| (id, SyncAfter::Seq(seq)));
        let by_ver = self.after_ver.iter().map(|(&id, &ver)| (id, SyncAfter::Ver(ver)));
        let after: BTreeMap<_, _> = by_seq.chain(by_ver).collect();
        if after.len() < count {
            let message = "a conversation appears in both after and after_ver";
            return Err((ErrorCode::BadRequest, message.to_owned()));
        }
        if after.len() > limits::SYNC_CONVERSATIONS {
            let message = format!("more than {} conversations", limits::SYNC_CONVERSATIONS);
            return Err((ErrorCode::TooLarge, message));
        }
        Ok(after)
    }
}

/// Payload of `message.edit`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct EditPayload {
    /// The `seq` of the message.
    #[cfg_attr(feature = "schema", schemars(range(min = 1)))]
    pub seq: u64,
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
}

/// Payload of `message.delete`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DeletePayload {
    /// The `seq` of the message.
    #[cfg_attr(feature = "schema", schemars(range(min = 1)))]
    pub seq: u64,
}

/// Payload of `reaction.set`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReactPayload {
    /// The `seq` of the message.
    #[cfg_attr(feature = "schema", schemars(range(min = 1)))]
    pub seq: u64,
    /// The reaction, 1 to 64 bytes of UTF-8.
    #[cfg_attr(feature = "schema", schemars(length(min = 1, max = limits::EMOJI_BYTES)))]
    pub emoji: String,
    /// `true` adds the reaction, `false` removes it.
    pub active: bool,
}

impl Request {
    /// Parses one text frame. The caller must have checked its size against
    /// [`limits::FRAME_BYTES`].
    ///
    /// # Errors
    /// Returns the protocol error to send to the client.
    pub fn parse(text: &str) -> Result<Self, RequestError> {
        Self::parse_traced(text).map(|(request, _)| request)
    }

    /// Like [`Request::parse`], and also returns the frame's `traceparent`.
    ///
    /// # Errors
    /// Returns the protocol error to send to the client.
    pub fn parse_traced(text: &str) -> Result<(Self, Option<TraceParent>), RequestError> {
        let frame_error = |code, message: &str| RequestError {
            code,
            message: message.into(),
            re: None,
            conversation_id: None,
            client_msg_id: None,
        };
        if is_deeper_than(text, DEPTH_MAX) {
            return Err(frame_error(ErrorCode::BadFrame, "nested too deeply"));
        }
        let raw: RawEnvelope<'_> = serde_json::from_str(text).map_err(|_| {
            frame_error(ErrorCode::BadFrame, "expected a JSON object with a type field")
        })?;
        let id = raw.id.as_deref().map(str::to_owned);
        if id.as_ref().is_some_and(|id| id.chars().count() > limits::REQUEST_ID_CHARS) {
            return Err(frame_error(ErrorCode::BadFrame, "id is longer than 64 characters"));
        }
        let unique = check_unique_fields(text.as_bytes());
        let unique = unique.map_err(|error| (ErrorCode::BadFrame, error.to_string()));
        let parent = raw.traceparent.and_then(|it| TraceParent::parse(it.get().trim_matches('"')));
        unique
            .and_then(|()| raw.body())
            .map(|body| (Self { id: id.clone(), body }, parent))
            .map_err(|(code, message)| RequestError {
                code,
                message,
                re: id,
                conversation_id: raw.conversation_id.as_deref().map(truncate_field),
                client_msg_id: raw.client_msg_id.as_deref().map(truncate_field),
            })
    }
}

/// Limits the length of a field that is echoed from an invalid frame.
fn truncate_field(text: &str) -> String {
    text.chars().take(limits::NAME_BYTES).collect()
}

impl RawEnvelope<'_> {
    fn body(&self) -> Result<RequestBody, (ErrorCode, String)> {
        match &*self.kind {
            "message.send" => {
                let (conversation, client_msg_id) = (self.conversation()?, self.client_msg_id()?);
                let draft = self.payload::<MessageContent>()?.into_draft(client_msg_id)?;
                Ok(RequestBody::Send { conversation, draft })
            }
            "message.edit" => {
                let EditPayload { seq, body, mentions, meta, ciphertext } = self.payload()?;
                if body.is_none() && ciphertext.is_none() {
                    // Reports a missing `body` in the same way as for a send.
                    self.payload::<MessageContent>()?;
                }
                let content =
                    MessageContent { ciphertext, ..MessageContent::text(body.unwrap_or_default()) };
                let edit = into_edit(self.client_msg_id()?, content, mentions, meta)?;
                self.amend(seq, Amendment::Edit(edit))
            }
            "message.delete" => {
                let DeletePayload { seq } = self.payload()?;
                self.amend(seq, Amendment::Delete)
            }
            "reaction.set" => {
                let ReactPayload { seq, emoji, active } = self.payload()?;
                self.amend(seq, Amendment::React { emoji: emoji.into(), active })
            }
            "typing.send" => {
                let TypingSendPayload { state, draft, thread } = self.payload()?;
                let active = state == TypingState::Start;
                Ok(RequestBody::Typing {
                    conversation: self.conversation()?,
                    active,
                    draft,
                    thread,
                })
            }
            "receipt.send" => {
                let ReceiptSendPayload { kind, seq, thread } = self.payload()?;
                Ok(RequestBody::Receipt { conversation: self.conversation()?, kind, seq, thread })
            }
            "presence.set" => {
                let PresenceSetPayload { state } = self.payload()?;
                Ok(RequestBody::SetPresence(state))
            }
            "presence.watch" => Ok(RequestBody::WatchPresence(self.user_ids()?)),
            "presence.unwatch" => Ok(RequestBody::UnwatchPresence(self.user_ids()?)),
            "sync" => {
                let payload: SyncPayload = self.payload()?;
                Ok(RequestBody::Sync {
                    after: payload.positions()?,
                    epochs: payload.epochs,
                    ended: payload.ended,
                    era: payload.era,
                })
            }
            "resume" => {
                let ResumePayload { ticket, after, after_ver, epochs } = self.payload()?;
                let payload = SyncPayload { after, after_ver, epochs, ..SyncPayload::default() };
                Ok(RequestBody::Resume {
                    ticket,
                    after: payload.positions()?,
                    epochs: payload.epochs,
                })
            }
            "token.renew" => {
                let RenewTokenPayload { token } = self.payload()?;
                Ok(RequestBody::RenewToken { token })
            }
            "ping" => Ok(RequestBody::Ping),
            _ => Err((ErrorCode::UnknownType, "unknown frame type".into())),
        }
    }

    fn user_ids(&self) -> Result<Vec<UserId>, (ErrorCode, String)> {
        let PresenceWatchPayload { user_ids } = self.payload()?;
        if user_ids.len() > limits::PRESENCE_WATCHES {
            let message = format!("more than {} users", limits::PRESENCE_WATCHES);
            return Err((ErrorCode::TooLarge, message));
        }
        let users = user_ids.iter().map(UserId::new).collect::<Result<_, _>>();
        users.map_err(|error| (ErrorCode::BadFrame, error.to_string()))
    }

    fn amend(&self, seq: u64, amendment: Amendment) -> Result<RequestBody, (ErrorCode, String)> {
        let (conversation, client_msg_id) = (self.conversation()?, self.client_msg_id()?);
        Ok(RequestBody::Amend { conversation, client_msg_id, seq, amendment })
    }

    fn client_msg_id(&self) -> Result<ClientMsgId, (ErrorCode, String)> {
        let text = self
            .client_msg_id
            .as_deref()
            .ok_or((ErrorCode::BadFrame, "client_msg_id is missing".into()))?;
        ClientMsgId::new(text).map_err(|e| (ErrorCode::BadFrame, e.to_string()))
    }

    fn conversation(&self) -> Result<ConversationId, (ErrorCode, String)> {
        let text = self
            .conversation_id
            .as_deref()
            .ok_or((ErrorCode::BadFrame, "conversation_id is missing".into()))?;
        text.parse().map_err(|e: crate::ids::IdError| (ErrorCode::BadFrame, e.to_string()))
    }

    fn payload<T: for<'a> Deserialize<'a>>(&self) -> Result<T, (ErrorCode, String)> {
        let raw = self.payload.ok_or((ErrorCode::BadFrame, "payload is missing".into()))?;
        serde_json::from_str(raw.get())
            .map_err(|e| (ErrorCode::BadFrame, format!("payload: {}", without_position(&e))))
    }
}

/// Formats the error without its line and column, which are relative to the payload and would
/// mislead.
fn without_position(error: &serde_json::Error) -> String {
    let text = error.to_string();
    truncate_middle(text.rfind(" at line ").map_or(text.as_str(), |end| &text[..end]))
}

/// Returns whether brackets outside strings nest deeper than `max`. Runs in one pass without
/// recursion, before the text reaches a parser.
#[must_use]
pub fn is_deeper_than(text: &str, max: usize) -> bool {
    // Most texts have too few brackets, and this count is vectorised.
    if text.bytes().filter(|byte| matches!(byte, b'[' | b'{')).count() <= max {
        return false;
    }
    let (mut depth, mut in_string, mut escaped) = (0usize, false, false);
    for byte in text.bytes() {
        match byte {
            _ if escaped => escaped = false,
            b'\\' if in_string => escaped = true,
            b'"' => in_string = !in_string,
            b'[' | b'{' if !in_string => {
                depth += 1;
                if depth > max {
                    return true;
                }
            }
            b']' | b'}' if !in_string => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    false
}

#[cfg(test)]
mod tests;
