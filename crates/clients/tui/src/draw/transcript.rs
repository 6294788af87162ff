//! Lays out the transcript as lines of a given width. Only the lines needed for the viewport are
//! built.

use ratatui::style::{Color, Modifier, Style};
use ratatui::text::{Line, Span};

use super::super::model::{Delivery, DisplayedMessage, Model, ReceiptStatus, Room};
use super::dim;

/// Returns the newest `wanted` lines in order, possibly with a few more, and whether they are the
/// entire transcript.
pub(super) fn newest(model: &Model, width: usize, wanted: usize) -> (Vec<Line<'static>>, bool) {
    let mut lines = Vec::new();
    let mut is_complete = true;
    for block in blocks(model) {
        if lines.len() >= wanted {
            is_complete = false;
            break;
        }
        lines.extend(block.lines(width).into_iter().rev());
    }
    lines.reverse();
    (lines, is_complete)
}

/// Returns the number of lines occupied by the messages after `seq`.
pub(super) fn lines_after(room: &Room, seq: u64, width: usize) -> usize {
    let after = room.messages.range(seq.saturating_add(1)..);
    after.map(|(seq, message)| message_block(room, *seq, message).lines(width).len()).sum()
}

/// Returns the number of rows that `lines` occupy after wrapping.
pub(super) fn rows(lines: &[String], width: u16) -> u16 {
    let width = usize::from(width).max(1);
    let rows = lines.iter().map(|line| wrap(line, width).len()).sum::<usize>();
    u16::try_from(rows).unwrap_or(u16::MAX)
}

/// An entry in the transcript.
enum Block<'a> {
    Status(&'a str),
    Posted(&'a DisplayedMessage, Option<ReceiptStatus>),
    Pending { body: &'a str, state: Option<&'a Delivery> },
}

/// Returns the entry for a message, with its receipt status if the user sent it.
fn message_block<'a>(room: &Room, seq: u64, message: &'a DisplayedMessage) -> Block<'a> {
    Block::Posted(message, message.delivery.map(|_| room.receipt_status(seq)))
}

/// Returns the transcript's entries, newest first.
fn blocks(model: &Model) -> Box<dyn Iterator<Item = Block<'_>> + '_> {
    let ahead = model.typed_ahead.iter().rev().map(|body| Block::Pending { body, state: None });
    let Some(room) = model.room() else {
        return Box::new(
            ahead.chain(model.status_lines.iter().rev().map(|text| Block::Status(text))),
        );
    };
    let pending = room.pending.iter().rev();
    let pending = pending.map(|own| Block::Pending { body: &own.body, state: Some(&own.state) });
    let (mut messages, mut status_lines) =
        (room.messages.iter().rev().peekable(), room.status_lines.iter().rev().peekable());
    let rest = std::iter::from_fn(move || {
        let newest = messages.peek().map_or(0, |(seq, _)| **seq);
        if let Some((_, text)) = status_lines.next_if(|(after, _)| *after >= newest) {
            return Some(Block::Status(text));
        }
        match messages.next() {
            Some((seq, message)) => Some(message_block(room, *seq, message)),
            None => status_lines.next().map(|(_, text)| Block::Status(text)),
        }
    });
    Box::new(ahead.chain(pending).chain(rest))
}

impl Block<'_> {
    fn lines(&self, width: usize) -> Vec<Line<'static>> {
        match self {
            Self::Status(text) => {
                let lines = wrap(&format!("* {text}"), width).into_iter();
                lines.map(|line| Line::styled(line, dim())).collect()
            }
            Self::Posted(
                message @ DisplayedMessage {
                    time, sender, delivery, replies_to, amendments, ..
                },
                receipt,
            ) => {
                let read = matches!(receipt, Some(ReceiptStatus::Read { .. }));
                let delivered = delivery.zip(*receipt).map(|(durability, receipt)| match receipt {
                    ReceiptStatus::Sent => format!("✓ {durability}"),
                    ReceiptStatus::Delivered => format!("✓✓ {durability}"),
                    ReceiptStatus::Read { all: true, .. } => "✓✓ read".to_owned(),
                    ReceiptStatus::Read { by, .. } => format!("✓✓ read by {by}"),
                });
                let color = match &delivered {
                    Some(_) if read => Color::Cyan,
                    Some(_) => Color::Green,
                    None => Color::Yellow,
                };
                let labels: Vec<_> = amendments.summary().into_iter().chain(delivered).collect();
                let mark = (!labels.is_empty()).then(|| (labels.join("  "), color));
                let quote =
                    replies_to.as_ref().map(|quote| format!("{quote}\n")).unwrap_or_default();
                entry(time, sender, &format!("{quote}{}", message.text()), mark, width)
            }
            Self::Pending { body, state } => {
                let mark = match state {
                    None => ("waiting…".to_owned(), Color::Yellow),
                    Some(Delivery::Sending) => ("sending…".to_owned(), Color::Yellow),
                    Some(Delivery::Durable { durability, .. }) => {
                        (format!("✓ {durability}"), Color::Green)
                    }
                };
                entry("     ", "you", body, Some(mark), width)
            }
        }
    }
}

