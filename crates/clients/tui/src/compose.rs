//! The composer: the input field in which the user writes a message of one or more lines.

use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use ratatui_textarea::{CursorMove, TextArea, WrapMode};
use wire::limits;

use super::input::{Input, help_of};

/// The default hint, which lists the main keys.
const DEFAULT_HINT: &str = "/help   Tab: next room   PgUp: older   Ctrl-C: quit";

/// The text would exceed the message size limit, so nothing was inserted.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{bytes} bytes exceeds the message limit of {} bytes. Use `hearth chat … < FILE` to \
     send a file line by line",
    limits::BODY_BYTES
)]
pub(super) struct TooLong {
    bytes: usize,
}

pub(super) struct Composer {
    area: TextArea<'static>,
    /// The most recently submitted text, which Up recalls.
    last: String,
}

impl Composer {
    pub(super) fn new() -> Self {
        Self { area: area(), last: String::new() }
    }

    pub(super) fn area(&self) -> &TextArea<'static> {
        &self.area
    }

    pub(super) fn is_empty(&self) -> bool {
        self.area.is_empty()
    }

    fn text(&self) -> String {
        self.area.lines().join("\n")
    }

    /// Returns the text and clears the composer.
    pub(super) fn submit(&mut self) -> String {
        let text = self.text();
        if !self.is_empty() {
            self.last.clone_from(&text);
        }
        self.area = area();
        text
    }

    /// Inserts text at the cursor.
    ///
    /// # Errors
    /// Fails if the message would exceed the size limit.
    pub(super) fn insert(&mut self, text: &str) -> Result<(), TooLong> {
        let bytes = self.text().len() + text.len();
        if bytes > limits::BODY_BYTES {
            return Err(TooLong { bytes });
        }
        self.area.insert_str(text);
        Ok(())
    }

    /// Inserts pasted text, which must never run as a command. A leading `/` is escaped as `//`, as
    /// a user would type it.
    ///
    /// # Errors
    /// Fails if the message would exceed the size limit.
    pub(super) fn paste(&mut self, text: &str) -> Result<(), TooLong> {
        // Terminals send a carriage return for each line break.
        let text = text.replace("\r\n", "\n").replace('\r', "\n");
        let text = text.trim_end_matches('\n');
        let at_start = self.area.cursor() == (0, 0);
        if at_start && text.starts_with('/') {
            self.insert(&format!("/{text}"))
        } else {
            self.insert(text)
        }
    }

    /// Handles a key that moves the cursor or deletes text. Other keys are ignored.
    pub(super) fn on_key(&mut self, key: KeyEvent) {
        let control = key.modifiers.contains(KeyModifiers::CONTROL);
        match key.code {
            KeyCode::Char('u') if control => {
                self.area.delete_line_by_head();
            }
            KeyCode::Char('z') if control => {
                self.area.undo();
            }
            KeyCode::Up if self.is_empty() => {
                self.area.insert_str(&self.last);
                self.area.move_cursor(CursorMove::End);
            }
            _ => {
                self.area.input(key);
            }
        }
    }

    /// Returns a hint that describes what Enter will do with the current text.
    pub(super) fn hint(&self) -> String {
        let (text, lines) = (self.text(), self.area.lines().len());
        match Input::parse(&text) {
            Input::Empty => DEFAULT_HINT.into(),
            Input::Message(text) if lines > 1 => {
                format!("Enter sends {lines} lines as one message, {} bytes", text.len())
            }
            Input::Message(unescaped) if unescaped.len() < text.len() => {
                format!("Enter sends {unescaped}")
            }
            Input::Message(_) => DEFAULT_HINT.into(),
            _ => {
                let verb = text.split_whitespace().next().unwrap_or_default();
                help_of(verb.trim_start_matches('/')).unwrap_or(DEFAULT_HINT).into()
            }
        }
    }
}

fn area() -> TextArea<'static> {
    let mut area = TextArea::default();
    area.set_wrap_mode(WrapMode::WordOrGlyph);
    area.set_cursor_line_style(ratatui::style::Style::default());
    // Hide the widget's cursor. The terminal's own cursor is placed there instead, because input
    // methods position themselves by it.
    area.set_cursor_style(ratatui::style::Style::default());
    area
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pasted(text: &str) -> Input {
        let mut composer = Composer::new();
        composer.paste(text).unwrap();
        Input::parse(&composer.submit())
    }

    #[test]
    fn pasted_text_is_sent_verbatim() {
        for text in ["hello", "/quit", "// a comment", "/quit\nnow", "one\n\n/quit", "a\n  b\tc"] {
            assert_eq!(pasted(text), Input::Message(text.into()));
        }
        assert_eq!(pasted("one\r/two\r\nthree\r"), Input::Message("one\n/two\nthree".into()));
    }

    #[test]
    fn a_typed_command_can_be_completed_by_pasting() {
        let mut composer = Composer::new();
        composer.insert("/direct ").unwrap();
        composer.paste("bob\n").unwrap();
        assert_eq!(Input::parse(&composer.submit()), Input::Direct("bob".into()));
    }

    #[test]
    fn a_paste_that_is_too_long_changes_nothing() {
        let mut composer = Composer::new();
        composer.insert("hi").unwrap();
        let longest = "é".repeat((limits::BODY_BYTES - 2) / 2);
        assert!(composer.paste(&format!("{longest}x")).unwrap_err().to_string().contains("16385"));
        composer.paste(&longest).unwrap();
        assert_eq!(composer.submit().len(), limits::BODY_BYTES);
    }

    #[test]
    fn up_recalls_the_last_submitted_text() {
        let mut composer = Composer::new();
        composer.insert("one\ntwo").unwrap();
        composer.submit();
        composer.on_key(KeyCode::Up.into());
        assert_eq!(composer.submit(), "one\ntwo");
    }
}
