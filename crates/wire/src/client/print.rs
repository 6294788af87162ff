//! Serialization of client frames.

use serde::Serialize;

use crate::ids::{ClientMsgId, ConversationId};

/// An outgoing client frame.
#[derive(Serialize)]
pub(super) struct Out<'a, P> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) id: Option<&'a str>,
    pub(super) r#type: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) conversation_id: Option<ConversationId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) client_msg_id: Option<&'a ClientMsgId>,
    pub(super) payload: P,
}

/// Serializes a frame that has no conversation.
pub(super) fn bare<P: Serialize>(id: Option<&str>, kind: &'static str, payload: P) -> String {
    print(&Out { id, r#type: kind, conversation_id: None, client_msg_id: None, payload })
}

pub(super) fn print<T: Serialize>(value: &T) -> String {
    serde_json::to_string(value).expect("serializing to memory cannot fail")
}
