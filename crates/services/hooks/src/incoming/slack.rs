//! Converts a Slack or Discord webhook body to Markdown.
//!
//! Only decoration (colours, icons, timestamps) and `channel` are ignored. Images and buttons become
//! links, and a block of an unknown type is searched for text.

use serde_json::Value;

use super::markdown::{first, items, join, link, plain, styled};
use super::{mrkdwn, rich_text};

/// The fields of a block that hold its content, in reading order.
const CONTENT: [&str; 9] = [
    "title",
    "subtitle",
    "label",
    "text",
    "body",
    "description",
    "fields",
    "elements",
    "accessory",
];
const URLS: [&str; 4] = ["url", "title_url", "video_url", "image_url"];

pub(super) fn text(message: &Value) -> String {
    let blocks = lines(items(&message["blocks"]).map(block));
    let text = if message["mrkdwn"] == false {
        mrkdwn::unescape(&plain(&message["text"]))
    } else {
        markup(&message["text"])
    };
    // When blocks are present, `text` often duplicates them for notifications.
    let repeats_text = |shown: &str| wording(shown).contains(&wording(&text));
    let is_duplicate =
        !blocks.is_empty() && (repeats_text(&blocks) || repeats_text(&without_targets(&blocks)));
    let all = lines([
        plain(&message["title"]),
        if is_duplicate { String::new() } else { text },
        blocks,
        lines(items(&message["attachments"]).map(attachment)),
        first(message, &["content", "markdown_text"]),
        lines(items(&message["embeds"]).map(embed)),
    ]);
    if all.is_empty() { markup(&message["fallback"]) } else { all }
}

/// Removes the URLs of Markdown links, and keeps their labels.
fn without_targets(markdown: &str) -> String {
    let mut parts = markdown.split("](");
    let start = parts.next();
    let others = parts.map(|part| part.split_once(')').map_or(part, |(_, after)| after));
    start.into_iter().chain(others).collect()
}

