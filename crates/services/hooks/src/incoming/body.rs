//! Parses the body of a POST to a hook. The format is detected from the content, because `curl -d`
//! labels JSON as form data.

use serde::Deserialize;
use serde_json::Value;
use wire::ClientMsgId;
use wire::client::json::check_unique_fields;
use wire::client::request::truncate_middle;
use wire::command::Refusal;

use super::slack;
use crate::bad_request;
use crate::names::{self, Name};

#[derive(Debug)]
pub(super) struct Post {
    pub(super) text: String,
    pub(super) client_msg_id: Option<ClientMsgId>,
    pub(super) username: Option<Name>,
    /// Whether the body is in Slack's or Discord's format.
    pub(super) is_foreign: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Native {
    body: String,
    client_msg_id: Option<ClientMsgId>,
    username: Option<String>,
}

#[derive(Deserialize)]
struct Form {
    payload: String,
}

impl Post {
    pub(super) fn parse(body: &[u8], idempotency_key: Option<&str>) -> Result<Self, Refusal> {
        let is_json = body.trim_ascii_start().starts_with(b"{");
        let form = if is_json { None } else { serde_urlencoded::from_bytes::<Form>(body).ok() };
        let json = form.as_ref().map_or(body, |form| form.payload.as_bytes());
        let invalid =
            |error| bad_request(format!("body: {}", truncate_middle(&format!("{error}"))));
        let value: Value = serde_json::from_slice(json).map_err(invalid)?;
        check_unique_fields(json).map_err(|error| bad_request(format!("body: {error}")))?;
        let is_foreign = value.get("body").is_none();
        let Native { body: text, client_msg_id, username } = if is_foreign {
            let username = value["username"].as_str().filter(|name| !name.is_empty());
            let client_msg_id = value["client_msg_id"].as_str().and_then(id_of_key);
            Native { body: slack::text(&value), client_msg_id, username: username.map(Into::into) }
        } else {
            serde_json::from_value(value).map_err(invalid)?
        };
        if text.is_empty() {
            return Err(bad_request("no text found in body, text, blocks or attachments"));
        }
        Ok(Self {
            text,
            client_msg_id: client_msg_id.or_else(|| id_of_key(idempotency_key?)),
            username: username.map(|name| names::name("username", &name)).transpose()?,
            is_foreign,
        })
    }
}

/// Converts an idempotency key to a `client_msg_id`. A key that is not a valid id is replaced by
/// its hash. An empty key is ignored.
fn id_of_key(key: &str) -> Option<ClientMsgId> {
    let id = ClientMsgId::new(key).or_else(|_| ClientMsgId::new(names::hash(key)));
    id.ok().filter(|_| !key.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_that_resembles_form_data_is_parsed_as_json() {
        let text = |body: &str| Post::parse(body.as_bytes(), None).unwrap().text;
        assert_eq!(text(r#"{"text":"a&payload=b"}"#), "a&payload=b");
        assert_eq!(text("x=1&payload=%7B%22text%22%3A%22a+b%22%7D"), "a b");
    }

    #[test]
    fn any_idempotency_key_gives_a_stable_id() {
        let id = |key| Post::parse(br#"{"body":"x"}"#, Some(key)).unwrap().client_msg_id;
        assert_eq!(id("run-7").unwrap().as_str(), "run-7");
        assert_eq!(id("run/7"), id("run/7"));
        assert_ne!(id("run/7"), id("run/8"));
        assert_eq!(id(""), None);
    }

    #[test]
    fn garbage_is_a_bad_request() {
        let deep = r#"{"text":"#.repeat(10_000);
        let unknown = r#"{"body":"x","sender":"ann"}"#;
        let name = r#"{"text":"x","username":"a\nb"}"#;
        for body in ["", "{}", "[]", "payload=x", r#"{"text":7}"#, unknown, name, &deep] {
            let error = Post::parse(body.as_bytes(), None).unwrap_err();
            assert_eq!(error.code, wire::ErrorCode::BadRequest, "{body:.40}");
        }
    }
}
