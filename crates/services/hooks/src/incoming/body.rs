//! Parses the body of a POST to a hook. The format is detected from the content, because `curl -d`
//! labels JSON as form data.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};
use wire::client::json::check_unique_fields;
use wire::client::json::truncate_middle;
use wire::command::{Draft, Refusal};
use wire::limits::NAME_BYTES;
use wire::{ClientMsgId, UserId};

use super::markdown::EVERYONE;
use super::repair::repair;
use super::split::split;
use super::{discord, slack};
use crate::bad_request;
use crate::names::{self, Name};

#[derive(Debug)]
pub(super) struct Post {
    pub(super) first: Draft,
    /// The further parts of a text that is too long for one message.
    pub(super) rest: Vec<Draft>,
    pub(super) username: Option<Name>,
    pub(super) format: Format,
}

/// The format of a request, which determines the response that its client expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    Native,
    Slack,
    Discord,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Native {
    body: String,
    client_msg_id: Option<ClientMsgId>,
    username: Option<String>,
}

impl Post {
    pub(super) fn parse(body: &[u8], idempotency_key: Option<&str>) -> Result<Self, Refusal> {
        let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
        if body.starts_with(b"--") {
            return Err(invalid("multipart requests, such as file uploads, are not supported"));
        }
        let is_json = body.trim_ascii_start().starts_with(b"{");
        let form = if is_json { None } else { json_of_form(body) };
        let json = form.as_ref().map_or(body, String::as_bytes);
        Self::from_json(json, idempotency_key.and_then(id_of_key))
    }

    fn from_json(json: &[u8], id: Option<ClientMsgId>) -> Result<Self, Refusal> {
        let repaired = repair(&String::from_utf8_lossy(json));
        let mut value: Value = serde_json::from_str(&repaired).map_err(invalid)?;
        check_unique_fields(repaired.as_bytes()).map_err(invalid)?;
        let id = id.unwrap_or_else(|| hex_id(&names::random::<16>()));
        if value.get("body").is_none() {
            return Self::foreign(&mut value, id);
        }
        let Native { body, client_msg_id, username } =
            serde_json::from_slice(json).map_err(invalid)?;
        if body.is_empty() {
            return Err(invalid("must not be empty"));
        }
        Ok(Self {
            first: Draft::text(client_msg_id.unwrap_or(id), body),
            rest: Vec::new(),
            username: username.map(|name| names::name("username", &name)).transpose()?,
            format: Format::Native,
        })
    }

    /// Senders of these formats do not know our limits, and do not retry a rejected request.
    fn foreign(value: &mut Value, id: ClientMsgId) -> Result<Self, Refusal> {
        let id = value["client_msg_id"].as_str().and_then(id_of_key).unwrap_or(id);
        let is_broadcast = discord::convert_broadcast(value) || slack::is_broadcast(value);
        let mut everyone = is_broadcast.then(UserId::everyone);
        let parts = split(&slack::text(value))?;
        let mut drafts = parts.into_iter().enumerate().map(|(index, text)| {
            // The ids are derived, so that a retry can be compared with the stored parts.
            let id = if index == 0 {
                id.clone()
            } else {
                hex_id(&names::hash(&format!("{}\n{index}", id.as_str())))
            };
            let mentions = Vec::from_iter(everyone.take_if(|_| text.contains(EVERYONE)));
            Draft { mentions, ..Draft::text(id, text) }
        });
        let no_text = || bad_request("no text found in body, text, blocks or attachments");
        let whole = value["username"].as_str().unwrap_or_default().replace(char::is_control, " ");
        let whole = whole.trim();
        let name = whole[..whole.floor_char_boundary(NAME_BYTES)].trim_end();
        // An alert must not be lost for the length of its name, and no part of it either.
        let meta = (name != whole).then(|| json!({"username": whole}).to_string());
        Ok(Self {
            first: Draft { meta, ..drafts.next().ok_or_else(no_text)? },
            rest: drafts.collect(),
            username: (!name.is_empty()).then(|| names::name("username", name)).transpose()?,
            format: if discord::is_format_of(value) { Format::Discord } else { Format::Slack },
        })
    }
}

