//! Formats text and numbers for the report.

use std::fmt::{self, Display, Formatter, Write as _};

/// Placeholder for a missing value. The page explains its meaning wherever it can occur.
pub(super) const MISSING: &str = "–";

/// Displays text escaped for HTML content and double-quoted attributes.
pub(super) struct Escaped<'a>(pub(super) &'a str);

impl Display for Escaped<'_> {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        for character in self.0.chars() {
            match character {
                '&' => out.write_str("&amp;")?,
                '<' => out.write_str("&lt;")?,
                '>' => out.write_str("&gt;")?,
                '"' => out.write_str("&quot;")?,
                '\'' => out.write_str("&#39;")?,
                '\n' | '\t' => out.write_char(' ')?,
                // HTML does not allow control characters, and bidirectional marks could be used to
                // disguise text.
                c if c.is_control() || is_direction_mark(c) => out.write_char('\u{fffd}')?,
                c => out.write_char(c)?,
            }
        }
        Ok(())
    }
}

fn is_direction_mark(character: char) -> bool {
    matches!(character, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Truncates text to `chars_max` characters, ending with an ellipsis if it was longer. The result
/// is not escaped.
pub(super) fn shortened(text: &str, chars_max: usize) -> String {
    if text.chars().count() <= chars_max {
        return text.to_owned();
    }
    let mut short: String = text.chars().take(chars_max.saturating_sub(1)).collect();
    short.truncate(short.trim_end().len());
    short.push('…');
    short
}

/// Formats a duration to about three digits: `850 ms`, `3.25 s`, `12 min 5 s`.
pub(super) fn duration(ms: u64) -> String {
    match ms {
        0..1_000 => format!("{ms} ms"),
        1_000..10_000 => format!("{} s", trimmed(ms as f64 / 1_000.0, 2)),
        10_000..120_000 => format!("{} s", trimmed(ms as f64 / 1_000.0, 1)),
        120_000..7_200_000 => pair(ms / 60_000, "min", ms % 60_000 / 1_000, "s"),
        _ => pair(ms / 3_600_000, "h", ms % 3_600_000 / 60_000, "min"),
    }
}

/// Formats a fractional duration like [`duration`]. Returns [`MISSING`] if it is not finite.
pub(super) fn duration_f64(ms: f64) -> String {
    match ms {
        ms if !ms.is_finite() => MISSING.to_owned(),
        ms if ms.abs() < 100.0 => format!("{} ms", trimmed(ms, 1)),
        // The cast saturates, and a latency is never negative.
        ms => duration(ms.round() as u64),
    }
}

/// Formats a duration to the millisecond, for values that are compared with an objective: `850 ms`,
/// `3.421 s`.
pub(super) fn exact(ms: u64) -> String {
    if ms < 1_000 { format!("{ms} ms") } else { timestamp(ms) }
}

/// Formats a duration, or returns `fallback` if there is none.
pub(super) fn duration_or(ms: Option<u64>, fallback: &str) -> String {
    ms.map_or_else(|| fallback.to_owned(), duration)
}

/// Formats a time in seconds with three decimals, so that times align in a column: `5.000 s`.
pub(super) fn timestamp(ms: u64) -> String {
    format!("{}.{:03} s", grouped(ms / 1_000), ms % 1_000)
}

/// Formats a count with thin spaces between groups of three digits.
pub(super) fn grouped(count: u64) -> String {
    let digits = count.to_string();
    let mut out = String::with_capacity(digits.len() * 2);
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            out.push('\u{202f}');
        }
        out.push(digit);
    }
    out
}

/// Formats an SVG coordinate. A non-finite value becomes 0, so that the drawing stays valid.
pub(super) fn coord(value: f64) -> String {
    if value.is_finite() { trimmed(value, 1) } else { "0".to_owned() }
}

fn trimmed(value: f64, decimals: usize) -> String {
    let formatted = format!("{value:.decimals$}");
    if !formatted.contains('.') {
        return formatted;
    }
    let short = formatted.trim_end_matches('0').trim_end_matches('.');
    if short == "-0" { "0".to_owned() } else { short.to_owned() }
}

fn pair(large: u64, large_unit: &str, small: u64, small_unit: &str) -> String {
    if small == 0 {
        return format!("{} {large_unit}", grouped(large));
    }
    format!("{} {large_unit} {small} {small_unit}", grouped(large))
}
