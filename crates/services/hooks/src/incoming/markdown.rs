//! Writes the Markdown dialect of Hearth's clients, in which inline markup never spans lines.

use serde_json::Value;

pub(super) const FENCE: &str = "```";
pub(super) const EVERYONE: &str = "@all";

/// Surrounds each line with `marker`. White space stays outside, where it does not disable the markup.
pub(super) fn styled(text: &str, marker: &str) -> String {
    let style = |line: &str| match line.trim() {
        inner if inner.is_empty() || inner.contains(marker) => line.to_owned(),
        inner => line.replacen(inner, &format!("{marker}{inner}{marker}"), 1),
    };
    text.split('\n').map(style).collect::<Vec<_>>().join("\n")
}

pub(super) fn quoted(text: &str) -> String {
    format!("> {}", text.replace('\n', "\n> "))
}

pub(super) fn fenced(code: &str) -> String {
    format!("{FENCE}\n{}\n{FENCE}", code.trim_matches(['\r', '\n']))
}

pub(super) fn is_url(text: &str) -> bool {
    ["https://", "http://", "mailto:"].iter().any(|scheme| text.starts_with(scheme))
}

/// Returns a link, or the label followed by the URL if the dialect cannot express the link.
pub(super) fn link(label: &str, url: &str) -> String {
    let (label, url) = (label.trim(), url.trim());
    if url.is_empty() || label == url {
        return label.to_owned();
    }
    let url = url.replace(char::is_whitespace, "%20").replace('(', "%28").replace(')', "%29");
    let depth = label.chars().try_fold(0, |depth, c| match (c, depth) {
        ('[', 0) => Some(1),
        (']', 1) => Some(0),
        ('[' | ']' | '\n', _) => None,
        _ => Some(depth),
    });
    if label.is_empty() {
        url
    } else if depth == Some(0) && is_url(&url) {
        format!("[{label}]({url})")
    } else {
        format!("{label} ({url})")
    }
}

/// Joins the texts that are not blank.
pub(super) fn join(texts: impl IntoIterator<Item = String>, separator: &str) -> String {
    texts.into_iter().filter(|text| !text.trim().is_empty()).collect::<Vec<_>>().join(separator)
}

/// Returns any JSON value as text. Senders put numbers and lists where strings are documented.
pub(super) fn plain(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Array(items) => join(items.iter().map(plain), ", "),
        Value::Bool(_) | Value::Number(_) | Value::Object(_) => value.to_string(),
    }
}

/// Returns the text of the first of these fields that has any.
pub(super) fn first(object: &Value, fields: &[&str]) -> String {
    fields.iter().map(|field| plain(&object[*field])).find(|it| !it.is_empty()).unwrap_or_default()
}

/// Iterates over an array. Any other value except null counts as an array of one.
pub(super) fn items(value: &Value) -> impl Iterator<Item = &Value> {
    let items = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
    items.iter().filter(|item| !item.is_null())
}
