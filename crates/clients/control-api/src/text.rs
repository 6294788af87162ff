//! Handles untrusted text: decodes input files and sanitises messages for display in a terminal.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

/// Maximum size of a file that is read into memory, in bytes.
const FILE_BYTES: u64 = 256 * 1024 * 1024;
/// The replacement for a tab character.
const TAB: &str = "    ";

/// Reads a UTF-8 text file.
///
/// # Errors
/// Fails if the file is missing, unreadable, too large or not UTF-8. The message is one line that
/// includes the file name and, for invalid UTF-8, the line number.
pub fn read(file: &Path) -> anyhow::Result<String> {
    let name = file.display();
    let failed = |error: io::Error| anyhow::anyhow!("{name}: {error}");
    let mut bytes = Vec::new();
    let opened = File::open(file).map_err(failed)?;
    opened.take(FILE_BYTES + 1).read_to_end(&mut bytes).map_err(failed)?;
    if bytes.len() as u64 > FILE_BYTES {
        anyhow::bail!("{name}: larger than {} MiB", FILE_BYTES >> 20);
    }
    decode(bytes, 1).map_err(|error| anyhow::anyhow!("{name}: {error}"))
}

/// The error for input that is not valid UTF-8.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line} is not UTF-8{hint}")]
pub struct NotUtf8 {
    /// Line number, starting at 1.
    pub line: u64,
    hint: &'static str,
}

/// Decodes bytes that start at line `first_line` of a file or pipe. Removes a byte order mark at
/// the start of line 1.
///
/// # Errors
/// Fails if the bytes are not valid UTF-8.
pub fn decode(bytes: Vec<u8>, first_line: u64) -> Result<String, NotUtf8> {
    let is_utf16 = first_line == 1 && matches!(bytes[..], [0xff, 0xfe, ..] | [0xfe, 0xff, ..]);
    let mut text = String::from_utf8(bytes).map_err(|error| {
        let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        let newlines = valid.iter().filter(|byte| **byte == b'\n').count() as u64;
        let hint = if is_utf16 {
            " (the input is UTF-16; convert it with `iconv -f UTF-16 -t UTF-8`)"
        } else {
            ""
        };
        NotUtf8 { line: first_line + newlines, hint }
    })?;
    if first_line == 1 && text.starts_with('\u{feff}') {
        text.remove(0);
    }
    Ok(text)
}

/// Makes untrusted text safe to print as one line on a terminal. The result cannot move the cursor
/// or set colours.
pub fn sanitize(text: &str) -> String {
    sanitize_lines(text).replace('\n', " ")
}

/// Like [`sanitize`], but preserves line breaks.
pub fn sanitize_lines(text: &str) -> String {
    let mut output = String::with_capacity(text.len());
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '\r' if chars.peek() == Some(&'\n') => {}
            '\n' | '\r' => output.push('\n'),
            '\t' => output.push_str(TAB),
            c if wire::ids::is_unprintable(c) => output.push('\u{fffd}'),
            c => output.push(c),
        }
    }
    output
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_errors_name_the_file_and_the_problem() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("log");
        std::fs::write(&file, b"good\nbad \xff\n").unwrap();
        assert!(read(&file).unwrap_err().to_string().ends_with("log: line 2 is not UTF-8"));
        assert!(
            read(&dir.path().join("none")).unwrap_err().to_string().contains("none: No such file")
        );
        assert!(read(dir.path()).is_err(), "a directory");
    }

    #[test]
    fn a_byte_order_mark_is_removed_and_utf_16_is_detected() {
        assert_eq!(decode("\u{feff}hi".into(), 1).unwrap(), "hi");
        assert_eq!(decode("\u{feff}hi".into(), 2).unwrap(), "\u{feff}hi");
        let utf16 = b"\xff\xfeh\0i\0".to_vec();
        assert!(decode(utf16.clone(), 1).unwrap_err().to_string().contains("iconv"));
        assert_eq!(decode(utf16, 7).unwrap_err().to_string(), "line 7 is not UTF-8");
    }

    #[test]
    fn a_message_cannot_take_over_the_terminal() {
        assert_eq!(sanitize("a\x1b[2Jb\u{202e}c\nd"), "a\u{fffd}[2Jb\u{fffd}c d");
        assert_eq!(
            sanitize("héllo ☃ 你好 👩\u{200d}👩\u{200d}👧"),
            "héllo ☃ 你好 👩\u{200d}👩\u{200d}👧"
        );
    }

    #[test]
    fn all_line_ending_styles_become_newlines() {
        assert_eq!(sanitize_lines("a\r\n\tb\rc\n\x07"), "a\n    b\nc\n\u{fffd}");
    }
}
