//! Writes lines to stdout and stderr. A closed pipe (`hearth … | head`) is not an error.

use std::io::{self, Write as _};

use serde::Serialize;

/// Writes a line of text to stdout.
///
/// # Errors
/// Returns any write error other than a broken pipe.
pub fn line(text: impl std::fmt::Display) -> io::Result<()> {
    ignore_broken_pipe(writeln!(io::stdout().lock(), "{text}"))
}

/// Writes a value to stdout as one line of JSON.
///
/// # Errors
/// The same as for [`line()`].
pub fn json(value: &impl Serialize) -> io::Result<()> {
    line(serde_json::to_string(value)?)
}

/// Writes a diagnostic line to stderr.
pub fn note(text: impl std::fmt::Display) {
    // If stderr is closed, there is nowhere to report the failure.
    let _ = writeln!(io::stderr().lock(), "{text}");
}

/// Writes an error and its causes to stderr as one line.
pub fn print_error(error: &anyhow::Error) {
    note(format_args!("hearth: {}", one_line(error)));
}

/// Formats a count followed by a noun with a regular plural, such as "1 edge" or "2 edges".
#[must_use]
pub fn pluralize(count: impl std::fmt::Display, noun: &str) -> String {
    let suffix = if count.to_string() == "1" { "" } else { "s" };
    format!("{count} {noun}{suffix}")
}

/// Joins the error and its causes, outermost first, skipping repeated messages.
fn one_line(error: &anyhow::Error) -> String {
    let mut text = String::new();
    for cause in error.chain().map(ToString::to_string) {
        // Many errors already include their cause in their message.
        if text.contains(&cause) {
            continue;
        }
        if !text.is_empty() {
            text += ": ";
        }
        text += &cause;
    }
    text.replace(['\n', '\r'], " ")
}

fn ignore_broken_pipe(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use anyhow::Context as _;

    use super::*;

    #[test]
    fn only_a_count_of_one_is_singular() {
        assert_eq!([0_u32, 1, 2].map(|n| pluralize(n, "edge")), ["0 edges", "1 edge", "2 edges"]);
    }

    #[test]
    fn an_error_is_printed_on_one_line_without_repetition() {
        let cause = io::Error::other("disk\non fire");
        let error = Err::<(), _>(cause)
            .context("a file: disk\non fire")
            .context("cannot start")
            .unwrap_err();
        assert_eq!(one_line(&error), "cannot start: a file: disk on fire");
    }
}
