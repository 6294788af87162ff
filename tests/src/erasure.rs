//! The erasure scenario, which runs against a local mesh or a deployment: one user leaves a marker
//! in every kind of personal data, and is then erased.

use serde_json::{Value, json};

use crate::media;
use crate::socket::Socket;
use crate::user::{User, text};
use crate::{HANG_TIMEOUT, eventually, eventually_within, http};

/// The id of the user who is erased.
pub const USER: &str = "zq-user-41f7";
/// The device that the user's token must name.
pub const DEVICE: &str = "zq-device-90be";
/// The id of the user who shares the conversations. Their token needs the role `tenant_admin`.
pub const ADMIN: &str = "keeper";
/// The text of the other user's messages, which must stay.
pub const CONTROL: &str = "zqcontrol5d20";
/// The text of the user's messages.
pub const TEXT: &str = "zqtext77aa";
const EDITED_TEXT: &str = "zqedited3b61";
const CLIENT_MSG_ID: &str = "zq-client-e2d4";
const FORMER_NAME: &str = "Xq-former-6a19";
const NAME: &str = "Yq-name-c83d";
const FILE: &str = "zq-file-1c5e";
const FILE_NAME: &str = "zq-filename-b7f2";
const AVATAR: &str = "zq-avatar-58d3";
const PUSH_TOKEN: &str = "zq-push-0e9c";
/// Everything that must be gone after a purge.
pub const MARKERS: &[&str] = &[
    USER,
    DEVICE,
    TEXT,
    EDITED_TEXT,
    CLIENT_MSG_ID,
    FORMER_NAME,
    NAME,
    FILE,
    FILE_NAME,
    AVATAR,
    PUSH_TOKEN,
];

/// The two users and their conversations.
pub struct Scenario {
    pub user: User,
    pub admin: User,
    /// A group, a single-region group, a channel, a group that the user has left, and the direct
    /// conversation.
    pub conversations: Vec<String>,
    /// The history of each conversation before the erasure.
    before: Vec<Vec<Value>>,
    media_id: String,
}

impl Scenario {
    /// Writes all [`MARKERS`]. The two users must be [`USER`] and [`ADMIN`] of one tenant.
    pub async fn plant(user: User, admin: User) -> Self {
        plant_account(&user).await;
        let mut conversations = Vec::new();
        for (creator, path, body) in [
            (&user, "/v1/groups", json!({"name": "own", "members": [ADMIN]})),
            (
                &admin,
                "/v1/groups",
                json!({"name": "local", "members": [USER], "durability": "region"}),
            ),
            (&user, "/v1/groups", json!({"name": "news", "members": [ADMIN], "kind": "channel"})),
            (&admin, "/v1/groups", json!({"name": "left", "members": [USER]})),
            (&user, "/v1/conversations", json!({"kind": "direct", "user_id": ADMIN})),
        ] {
            let id = text(&creator.request_ok("POST", path, body.clone()).await["conversation_id"]);
            if body["kind"] == "channel" {
                let open = json!({"post_policy": "all"});
                user.request_ok("PATCH", &format!("/v1/groups/{id}"), open).await;
            }
            converse(&user, &admin, &id).await;
            conversations.push(id);
        }
        let media_id = plant_group(&user, &conversations[0]).await;
        user.request_ok("POST", &format!("/v1/groups/{}/leave", conversations[3]), json!({})).await;
        let mut before = Vec::new();
        for id in &conversations {
            before.push(http::history(&admin.edge, id, &admin.token).await);
        }
        eventually("the messages in the search index", || async {
            (hits(&admin, TEXT).await > 0 && admin.metadata(&media_id).await.status == 200)
                .then_some(())
        })
        .await;
        Self { user, admin, conversations, before, media_id }
    }

    /// Erases the user and checks what clients see. Returns the hidden erasure.
    pub async fn erase(&self) -> Value {
        let mut session = Socket::session(&self.user.edge, &self.user.token).await;
        let erasure = request(&self.admin, json!({"user_id": USER})).await;
        assert_eq!(session.next_of("error").await["payload"]["code"], "erased");
        assert_eq!(session.until_closed().await, Some(4003));
        let erasure = until_state(&self.admin, &erasure, "hidden").await;
        self.assert_counts(&erasure);
        self.assert_hidden().await;
        erasure
    }

