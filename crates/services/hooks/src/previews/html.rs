//! Reads a page's Open Graph metadata (<https://ogp.me>), falling back to Twitter cards and plain HTML.

use std::collections::HashMap;

use encoding_rs::{Encoding, UTF_8, WINDOWS_1252};
use html5gum::{DefaultEmitter, StartTag, Token, Tokenizer};

const TITLE_CHARS: usize = 200;
const DESCRIPTION_CHARS: usize = 400;
/// At most two windows of this size are tokenized, which bounds the work for any page.
const WINDOW_BYTES: usize = 48 * 1024;
/// The second window starts up to this far before the title, because other metadata may precede it.
const LOOKBEHIND_BYTES: usize = 8 * 1024;

#[derive(Default)]
pub(super) struct Metadata {
    pub(super) title: Option<String>,
    pub(super) description: Option<String>,
    /// A URL, possibly relative.
    pub(super) image: Option<String>,
}

/// Parses a page, which may be truncated. As in a browser, the encoding comes from the byte order
/// mark, the `Content-Type` header or a `meta` element, in that order.
pub(super) fn metadata(page: &[u8], content_type: &str) -> Metadata {
    let is_legacy = str::from_utf8(page).is_err_and(|error| error.error_len().is_some());
    let from_header = charset(content_type);
    let assumed = from_header.unwrap_or(if is_legacy { WINDOWS_1252 } else { UTF_8 });
    let mut found = properties(&assumed.decode(page).0);
    let label = found.get("charset").and_then(|label| Encoding::for_label(label.as_bytes()));
    let declared = label.or_else(|| charset(found.get("content-type")?));
    // A page whose declaration was readable cannot be UTF-16.
    let declared = declared.map(Encoding::output_encoding);
    if let Some(encoding) = declared.filter(|it| from_header.is_none() && *it != assumed) {
        found = properties(&encoding.decode(page).0);
    }
    let text = |names: [&str; 3], max| names.iter().find_map(|name| clean(found.get(*name)?, max));
    Metadata {
        title: text(["og:title", "twitter:title", "title"], TITLE_CHARS),
        description: text(
            ["og:description", "twitter:description", "description"],
            DESCRIPTION_CHARS,
        ),
        image: text(["og:image:secure_url", "og:image", "twitter:image"], usize::MAX),
    }
}

fn charset(content_type: &str) -> Option<&'static Encoding> {
    let content_type = content_type.to_ascii_lowercase();
    let label = content_type.split_once("charset=")?.1.split(';').next()?;
    Encoding::for_label(label.trim_matches(['"', '\'', ' ']).as_bytes())
}

/// Reads the start of the page, and the part around a title that follows large scripts or styles.
fn properties(html: &str) -> HashMap<String, String> {
    let window = |start: usize| tokenize(&html[start..boundary(html, start + WINDOW_BYTES)]);
    let title = html.find("og:title").or_else(|| html.find("<title"));
    let Some(title) = title.filter(|at| *at > WINDOW_BYTES / 2 && html.len() > WINDOW_BYTES) else {
        return window(0);
    };
    let from = boundary(html, title - LOOKBEHIND_BYTES);
    let mut found = window(html[from..title].find("<meta").map_or(title, |at| from + at));
    found.extend(window(0));
    found
}

/// Returns the last character boundary at or before `index`.
fn boundary(text: &str, index: usize) -> usize {
    (0..=index.min(text.len())).rfind(|at| text.is_char_boundary(*at)).unwrap_or(0)
}

