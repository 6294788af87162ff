//! The response of Discord's Execute Webhook
//! (<https://discord.com/developers/docs/resources/webhook#execute-webhook>).

use serde_json::{Value, json};
use wire::command::{Ack, Actor};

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
