//! Repairs JSON that a script has assembled without escaping its strings.

/// Escapes control characters and stray backslashes in strings, and replaces unpaired surrogates.
/// Valid JSON is unchanged.
pub(super) fn repair(json: &str) -> String {
    let (mut out, mut rest) = (String::with_capacity(json.len()), json);
    while let Some((before, string)) = rest.split_once('"') {
        out.extend([before, "\""]);
        rest = copy_string(string, &mut out);
    }
    out + rest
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
    use super::*;

    #[test]
    fn valid_json_is_unchanged() {
        let json =
            r#"{"a" : [1.5e3, true, {"b": "x\"\\ é\ud83d\ude00\n]"}, [], "c:"], "d:": null}"#;
        assert_eq!(repair(json), json);
    }

    #[test]
    fn unescaped_strings_keep_their_text() {
        let text: String = serde_json::from_str(&repair("\"a\n\tC:\\users \\ud83d!\"")).unwrap();
        assert_eq!(text, "a\n\tC:\\users \u{fffd}!");
    }
}
