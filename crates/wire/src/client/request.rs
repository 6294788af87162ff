//! Frames from a client.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::content::{MessageContent, with_content};
use super::event::{ReceiptKind, TypingState};
pub use super::presence::{PresenceChoice, PresenceSetPayload, PresenceWatchPayload};
use super::print::{Out, bare, print};
use crate::code::ErrorCode;
use crate::command::{Amendment, Draft};
use crate::ids::{ClientMsgId, ConversationId, UserId};
use crate::limits;

/// Deepest nesting of a frame. Nothing in the protocol needs more than a handful; `meta` gets the
/// rest.
const DEPTH_MAX: usize = 32;

/// What is left at either end of a parser's long words, characters.
const WORDS_PART_CHARS: usize = 100;

/// A frame from a client, checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// Repeated as `re` in whatever answers it.
    pub id: Option<String>,
    /// What it asks.
    pub body: RequestBody,
}

/// What a client may ask.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RequestBody {
    /// `message.send`
    Send {
        /// Where.
        conversation: ConversationId,
        /// What.
        draft: Draft,
    },
    /// `message.edit`, `message.delete` or `reaction.set`
    Amend {
        /// Where.
        conversation: ConversationId,
        /// The user's own name for this change.
        client_msg_id: ClientMsgId,
        /// The message.
        seq: u64,
        /// How.
        amendment: Amendment,
    },
    /// `typing.send`
    Typing {
        /// Where.
        conversation: ConversationId,
        /// False: the user has stopped.
        active: bool,
    },
    /// `receipt.send`
    Receipt {
        /// Where.
        conversation: ConversationId,
        /// What has happened.
        kind: ReceiptKind,
        /// To all up to this message.
        seq: u64,
    },
    /// `presence.set`
    SetPresence(PresenceChoice),
    /// `presence.watch`
    WatchPresence(Vec<UserId>),
    /// `presence.unwatch`
    UnwatchPresence(Vec<UserId>),
    /// `sync`: what came after these places.
    Sync {
        /// What the client has, for each conversation it asks about.
        after: BTreeMap<ConversationId, SyncAfter>,
    },
    /// `resume`: this session takes the place of an earlier one, and is sent what came after these
    /// places.
    Resume {
        /// From the `hello` of that session.
        ticket: String,
        /// As for `sync`.
        after: BTreeMap<ConversationId, SyncAfter>,
    },
    /// `token.renew`: the session is to outlive the token that it came from.
    RenewToken {
        /// An identity token of the same user.
        token: String,
    },
    /// `ping`
    Ping,
}

/// What a client has of a conversation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncAfter {
    /// All messages up to this `seq`: it is brought the later ones.
    Seq(u64),
    /// All changes up to this `ver`: it is brought the later ones, edits and members among them.
    Ver(u64),
}

/// A frame that is not a request, with what of it can be repeated in the answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{code}: {message}")]
pub struct RequestError {
    /// Why not.
    pub code: ErrorCode,
    /// For people.
    pub message: String,
    /// The frame's `id`, where it had one.
    pub re: Option<String>,
    /// The frame's `conversation_id`, where it had one.
    pub conversation_id: Option<String>,
    /// The frame's `client_msg_id`, where it had one.
    pub client_msg_id: Option<String>,
}

#[derive(Deserialize)]
struct RawEnvelope<'a> {
    #[serde(borrow, default)]
    id: Option<Cow<'a, str>>,
    #[serde(borrow, rename = "type")]
    kind: Cow<'a, str>,
    #[serde(borrow, default)]
    conversation_id: Option<Cow<'a, str>>,
    #[serde(borrow, default)]
    client_msg_id: Option<Cow<'a, str>>,
    #[serde(borrow, default)]
    payload: Option<&'a RawValue>,
}

/// The payload of `sync`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SyncPayload {
    /// The last seq the client has, for each conversation it asks about.
    #[serde(default)]
    pub after: BTreeMap<ConversationId, u64>,
    /// The last ver the client has, for each conversation that is not in `after`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub after_ver: BTreeMap<ConversationId, u64>,
}

/// The payload of `resume`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResumePayload {
    /// From the `hello` of the session that is resumed.
    pub ticket: String,
    /// As in `sync`.
    #[serde(default)]
    pub after: BTreeMap<ConversationId, u64>,
    /// As in `sync`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub after_ver: BTreeMap<ConversationId, u64>,
}

/// The payload of `token.renew`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RenewTokenPayload {
    /// A new identity token of the session's user.
    pub token: String,
}