/// Formats an entry as `12:30 name text`. Continuation lines align with the text, and the status
/// mark follows the last line.
fn entry(
    time: &str,
    sender: &str,
    body: &str,
    mark: Option<(String, Color)>,
    width: usize,
) -> Vec<Line<'static>> {
    let indent = Span::raw(format!("{time} {sender} ")).width().min(width / 2);
    let text_width = width.saturating_sub(indent).max(1);
    let mut lines: Vec<Line<'static>> = Vec::new();
    for (n, part) in body.split('\n').flat_map(|line| wrap(line, text_width)).enumerate() {
        let prefix = if n == 0 {
            vec![
                Span::styled(format!("{time} "), dim()),
                Span::styled(
                    format!("{sender} "),
                    Style::new().fg(color_of(sender)).add_modifier(Modifier::BOLD),
                ),
            ]
        } else {
            vec![Span::raw(" ".repeat(indent))]
        };
        lines.push(Line::from([prefix, vec![Span::raw(part)]].concat()));
    }
    if let Some((text, color)) = mark {
        let style = Style::new().fg(color).add_modifier(Modifier::DIM);
        let mark_width = Span::raw(&text).width() + 2;
        match lines.last_mut().filter(|last| last.width() + mark_width <= width) {
            Some(last) => last.push_span(Span::styled(format!("  {text}"), style)),
            None => lines.extend(wrap(&text, text_width).into_iter().map(|part| {
                Line::from(vec![Span::raw(" ".repeat(indent)), Span::styled(part, style)])
            })),
        }
    }
    lines
}

/// Wraps text at spaces, and inside words that are wider than a line. Returns at least one line.
fn wrap(text: &str, width: usize) -> Vec<String> {
    let mut lines = Vec::new();
    let (mut line, mut used) = (String::new(), 0);
    for word in text.split_inclusive(' ') {
        let word_width = Span::raw(word).width();
        if used > 0 && used + Span::raw(word.trim_end()).width() > width {
            lines.push(std::mem::take(&mut line));
            used = 0;
        }
        if word_width <= width || used + word_width <= width {
            line.push_str(word);
            used += word_width;
            continue;
        }
        // Break only between graphemes, because an emoji may consist of several characters.
        for grapheme in Span::raw(word).styled_graphemes(Style::new()) {
            let columns = Span::raw(grapheme.symbol).width();
            if used + columns > width && used > 0 {
                lines.push(std::mem::take(&mut line));
                used = 0;
            }
            line.push_str(grapheme.symbol);
            used += columns;
        }
    }
    lines.push(line);
    lines
}

/// Returns a stable colour for a user name.
pub(super) fn color_of(name: &str) -> Color {
    const COLORS: [Color; 6] = [
        Color::Cyan,
        Color::Magenta,
        Color::Blue,
        Color::LightGreen,
        Color::LightRed,
        Color::LightYellow,
    ];
    let sum =
        name.bytes().fold(7usize, |sum, byte| sum.wrapping_mul(31).wrapping_add(usize::from(byte)));
    COLORS[sum % COLORS.len()]
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn lines_break_at_spaces_and_inside_long_words() {
        assert_eq!(wrap("", 5), [""]);
        assert_eq!(wrap("one two three", 7), ["one two ", "three"]);
        assert_eq!(wrap("abcdefgh ij", 3), ["abc", "def", "gh ", "ij"]);
        assert!(wrap("你好世界", 4).iter().all(|line| Span::raw(line.as_str()).width() <= 4));
        assert_eq!(
            wrap("👩\u{200d}👩\u{200d}👧👩\u{200d}👩\u{200d}👧", 3),
            ["👩\u{200d}👩\u{200d}👧", "👩\u{200d}👩\u{200d}👧"]
        );
    }

    proptest! {
        #[test]
        fn wrapping_preserves_the_text_and_fits_the_width(text in "[a-z ☃你]{0,60}", width in 2..30usize) {
            let lines = wrap(&text, width);
            prop_assert_eq!(lines.concat(), text);
            // A trailing space may exceed the width.
            prop_assert!(lines.iter().all(|line| Span::raw(line.trim_end()).width() <= width));
        }
    }
}
