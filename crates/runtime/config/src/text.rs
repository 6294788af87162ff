//! Reads the files and lists that people type. Editors add a byte order mark, end lines in three
//! ways and hide trailing spaces, none of which may change the result.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

/// The byte order mark.
pub const BOM: &str = "\u{feff}";
/// Maximum size of a file that is read into memory, in bytes.
const FILE_BYTES: u64 = 256 * 1024 * 1024;

/// The error for input that is not valid UTF-8.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line} is not UTF-8{hint}")]
pub struct NotUtf8 {
    /// Line number, starting at 1.
    pub line: u64,
    hint: &'static str,
}

impl From<NotUtf8> for io::Error {
    fn from(error: NotUtf8) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// Reads and [decodes](decode) a text file.
///
/// # Errors
/// Fails if the file is missing, unreadable, too large or not UTF-8.
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES {
        return Err(io::Error::other(format!("larger than {} MiB", FILE_BYTES >> 20)));
    }
    Ok(decode(bytes, 1)?)
}

/// Decodes bytes that start at line `first_line` of a file or pipe. Removes a byte order mark at
/// the start of line 1, and converts every line end to `\n`.
///
/// # Errors
/// Fails if the bytes are not valid UTF-8.
pub fn decode(bytes: Vec<u8>, first_line: u64) -> Result<String, NotUtf8> {
    let is_utf16 = first_line == 1 && matches!(bytes[..], [0xff, 0xfe, ..] | [0xfe, 0xff, ..]);
    let text = String::from_utf8(bytes).map_err(|error| {
        let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        let newlines = with_line_feeds(&String::from_utf8_lossy(valid)).matches('\n').count();
        let hint = if is_utf16 {
            " (the input is UTF-16; convert it with `iconv -f UTF-16 -t UTF-8`)"
        } else {
            ""
        };
        NotUtf8 { line: first_line + newlines as u64, hint }
    })?;
    Ok(with_line_feeds(if first_line == 1 { text.trim_start_matches(BOM) } else { &text }))
}

fn with_line_feeds(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
}

/// Removes the spaces and invisible characters around a value.
#[must_use]
pub fn trim(text: &str) -> &str {
    text.trim_matches(is_blank)
}

pub(crate) fn is_blank(c: char) -> bool {
    c.is_whitespace() || matches!(c, '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}')
}

/// Returns the [trimmed](trim) entries of a list. Each line is an entry, unless it is blank.
#[must_use]
pub fn entries<S: AsRef<str>>(list: &[S]) -> Vec<&str> {
    let lines = list
        .iter()
        .flat_map(|entry| entry.as_ref().split(['\r', '\n', '\u{85}', '\u{2028}', '\u{2029}']));
    lines.map(trim).filter(|line| !line.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_order_mark_is_removed_and_utf_16_is_named() {
        assert_eq!(decode("\u{feff}hi".into(), 1).unwrap(), "hi");
        assert_eq!(decode("\u{feff}hi".into(), 2).unwrap(), "\u{feff}hi");
        let utf16 = b"\xff\xfeh\0i\0".to_vec();
        assert!(decode(utf16.clone(), 1).unwrap_err().to_string().contains("iconv"));
        assert_eq!(decode(utf16, 7).unwrap_err().to_string(), "line 7 is not UTF-8");
    }

    #[test]
    fn every_line_end_counts_once_and_spaces_stay() {
        assert_eq!(decode("a \r\n\rb\nc\r".into(), 1).unwrap(), "a \n\nb\nc\n");
        assert_eq!(decode(b"a\r\nb\r\xff".to_vec(), 1).unwrap_err().line, 3);
    }
}
