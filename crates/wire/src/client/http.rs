//! Bodies of the HTTP interface. Requests refuse unknown fields.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::content::{MessageContent, Meta, with_content};
use super::event::MessagePayload;
use super::person::ConversationSettingsPayload;
use crate::change::{JoinPolicy, PostPolicy, Role, Setting};
use crate::code::ErrorCode;
use crate::ids::{ConversationId, ConversationKind, Durability};

/// `POST /v1/ws/token`
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StreamTokenRequest {
    /// Optional.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub device_id: Option<String>,
}

/// Its answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamTokenResponse {
    /// A stream token.
    pub token: String,
    /// Milliseconds since 1970.
    pub expires_at_ms: u64,
    /// Where to connect.
    pub url: String,
}

/// `POST /v1/conversations`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OpenConversation {
    /// Only `direct`.
    pub kind: ConversationKind,
    /// The other.
    pub user_id: String,
}

/// `POST /v1/groups`
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CreateGroup {
    /// 1..256 bytes.
    pub name: String,
    /// Besides the caller.
    #[serde(default)]
    pub members: Vec<String>,
    /// `group` or `channel`; when absent, a group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<ConversationKind>,
    /// By name; when absent, the nearest in the tenant's zone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub home_region: Option<String>,
    /// When absent, the tenant's class.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub durability: Option<Durability>,
}

/// `POST /v1/groups/{id}/members`
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ChangeMembers {
    /// Come in as members.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub add: Vec<String>,
    /// Go out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remove: Vec<String>,
    /// Get this role.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub roles: BTreeMap<String, Role>,
}

/// `PATCH /v1/groups/{id}`: what is left out stays.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ChangeSettings {
    /// 1..256 bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// What it is about, up to 1,024 bytes; empty: nothing is said.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// Its picture; empty: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub avatar_media_id: Option<String>,
    /// Who posts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub post_policy: Option<PostPolicy>,
    /// Who makes invite links.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub join_policy: Option<JoinPolicy>,
}

impl ChangeSettings {
    /// Those that are given.
    #[must_use]
    pub fn into_settings(self) -> Vec<Setting> {
        let Self { name, topic, avatar_media_id, post_policy, join_policy } = self;
        let given = [
            name.map(|name| Setting::Name(name.into())),
            topic.map(|topic| Setting::Topic(topic.into())),
            avatar_media_id.map(|id| Setting::AvatarMediaId(id.into())),
            post_policy.map(Setting::PostPolicy),
            join_policy.map(Setting::JoinPolicy),
        ];
        given.into_iter().flatten().collect()
    }
}

/// `POST /v1/groups/{id}/invites`
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CreateInvite {
    /// So many users may join by it; when absent, any number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_uses: Option<u32>,
    /// It lasts so long, seconds, at most a year; when absent, a week.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_s: Option<u64>,
}

/// Its answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InviteResponse {
    /// For `POST /v1/invites/{code}`. It is a secret: shown once, and kept nowhere.
    pub code: String,
    /// Where to post it.
    pub url: String,
    /// Milliseconds since 1970.
    pub expires_at_ms: u64,
}

/// `POST /v1/messages`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self", deny_unknown_fields)]
pub struct PostMessage {
    /// Where.
    pub conversation_id: String,
    /// The sender's own name for it.
    pub client_msg_id: String,
    /// What.
    #[serde(flatten, skip_deserializing)]
    pub content: MessageContent,
}

with_content!(PostMessage);

/// `PATCH /v1/conversations/{id}/messages/{seq}`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EditMessage {
    /// The caller's own name for the edit.
    pub client_msg_id: String,
    /// What it says from now on: UTF-8, 1..16384 bytes.
    pub body: String,
    /// Users it mentions from now on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mentions: Vec<String>,
    /// The sender's own JSON, from now on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub meta: Option<Meta>,
}

impl EditMessage {
    /// The name and the content.
    #[must_use]
    pub fn into_content(self) -> (String, MessageContent) {
        let Self { client_msg_id, body, mentions, meta } = self;
        (client_msg_id, MessageContent { body, mentions, meta, ..MessageContent::default() })
    }
}

/// `GET /v1/conversations/{id}/messages`
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct HistoryResponse {
    /// Oldest first.
    pub messages: Vec<MessagePayload>,
    /// Number of the last message.
    pub head_seq: u64,
    /// Number of the last change: the page shows the messages as of then.
    pub ver: u64,
    /// More in the direction of the page.
    pub has_more: bool,
}

/// `GET /v1/conversations/{id}/receipts`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiptsResponse {
    /// In the order of user ids. Of a conversation with more than 200 members: the caller alone.
    pub members: Vec<ReceiptsEntry>,
    /// How many members have read the message `?seq=`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read_count: Option<u32>,
}

/// See [`ReceiptsResponse::members`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiptsEntry {
    /// The member.
    pub user_id: String,
    /// All up to it is read; own messages count. Absent where the caller is not shown it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read_seq: Option<u64>,
    /// All up to it has reached one of their devices.
    pub delivered_seq: u64,
    /// As far as each device has got.
    pub devices: Vec<DeviceReceipt>,
}

/// See [`ReceiptsEntry::devices`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceReceipt {
    /// Which.
    pub device_id: String,
    /// All up to it has reached the device.
    pub delivered_seq: u64,
}

/// `GET /v1/conversations/{id}/changes`
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ChangesResponse {
    /// What a stream would bring, in the order of `ver`.
    pub changes: Vec<Box<RawValue>>,
    /// Number of the last change that is covered: ask again after it.
    pub ver: u64,
    /// There are more.
    pub has_more: bool,
}

