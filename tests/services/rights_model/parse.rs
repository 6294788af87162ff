//! Converts the server's JSON to facts.

use std::collections::BTreeMap;

use serde_json::Value;

use super::facts::NONE;
use super::state::{BOT, ERASED, HOOK, Setting, USERS, User};

/// The ids that the server has chosen for the objects of one seed.
#[derive(Default)]
pub(super) struct Ids {
    pub(super) bot: String,
    pub(super) rooms: Vec<RoomIds>,
    /// The user whom this step erases. Events may name them until the erasure is `hidden`.
    pub(super) erasing: Option<User>,
}

#[derive(Default)]
pub(super) struct RoomIds {
    pub(super) id: String,
    pub(super) invite_code: String,
    pub(super) hook_id: String,
    pub(super) hook_secret: String,
    /// Media ids by the `seq` of their message.
    pub(super) files: BTreeMap<u64, String>,
}

impl Ids {
    pub(super) fn user(&self, user: User) -> &str {
        if user == BOT { self.bot.as_str() } else { user }
    }

    pub(super) fn users(&self) -> Vec<&str> {
        USERS.into_iter().map(|user| self.user(user)).collect()
    }

    /// Returns the model's name for the conversation of an object. An unknown id, such as one of
    /// another tenant, is returned unchanged and therefore matches no expected fact.
    pub(super) fn room_of(&self, object: &Value) -> String {
        let id = string(&object["conversation_id"]);
        let index = self.rooms.iter().position(|room| room.id == id);
        index.map_or_else(|| id.to_owned(), |index| format!("#{index}"))
    }
}

pub(super) fn string(value: &Value) -> &str {
    value.as_str().filter(|it| !it.is_empty()).unwrap_or(NONE)
}

pub(super) fn list(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// Returns the model's name for a user id.
pub(super) fn user(id: &Value) -> &str {
    user_name(string(id))
}

fn user_name(id: &str) -> &str {
    [BOT, HOOK].into_iter().find(|prefix| id.starts_with(*prefix)).unwrap_or(id)
}

pub(super) fn message(message: &Value) -> String {
    let sender = user(&message["sender"]);
    let body = string(&message["body"]);
    let files = list(&message["attachments"]).len();
    format!("message {} from {sender}: {body}, {files} files", message["seq"])
}

pub(super) fn history(page: &Value) -> Vec<String> {
    let mut facts = Vec::new();
    for item in list(&page["messages"]) {
        facts.push(message(item));
        for reaction in list(&item["reactions"]) {
            let is_own = reaction["me"] == true;
            facts
                .push(format!("{} reactions to {}, own: {is_own}", reaction["count"], item["seq"]));
        }
    }
    facts
}

pub(super) fn details(group: &Value) -> Vec<String> {
    let mut facts = vec![format!("{} members", group["member_count"])];
    for member in list(&group["members"]) {
        facts.push(format!("{} is {}", user(&member["user_id"]), string(&member["role"])));
    }
    facts.extend(settings(group));
    facts.extend(pins(group));
    facts
}

fn settings(object: &Value) -> Vec<String> {
    let keys = Setting::ALL.into_iter().map(Setting::key);
    let present = keys.filter(|key| !object[*key].is_null());
    present.map(|key| format!("{key} is {}", object[key]).replace('"', "")).collect()
}

fn pins(object: &Value) -> Vec<String> {
    list(&object["pins"]).iter().map(|seq| format!("{seq} is pinned")).collect()
}

/// Returns the facts of an event that has just been delivered.
pub(super) fn delivery(ids: &Ids, frame: &Value) -> Vec<String> {
    let facts = event(ids, frame);
    let Some(user) = ids.erasing else { return facts };
    facts.iter().map(|fact| fact.replace(user, ERASED)).collect()
}

pub(super) fn event(ids: &Ids, frame: &Value) -> Vec<String> {
    let payload = &frame["payload"];
    let seq = &payload["seq"];
    let mut facts = match string(&frame["type"]) {
        "message.new" => vec![message(payload)],
        "message.edited" => vec![format!("edited {seq}: {}", string(&payload["body"]))],
        "message.deleted" => vec![format!("deleted {seq}")],
        "reaction" => {
            vec![format!(
                "reaction to {seq} by {}: {}",
                user(&payload["sender"]),
                payload["active"]
            )]
        }
        "conversation.joined" => vec!["joined".to_owned()],
        "conversation.left" => vec!["left".to_owned()],
        "conversation.updated" => update(payload),
        // The model has no rules for these.
        "receipt" | "user.updated" | "user.blocked" => Vec::new(),
        _ => vec![frame.to_string()],
    };
    facts.extend(pins(payload));
    let room = ids.room_of(frame);
    facts.iter().map(|fact| format!("{room} {fact}")).collect()
}

fn update(payload: &Value) -> Vec<String> {
    let mut facts = settings(payload);
    for added in list(&payload["added"]) {
        facts.push(format!("added {}", user(&added["user_id"])));
    }
    for removed in list(&payload["removed"]) {
        facts.push(format!("removed {}", user(removed)));
    }
    for (id, role) in payload["roles"].as_object().into_iter().flatten() {
        facts.push(format!("{} is {}", user_name(id), string(role)));
    }
    // This would name a reader who joins or leaves a channel.
    if facts.is_empty() && payload["member_count"].is_u64() && payload["by"].is_string() {
        facts.push(format!("member count changed by {}", user(&payload["by"])));
    }
    facts
}

pub(super) fn inbox_row(ids: &Ids, row: &Value) -> String {
    let sender = user(&row["last"]["sender"]);
    let preview = string(&row["last"]["preview"]);
    format!("{} has {} unread, last from {sender}: {preview}", ids.room_of(row), row["unread"])
}

pub(super) fn open_group(ids: &Ids, row: &Value) -> String {
    format!("{}: {} members, joined {}", ids.room_of(row), row["member_count"], row["joined"])
}

pub(super) fn search_hit(ids: &Ids, hit: &Value) -> String {
    format!("{} hit {}: {}", ids.room_of(hit), hit["seq"], string(&hit["snippet"]))
}

pub(super) fn profile(profile: &Value) -> Option<String> {
    Some(format!("{} is called {}", user(&profile["user_id"]), profile["display_name"].as_str()?))
}

pub(super) fn presence(presence: &Value) -> Option<String> {
    let user = user(&presence["user_id"]);
    match string(&presence["state"]) {
        "offline" => presence["last_seen_ms"].is_u64().then(|| format!("{user} was seen")),
        state => Some(format!("{user} is {state}")),
    }
}

pub(super) fn push(ids: &Ids, push: &Value) -> Option<String> {
    let room = ids.room_of(push);
    match string(&push["type"]) {
        "message" => Some(format!("{room} shows {}: {}", push["seq"], string(&push["body"]))),
        "clear" => Some(format!("{room} recalls {}", push["seq"])),
        "badge" => None,
        _ => Some(push.to_string()),
    }
}
