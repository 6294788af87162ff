//! The totals of a run.

use super::text::grouped;
use crate::outcome::Outcome;

/// Renders the traffic totals and the error counts, which must be 0.
pub(super) fn section(outcome: &Outcome) -> String {
    let counts = &outcome.counts;
    let traffic = [
        ("Messages sent", counts.sent),
        ("Acknowledged", counts.acked),
        ("Resent after their ack", counts.resent),
        ("Membership changes", counts.edits),
        ("Groups renamed", counts.agreed),
        ("Edits, deletions and reactions", counts.amended),
        ("History pages read", counts.reads),
        ("Messages delivered to clients", counts.delivered),
        ("Sessions lost", counts.reconnects),
        ("Takeovers", counts.takeovers),
        ("Recovered from a lost region", counts.recovered),
        ("Packets", counts.packets),
    ];
    let errors = [
        ("Lost: acknowledged but not delivered", counts.lost),
        ("Duplicated: stored or delivered twice", counts.duplicated),
        ("Inconsistent order or content", counts.reordered),
        ("Gaps: sequence numbers not delivered", counts.gaps),
    ];
    let traffic_rows: String = traffic.iter().map(|(name, count)| row(name, *count, "")).collect();
    let error_rows: String =
        errors.iter().map(|(name, count)| row(name, *count, class(*count))).collect();
    format!(
        "<div class=\"pair\"><table><caption>Traffic</caption><tbody>{traffic_rows}</tbody></table>\
         <table><caption>Must be 0</caption><tbody>{error_rows}</tbody></table></div>"
    )
}

fn class(count: u64) -> &'static str {
    if count > 0 { " warn" } else { "" }
}

fn row(name: &str, count: u64, class: &str) -> String {
    format!(
        "<tr><th scope=\"row\">{name}</th><td class=\"num{class}\">{}</td></tr>",
        grouped(count)
    )
}