/// `GET /v1/inbox`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InboxResponse {
    /// The user's conversations.
    pub conversations: Vec<InboxEntry>,
    /// `?cursor=` of the next page; null on the last.
    pub next: Option<String>,
}

/// See [`InboxResponse::conversations`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InboxEntry {
    /// Which.
    pub conversation_id: ConversationId,
    /// What kind.
    pub kind: ConversationKind,
    /// A group's name.
    pub name: Option<String>,
    /// Number of its last message.
    pub head_seq: u64,
    /// All up to it is read.
    pub read_seq: u64,
    /// `head_seq - max(read_seq, joined_seq - 1)`
    pub unread: u64,
    /// When it was last active: its last message was ordered or, if later, the user joined.
    pub last_ts_ms: u64,
    /// Unread messages that mention the user, at most 50.
    #[serde(default)]
    pub mentions: u32,
    /// Its last message; absent when nothing was ever sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last: Option<LastEntry>,
    /// The other user of a direct conversation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub counterpart: Option<String>,
    /// What the user wants of it.
    pub settings: ConversationSettingsPayload,
}

/// See [`InboxEntry::last`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastEntry {
    /// Its number.
    pub seq: u64,
    /// Who sent it.
    pub sender: String,
    /// How it begins; empty when it is deleted, or no text that a server can read.
    pub preview: String,
    /// When it was ordered, milliseconds since 1970.
    pub ts_ms: u64,
}

/// `GET /v1/limits`: what the caller may ask of an edge. A burst is what may come at once after a
/// pause.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitsResponse {
    /// Messages a second.
    pub sends_per_second: u32,
    /// Messages at once.
    pub sends_burst: u32,
    /// New conversations a minute.
    pub conversations_per_minute: u32,
    /// New conversations at once.
    pub conversations_burst: u32,
    /// Users added to conversations, an hour.
    pub members_added_per_hour: u32,
    /// HTTP requests a minute.
    pub requests_per_minute: u32,
    /// Frames other than messages a second.
    pub frames_per_second: u32,
    /// Sessions from devices of one type.
    pub sessions_per_device_type: u32,
    /// Conversations that the user is in when they open another.
    pub conversations_per_user: u32,
    /// Members of a group.
    pub group_members: u64,
    /// Users named by one change of members.
    pub members_per_change: u64,
    /// See [`crate::limits::FRAME_BYTES`].
    pub frame_bytes: u64,
    /// See [`crate::limits::BODY_BYTES`].
    pub body_bytes: u64,
    /// See [`crate::limits::HTTP_BODY_BYTES`].
    pub http_body_bytes: u64,
}

/// `GET /v1/config`: what a client learns before it has a token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigResponse {
    /// The region of the edge that answers.
    pub region: String,
    /// The edges that take clients now. Which of them may serve a tenant, they say themselves.
    pub edges: Vec<EdgeEntry>,
    /// Whether `POST /v1/dev/token` gives tokens: in a local mesh only.
    pub dev_login: bool,
    /// Where users sign in.
    #[serde(default)]
    pub issuers: Vec<IssuerEntry>,
    /// What the mesh can do now beside messages, such as `receipts`.
    #[serde(default)]
    pub features: Vec<String>,
}

/// An identity provider of [`ConfigResponse`], for the authorization code flow with PKCE.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuerEntry {
    /// Of its tenant.
    pub name: String,
    /// The `iss` of its tokens.
    pub issuer: String,
    /// A client without a secret.
    pub client_id: String,
    /// What to ask for.
    pub scopes: Vec<String>,
    /// The resource indicator (RFC 8707); null: none is sent.
    pub resource: Option<String>,
}

/// An edge of [`ConfigResponse`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EdgeEntry {
    /// The name of its region.
    pub region: String,
    /// Such as `https://edge.example.org`.
    pub url: String,
}

/// `POST /v1/dev/token`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DevTokenRequest {
    /// The user that the token is for.
    pub user: String,
    /// Their tenant; the first one of the world when not given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// Their roles in the tenant, such as `tenant_admin` and `moderator`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub roles: Vec<String>,
}

/// What it answers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DevTokenResponse {
    /// An identity token of one hour.
    pub token: String,
    /// Milliseconds since 1970.
    pub expires_at_ms: u64,
}

/// `GET /v1/devices`: the caller's devices in this region, the one seen last first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DevicesResponse {
    /// Those that have names.
    pub devices: Vec<DeviceView>,
}

/// A device of the caller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceView {
    /// Its name.
    pub device_id: String,
    /// When a session of it was open, milliseconds since 1970; up to half a minute old while one is.
    pub last_seen_ms: u64,
    /// Where.
    pub region: String,
}

/// `GET /v1/poll`
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PollResponse {
    /// Frames as on a stream, in their order.
    pub events: Vec<Box<RawValue>>,
    /// Where the next request goes on, at any edge.
    pub cursor: String,
}

/// `application/problem+json` (RFC 9457).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// Always `about:blank`: the code says it all.
    #[serde(rename = "type")]
    pub kind: String,
    /// For people: the code's meaning.
    pub title: String,
    /// As in the status line.
    pub status: u16,
    /// For programs.
    pub code: ErrorCode,
    /// For people: this case.
    pub detail: String,
    /// When it may be worth trying again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry_after_ms: Option<u64>,
    /// With `wrong_zone` and `draining`: URLs of edges to go to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub alternatives: Vec<String>,
}
