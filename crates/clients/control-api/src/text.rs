//! Handles untrusted text: decodes input files and sanitises messages for display in a terminal.

use std::path::Path;

pub use config::text::decode;

/// The replacement for a tab character.
const TAB: &str = "    ";

/// Reads a UTF-8 text file.
///
/// # Errors
/// Fails if the file is missing, unreadable, too large or not UTF-8. The message is one line that
/// includes the file name and, for invalid UTF-8, the line number.
pub fn read(file: &Path) -> anyhow::Result<String> {
    config::text::read(file).map_err(|error| anyhow::anyhow!("{}: {error}", file.display()))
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
