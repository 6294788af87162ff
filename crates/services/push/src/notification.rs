//! What a device is told, whichever provider carries it. Pure.

use data_encoding::BASE64URL_NOPAD;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use wire::ConversationId;
use wire::message::Body;
use wire::person::PushPreview;

/// Providers keep a push so long for a device that is off, and retries end after it.
pub(crate) const TTL_S: u64 = 24 * 60 * 60;
/// With these, every payload fits 4 KiB: JSON takes at most six bytes for a character.
const BODY_CHARS_MAX: usize = 240;
const NAME_CHARS_MAX: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    Message,
    /// Stands for all messages past the budget.
    Summary,
    /// Silent: the user has read the conversation up to `seq`.
    Clear,
}

/// Its JSON is the payload of a Web Push.
#[derive(Clone, Serialize)]
pub(crate) struct Notification {
    #[serde(rename = "type")]
    pub(crate) kind: Kind,
    #[serde(skip_serializing_if = "Option::is_none")]
    conversation_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) seq: Option<u64>,
    /// The collapse id: a notification replaces an earlier one with the same tag.
    pub(crate) tag: String,
    pub(crate) badge: u32,
    #[serde(flatten)]
    content: Content,
}

#[derive(Clone, Default, Serialize)]
pub(crate) struct Content {
    /// A group's name.
    #[serde(skip_serializing_if = "Option::is_none")]
    title: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sender: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    body: Option<String>,
}

impl Content {
    /// Of an encrypted message not even names are shown.
    pub(crate) fn new(group: Option<&str>, sender: &str, body: &Body) -> Self {
        let cut = |text: &str, chars| text.chars().take(chars).collect::<String>();
        body.text().map_or_else(Self::default, |text| Self {
            title: group.map(|name| cut(name, NAME_CHARS_MAX)),
            sender: Some(cut(sender, NAME_CHARS_MAX)),
            body: (!text.is_empty()).then(|| cut(text, BODY_CHARS_MAX)),
        })
    }
}

impl Notification {
    pub(crate) fn new(
        kind: Kind,
        conversation: ConversationId,
        seq: u64,
        badge: u32,
        content: Content,
    ) -> Self {
        if kind == Kind::Summary {
            let (tag, content) = (tag("summary"), Content::default());
            return Self { kind, conversation_id: None, seq: None, tag, badge, content };
        }
        let id = conversation.to_string();
        Self { kind, tag: tag(&id), conversation_id: Some(id), seq: Some(seq), badge, content }
    }

    pub(crate) fn limited_to(&self, preview: PushPreview) -> Self {
        let mut limited = self.clone();
        match preview {
            PushPreview::None => limited.content = Content::default(),
            PushPreview::Sender => limited.content.body = None,
            PushPreview::Full => {}
        }
        limited
    }

    /// Title and body, for a phone that shows the push without asking the app.
    pub(crate) fn alert(&self) -> serde_json::Value {
        let Content { title, sender, body } = &self.content;
        let plain = if self.kind == Kind::Summary { "New messages" } else { "New message" };
        let body = body.as_deref().unwrap_or(plain);
        match (title, sender) {
            (Some(title), Some(sender)) => {
                serde_json::json!({"title": title, "body": format!("{sender}: {body}")})
            }
            (None, Some(sender)) => serde_json::json!({"title": sender, "body": body}),
            (_, None) => serde_json::json!({"body": body}),
        }
    }
}

/// 32 characters of base64url, which all three providers take.
fn tag(of: &str) -> String {
    BASE64URL_NOPAD.encode(&digest(&SHA256, of.as_bytes()).as_ref()[..24])
}

#[cfg(test)]
mod tests {
    use wire::message::Opaque;

    use super::*;
    use crate::fixtures::conversation;

    fn payload(name: &str, body: &Body, preview: PushPreview) -> String {
        let content = Content::new(Some(name), name, body);
        let full = Notification::new(Kind::Message, conversation(1), u64::MAX, u32::MAX, content);
        serde_json::to_string(&full.limited_to(preview)).unwrap()
    }

    #[test]
    fn a_payload_shows_no_more_than_its_preview_and_nothing_of_an_encrypted_message() {
        let shows = |body: &Body, preview| {
            ["Ann Lee", "the secret"].map(|it| payload("Ann Lee", body, preview).contains(it))
        };
        let text = Body::from("the secret");
        assert_eq!(shows(&text, PushPreview::Full), [true, true]);
        assert_eq!(shows(&text, PushPreview::Sender), [true, false]);
        assert_eq!(shows(&text, PushPreview::None), [false, false]);
        let opaque = Body::Opaque(Opaque { scheme: "mls".into(), content: "the secret".into() });
        assert_eq!(shows(&opaque, PushPreview::Full), [false, false]);
    }

    #[test]
    fn the_longest_payload_leaves_room_for_every_envelope() {
        let long = "\u{1}".repeat(16_384);
        assert!(payload(&long, &Body::from(long.as_str()), PushPreview::Full).len() < 3_000);
    }
}
