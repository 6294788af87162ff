//! Serialization of client frames.

use serde::Serialize;

use super::content::{MessageContent, Meta};
use super::event::TypingState;
use super::request::{
    DeletePayload, EditPayload, PresenceSetPayload, PresenceWatchPayload, ReactPayload,
    ReceiptSendPayload, RenewTokenPayload, Request, RequestBody, ResumePayload, SyncPayload,
    TypingSendPayload,
};
use crate::command::{Amendment, Edit};
use crate::ids::{ClientMsgId, ConversationId};

impl Request {
    /// Serializes the frame as the SDK sends it.
    #[must_use]
    pub fn to_json(&self) -> String {
        let id = self.id.as_deref();
        match &self.body {
            RequestBody::Send { conversation, draft } => print(&OutgoingFrame {
                id,
                r#type: "message.send",
                conversation_id: Some(*conversation),
                client_msg_id: Some(&draft.client_msg_id),
                payload: MessageContent::from_draft(draft),
            }),
            RequestBody::Amend { conversation, client_msg_id, seq, amendment } => {
                let (conversation_id, client_msg_id) = (Some(*conversation), Some(client_msg_id));
                let seq = *seq;
                match amendment {
                    Amendment::Edit(edit) => print(&OutgoingFrame {
                        id,
                        r#type: "message.edit",
                        conversation_id,
                        client_msg_id,
                        payload: edit_payload(seq, edit),
                    }),
                    Amendment::Delete => print(&OutgoingFrame {
                        id,
                        r#type: "message.delete",
                        conversation_id,
                        client_msg_id,
                        payload: DeletePayload { seq },
                    }),
                    Amendment::React { emoji, active } => print(&OutgoingFrame {
                        id,
                        r#type: "reaction.set",
                        conversation_id,
                        client_msg_id,
                        payload: ReactPayload { seq, emoji: emoji.to_string(), active: *active },
                    }),
                }
            }
            RequestBody::Typing { conversation, active, draft, thread } => print(&OutgoingFrame {
                id,
                r#type: "typing.send",
                conversation_id: Some(*conversation),
                client_msg_id: None,
                payload: TypingSendPayload {
                    state: TypingState::from_active(*active),
                    draft: draft.clone(),
                    thread: *thread,
                },
            }),
            RequestBody::Receipt { conversation, kind, seq, thread } => print(&OutgoingFrame {
                id,
                r#type: "receipt.send",
                conversation_id: Some(*conversation),
                client_msg_id: None,
                payload: ReceiptSendPayload { kind: *kind, seq: *seq, thread: *thread },
            }),
            RequestBody::SetPresence(state) => {
                session_frame(id, "presence.set", PresenceSetPayload { state: *state })
            }
            RequestBody::WatchPresence(users) => {
                session_frame(id, "presence.watch", PresenceWatchPayload::from_users(users))
            }
            RequestBody::UnwatchPresence(users) => {
                session_frame(id, "presence.unwatch", PresenceWatchPayload::from_users(users))
            }
            RequestBody::Sync { after, epochs, ended, era } => {
                let positions = SyncPayload::from_positions(after, epochs);
                session_frame(
                    id,
                    "sync",
                    SyncPayload { ended: ended.clone(), era: *era, ..positions },
                )
            }
            RequestBody::Resume { ticket, after, epochs } => {
                let SyncPayload { after, after_ver, epochs, .. } =
                    SyncPayload::from_positions(after, epochs);
                let ticket = ticket.clone();
                session_frame(id, "resume", ResumePayload { ticket, after, after_ver, epochs })
            }
            RequestBody::RenewToken { token } => {
                session_frame(id, "token.renew", RenewTokenPayload { token: token.clone() })
            }
            RequestBody::Ping => session_frame(id, "ping", serde_json::Map::new()),
        }
    }
}

/// An outgoing client frame.
#[derive(Serialize)]
struct OutgoingFrame<'a, P> {
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<&'a str>,
    r#type: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    conversation_id: Option<ConversationId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    client_msg_id: Option<&'a ClientMsgId>,
    payload: P,
}

/// Serializes a frame that has no conversation.
fn session_frame<P: Serialize>(id: Option<&str>, kind: &'static str, payload: P) -> String {
    print(&OutgoingFrame { id, r#type: kind, conversation_id: None, client_msg_id: None, payload })
}

fn print<T: Serialize>(value: &T) -> String {
    serde_json::to_string(value).expect("serializing to memory cannot fail")
}

fn edit_payload(seq: u64, edit: &Edit) -> EditPayload {
    let MessageContent { body, mentions, meta, ciphertext, .. } =
        MessageContent::from_draft(&edit.draft);
    let mentions = (!edit.keeps_mentions).then_some(mentions);
    let meta = (!edit.keeps_meta).then(|| meta.unwrap_or_else(Meta::null));
    let body = ciphertext.is_none().then_some(body);
    EditPayload { seq, body, mentions, meta, ciphertext }
}