/// The payload of `typing.send`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TypingSendPayload {
    /// Whether the user writes or has stopped.
    pub state: TypingState,
}

/// The payload of `receipt.send`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiptSendPayload {
    /// What has happened.
    pub kind: ReceiptKind,
    /// To all up to this message.
    pub seq: u64,
}

impl SyncPayload {
    fn of(after: &BTreeMap<ConversationId, SyncAfter>) -> Self {
        let mut payload = Self::default();
        for (id, after) in after {
            match after {
                SyncAfter::Seq(seq) => payload.after.insert(*id, *seq),
                SyncAfter::Ver(ver) => payload.after_ver.insert(*id, *ver),
            };
        }
        payload
    }

    fn into_after(self) -> Result<BTreeMap<ConversationId, SyncAfter>, (ErrorCode, String)> {
        let count = self.after.len() + self.after_ver.len();
        let by_seq = self.after.into_iter().map(|(id, seq)| (id, SyncAfter::Seq(seq)));
        let by_ver = self.after_ver.into_iter().map(|(id, ver)| (id, SyncAfter::Ver(ver)));
        let after: BTreeMap<_, _> = by_seq.chain(by_ver).collect();
        if after.len() < count {
            let twice = "a conversation stands in both after and after_ver";
            return Err((ErrorCode::BadRequest, twice.to_owned()));
        }
        if after.len() > limits::SYNC_CONVERSATIONS {
            let message = format!("more than {} conversations", limits::SYNC_CONVERSATIONS);
            return Err((ErrorCode::TooLarge, message));
        }
        Ok(after)
    }
}

/// The payload of `message.edit`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct EditPayload {
    /// The message.
    pub seq: u64,
    /// What it says from now on. `reply_to`, `thread` and `attachments` change nothing.
    #[serde(flatten, skip_deserializing)]
    pub content: MessageContent,
}

with_content!(EditPayload);

/// The payload of `message.delete`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletePayload {
    /// The message.
    pub seq: u64,
}

/// The payload of `reaction.set`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReactPayload {
    /// The message.
    pub seq: u64,
    /// 1..64 bytes of UTF-8.
    pub emoji: String,
    /// False: the reaction is taken back.
    pub active: bool,
}

impl Request {
    /// Parses one text frame. The caller has checked its size against [`limits::FRAME_BYTES`].
    ///
    /// # Errors
    /// With the code of the protocol. Nothing was done.
    pub fn parse(text: &str) -> Result<Self, RequestError> {
        let bare = |code, message: &str| RequestError {
            code,
            message: message.into(),
            re: None,
            conversation_id: None,
            client_msg_id: None,
        };
        if is_deeper_than(text, DEPTH_MAX) {
            return Err(bare(ErrorCode::BadFrame, "nested too deeply"));
        }
        let raw: RawEnvelope<'_> = serde_json::from_str(text)
            .map_err(|_| bare(ErrorCode::BadFrame, "not an envelope: a JSON object with a type"))?;
        let id = raw.id.as_deref().map(str::to_owned);
        if id.as_ref().is_some_and(|id| id.chars().count() > limits::REQUEST_ID_CHARS) {
            return Err(bare(ErrorCode::BadFrame, "id is longer than 64 characters"));
        }
        raw.body().map(|body| Self { id: id.clone(), body }).map_err(|(code, message)| {
            RequestError {
                code,
                message,
                re: id,
                conversation_id: raw.conversation_id.as_deref().map(short),
                client_msg_id: raw.client_msg_id.as_deref().map(short),
            }
        })
    }

