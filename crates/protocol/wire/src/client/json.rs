//! Checks of JSON text from clients that serde does not make.

use std::borrow::Cow;

/// Number of characters kept at the start and at the end of a long parser error. The end lists the
/// expected fields.
const ERROR_HEAD_CHARS: usize = 60;
const ERROR_TAIL_CHARS: usize = 140;

/// An object in a request has two fields with the same name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("duplicate field `{0}`")]
pub struct DuplicateField(String);

/// Rejects text in which an object repeats a name, because parsers disagree about which value
/// counts (RFC 8259, section 4). serde detects this only for the known fields of a struct.
///
/// The value of a `meta` field is not examined, because it is stored byte for byte. Text that is not
/// JSON may pass.
///
/// # Errors
/// Returns a repeated name.
pub fn check_unique_fields(text: &[u8]) -> Result<(), DuplicateField> {
    // The names in all open objects, and the index at which those of each object start. The
    // capacity fits a typical frame.
    let (mut names, mut starts) = (Vec::with_capacity(16), Vec::new());
    // While the value of `meta` is skipped, the depth of the object that contains it.
    let mut meta_depth: Option<usize> = None;
    let (mut rest, mut last_string) = (text, &text[..0]);
    while let [byte, ..] = rest {
        let (token, after) = rest.split_at(if *byte == b'"' { string_length(rest) } else { 1 });
        rest = after;
        match byte {
            b'"' => last_string = token,
            b'{' => starts.push(names.len()),
            b':' if meta_depth.is_none_or(|depth| starts.len() <= depth) => {
                let name = unquote(std::mem::take(&mut last_string));
                meta_depth = (*name == *b"meta").then_some(starts.len());
                names.push(name);
            }
            b'}' => {
                let start = starts.pop().unwrap_or(0);
                let own = &mut names[start..];
                own.sort_unstable();
                if let Some(pair) = own.windows(2).find(|pair| pair[0] == pair[1]) {
                    let name = String::from_utf8_lossy(&pair[0]);
                    return Err(DuplicateField(truncate_middle(&name)));
                }
                names.truncate(start);
                meta_depth = meta_depth.filter(|depth| *depth <= starts.len());
            }
            _ => {}
        }
    }
    Ok(())
}

/// Returns the length of the string literal at the start of `text`, including its quotes.
fn string_length(text: &[u8]) -> usize {
    let mut index = 1;
    while let Some(byte) = text.get(index) {
        index += if *byte == b'\\' { 2 } else { 1 };
        if *byte == b'"' {
            return index;
        }
    }
    text.len()
}

fn unquote(literal: &[u8]) -> Cow<'_, [u8]> {
    if literal.contains(&b'\\')
        && let Ok(name) = serde_json::from_slice::<String>(literal)
    {
        return Cow::Owned(name.into_bytes());
    }
    Cow::Borrowed(literal.get(1..literal.len().saturating_sub(1)).unwrap_or_default())
}

/// Removes the middle of a long parser error. Parser errors quote the client's input, so this
/// bounds the size of the response. A long unknown name is cut instead of the list of known ones.
#[must_use]
pub fn truncate_middle(text: &str) -> String {
    let (cause, expected) = text.split_at(text.rfind(", expected one of ").unwrap_or(0));
    [keep_ends(cause, 0), keep_ends(expected, ERROR_TAIL_CHARS)].concat()
}

fn keep_ends(text: &str, tail_chars: usize) -> String {
    let count = text.chars().count();
    if count <= ERROR_HEAD_CHARS + tail_chars {
        return text.to_owned();
    }
    let begin = text.chars().take(ERROR_HEAD_CHARS);
    let end = text.chars().skip(count - tail_chars);
    begin.chain(['…']).chain(end).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_name_is_found_at_any_depth_and_in_any_spelling() {
        for text in [
            r#"{"a":1,"b":2,"a":1}"#,
            r#"{"x":[{"y":{"a":1,"\u0061":2}}]}"#,
            r#"{"meta":{"b":1},"x":{"a":"}\"","a":2}}"#,
            r#"{"x":[{"meta":1},{"a":1,"a":1}]}"#,
            r#"{"a" : 1e400, "meta":{}, "a" : 2}"#,
        ] {
            assert_eq!(check_unique_fields(text.as_bytes()), Err(DuplicateField("a".into())));
        }
        assert!(check_unique_fields(br#"{"meta":1,"meta":2}"#).is_err());
    }

    #[test]
    fn other_objects_strings_and_meta_may_repeat_a_name() {
        for text in [
            r#"{"a":{"a":1},"b":[{"a":1},{"a":"a"}],"c":"\"a\":1,\\"}"#,
            r#"{"meta":[{"a":1,"a":{"b":1,"b":2}}],"a":1}"#,
            r#"}{"a\"#,
        ] {
            assert_eq!(check_unique_fields(text.as_bytes()), Ok(()), "{text}");
        }
    }
}
