//! The event timeline, which is collapsed by default.

use super::text::{Escaped, grouped, timestamp};
use crate::outcome::{Entry, Outcome};

/// Maximum number of rows. The latest entries are kept, as in the run's own timeline.
const ENTRIES_SHOWN_MAX: usize = 1_000;

/// Renders the latest entries of the timeline.
pub(super) fn section(outcome: &Outcome) -> String {
    let omitted = outcome.timeline.len().saturating_sub(ENTRIES_SHOWN_MAX);
    let shown = &outcome.timeline[omitted..];
    if shown.is_empty() {
        return "<p class=\"quiet\">The timeline is empty.</p>".to_owned();
    }
    let note = match omitted {
        0 => String::new(),
        _ => format!(
            "<p class=\"quiet\">The last {} of {} entries. The JSON output has all of them.</p>",
            grouped(shown.len() as u64),
            grouped(outcome.timeline.len() as u64)
        ),
    };
    format!(
        "<details class=\"timeline\"><summary>{}</summary>{note}{}</details>",
        summary(&outcome.timeline),
        table(shown)
    )
}

/// Renders entries as a table.
pub(super) fn table(entries: &[Entry]) -> String {
    let rows: String = entries.iter().map(row).collect();
    format!(
        "<div class=\"wide\"><table class=\"entries\"><thead><tr><th scope=\"col\" \
         class=\"num\">Time</th><th scope=\"col\">Source</th><th \
         scope=\"col\">Event</th></tr></thead><tbody>{rows}</tbody></table></div>"
    )
}

fn summary(entries: &[Entry]) -> String {
    let count = if entries.len() == 1 {
        "1 entry".to_owned()
    } else {
        format!("{} entries", grouped(entries.len() as u64))
    };
    let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return count };
    format!("{count}, from {} to {}", timestamp(first.at_ms), timestamp(last.at_ms))
}

fn row(entry: &Entry) -> String {
    format!(
        "<tr><td class=\"num\">{}</td><td>{}</td><td class=\"words\">{}</td></tr>",
        timestamp(entry.at_ms),
        Escaped(&entry.who),
        Escaped(&entry.what)
    )
}
