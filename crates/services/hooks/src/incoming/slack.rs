//! Extracts the text of a Slack or Discord webhook body as Markdown.
//!
//! Colours, icons, buttons and `channel` are ignored, because a hook only posts text to its own
//! conversation.

use serde_json::Value;

/// Returns the message's text, with one line for each part that contains text.
pub(super) fn text(message: &Value) -> String {
    let mut lines = Vec::from_iter(markup(&message["text"]));
    // When blocks are present, `text` often duplicates them for notifications.
    let blocks: Vec<String> = blocks(message).filter(|line| !lines.contains(line)).collect();
    lines.extend(blocks);
    lines.extend(list(&message["attachments"]).flat_map(attachment));
    lines.extend(plain(&message["content"]));
    lines.extend(list(&message["embeds"]).flat_map(embed));
    lines.join("\n")
}

/// Returns the texts of the `header`, `section`, `context` and `markdown` blocks.
fn blocks(parent: &Value) -> impl Iterator<Item = String> {
    let texts = list(&parent["blocks"]).flat_map(|block| {
        let context = list(&block["elements"]).filter(|_| block["type"] == "context");
        [block, &block["text"]].into_iter().chain(list(&block["fields"])).chain(context)
    });
    texts.filter_map(|object| markup(&object["text"]))
}

fn attachment(part: &Value) -> Vec<String> {
    let title = markup(&part["title"]).map(|title| linked(title, &part["title_link"]));
    let head = [markup(&part["pretext"]), title, markup(&part["text"])];
    let fields = list(&part["fields"]).map(|it| field(markup(&it["title"]), markup(&it["value"])));
    let mut lines: Vec<_> = head.into_iter().chain(fields).flatten().chain(blocks(part)).collect();
    if lines.is_empty() {
        lines.extend(markup(&part["fallback"]));
    }
    lines.extend(markup(&part["footer"]));
    lines
}

fn embed(part: &Value) -> impl Iterator<Item = String> {
    let title = plain(&part["title"]).map(|title| linked(title, &part["url"]));
    let fields = list(&part["fields"]).map(|it| field(plain(&it["name"]), plain(&it["value"])));
    [title, plain(&part["description"])].into_iter().chain(fields).flatten()
}

fn field(name: Option<String>, value: Option<String>) -> Option<String> {
    name.into_iter().chain(value).reduce(|name, value| format!("{name}: {value}"))
}

fn linked(title: String, url: &Value) -> String {
    plain(url).map(|url| format!("[{title}]({url})")).unwrap_or(title)
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn plain(value: &Value) -> Option<String> {
    value.as_str().filter(|text| !text.is_empty()).map(str::to_owned)
}

/// Converts Slack's `<url|label>` links to Markdown and decodes its three HTML entities.
fn markup(value: &Value) -> Option<String> {
    let text = plain(value)?;
    let mut parts = text.split('<');
    let mut out = parts.next()?.to_owned();
    for part in parts {
        let is_link = ["http://", "https://", "mailto:"].iter().any(|it| part.starts_with(it));
        match part.split_once('>').filter(|_| is_link) {
            Some((link, rest)) => match link.split_once('|') {
                Some((url, label)) => out.extend(["[", label, "](", url, ")", rest]),
                None => out.extend([link, rest]),
            },
            None => out.extend(["<", part]),
        }
    }
    Some(out.replace("&lt;", "<").replace("&gt;", ">").replace("&amp;", "&"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn links_and_entities_become_markdown() {
        let body = json!({"text": "1 < 2 &amp;lt; <https://a.example|a>, <https://b.example> <b>"});
        assert_eq!(text(&body), "1 < 2 &lt; [a](https://a.example), https://b.example <b>");
    }

    #[test]
    fn blocks_keep_their_text_and_lose_their_buttons() {
        let body = json!({"text": "Deploy", "blocks": [
            {"type": "header", "text": {"text": "Deploy"}},
            {"type": "section", "text": {"text": "done"}, "fields": [{"text": "eu"}]},
            {"type": "actions", "elements": [{"type": "button", "text": "Undo"}]},
            {"type": "context", "elements": [{"type": "image"}, {"text": "by ann"}]},
            7,
        ]});
        assert_eq!(text(&body), "Deploy\ndone\neu\nby ann");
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
