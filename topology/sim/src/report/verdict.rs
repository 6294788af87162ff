//! The top of the page: the verdict, the replay command, and any violations with the events that
//! preceded them.

use control_api::out::pluralize;

use super::text::{Escaped, MISSING, duration, duration_or, grouped, timestamp};
use super::timeline;
use crate::outcome::{ClassIncident, Outcome, Violation};

const VIOLATIONS_SHOWN_MAX: usize = 10;
/// Number of timeline entries shown before the first violation. They usually include its cause.
const ENTRIES_BEFORE: usize = 15;

/// Renders the headline, the key statistics and the violations.
pub(super) fn section(outcome: &Outcome, replay_command: &str) -> String {
    format!("{}{}{}", headline(outcome, replay_command), key_stats(outcome), violations(outcome))
}

/// Returns `PASSED` or `FAILED`.
pub(super) fn status(outcome: &Outcome) -> &'static str {
    if outcome.held { "PASSED" } else { "FAILED" }
}

fn headline(outcome: &Outcome, replay_command: &str) -> String {
    let (class, sign, summary) = if outcome.held {
        ("held", "✓", "All invariants held.".to_owned())
    } else {
        ("broken", "✕", first_violation(outcome))
    };
    let name = if outcome.scenario.is_empty() { "unnamed scenario" } else { &outcome.scenario };
    format!(
        "<header class=\"verdict {class}\"><p class=\"word\"><span aria-hidden=\"true\">{sign}</span> {}</p>\
         <div><h1>{}</h1><p class=\"about\">{}</p><p><strong>{}</strong></p></div></header>\
         <dl class=\"facts\">{}{}{}{}</dl>\
         <p class=\"command\"><span>Replay</span><code>{}</code></p>",
        status(outcome),
        Escaped(name),
        Escaped(&outcome.about),
        Escaped(&summary),
        fact("World", &outcome.world),
        fact("Seed", &outcome.seed.to_string()),
        fact(
            "Virtual time",
            &format!("{} ({} of CPU time)", duration(outcome.virtual_ms), duration(outcome.cpu_ms))
        ),
        fact("Hash", &outcome.hash),
        Escaped(replay_command)
    )
}

fn first_violation(outcome: &Outcome) -> String {
    let Some(first) = outcome.broken.first() else {
        return "No violation was recorded.".to_owned();
    };
    let more = match outcome.broken.len() - 1 {
        0 => String::new(),
        count => format!("; {} below", pluralize(grouped(count as u64), "later violation")),
    };
    format!("First violation: {} at {}{more}.", first.invariant, timestamp(first.at_ms))
}

fn fact(name: &str, value: &str) -> String {
    format!(
        "<div><dt>{name}</dt><dd>{}</dd></div>",
        Escaped(if value.is_empty() { MISSING } else { value })
    )
}

/// Renders the key statistics, each as the worst value over all incidents.
fn key_stats(outcome: &Outcome) -> String {
    let mut tiles = String::new();
    if !outcome.incidents.is_empty() {
        let detection = worst(outcome.incidents.iter().map(|incident| incident.detection_ms));
        let takeover = worst(outcome.incidents.iter().map(|incident| incident.takeover_ms));
        tiles.push_str(&tile("Detected in", &duration_or(detection, "never"), ""));
        tiles.push_str(&tile("Taken over in", &duration_or(takeover, "never"), ""));
    }
    for durability in durabilities(outcome) {
        let classes = || classes(outcome).filter(|class| class.durability == durability);
        let rto = worst(classes().map(|class| class.rto_ms));
        let rpo = classes().map(|class| class.rpo_ms).max().unwrap_or(0);
        let value = format!("{} / {}", duration(rpo), duration_or(rto, "never"));
        tiles.push_str(&tile("RPO / RTO", &value, durability));
    }
    let counts = &outcome.counts;
    let errors = [counts.lost, counts.duplicated, counts.reordered, counts.gaps];
    tiles.push_str(&tile(
        "Lost, duplicated, reordered, gaps",
        &errors.map(|count| count.to_string()).join(" · "),
        "",
    ));
    format!("<ul class=\"tiles\" aria-label=\"Worst values over all incidents\">{tiles}</ul>")
}

fn tile(name: &str, value: &str, note: &str) -> String {
    let note = if note.is_empty() { String::new() } else { format!(" <em>{}</em>", Escaped(note)) };
    format!("<li><span>{name}{note}</span><b>{}</b></li>", Escaped(value))
}

/// Returns the longest duration, or `None` if any of them never ended.
fn worst(mut spans: impl Iterator<Item = Option<u64>>) -> Option<u64> {
    spans.try_fold(0, |longest, span| Some(longest.max(span?)))
}

fn classes(outcome: &Outcome) -> impl Iterator<Item = &ClassIncident> {
    outcome.incidents.iter().flat_map(|incident| &incident.classes)
}

/// Returns the durability classes of the incidents in order of first appearance.
fn durabilities(outcome: &Outcome) -> Vec<&str> {
    let mut found: Vec<&str> = Vec::new();
    for class in classes(outcome) {
        if !found.contains(&class.durability.as_str()) {
            found.push(&class.durability);
        }
    }
    found
}

fn violations(outcome: &Outcome) -> String {
    let Some(first) = outcome.broken.first() else { return String::new() };
    let rows: String =
        outcome.broken.iter().take(VIOLATIONS_SHOWN_MAX).map(violation_row).collect();
    let omitted = outcome.broken.len().saturating_sub(VIOLATIONS_SHOWN_MAX) as u64;
    let more = match omitted {
        0 => String::new(),
        _ => format!(
            "<p class=\"quiet\">{} not shown. The JSON output has all of them.</p>",
            pluralize(grouped(omitted), "later violation")
        ),
    };
    format!(
        "<section aria-labelledby=\"broken\"><h2 id=\"broken\">Invariant violations</h2><div \
         class=\"wide\"><table><thead><tr><th scope=\"col\">Invariant</th><th scope=\"col\" \
         class=\"num\">Detected at</th><th \
         scope=\"col\">Details</th></tr></thead><tbody>{rows}</tbody></table></div>{more}{}</section>",
        preceding_events(outcome, first)
    )
}

fn violation_row(violation: &Violation) -> String {
    format!(
        "<tr><th scope=\"row\"><code>{}</code></th><td class=\"num\">{}</td><td class=\"words\">{}</td></tr>",
        Escaped(&violation.invariant),
        timestamp(violation.at_ms),
        Escaped(&violation.what)
    )
}

fn preceding_events(outcome: &Outcome, first: &Violation) -> String {
    let end = outcome
        .timeline
        .iter()
        .rposition(|entry| entry.at_ms <= first.at_ms)
        .map_or(0, |last| last + 1);
    let entries = &outcome.timeline[end.saturating_sub(ENTRIES_BEFORE)..end];
    let heading = format!("<h3>Events before <code>{}</code></h3>", Escaped(&first.invariant));
    if entries.is_empty() {
        return format!(
            "{heading}<p class=\"quiet\">{MISSING} the timeline has no earlier events.</p>"
        );
    }
    format!("{heading}{}", timeline::table(entries))
}
