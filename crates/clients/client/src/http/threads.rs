//! Followed threads and mentions. The `cursor` of a list is the `next` of its previous page.

use ::http::Method;
use wire::ConversationId;
use wire::client::event::ReceiptKind;
use wire::client::read_state::PostReceipt;
use wire::client::thread::{
    ConversationThreadsResponse, MentionsResponse, ThreadPayload, ThreadsResponse,
};

use super::{Http, HttpError, json_body};

impl Http {
    /// Fetches a page of the threads that the user follows, newest activity first.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn followed_threads(
        &self,
        cursor: Option<&str>,
    ) -> Result<ThreadsResponse, HttpError> {
        self.get(&page("/v1/threads", cursor)).await
    }

    /// Fetches a page of the messages that mention the user, newest first.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn mentions(&self, cursor: Option<&str>) -> Result<MentionsResponse, HttpError> {
        self.get(&page("/v1/mentions", cursor)).await
    }

    /// Fetches a page of a conversation's threads, newest root first.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn threads(
        &self,
        conversation: ConversationId,
        cursor: Option<&str>,
    ) -> Result<ConversationThreadsResponse, HttpError> {
        self.get(&page(&format!("/v1/conversations/{conversation}/threads"), cursor)).await
    }

    /// Fetches whether the user follows the thread of message `root`, and their read cursor.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn thread_state(
        &self,
        conversation: ConversationId,
        root: u64,
    ) -> Result<ThreadPayload, HttpError> {
        self.get(&format!("/v1/conversations/{conversation}/threads/{root}")).await
    }

    /// Follows the thread of message `root`, or unfollows it if `following` is false.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn follow_thread(
        &self,
        conversation: ConversationId,
        root: u64,
        following: bool,
    ) -> Result<(), HttpError> {
        let path = format!("/v1/conversations/{conversation}/threads/{root}/follow");
        let method = if following { Method::PUT } else { Method::DELETE };
        self.request_raw(method, &path, None).await.map(drop)
    }

    /// Marks the replies to message `root` as read, up to `seq`.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn read_thread(
        &self,
        conversation: ConversationId,
        root: u64,
        seq: u64,
    ) -> Result<(), HttpError> {
        if conversation.is_encrypted() {
            self.device()?.check_receipt(conversation, seq).await?;
        }
        let path = format!("/v1/conversations/{conversation}/receipts");
        let body = json_body(&PostReceipt { kind: ReceiptKind::Read, seq, thread: Some(root) });
        self.request_raw(Method::POST, &path, Some(body)).await.map(drop)
    }
}

fn page(path: &str, cursor: Option<&str>) -> String {
    cursor.map_or_else(|| path.to_owned(), |cursor| format!("{path}?cursor={cursor}"))
}
