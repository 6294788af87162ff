//! Renders export records as a static page. Every value from a record is escaped.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

pub(super) const HEAD: &str = r#"<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">
<meta name="viewport" content="width=device-width">
<title>Hearth takeout</title>
<style>
body { font: 16px/1.4 system-ui, sans-serif; max-width: 50em; margin: 2em auto; padding: 0 1em }
p { white-space: pre-wrap; overflow-wrap: anywhere }
small { color: #555 }
</style>
<h1>Hearth takeout</h1>
<p><a href="records.jsonl">records.jsonl</a> has the messages and reactions in machine-readable form. <a href="manifest.json">manifest.json</a> lists all files.</p>
"#;

/// Follows [`HEAD`] in a user's takeout.
pub(super) const USER_INTRO: &str = r#"<p><a href="user.json">user.json</a> has the profile, settings, blocks, devices and conversations.</p>
"#;

/// The displayed fields of a record. Others are skipped unparsed, such as a sender's `meta`.
#[derive(Deserialize)]
struct Record {
    conversation_id: String,
    ts_ms: i64,
    #[serde(rename = "type")]
    kind: String,
    payload: Payload,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Payload {
    seq: u64,
    sender: Option<String>,
    by: Option<String>,
    body: Option<String>,
    name: Option<String>,
    emoji: Option<String>,
    active: bool,
    deleted: bool,
    attachments: Vec<Attachment>,
    added: Vec<Member>,
}

impl Payload {
    /// Returns the name of a conversation that this record creates, or else its members.
    fn title(&self) -> Option<String> {
        let members: Vec<_> = self.added.iter().map(|member| member.user_id.as_str()).collect();
        self.name.clone().or_else(|| (!members.is_empty()).then(|| members.join(" and ")))
    }
}

#[derive(Deserialize)]
struct Member {
    user_id: String,
}

#[derive(Deserialize)]
struct Attachment {
    media_id: String,
    name: Option<String>,
}

#[derive(Default)]
pub(super) struct Page {
    /// Headings by conversation id, for conversations whose first record has no name.
    names: BTreeMap<String, String>,
    conversation: String,
    /// The incomplete last line of the input.
    buffer: Vec<u8>,
    /// The media ids that the page links to.
    pub(super) attachments: BTreeSet<String>,
}

impl Page {
    pub(super) fn new(names: BTreeMap<String, String>) -> Self {
        Self { names, ..Self::default() }
    }

    /// Renders the next chunk of JSON lines, which may end anywhere.
    pub(super) fn render(&mut self, chunk: &[u8]) -> serde_json::Result<String> {
        self.buffer.extend_from_slice(chunk);
        let end = self.buffer.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        let lines: Vec<u8> = self.buffer.drain(..end).collect();
        let records = serde_json::Deserializer::from_slice(&lines).into_iter();
        records.map(|record| Ok(self.record(record?))).collect()
    }

    fn record(&mut self, Record { conversation_id, ts_ms, kind, payload }: Record) -> String {
        let mut html = String::new();
        if conversation_id != self.conversation {
            let title = payload.title();
            let name = title.as_ref().or(self.names.get(&conversation_id));
            html += &format!("<h2>{}</h2>\n", escape(name.unwrap_or(&conversation_id)));
            self.conversation = conversation_id;
        }
        let action = match kind.as_str() {
            "message.new" if payload.deleted => "sent the deleted message",
            "message.new" => "sent message",
            "message.edited" => "edited message",
            "message.deleted" => "deleted message",
            "reaction" if payload.active => "reacted to message",
            "reaction" => "withdrew a reaction to message",
            _ => return html,
        };
        let time = jiff::Timestamp::from_millisecond(ts_ms).unwrap_or_default();
        html += &format!(
            "<p><small>{} <b><bdi>{}</bdi></b> {action} {}</small>\n<bdi>{}</bdi>",
            time.strftime("%F %T UTC"),
            escape(&payload.by.or(payload.sender).unwrap_or_default()),
            payload.seq,
            escape(&payload.body.or(payload.emoji).unwrap_or_default()),
        );
        for Attachment { media_id, name } in payload.attachments {
            let (id, name) = (escape(&media_id), escape(name.as_ref().unwrap_or(&media_id)));
            html += &format!("\n<a href=\"files/{id}\" download=\"{name}\">{name}</a>");
            self.attachments.insert(media_id);
        }
        html + "</p>\n"
    }
}

/// Escapes text for an element or a double-quoted attribute.
fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_value_is_escaped_wherever_the_chunks_end() {
        let evil = "\"><script>é&";
        let record = serde_json::json!({
            "conversation_id": "cnv_1", "ts_ms": 0, "type": "message.new",
            "payload": {"sender": evil, "body": evil, "attachments": [{"media_id": evil, "name": evil}]},
        });
        let mut page = Page::new([("cnv_1".into(), evil.into())].into());
        let line = format!("{record}\n");
        let html: String = line.bytes().map(|byte| page.render(&[byte]).unwrap()).collect();
        assert_eq!(html.matches("&quot;&gt;&lt;script&gt;é&amp;").count(), 6);
        assert!(!html.contains("<script") && html.contains("1970-01-01 00:00:00 UTC"));
    }
}