/// Returns the title and the first value of each `meta` element, by lower-case name.
fn tokenize(html: &str) -> HashMap<String, String> {
    let mut emitter = DefaultEmitter::default();
    // Without this, the content of scripts would be read as tags.
    emitter.naively_switch_states(true);
    let (mut found, mut is_in_title) = (HashMap::<String, String>::new(), false);
    for Ok(token) in Tokenizer::new_with_emitter(html, emitter) {
        match token {
            Token::StartTag(tag) => match tag.name.as_slice() {
                b"title" => is_in_title = !found.contains_key("title"),
                b"meta" => {
                    if let Some((name, value)) = property(&tag) {
                        found.entry(name).or_insert(value);
                    }
                }
                b"body" if found.contains_key("title") => break,
                _ => {}
            },
            Token::String(text) if is_in_title => {
                found.entry("title".into()).or_default().push_str(&String::from_utf8_lossy(&text));
            }
            Token::EndTag(_) => is_in_title = false,
            _ => {}
        }
    }
    found
}

fn property(meta: &StartTag<()>) -> Option<(String, String)> {
    let attribute = |name: &str| {
        Some(String::from_utf8_lossy(meta.attributes.get(name.as_bytes())?).into_owned())
    };
    if let Some(label) = attribute("charset") {
        return Some(("charset".into(), label));
    }
    let name = ["property", "name", "http-equiv"].into_iter().find_map(attribute)?;
    Some((name.to_ascii_lowercase(), attribute("content")?))
}

/// Returns one line without control characters or direction overrides, or `None` if it is empty.
fn clean(text: &str, chars_max: usize) -> Option<String> {
    let is_hidden =
        |c: char| c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let words: Vec<&str> = text.split_whitespace().take(chars_max).collect();
    let mut line = words.join(" ").replace(is_hidden, "");
    if let Some((end, _)) = line.char_indices().nth(chars_max) {
        line.replace_range(end.., "…");
    }
    (!line.is_empty()).then_some(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_graph_is_preferred_and_scripts_and_comments_are_skipped() {
        let page = r#"<title>plain</title><!-- <meta property=og:title content=comment> -->
            <script>"<meta property=og:title content=script>"</script>
            <META content='A &amp; B&#x202e; &mdash;
              c > d' Property="OG:title"><meta property=og:title content=second>
            <meta property=og:description content=" "><meta name=description content=text>
            <meta name=twitter:image content="/i.png?a=1&amp;b=2"><meta name="cut"#;
        let Metadata { title, description, image } = metadata(page.as_bytes(), "text/html");
        let found = [title, description, image].map(Option::unwrap);
        assert_eq!(found, ["A & B — c > d", "text", "/i.png?a=1&b=2"]);
        let long = metadata(format!("<title>{}", "é".repeat(999)).as_bytes(), "");
        assert_eq!(long.title.unwrap(), format!("{}…", "é".repeat(TITLE_CHARS)));
    }

    #[test]
    fn only_the_start_of_a_large_page_and_the_part_around_its_title_are_read() {
        let script = format!("<script>{}</script>", "日".repeat(WINDOW_BYTES));
        for title in ["<title>late</title>", "<meta property=og:title content=late>"] {
            let page = format!(
                "{script}<meta name=description content=skipped>{script}\
                 <meta property=og:image content=/i.png>{title}{script}"
            );
            let Metadata { title, description, image } = metadata(page.as_bytes(), "");
            assert_eq!(
                [title, description, image],
                [Some("late".into()), None, Some("/i.png".into())]
            );
        }
    }

    #[test]
    fn the_encoding_is_taken_from_the_mark_the_header_or_the_page() {
        let cases: [(&[u8], &str, &str); 6] = [
            (b"<title>\x93\xfa\x96\x7b</title><meta charset=Shift_JIS>", "", "日本"),
            (
                b"<meta http-equiv=Content-Type content='a; charset=cp1251'><title>\xc4\xe0",
                "",
                "Да",
            ),
            (b"<meta charset=utf-8><title>\xc4\xe0", "text/html; charset=\"windows-1251\"", "Да"),
            (b"\xef\xbb\xbf<title>\xc3\xa9", "text/html; charset=latin1", "é"),
            (b"<title>caf\xe9</title>", "", "café"),
            (b"<title>caf\xc3\xa9</title>\xc3", "", "café"),
        ];
        for (page, content_type, title) in cases {
            assert_eq!(metadata(page, content_type).title.unwrap(), title);
        }
    }
}
