//! Requests for groups, members, invite links and messages.

use serde_json::{Value, json};

use super::{User, random_id, text};
use crate::eventually;
use crate::http::HttpResponse;

impl User {
    /// Creates a group or channel, and returns its id.
    pub async fn create_group(&self, request: Value) -> String {
        text(&self.request_ok("POST", "/v1/groups", request).await["conversation_id"])
    }

    /// Creates a group named `tea`, and returns its id.
    pub async fn group(&self, members: &[&str]) -> String {
        self.create_group(json!({"name": "tea", "members": members})).await
    }

    /// Like [`User::group`], with an explicit `kind`.
    pub async fn create(&self, kind: &str, members: &[&str]) -> String {
        self.create_group(json!({"name": "tea", "kind": kind, "members": members})).await
    }

    pub async fn direct(&self, other: &str) -> String {
        let direct = json!({"kind": "direct", "user_id": other});
        let opened = self.request_ok("POST", "/v1/conversations", direct).await;
        opened["conversation_id"].as_str().unwrap().into()
    }

    /// Waits until the conversation is in the inbox, which is the source of names, settings and
    /// badge counts.
    pub async fn until_joined(&self, conversation: &str) {
        eventually("an entry in the inbox", || async {
            let inbox = self.get("/v1/inbox").await;
            inbox.to_string().contains(conversation).then_some(())
        })
        .await;
    }

    pub async fn change_members(&self, group: &str, change: Value) {
        self.request_ok("POST", &format!("/v1/groups/{group}/members"), change).await;
    }

    pub async fn set_avatar(&self, group: &str, content: &[u8]) -> String {
        let (path, id) = (format!("/v1/groups/{group}"), self.upload(content).await);
        self.request_ok("PATCH", &path, json!({"avatar_media_id": id})).await;
        id
    }

    /// Like [`User::change_members`], but returns the [`User::code`].
    pub async fn try_change_members(&self, group: &str, change: Value) -> String {
        self.code("POST", &format!("/v1/groups/{group}/members"), change).await
    }

    /// Creates an invite link and returns its path.
    pub async fn invite(&self, group: &str) -> String {
        let invite =
            self.request_ok("POST", &format!("/v1/groups/{group}/invites"), Value::Null).await;
        format!("/v1/invites/{}", text(&invite["code"]))
    }

    /// Follows an invite link, and returns the [`User::code`].
    pub async fn join(&self, link: &str) -> String {
        self.code("POST", link, Value::Null).await
    }

    /// Sends a message with these fields under a new `client_msg_id`, and returns its ack.
    pub async fn send_fields(&self, conversation: &str, mut fields: Value) -> Value {
        fields["conversation_id"] = json!(conversation);
        fields["client_msg_id"] = json!(random_id());
        self.request_ok("POST", "/v1/messages", fields).await
    }

    /// Sends a message and returns its seq.
    pub async fn send(&self, conversation: &str, body: &str) -> u64 {
        self.send_fields(conversation, json!({"body": body})).await["seq"].as_u64().unwrap()
    }

    /// Sends a message with mentions and returns its seq.
    pub async fn mention(&self, conversation: &str, body: &str, mentions: &[&str]) -> u64 {
        let ack = self.send_fields(conversation, json!({"body": body, "mentions": mentions})).await;
        ack["seq"].as_u64().unwrap()
    }

    /// Sends a message with attachments and returns its path.
    pub async fn post(&self, conversation: &str, body: &str, files: &[&str]) -> String {
        let files: Vec<_> = files.iter().map(|id| json!({"media_id": id})).collect();
        let ack = self.send_fields(conversation, json!({"body": body, "attachments": files})).await;
        message_path(conversation, ack["seq"].as_u64().unwrap())
    }

    /// Sends a message with this `client_msg_id`. It may be rejected.
    pub async fn send_as(&self, group: &str, id: &str, body: &str) -> HttpResponse {
        let message = json!({"conversation_id": group, "client_msg_id": id, "body": body});
        self.request("POST", "/v1/messages", message).await
    }

    /// Sends a message, and returns the [`User::code`].
    pub async fn try_send(&self, group: &str) -> String {
        let id = random_id();
        let message = json!({"conversation_id": group, "client_msg_id": id, "body": "hi"});
        self.code("POST", "/v1/messages", message).await
    }

    pub async fn edit(&self, conversation: &str, seq: u64, body: &str) {
        self.edit_at(&message_path(conversation, seq), body).await;
    }

    /// Edits the message with this path.
    pub async fn edit_at(&self, path: &str, body: &str) {
        self.request_ok("PATCH", path, json!({"client_msg_id": random_id(), "body": body})).await;
    }

    /// Deletes a message.
    pub async fn unsend(&self, conversation: &str, seq: u64) {
        self.unsend_at(&message_path(conversation, seq)).await;
    }

    /// Deletes the message with this path.
    pub async fn unsend_at(&self, path: &str) {
        self.delete(&format!("{path}?client_msg_id={}", random_id())).await;
    }

    /// Returns the newest page of history, as of version `ver` or later.
    pub async fn history(&self, conversation: &str, ver: u64) -> Vec<Value> {
        let path = format!("/v1/conversations/{conversation}/messages?at_least_ver={ver}");
        self.get(&path).await["messages"].as_array().unwrap().clone()
    }

    pub async fn message(&self, group: &str, seq: u64) -> Value {
        let path = format!("/v1/conversations/{group}/messages?after={}&limit=1", seq - 1);
        self.get(&path).await["messages"][0].clone()
    }

    pub async fn until_deleted(&self, group: &str, seq: u64) -> Value {
        eventually(&format!("the removal of {seq}"), || async {
            Some(self.message(group, seq).await).filter(|message| message["deleted"] == true)
        })
        .await
    }

    /// Sends a receipt and waits until it is committed. Receipts can be lost, so it is sent
    /// repeatedly.
    pub async fn send_receipt(&self, name: &str, conversation: &str, kind: &str, seq: u64) {
        let laptop = tokio::sync::Mutex::new(self.connect().await);
        let path = format!("/v1/conversations/{conversation}/receipts");
        eventually("the receipt", || async {
            let frame = json!({"type": "receipt.send", "conversation_id": conversation,
                               "payload": {"kind": kind, "seq": seq}});
            laptop.lock().await.send(frame).await.unwrap();
            let receipts = self.get(&path).await;
            let member = receipts["members"].as_array()?.iter().find(|it| it["user_id"] == name)?;
            (member[format!("{kind}_seq")] == seq).then_some(())
        })
        .await;
    }
}

fn message_path(conversation: &str, seq: u64) -> String {
    format!("/v1/conversations/{conversation}/messages/{seq}")
}