/// A form has its JSON in one field or, for Discord, the fields of the message itself.
fn json_of_form(body: &[u8]) -> Option<String> {
    let mut fields: BTreeMap<String, String> = serde_urlencoded::from_bytes(body).ok()?;
    let payload = fields.remove("payload").or_else(|| fields.remove("payload_json"));
    payload.or_else(|| fields.contains_key("content").then(|| json!(fields).to_string()))
}

fn invalid(error: impl ToString) -> Refusal {
    bad_request(format!("body: {}", truncate_middle(&error.to_string())))
}

fn hex_id(digits: &str) -> ClientMsgId {
    ClientMsgId::new(digits).expect("32 hex digits are a valid id")
}

/// Converts an idempotency key to a `client_msg_id`. A key that is not a valid id is replaced by
/// its hash. An empty key is ignored.
fn id_of_key(key: &str) -> Option<ClientMsgId> {
    let id = ClientMsgId::new(key).or_else(|_| ClientMsgId::new(names::hash(key)));
    id.ok().filter(|_| !key.is_empty())
}

#[cfg(test)]
mod tests {
    use wire::ErrorCode;

    use super::*;

    fn parse(body: &str) -> Post {
        Post::parse(body.as_bytes(), None).unwrap()
    }

    fn text(body: &str) -> String {
        parse(body).first.body.text().unwrap().to_owned()
    }

    #[test]
    fn a_foreign_post_is_not_rejected_for_its_encoding_or_the_length_of_its_name() {
        assert_eq!(text("\u{feff}{\"text\":\"a\nb\"}"), "a\nb");
        assert_eq!(text(r#"{"text":7}"#), "7");
        let post = parse(&format!(r#"{{"text":"x","username":"a\nb{}"}}"#, "é".repeat(99)));
        assert_eq!(post.username.unwrap().as_str(), format!("a b{}", "é".repeat(62)));
        assert_eq!(post.first.meta, Some(format!(r#"{{"username":"a b{}"}}"#, "é".repeat(99))));
        assert_eq!(parse(r#"{"text":"x","username":" CI "}"#).first.meta, None);
    }

    #[test]
    fn only_slacks_broadcast_syntax_notifies_everyone() {
        assert_eq!(parse(r#"{"text":"\u003c!here> fire"}"#).first.mentions, [UserId::everyone()]);
        assert!(parse(r#"{"text":"commit: @all &lt;!here&gt;"}"#).first.mentions.is_empty());
    }

    #[test]
    fn discords_broadcast_notifies_everyone_unless_it_is_quoted_or_disabled() {
        let post = r#"{"content":"@here: fire, @everyone"}"#;
        assert_eq!(parse(post).first.mentions, [UserId::everyone()]);
        assert_eq!(text(post), "@all: fire, @all");
        for post in [
            r#"{"content":"@everyone","allowed_mentions":{"parse":[]}}"#,
            r#"{"content":"ann@here.com @hereford `a @everyone` @all"}"#,
        ] {
            assert!(parse(post).first.mentions.is_empty(), "{post}");
        }
    }

    #[test]
    fn json_that_resembles_form_data_is_parsed_as_json() {
        assert_eq!(text(r#"{"text":"a&payload=b"}"#), "a&payload=b");
        assert_eq!(text("x=1&payload=%7B%22text%22%3A%22a+b%22%7D"), "a b");
        assert_eq!(text("content=a+b&username=CI"), "a b");
    }

    #[test]
    fn any_idempotency_key_gives_a_stable_id() {
        let id = |key| Post::parse(br#"{"body":"x"}"#, Some(key)).unwrap().first.client_msg_id;
        assert_eq!(id("run-7").as_str(), "run-7");
        assert_eq!(id("run/7"), id("run/7"));
        assert_ne!(id("run/7"), id("run/8"));
        assert_ne!(id(""), id(""));
    }

    #[test]
    fn garbage_is_a_bad_request() {
        let deep = r#"{"text":"#.repeat(10_000);
        let unknown = r#"{"body":"x","sender":"ann"}"#;
        let name = r#"{"body":"x","username":"a\nb"}"#;
        for body in
            ["", "{}", "[]", "payload=x", r#"{"body":7}"#, r#"{"text":"x"#, unknown, name, &deep]
        {
            let error = Post::parse(body.as_bytes(), None).unwrap_err();
            assert_eq!(error.code, ErrorCode::BadRequest, "{body:.40}");
        }
    }
}
