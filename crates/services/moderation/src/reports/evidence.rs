//! The copy of a reported message. Later edits and deletions do not touch it. Pure.

use serde::{Deserialize, Serialize};
use wire::change::{Message, Recorded};
use wire::message::Draft;
use wire::{ClientMsgId, UserId};

/// Of each message before the reported one.
const CONTEXT_CHARS: usize = 500;
/// The largest value of a table.
const BYTES_MAX: usize = 128 * 1024;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Evidence {
    message: MessageCopy,
    /// The messages before it, oldest first.
    context: Vec<MessageCopy>,
    #[serde(skip_serializing_if = "Option::is_none")]
    note: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct MessageCopy {
    seq: u64,
    sender: UserId,
    ts_ms: u64,
    /// Empty when no server can read it.
    body: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    reply_to: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    thread: Option<u64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    mentions: Vec<UserId>,
    /// As text: it may be nested deeper than a parser follows.
    #[serde(skip_serializing_if = "Option::is_none")]
    meta_json: Option<String>,
    /// The files themselves are not copied.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    media_ids: Vec<String>,
}

impl Evidence {
    pub(crate) fn new(of: &Message, ts_ms: u64, before: &[Recorded], note: Option<String>) -> Self {
        let context = before.iter().filter_map(|change| {
            let message = change.event.message().filter(|message| !message.is_deleted())?;
            let copy = MessageCopy::new(message, change.ts_ms);
            let body = copy.body.chars().take(CONTEXT_CHARS).collect();
            Some(MessageCopy { body, mentions: Vec::new(), meta_json: None, ..copy })
        });
        let mut this =
            Self { message: MessageCopy::new(of, ts_ms), context: context.collect(), note };
        // JSON writes a control character as six bytes. That must not make a message unreportable.
        if serde_json::to_vec(&this).is_ok_and(|json| json.len() > BYTES_MAX) {
            this.context.clear();
            this.message.mentions.clear();
        }
        this
    }

    /// The message, to be posted again.
    pub(super) fn into_draft(self, client_msg_id: ClientMsgId) -> Draft {
        let MessageCopy { body, reply_to, thread, mentions, meta_json, .. } = self.message;
        Draft { reply_to, thread, mentions, meta: meta_json, ..Draft::text(client_msg_id, body) }
    }
}

impl MessageCopy {
    fn new(message: &Message, ts_ms: u64) -> Self {
        let draft = &message.draft;
        Self {
            seq: message.seq,
            sender: message.sender.clone(),
            ts_ms,
            body: draft.body.text().unwrap_or_default().to_owned(),
            reply_to: draft.reply_to,
            thread: draft.thread,
            mentions: draft.mentions.clone(),
            meta_json: draft.meta.clone(),
            media_ids: draft.attachments.iter().map(|it| it.media_id.to_string()).collect(),
        }
    }
}