    fn assert_counts(&self, erasure: &Value) {
        let messages = self.before.iter().flatten().filter(|it| it["sender"] == USER).count();
        let counts = json!({"conversations": self.conversations.len(), "messages": messages});
        assert_eq!(erasure["counts"], counts);
    }

    /// Checks that no route shows the user, and that all other messages are unchanged.
    pub async fn assert_hidden(&self) {
        let mut paths = vec!["/v1/inbox".to_owned(), format!("/v1/search?q={TEXT}")];
        for (id, before) in self.conversations.iter().zip(&self.before) {
            let history = format!("/v1/conversations/{id}/messages");
            let after = self.admin.request_ok("GET", &history, Value::Null).await;
            assert_history(before, after["messages"].as_array().unwrap());
            assert_scrubbed(&self.admin, id).await;
            let changes = format!("/v1/conversations/{id}/changes?after_ver=0");
            paths.extend([history, changes, format!("/v1/groups/{id}")]);
        }
        paths.push(format!("/v1/conversations/{}/receipts", self.conversations[0]));
        for path in paths {
            let body = self.admin.request_ok("GET", &path, Value::Null).await.to_string();
            assert!(!MARKERS.iter().any(|marker| body.contains(marker)), "{path}: {body}");
            assert!(!body.contains('🔥'), "{path} has a reaction: {body}");
        }
        let profile = self.admin.request("GET", &format!("/v1/users/{USER}"), Value::Null).await;
        let unknown = self.admin.request("GET", "/v1/users/nobody", Value::Null).await;
        assert_eq!(profile.body.to_string().replace(USER, "nobody"), unknown.body.to_string());
        assert_eq!(self.admin.metadata(&self.media_id).await.status, 404);
        assert_eq!(self.user.request("GET", "/v1/inbox", Value::Null).await.code(), "erased");
        let send =
            json!({"conversation_id": self.conversations[4], "client_msg_id": "late", "body": "?"});
        assert_eq!(self.admin.request("POST", "/v1/messages", send).await.code(), "forbidden");
    }
}

/// Checks that an erasure has changed a short conversation in the store. History cannot show that,
/// because edges mask the messages of erased users.
pub async fn assert_scrubbed(reader: &User, conversation: &str) {
    let path = format!("/v1/conversations/{conversation}/changes?after_ver=0");
    let changes = reader.request_ok("GET", &path, Value::Null).await.to_string();
    assert!(changes.contains("message.deleted") && changes.contains("rewritten"), "{changes}");
}

/// Requests an erasure, and returns the fields that [`show`] also returns.
pub async fn request(admin: &User, target: Value) -> Value {
    let mut response = admin.request("POST", "/v1/erasures", target).await;
    assert_eq!(response.status, 202, "{}", response.body);
    response.body.as_object_mut().unwrap().remove("unknown_user_ids");
    response.body
}

/// Returns the current state of an erasure.
pub async fn show(reader: &User, erasure: &Value) -> Value {
    let path = format!("/v1/erasures/{}", text(&erasure["erasure_id"]));
    reader.request_ok("GET", &path, Value::Null).await
}

pub async fn until_state(reader: &User, erasure: &Value, state: &str) -> Value {
    eventually_within(2 * HANG_TIMEOUT, &format!("{erasure} to become {state}"), || async {
        tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        Some(show(reader, erasure).await).filter(|erasure| erasure["state"] == state)
    })
    .await
}

/// Creates a group and returns its id.
pub async fn group(creator: &User, body: Value) -> String {
    text(&creator.request_ok("POST", "/v1/groups", body).await["conversation_id"])
}

/// Sends a message with the given fields.
pub async fn send(sender: &User, conversation: &str, id: &str, mut message: Value) {
    message["conversation_id"] = conversation.into();
    message["client_msg_id"] = id.into();
    sender.request_ok("POST", "/v1/messages", message).await;
}

