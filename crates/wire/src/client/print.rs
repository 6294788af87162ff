//! Serialization of client frames.

use serde::Serialize;

use super::content::MessageContent;
use super::event::TypingState;
use super::request::{
    DeletePayload, EditPayload, PresenceSetPayload, PresenceWatchPayload, ReactPayload,
    ReceiptSendPayload, RenewTokenPayload, Request, RequestBody, ResumePayload, SyncPayload,
    TypingSendPayload,
};
use crate::command::Amendment;
use crate::ids::{ClientMsgId, ConversationId};

impl Request {
    /// Serializes the frame as the SDK sends it.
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

/// An outgoing client frame.
#[derive(Serialize)]
struct Out<'a, P> {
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
fn bare<P: Serialize>(id: Option<&str>, kind: &'static str, payload: P) -> String {
    print(&Out { id, r#type: kind, conversation_id: None, client_msg_id: None, payload })
}

fn print<T: Serialize>(value: &T) -> String {
    serde_json::to_string(value).expect("serializing to memory cannot fail")
}
