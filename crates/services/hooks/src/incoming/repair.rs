//! Repairs JSON that was truncated, or assembled by a script without escaping its strings.

/// Escapes control characters and stray backslashes in strings, and replaces unpaired surrogates.
/// With `is_truncated`, it also closes the open string, arrays and objects. Valid JSON is unchanged.
pub(super) fn repair(json: &str, is_truncated: bool) -> String {
    let (mut out, mut closers) = (String::with_capacity(json.len()), Vec::new());
    // The length of the longest prefix of `out` that `closers` turn into a valid document.
    let mut complete = 0;
    let mut rest = json;
    while let Some(c) = rest.chars().next() {
        let is_value = c == '"' && (closers.last() == Some(&']') || out.trim_end().ends_with(':'));
        rest = &rest[c.len_utf8()..];
        out.push(c);
        match c {
            '"' => rest = copy_string(rest, &mut out),
            '{' => closers.push('}'),
            '[' => closers.push(']'),
            '}' | ']' => closers.truncate(closers.len().saturating_sub(1)),
            ',' => complete = out.len() - 1,
            _ => {}
        }
        if is_value || matches!(c, '{' | '[' | '}' | ']') {
            complete = out.len();
        }
    }
    if is_truncated {
        out.truncate(complete);
        out.extend(closers.iter().rev());
    }
    out
}

/// Copies a string from after its opening quote, and returns the text that follows it.
fn copy_string<'a>(mut rest: &'a str, out: &mut String) -> &'a str {
    while let Some(c) = rest.chars().next().filter(|c| *c != '"') {
        let (len, replacement) = match (c, code_unit(rest)) {
            (_, Some(0xd800..0xdc00)) if matches!(code_unit(&rest[6..]), Some(0xdc00..0xe000)) => {
                (12, None)
            }
            (_, Some(0xd800..0xe000)) => (6, Some(char::REPLACEMENT_CHARACTER)),
            (_, Some(_)) => (6, None),
            ('\\', None) if rest[1..].starts_with(['"', '\\', '/', 'b', 'f', 'n', 'r', 't']) => {
                (2, None)
            }
            ('\\' | '\0'..' ', None) => (1, Some(c)),
            (_, None) => (c.len_utf8(), None),
        };
        match replacement {
            Some(c) => out.push_str(&format!("\\u{:04x}", u32::from(c))),
            None => out.push_str(&rest[..len]),
        }
        rest = &rest[len..];
    }
    out.push('"');
    rest.get(1..).unwrap_or_default()
}

/// Parses a `\uXXXX` escape at the start of `text`.
fn code_unit(text: &str) -> Option<u16> {
    u16::from_str_radix(text.strip_prefix("\\u")?.get(..4)?, 16).ok()
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn every_prefix_of_a_document_becomes_valid() {
        let json =
            r#"{"a" : [1.5e3, true, {"b": "x\"\\ é\ud83d\ude00\n]"}, [], "c:"], "d:": null}"#;
        assert_eq!(repair(json, false), json);
        for (end, _) in json.char_indices().skip(1) {
            let repaired = repair(&json[..end], true);
            assert!(serde_json::from_str::<Value>(&repaired).is_ok(), "{repaired}");
        }
        assert_eq!(repair(r#"{"a":[{"b":"xy"#, true), r#"{"a":[{"b":"xy"}]}"#);
    }

    #[test]
    fn unescaped_strings_keep_their_text() {
        let text: String =
            serde_json::from_str(&repair("\"a\n\tC:\\users \\ud83d!\"", false)).unwrap();
        assert_eq!(text, "a\n\tC:\\users \u{fffd}!");
    }
}
