//! The impact of each region outage in disaster recovery terms, with their definitions.

use control_api::out::pluralize;

use super::text::{Escaped, MISSING, exact, grouped, timestamp};
use crate::outcome::{ClassIncident, Incident, Outcome};

/// The heading of each column, and whether the column is numeric.
const COLUMNS: [(&str, bool); 9] = [
    ("Region", false),
    ("Detection", true),
    ("Takeover", true),
    ("Durability", false),
    ("Longest pause", true),
    ("Backlog", true),
    ("At risk", true),
    ("Measured RPO", true),
    ("Measured RTO", true),
];

const SUMMARIES_MAX: usize = 3;

/// Definitions of the terms, in column order.
const TERMS: [(&str, &str); 7] = [
    (
        "Detection",
        "time from the loss until every live core in the other regions had detected it. \
         “never” means that some core did not.",
    ),
    (
        "Takeover",
        "time from detection until other regions served all of the region's multi-region \
         shards. “never” means that they did not.",
    ),
    (
        "Durability",
        "the guarantee of an ack. multi-region: the message is also stored on a replica in \
         another region. region: it may be stored only in its home region.",
    ),
    (
        "Longest pause",
        "the longest wait for an ack during the incident. “–” means that nothing was sent.",
    ),
    ("Backlog", "the peak number of unacknowledged messages. Clients keep and resend them."),
    (
        "At risk, RPO",
        "the number of acknowledged messages that had no replica outside the region when it \
         was lost, and the age of the oldest. They are recovered when the region returns, \
         and lost if it never does. 0 ms means that nothing was at risk.",
    ),
    (
        "RTO",
        "time from the loss until the first ack of a message sent after it. “never” means \
         that there was no such ack.",
    ),
];

/// Renders the table of incidents and its legend.
pub(super) fn section(outcome: &Outcome) -> String {
    if outcome.incidents.is_empty() {
        return "<p class=\"quiet\">No region was lost or drained in this run.</p>".to_owned();
    }
    let headers: String = COLUMNS
        .iter()
        .map(|(name, is_numeric)| {
            format!(
                "<th scope=\"col\" class=\"{}\">{name}</th>",
                if *is_numeric { "num" } else { "side" }
            )
        })
        .collect();
    let bodies: String = outcome.incidents.iter().map(body).collect();
    let terms: String = TERMS
        .iter()
        .map(|(term, text)| format!("<div><dt>{term}</dt><dd>{text}</dd></div>"))
        .collect();
    format!(
        "{}<div class=\"wide\"><table class=\"incidents\"><thead><tr>{headers}</tr></thead>{bodies}</table></div>\
         <dl class=\"terms\">{terms}</dl>",
        summarize(outcome)
    )
}

/// Renders a summary paragraph for each incident, unless there are too many.
fn summarize(outcome: &Outcome) -> String {
    if outcome.incidents.len() > SUMMARIES_MAX {
        return String::new();
    }
    outcome
        .incidents
        .iter()
        .map(|incident| format!("<p class=\"spoken\">{}</p>", Escaped(&summary(incident))))
        .collect()
}

fn summary(incident: &Incident) -> String {
    let Incident { region, kind, from_ms, .. } = incident;
    let ending = match incident.to_ms {
        Some(to_ms) => format!("returned {} later", exact(to_ms.saturating_sub(*from_ms))),
        None => "did not return".to_owned(),
    };
    let detection = match incident.detection_ms {
        Some(ms) => format!("All other regions detected this within {}", exact(ms)),
        None => "Some cores in other regions never detected this".to_owned(),
    };
    let takeover = match incident.takeover_ms {
        Some(ms) => {
            format!("its multi-region shards were all taken over {} after that", exact(ms))
        }
        None => "some of its multi-region shards were never taken over".to_owned(),
    };
    let classes: String = incident.classes.iter().map(class_summary).collect();
    format!(
        "{region} was {kind} at {} and {ending}. {detection}; {takeover}.{classes}",
        timestamp(*from_ms)
    )
}

fn class_summary(class: &ClassIncident) -> String {
    let recovery = match class.rto_ms {
        Some(ms) => format!("new messages were acknowledged again after {}", exact(ms)),
        None => "no message sent after the outage began was acknowledged".to_owned(),
    };
    let risk = match class.at_risk {
        0 => "no acknowledged message was at risk".to_owned(),
        count => format!(
            "at risk: {}, up to {} old",
            pluralize(grouped(count), "acknowledged message"),
            exact(class.rpo_ms)
        ),
    };
    format!(" Durability {}: {recovery}; {risk}.", class.durability)
}

/// Renders one row per durability class. Cells that apply to the whole incident span these rows.
fn body(incident: &Incident) -> String {
    let rows = incident.classes.len().max(1);
    let mut out = format!(
        "<tbody><tr><th scope=\"rowgroup\" rowspan=\"{rows}\">{} <span class=\"quiet\">{}<br>{}</span></th>\
         <td class=\"num\" rowspan=\"{rows}\">{}</td><td class=\"num\" rowspan=\"{rows}\">{}</td>",
        Escaped(&incident.region),
        Escaped(&incident.kind),
        time_range(incident),
        exact_or_never(incident.detection_ms),
        exact_or_never(incident.takeover_ms)
    );
    if incident.classes.is_empty() {
        out.push_str(
            "<td colspan=\"6\" class=\"side quiet\">no conversation had this home region</td>",
        );
    }
    for (index, class) in incident.classes.iter().enumerate() {
        if index > 0 {
            out.push_str("</tr><tr>");
        }
        out.push_str(&class_cells(class));
    }
    out.push_str("</tr></tbody>");
    out
}

fn time_range(incident: &Incident) -> String {
    let from = timestamp(incident.from_ms);
    match incident.to_ms {
        Some(to_ms) => format!("at {from} for {}", exact(to_ms.saturating_sub(incident.from_ms))),
        None => format!("at {from}, did not return"),
    }
}

fn class_cells(class: &ClassIncident) -> String {
    let risk = if class.at_risk > 0 { " warn" } else { "" };
    format!(
        "<th scope=\"row\" class=\"side\">{}</th><td class=\"num\">{}</td><td class=\"num\">{}</td><td class=\"num{risk}\">{}</td>\
         <td class=\"num{risk}\">{}</td><td class=\"num\">{}</td>",
        Escaped(&class.durability),
        class.pause_ms.map_or_else(|| MISSING.to_owned(), exact),
        grouped(class.backlog),
        pluralize(grouped(class.at_risk), "message"),
        exact(class.rpo_ms),
        exact_or_never(class.rto_ms)
    )
}

fn exact_or_never(ms: Option<u64>) -> String {
    ms.map_or_else(|| "<strong class=\"never\">never</strong>".to_owned(), exact)
}
