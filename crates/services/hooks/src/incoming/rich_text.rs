//! Converts Slack's `rich_text` blocks to Markdown.

use serde_json::Value;
use service::folding::is_unspaced;

use super::markdown::{EVERYONE, fenced, first, items, join, link, plain, quoted, styled};

/// The deepest list level that Slack supports.
const INDENT_MAX: u64 = 8;
/// From the innermost to the outermost.
const STYLES: [(&str, &str); 4] =
    [("code", "`"), ("strike", "~~"), ("italic", "_"), ("bold", "**")];

pub(super) fn convert(block: &Value) -> String {
    let parts = items(&block["elements"]).map(|part| match part["type"].as_str() {
        Some("rich_text_list") => list(part),
        Some("rich_text_quote") => quoted(inline(part, true).trim_end()),
        Some("rich_text_preformatted") => fenced(&inline(part, false)),
        _ => inline(part, true).trim_end().to_owned(),
    });
    join(parts, "\n")
}

fn list(list: &Value) -> String {
    let indent = "  ".repeat(list["indent"].as_u64().unwrap_or(0).min(INDENT_MAX) as usize);
    let start = u128::from(list["offset"].as_u64().unwrap_or(0)) + 1;
    let lines = items(&list["elements"]).zip(start..).map(|(item, number)| {
        let marker = if list["style"] == "ordered" { format!("{number}.") } else { "-".to_owned() };
        format!("{indent}{marker} {}", inline(item, true).trim_end())
    });
    join(lines, "\n")
}

fn inline(element: &Value, has_markup: bool) -> String {
    if let Some(children) = element.get("elements") {
        let children: Vec<&Value> = items(children).collect();
        // Clients show markers inside a word literally, so part of a word loses its style.
        let parts = children.iter().enumerate().map(|(n, child)| {
            let around = &children[n.saturating_sub(1)..children.len().min(n + 2)];
            let is_in_word = around.windows(2).any(|pair| share_a_word(pair[0], pair[1]));
            inline(child, has_markup && !is_in_word)
        });
        return parts.collect();
    }
    let text = match element["type"].as_str() {
        Some("text" | "link") => plain(&element["text"]),
        Some("emoji") => emoji(element).unwrap_or_else(|| format!(":{}:", plain(&element["name"]))),
        Some("user" | "usergroup") => format!("@{}", first(element, &["user_id", "usergroup_id"])),
        Some("channel") => format!("#{}", plain(&element["channel_id"])),
        Some("date") if element["fallback"].is_null() => date(&element["timestamp"]),
        Some("broadcast") => EVERYONE.to_owned(),
        _ => Some(first(element, &["text", "fallback", "value"]))
            .filter(|text| !text.is_empty())
            .unwrap_or_else(|| plain(element)),
    };
    let styles = STYLES.iter().filter(|(name, _)| has_markup && element["style"][*name] == true);
    let text = styles.fold(text, |text, (_, marker)| styled(&text, marker));
    match element["url"].as_str() {
        Some(url) => link(&text, url),
        None => text,
    }
}

fn share_a_word(left: &Value, right: &Value) -> bool {
    let is_word_part = |c: char| c.is_alphanumeric() && !is_unspaced(c);
    left["text"].as_str().is_some_and(|text| text.ends_with(is_word_part))
        && right["text"].as_str().is_some_and(|text| text.starts_with(is_word_part))
}

fn date(seconds: &Value) -> String {
    let time = seconds.as_i64().and_then(|it| jiff::Timestamp::from_second(it).ok());
    time.map_or_else(|| plain(seconds), |time| time.to_string())
}

/// Decodes code points such as `1f44d-1f3fd`. Custom emoji have none.
fn emoji(element: &Value) -> Option<String> {
    let points = element["unicode"].as_str()?.split('-');
    points.map(|hex| char::from_u32(u32::from_str_radix(hex, 16).ok()?)).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_partly_styled_word_and_a_date_without_fallback_are_readable() {
        let section = json!({"elements": [
            {"type": "text", "text": "un"},
            {"type": "text", "text": "done ", "style": {"bold": true}},
            {"type": "date", "timestamp": 60},
        ]});
        assert_eq!(inline(&section, true), "undone 1970-01-01T00:01:00Z");
    }

    #[test]
    fn every_kind_of_element_is_shown() {
        let part = |kind: &str, text: &str| json!({"type": kind, "elements": [{"type": "text", "text": text}]});
        let item = part("rich_text_section", "step");
        let block = json!({"elements": [
            {"type": "rich_text_section", "elements": [
                {"type": "text", "text": "a\nb ", "style": {"bold": true, "italic": true}},
                {"type": "link", "url": "https://a.example", "text": "log"},
                {"type": "emoji", "name": "+1", "unicode": "1f44d-1f3fd"},
                {"type": "emoji", "name": "parrot"},
                {"type": "date", "timestamp": 1, "fallback": " today "},
                {"type": "user", "user_id": "U1"},
                {"type": "channel", "channel_id": "C1"},
                {"type": "new"},
            ]},
            {"type": "rich_text_list", "style": "ordered", "offset": 2, "elements": [item, item]},
            {"type": "rich_text_list", "style": "bullet", "indent": 1, "elements": [item]},
            part("rich_text_quote", "c\nd"),
            part("rich_text_preformatted", " *e* &lt;"),
        ]});
        let expected = "**_a_**\n**_b_** [log](https://a.example)👍🏽:parrot: today @U1#C1{\"type\":\"new\"}\n\
            3. step\n4. step\n  - step\n> c\n> d\n```\n *e* &lt;\n```";
        assert_eq!(convert(&block), expected);
    }
}
