//! The table of ack latencies for each region's clients before, during and after the faults.

use control_api::out::pluralize;

use super::text::{Escaped, coord, duration, duration_f64, grouped};
use crate::outcome::{Latency, Outcome, RegionClients};

/// Width of the longest bar.
const BAR_WIDTH: f64 = 150.0;
/// Latency at which the bars start. Lower latencies are imperceptible.
const BAR_FROM_MS: f64 = 1.0;

/// Renders a table with one row per region and phase.
pub(super) fn section(outcome: &Outcome) -> String {
    if outcome.clients.is_empty() {
        return "<p class=\"quiet\">This run had no clients.</p>".to_owned();
    }
    let all = outcome.clients.iter().flat_map(|clients| &clients.latency);
    let longest =
        all.map(|latency| latency.p99_ms).filter(|ms| ms.is_finite()).fold(10.0, f64::max);
    let bodies: String = outcome.clients.iter().map(|clients| body(clients, longest)).collect();
    format!(
        "<div class=\"wide\"><table class=\"clients\"><thead><tr><th scope=\"col\">Client \
         region</th><th scope=\"col\">Phase</th><th scope=\"col\" \
         class=\"num\">Sends</th><th scope=\"col\" class=\"num\">Median</th><th \
         scope=\"col\" class=\"num\">p99</th><th scope=\"col\"><span class=\"unseen\">Bar \
         chart</span></th><th scope=\"col\" \
         class=\"num\">Maximum</th></tr></thead>{bodies}</table></div><p \
         class=\"quiet\">Send-to-ack latency of messages sent before the first fault, \
         during the faults and after the last one. The dark part of a bar ends at the \
         median and the light part at the 99th percentile, on a log scale from 1 ms to \
         {}.</p>",
        duration_f64(longest)
    )
}

fn body(clients: &RegionClients, longest: f64) -> String {
    let rows = clients.latency.len().max(1);
    let mut out = format!(
        "<tbody><tr><th scope=\"rowgroup\" rowspan=\"{rows}\">{} <span class=\"quiet\">longest pause {}<br>{}</span></th>",
        Escaped(&clients.region),
        duration(clients.longest_pause_ms),
        pluralize(grouped(clients.reconnects), "reconnect")
    );
    if clients.latency.is_empty() {
        out.push_str("<td colspan=\"6\" class=\"quiet\">nothing was measured</td>");
    }
    for (index, latency) in clients.latency.iter().enumerate() {
        if index > 0 {
            out.push_str("</tr><tr>");
        }
        out.push_str(&cells(latency, longest));
    }
    out.push_str("</tr></tbody>");
    out
}

fn cells(latency: &Latency, longest: f64) -> String {
    let phase = Escaped(&latency.phase);
    if latency.count == 0 {
        return format!(
            "<th scope=\"row\">{phase}</th><td class=\"num\">0</td><td colspan=\"4\" class=\"quiet\">nothing was sent</td>"
        );
    }
    format!(
        "<th scope=\"row\">{phase}</th><td class=\"num\">{}</td><td class=\"num\">{}</td><td class=\"num\">{}</td>\
         <td>{}</td><td class=\"num\">{}</td>",
        grouped(latency.count),
        duration_f64(latency.p50_ms),
        duration_f64(latency.p99_ms),
        bar(latency, longest),
        duration_f64(latency.max_ms)
    )
}

/// Draws a latency bar. It only repeats the adjacent numbers, so it is hidden from screen readers.
fn bar(latency: &Latency, longest: f64) -> String {
    let width = |ms: f64| {
        let share = (ms.max(BAR_FROM_MS) / BAR_FROM_MS).log10() / (longest / BAR_FROM_MS).log10();
        let share = if share.is_finite() { share.clamp(0.0, 1.0) } else { 0.0 };
        coord((share * BAR_WIDTH).max(1.0))
    };
    format!(
        "<svg class=\"bars\" viewBox=\"0 0 150 12\" width=\"150\" height=\"12\" aria-hidden=\"true\">\
         <rect class=\"p99\" y=\"1\" width=\"{}\" height=\"10\"/><rect class=\"p50\" y=\"1\" width=\"{}\" height=\"10\"/></svg>",
        width(latency.p99_ms),
        width(latency.p50_ms)
    )
}