    /// Prints the frame, as the SDK sends it.
    #[must_use]
    pub fn to_json(&self) -> String {
        let id = self.id.as_deref();
        match &self.body {
            RequestBody::Send { conversation, draft } => print(&Out {
                id,
                r#type: "message.send",
                conversation_id: Some(*conversation),
                client_msg_id: Some(&draft.client_msg_id),
                payload: MessageContent::of(draft),
            }),
            RequestBody::Amend { conversation, client_msg_id, seq, amendment } => {
                let (conversation_id, client_msg_id) = (Some(*conversation), Some(client_msg_id));
                let seq = *seq;
                match amendment {
                    Amendment::Edit(draft) => print(&Out {
                        id,
                        r#type: "message.edit",
                        conversation_id,
                        client_msg_id,
                        payload: EditPayload { seq, content: MessageContent::of(draft) },
                    }),
                    Amendment::Delete => print(&Out {
                        id,
                        r#type: "message.delete",
                        conversation_id,
                        client_msg_id,
                        payload: DeletePayload { seq },
                    }),
                    Amendment::React { emoji, active } => print(&Out {
                        id,
                        r#type: "reaction.set",
                        conversation_id,
                        client_msg_id,
                        payload: ReactPayload { seq, emoji: emoji.to_string(), active: *active },
                    }),
                }
            }
            RequestBody::Typing { conversation, active } => print(&Out {
                id,
                r#type: "typing.send",
                conversation_id: Some(*conversation),
                client_msg_id: None,
                payload: TypingSendPayload { state: TypingState::of(*active) },
            }),
            RequestBody::Receipt { conversation, kind, seq } => print(&Out {
                id,
                r#type: "receipt.send",
                conversation_id: Some(*conversation),
                client_msg_id: None,
                payload: ReceiptSendPayload { kind: *kind, seq: *seq },
            }),
            RequestBody::SetPresence(state) => {
                bare(id, "presence.set", PresenceSetPayload { state: *state })
            }
            RequestBody::WatchPresence(users) => {
                bare(id, "presence.watch", PresenceWatchPayload::of(users))
            }
            RequestBody::UnwatchPresence(users) => {
                bare(id, "presence.unwatch", PresenceWatchPayload::of(users))
            }
            RequestBody::Sync { after } => bare(id, "sync", SyncPayload::of(after)),
            RequestBody::Resume { ticket, after } => {
                let SyncPayload { after, after_ver } = SyncPayload::of(after);
                let ticket = ticket.clone();
                bare(id, "resume", ResumePayload { ticket, after, after_ver })
            }
            RequestBody::RenewToken { token } => {
                bare(id, "token.renew", RenewTokenPayload { token: token.clone() })
            }
            RequestBody::Ping => bare(id, "ping", serde_json::Map::new()),
        }
    }
}

/// What is repeated of a frame that was not understood is bounded.
fn short(text: &str) -> String {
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
                let EditPayload { seq, content } = self.payload()?;
                let content = MessageContent { attachments: Vec::new(), ..content };
                let draft = content.into_draft(self.client_msg_id()?)?;
                self.amend(seq, Amendment::Edit(draft))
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
                let TypingSendPayload { state } = self.payload()?;
                let active = state == TypingState::Start;
                Ok(RequestBody::Typing { conversation: self.conversation()?, active })
            }
            "receipt.send" => {
                let ReceiptSendPayload { kind, seq } = self.payload()?;
                Ok(RequestBody::Receipt { conversation: self.conversation()?, kind, seq })
            }
            "presence.set" => {
                let PresenceSetPayload { state } = self.payload()?;
                Ok(RequestBody::SetPresence(state))
            }
            "presence.watch" => Ok(RequestBody::WatchPresence(self.watched()?)),
            "presence.unwatch" => Ok(RequestBody::UnwatchPresence(self.watched()?)),
            "sync" => Ok(RequestBody::Sync { after: self.payload::<SyncPayload>()?.into_after()? }),
            "resume" => {
                let ResumePayload { ticket, after, after_ver } = self.payload()?;
                let after = SyncPayload { after, after_ver }.into_after()?;
                Ok(RequestBody::Resume { ticket, after })
            }
            "token.renew" => {
                let RenewTokenPayload { token } = self.payload()?;
                Ok(RequestBody::RenewToken { token })
            }
            "ping" => Ok(RequestBody::Ping),
            _ => Err((
                ErrorCode::UnknownType,
                "this server does not know frames of this type".into(),
            )),
        }
    }

    fn watched(&self) -> Result<Vec<UserId>, (ErrorCode, String)> {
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
            .map_err(|e| (ErrorCode::BadFrame, format!("payload: {}", without_place(&e))))
    }
}

/// serde_json's words, without line and column: those of a payload would mislead.
fn without_place(error: &serde_json::Error) -> String {
    let text = error.to_string();
    shortened(text.rfind(" at line ").map_or(text.as_str(), |end| &text[..end]))
}

/// What a parser says of a text that a client sent. It quotes the text: of a long one begin and end
/// are left, so that the answer is short whatever was sent.
#[must_use]
pub fn shortened(words: &str) -> String {
    let count = words.chars().count();
    if count <= 2 * WORDS_PART_CHARS {
        return words.to_owned();
    }
    let begin = words.chars().take(WORDS_PART_CHARS);
    let end = words.chars().skip(count - WORDS_PART_CHARS);
    begin.chain(['…']).chain(end).collect()
}

/// Whether brackets outside strings nest deeper than `max`. One pass, no recursion, before any
/// parser sees the text.
#[must_use]
pub fn is_deeper_than(text: &str, max: usize) -> bool {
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
