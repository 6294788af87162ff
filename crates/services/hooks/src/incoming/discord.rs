//! The particulars of Discord's Execute Webhook
//! (<https://discord.com/developers/docs/resources/webhook#execute-webhook>).

use serde_json::{Value, json};
use wire::command::{Ack, Actor};

use super::markdown::{EVERYONE, items};

pub(super) fn is_format_of(request: &Value) -> bool {
    let has = |field: &str| request.get(field).is_some();
    (has("content") || has("embeds")) && !has("text")
}

/// Replaces `@everyone` and `@here` outside code, unless the request disables them. Returns whether
/// there were any.
pub(super) fn convert_broadcast(request: &mut Value) -> bool {
    let allowed = &request["allowed_mentions"];
    let is_allowed = allowed.is_null() || items(&allowed["parse"]).any(|it| it == "everyone");
    let Some(content) = request["content"].as_str().filter(|_| is_allowed) else { return false };
    let mut converted = String::new();
    let mut is_code = false;
    let is_separator = |c: char| !c.is_alphanumeric() && !"@/_".contains(c);
    for piece in content.split_inclusive(is_separator) {
        let (word, separator) = piece.split_at(piece.trim_end_matches(is_separator).len());
        let is_mention = !is_code && matches!(word, "@everyone" | "@here");
        converted.extend([if is_mention { EVERYONE } else { word }, separator]);
        is_code ^= separator == "`";
    }
    let has_changed = converted != content;
    request["content"] = converted.into();
    has_changed
}

/// Returns whether the client expects the message in the response. Python clients send `True` or `1`.
pub(super) fn waits(query: &str) -> bool {
    query.split('&').any(|pair| pair.eq_ignore_ascii_case("wait=true") || pair == "wait=1")
}

/// Returns a message object. Clients parse ids as integers, so `id` is the `seq` and the others are 0.
pub(super) fn message(ack: &Ack, hook: &Actor, content: &str) -> Value {
    let time = jiff::Timestamp::from_millisecond(ack.ts_ms.cast_signed()).unwrap_or_default();
    let username = hook.device.as_ref().map_or(hook.user.as_str(), |name| name.as_str());
    json!({
        "id": ack.seq.to_string(),
        "type": 0,
        "channel_id": "0",
        "webhook_id": "0",
        "author": {"id": "0", "username": username, "discriminator": "0000", "avatar": null, "bot": true},
        "content": content,
        "timestamp": time.to_string(),
        "edited_timestamp": null,
        "tts": false,
        "pinned": false,
        "mention_everyone": false,
        "mentions": [],
        "mention_roles": [],
        "attachments": [],
        "embeds": [],
    })
}
