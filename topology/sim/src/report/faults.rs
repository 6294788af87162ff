//! The faults as a table, for screen readers and for copying.

use control_api::out::pluralize;

use super::lanes;
use super::text::{Escaped, exact, grouped, timestamp};
use crate::outcome::{FaultSpan, Outcome};

/// Maximum number of rows. A random scenario has few faults, but a file can have any number.
const FAULTS_SHOWN_MAX: usize = 2_000;

/// Renders the faults in chronological order as a collapsed table, or nothing if there are none.
pub(super) fn table(outcome: &Outcome) -> String {
    if outcome.faults.is_empty() {
        return String::new();
    }
    let rows: String =
        outcome.faults.iter().take(FAULTS_SHOWN_MAX).map(|fault| row(outcome, fault)).collect();
    format!(
        "<details><summary>{} as a table</summary><div class=\"wide\"><table \
         class=\"entries\"><thead><tr><th scope=\"col\" class=\"num\">Start</th><th \
         scope=\"col\" class=\"num\">End</th><th scope=\"col\" \
         class=\"num\">Duration</th><th scope=\"col\" class=\"side\">Target</th><th \
         scope=\"col\">Fault</th></tr></thead><tbody>{rows}</tbody></table></div></details>",
        pluralize(grouped(outcome.faults.len() as u64), "fault")
    )
}

fn row(outcome: &Outcome, fault: &FaultSpan) -> String {
    format!(
        "<tr><td class=\"num\">{}</td><td class=\"num\">{}</td><td class=\"num\">{}</td><td class=\"side\">{}</td>\
         <td class=\"words\">{}</td></tr>",
        timestamp(fault.from_ms),
        timestamp(fault.to_ms),
        exact(fault.to_ms.saturating_sub(fault.from_ms)),
        Escaped(&lanes::target_names(outcome, fault)),
        Escaped(&fault.what)
    )
}