/// Returns the letters and digits of each line, between line breaks. Markup, list markers and emoji
/// are left out, because `text` and `blocks` spell them differently.
fn wording(text: &str) -> String {
    let is_name_part = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "_+-".contains(c);
    let (mut kept, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once(':') {
        kept.push_str(before);
        let (name, tail) = after.split_once(':').unwrap_or_default();
        // For example, `1:30:00` and `db:prod:5432`.
        let is_in_word = before.ends_with(|c: char| c.is_ascii_alphanumeric())
            && tail.starts_with(|c: char| c.is_ascii_alphanumeric());
        let is_emoji = !name.is_empty() && name.chars().all(is_name_part) && !is_in_word;
        rest = if is_emoji { tail } else { after };
    }
    kept.push_str(rest);
    kept.retain(|c| c == '\n' || c.is_alphanumeric());
    format!("\n{}\n", lines(kept.lines().map(str::to_owned)))
}

/// Returns whether the message uses Slack's syntax for notifying a whole channel.
pub(super) fn is_broadcast(message: &Value) -> bool {
    let json = message.to_string();
    ["<!here", "<!channel", "<!everyone", r#""type":"broadcast""#]
        .iter()
        .any(|it| json.contains(it))
}

fn block(block: &Value) -> String {
    let text = match block["type"].as_str() {
        Some("header") => styled(&element(block), "**"),
        Some("context" | "actions") => join(items(&block["elements"]).map(element), " · "),
        Some("divider") => "———".to_owned(),
        Some("table") => table(block),
        _ => element(block),
    };
    match block["type"].as_str() {
        Some("header" | "section" | "context" | "actions" | "rich_text") | None => text,
        Some(kind) if text.is_empty() => format!("[unsupported block: {kind}]"),
        Some(_) => text,
    }
}

/// Returns the text of any Block Kit object. The JSON parser bounds the depth of the recursion.
fn element(value: &Value) -> String {
    let fields = match value {
        Value::Object(fields) => fields,
        Value::Array(elements) => return lines(elements.iter().map(element)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => return markup(value),
    };
    match value["type"].as_str() {
        Some("rich_text") => rich_text::convert(value),
        Some("plain_text") => mrkdwn::unescape(&plain(&value["text"])),
        Some("markdown" | "raw_text" | "raw_number") => first(value, &["text", "value"]),
        kind => {
            // Other strings are ids and styles, and `confirm` is a dialog that cannot open here.
            let nested = fields.iter().filter(|(name, field)| {
                (field.is_object() || field.is_array())
                    && *name != "confirm"
                    && !CONTENT.contains(&name.as_str())
            });
            let content = CONTENT.iter().filter_map(|name| fields.get(*name));
            let text = lines(content.chain(nested.map(|(_, field)| field)).map(element));
            let text = join([text, first(value, &["alt_text", "initial_value"])], ": ");
            match first(value, &URLS) {
                url if url.is_empty() && kind == Some("button") => format!("[{text}]"),
                url => link(&text, &url),
            }
        }
    }
}

fn table(block: &Value) -> String {
    let mut rows = Vec::new();
    for row in items(&block["rows"]) {
        // The dialect has no escape for a bar inside a cell.
        let cells: Vec<_> =
            items(row).map(|cell| element(cell).replace('\n', " ").replace('|', "¦")).collect();
        rows.push(format!("| {} |", cells.join(" | ")));
        if rows.len() == 1 {
            rows.push(format!("|{}", "---|".repeat(cells.len())));
        }
    }
    lines(rows)
}

fn attachment(part: &Value) -> String {
    if !part.is_object() {
        return markup(part);
    }
    let content = lines([
        link(&markup(&part["title"]), &plain(&part["title_link"])),
        markup(&part["text"]),
        lines(items(&part["fields"]).map(|it| field(it, markup))),
        lines(items(&part["blocks"]).map(block)),
    ]);
    let (pretext, fallback) = (markup(&part["pretext"]), markup(&part["fallback"]));
    let content = if content.is_empty() && fallback != pretext { fallback } else { content };
    lines([
        pretext,
        link(&markup(&part["author_name"]), &plain(&part["author_link"])),
        content,
        first(part, &["image_url", "thumb_url"]),
        join(items(&part["actions"]).map(element), " · "),
        markup(&part["footer"]),
    ])
}

fn embed(part: &Value) -> String {
    lines([
        link(&plain(&part["author"]["name"]), &plain(&part["author"]["url"])),
        link(&plain(&part["title"]), &plain(&part["url"])),
        plain(&part["description"]),
        lines(items(&part["fields"]).map(|it| field(it, plain))),
        plain(&part["image"]["url"]),
        plain(&part["thumbnail"]["url"]),
        plain(&part["footer"]["text"]),
    ])
}

fn field(field: &Value, convert: fn(&Value) -> String) -> String {
    let (name, value) = (field.get("title").or(field.get("name")), field.get("value"));
    if name.is_none() && value.is_none() {
        return convert(field);
    }
    let [name, value] = [name, value].map(|it| it.map(convert).unwrap_or_default());
    // A code block or a list must start on its own line.
    let separator = if value.contains('\n') { ":\n" } else { ": " };
    join([name, value], separator)
}

fn markup(value: &Value) -> String {
    mrkdwn::convert(&plain(value))
}

fn lines(texts: impl IntoIterator<Item = String>) -> String {
    join(texts, "\n")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn text_is_omitted_only_if_the_blocks_repeat_it() {
        let shown = |fallback: &str, words: &str| {
            let elements = json!([
                {"type": "text", "text": words},
                {"type": "emoji", "name": "tada", "unicode": "1f389"},
            ]);
            let block = json!({"type": "rich_text", "elements": [{"elements": elements}]});
            text(&json!({"text": fallback, "blocks": [block]}))
        };
        for fallback in ["done :tada:", "_done_ :+1::skin-tone-2:", "done 🎉\n", "• done"] {
            assert_eq!(shown(fallback, "done "), "done 🎉", "{fallback}");
        }
        assert_eq!(shown(":tada:", ""), "🎉");
        assert_eq!(shown("db:prod:5", "db:test:5"), "db:prod:5\ndb:test:5🎉");
        let linked = json!({"type": "section", "text": "<https://a.example|Build 7> passed"});
        let message = json!({"text": "Build 7 passed", "blocks": [linked]});
        assert_eq!(text(&message), "[Build 7](https://a.example) passed");
        assert_eq!(shown("done", "not done"), "done\nnot done🎉");
        assert_eq!(shown("1:30:00", "1:45:00"), "1:30:00\n1:45:00🎉");
        assert_eq!(text(&json!({"text": ":tada:"})), ":tada:");
    }

    #[test]
    fn every_block_is_shown_or_marked_as_unsupported() {
        let label = |text: &str| json!({"type": "plain_text", "text": text});
        let button = json!({"type": "button", "text": label("Open"), "url": "https://a.example"});
        let cell = json!({"type": "raw_text", "text": "a"});
        let body = json!({"text": "Deploy", "blocks": [
            {"type": "header", "text": label("Deploy")},
            {"type": "section", "text": {"type": "mrkdwn", "text": "*done*"}, "fields": [{"text": 0}], "accessory": button},
            {"type": "actions", "elements": [{"type": "button", "text": label("Undo"), "value": "x"}]},
            {"type": "context", "elements": [{"type": "image"}, label("by ann"), label("*eu*")]},
            {"type": "image", "image_url": "https://a.example/g.png", "alt_text": "load"},
            {"type": "markdown", "text": "*italic*"},
            {"type": "table", "rows": [[cell, cell], [cell, {"type": "raw_number", "value": 2}]]},
            {"type": "new", "block_id": "b1", "slides": [{"caption": label("deep")}]},
            {"type": "file", "external_id": "F1"},
        ]});
        let expected = "**Deploy**\n**done**\n0\n[Open](https://a.example)\n[Undo]\nby ann · *eu*\n\
            [load](https://a.example/g.png)\n*italic*\n| a | a |\n|---|---|\n| a | 2 |\ndeep\n\
            [unsupported block: file]";
        assert_eq!(text(&body), expected);
    }

    #[test]
    fn an_alert_keeps_its_author_links_and_fields_of_any_type() {
        let body = json!({"text": "", "attachments": {
            "author_name": "Ann",
            "title": "[FIRING:2] Disk",
            "title_link": "http://a.example/#/alerts",
            "fields": [
                {"title": "used", "value": 97.5},
                {"title": 500, "value": false},
                {"title": "hosts", "value": ["a", "b"]},
                {"title": "owner", "value": null},
                {"title": "trace", "value": "```x```"},
                {"env": "prod"},
            ],
            "image_url": "https://a.example/g.png",
            "actions": [{"type": "button", "text": "Silence", "url": "https://a.example/s"}],
            "footer": "v11",
        }});
        let expected = "Ann\n[[FIRING:2] Disk](http://a.example/#/alerts)\nused: 97.5\n500: false\n\
            hosts: a, b\nowner\ntrace:\n```\nx\n```\n{\"env\":\"prod\"}\nhttps://a.example/g.png\n\
            [Silence](https://a.example/s)\nv11";
        assert_eq!(text(&body), expected);
    }

    #[test]
    fn an_attachment_shows_its_fallback_only_when_it_has_no_text() {
        let body = json!({"attachments": [
            {"fallback": "no", "title": "Disk", "title_link": "https://a.example",
             "fields": [{"title": "used", "value": "97%"}]},
            {"fallback": "a graph", "color": "danger"},
        ]});
        assert_eq!(text(&body), "[Disk](https://a.example)\nused: 97%\na graph");
    }

    #[test]
    fn discord_content_and_embeds_are_converted() {
        let embed =
            json!({"title": "b", "description": "c", "fields": [{"name": "d", "value": "e"}]});
        assert_eq!(text(&json!({"content": "a", "embeds": [embed]})), "a\nb\nc\nd: e");
    }
}
