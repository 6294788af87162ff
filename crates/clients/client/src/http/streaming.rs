//! Streamed replies: drafts while the text is written, and then one message.

use std::pin::pin;
use std::time::Duration;

use ::http::Method;
use futures_util::{Stream, StreamExt as _};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};
use wire::client::MessageContent;
use wire::client::event::{TypingDraft, TypingState};
use wire::client::http::PostMessage;
use wire::client::read_state::PostTyping;
use wire::limits::{BODY_BYTES, TYPING_INTERVAL_MS};
use wire::{ClientMsgId, ConversationId, ErrorCode};

use super::{Http, HttpError, json_body};
use crate::Ack;

const DRAFT_INTERVAL: Duration = Duration::from_millis(100);
/// The whole text is repeated at this interval, for readers who have missed a part.
const REPEAT_INTERVAL: Duration = Duration::from_millis(TYPING_INTERVAL_MS);

impl Http {
    /// Sends one part of a streamed reply. Only bots and `app:` may do so.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn send_draft(
        &self,
        conversation: ConversationId,
        draft: TypingDraft,
    ) -> Result<(), HttpError> {
        let path = format!("/v1/conversations/{conversation}/typing");
        let body = json_body(&PostTyping { state: TypingState::Start, draft: Some(draft) });
        self.request_raw(Method::POST, &path, Some(body)).await.map(drop)
    }

    /// Shows `chunks` to the members as they arrive, and then sends one message: `content`, with the
    /// chunks appended to its body. Chunks may arrive at any rate. A draft cannot name a thread, so
    /// the drafts of a reply in one are empty.
    ///
    /// # Errors
    /// See [`HttpError`]. A draft that is lost does not fail the reply, but one that is refused does.
    ///
    /// # Cancel safety
    /// If the future is dropped before the last chunk, no message is sent and the draft expires.
    pub async fn stream_reply(
        &self,
        conversation: ConversationId,
        client_msg_id: ClientMsgId,
        mut content: MessageContent,
        chunks: impl Stream<Item = impl AsRef<str>>,
    ) -> Result<Ack, HttpError> {
        let text = Mutex::new(std::mem::take(&mut content.body));
        let empty = Mutex::default();
        let shown = if content.thread.is_some() { &empty } else { &text };
        let reply = async {
            tokio::select! {
                biased;
                collected = collect(chunks, &text) => collected?,
                error = self.send_drafts(conversation, &client_msg_id, shown) => return Err(error),
            }
            content.body = std::mem::take(&mut text.lock());
            let message = PostMessage {
                conversation_id: conversation.to_string(),
                client_msg_id: client_msg_id.to_string(),
                content,
            };
            self.post("/v1/messages", &message).await
        };
        let result = reply.await;
        if result.is_err() {
            // If this fails too, the draft expires.
            _ = timeout(REPEAT_INTERVAL, self.send_typing(conversation, false)).await;
        }
        result
    }

    /// Sends the new part of `text` periodically, until a draft is refused.
    async fn send_drafts(
        &self,
        conversation: ConversationId,
        client_msg_id: &ClientMsgId,
        text: &Mutex<String>,
    ) -> HttpError {
        let (mut sent_bytes, mut repeat_at) = (0, Instant::now());
        loop {
            let is_repeat = Instant::now() >= repeat_at;
            if is_repeat {
                (sent_bytes, repeat_at) = (0, Instant::now() + REPEAT_INTERVAL);
            }
            let draft = draft_after(client_msg_id, &text.lock(), sent_bytes);
            sent_bytes += draft.text.len();
            if is_repeat || !draft.text.is_empty() {
                match timeout(REPEAT_INTERVAL, self.send_draft(conversation, draft)).await {
                    Ok(Ok(())) => {}
                    Ok(Err(error @ HttpError::Refused { .. })) => return error,
                    Ok(Err(_)) | Err(_) => repeat_at = Instant::now(),
                }
            }
            sleep(DRAFT_INTERVAL).await;
        }
    }
}

async fn collect(
    chunks: impl Stream<Item = impl AsRef<str>>,
    text: &Mutex<String>,
) -> Result<(), HttpError> {
    let mut chunks = pin!(chunks);
    while let Some(chunk) = chunks.next().await {
        let mut text = text.lock();
        text.push_str(chunk.as_ref());
        if text.len() > BODY_BYTES {
            let detail = format!("body: more than {BODY_BYTES} bytes");
            return Err(HttpError::Refused { code: ErrorCode::TooLarge, detail });
        }
    }
    Ok(())
}

fn draft_after(client_msg_id: &ClientMsgId, text: &str, sent_bytes: usize) -> TypingDraft {
    let (sent, new) = text.split_at(sent_bytes);
    let offset = sent.encode_utf16().count() as u64;
    TypingDraft { client_msg_id: client_msg_id.clone(), offset, text: new.to_owned() }
}