async fn plant_account(user: &User) {
    let avatar = user.upload(AVATAR.as_bytes()).await;
    let push = format!("/v1/devices/{DEVICE}/push");
    for (method, path, body) in [
        ("PATCH", "/v1/users/me", json!({"display_name": FORMER_NAME})),
        ("PATCH", "/v1/users/me", json!({"display_name": NAME, "avatar_media_id": avatar})),
        ("PUT", &push, json!({"provider": "fcm", "token": PUSH_TOKEN})),
        ("PUT", "/v1/blocks/stranger", Value::Null),
        ("PUT", "/v1/blocks/forgiven", Value::Null),
        ("DELETE", "/v1/blocks/forgiven", Value::Null),
    ] {
        user.request_ok(method, path, body).await;
    }
}

async fn converse(user: &User, admin: &User, id: &str) {
    send(admin, id, "1", json!({"body": CONTROL, "mentions": [USER]})).await;
    send(user, id, CLIENT_MSG_ID, json!({"body": TEXT, "mentions": [ADMIN]})).await;
    send(admin, id, "3", json!({"body": CONTROL, "thread": 2})).await;
    for (reactor, seq) in [(user, 1), (admin, 2)] {
        let path = format!("/v1/conversations/{id}/messages/{seq}/reactions/%F0%9F%94%A5");
        reactor.request_ok("PUT", &path, Value::Null).await;
    }
}

/// Uses the remaining features in a group that the user owns. Returns the id of the posted file.
async fn plant_group(user: &User, id: &str) -> String {
    let file = json!({"name": FILE_NAME, "content_type": "text/plain", "bytes": FILE.len()});
    let (media_id, upload) = user.announce("", file).await;
    media::put(&upload["url"], FILE.as_bytes()).await;
    user.complete(&media_id).await;
    let attached = json!({"body": TEXT, "thread": 1, "attachments": [{"media_id": media_id}]});
    send(user, id, "4", attached).await;
    let (chat, group) = (format!("/v1/conversations/{id}"), format!("/v1/groups/{id}"));
    for (method, path, body) in [
        ("PATCH", format!("{chat}/messages/2"), json!({"client_msg_id": "5", "body": EDITED_TEXT})),
        ("PUT", format!("{chat}/pins/1"), Value::Null),
        ("POST", format!("{chat}/receipts"), json!({"kind": "read", "seq": 4})),
        ("POST", format!("{chat}/hooks"), json!({"name": "feed"})),
        ("PATCH", group.clone(), json!({"topic": "ships"})),
        ("POST", format!("{group}/invites"), json!({})),
        ("PUT", format!("{group}/bans/stranger"), json!({"kind": "ban"})),
        ("POST", "/v1/reports".into(), json!({"conversation_id": id, "seq": 3, "reason": "spam"})),
        ("POST", "/v1/takeouts".into(), json!({})),
    ] {
        user.request_ok(method, &path, body).await;
    }
    media_id
}

fn assert_history(before: &[Value], after: &[Value]) {
    assert_eq!(before.len(), after.len());
    for ((before, after), seq) in before.iter().zip(after).zip(1..) {
        assert_eq!(after["seq"], seq);
        assert!(after["reactions"][0].is_null(), "{after}");
        if before["sender"] == USER {
            assert_eq!((&after["sender"], &after["deleted"]), (&json!("erased:"), &json!(true)));
            assert_ne!(after["message_id"], before["message_id"]);
            assert_eq!(after.get("device_id"), None);
            continue;
        }
        for field in ["sender", "body", "message_id", "client_msg_id", "ts_ms", "thread"] {
            assert_eq!(after[field], before[field], "{field} of {after}");
        }
        assert_eq!(
            after["mentions"].to_string(),
            before["mentions"].to_string().replace(USER, "erased:")
        );
    }
}

async fn hits(reader: &User, word: &str) -> usize {
    let page = reader.request_ok("GET", &format!("/v1/search?q={word}"), Value::Null).await;
    page["hits"].as_array().map_or(0, Vec::len)
}
