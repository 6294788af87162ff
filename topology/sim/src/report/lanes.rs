//! The bars of the time chart: the faults on each region or link, and the recovery from each
//! incident.

use std::collections::BTreeSet;

use super::axis::{RIGHT, TimeAxis};
use super::labels;
use super::text::{Escaped, coord, duration, duration_or, shortened, timestamp};
use crate::outcome::{FaultSpan, Incident, Outcome};

/// Height of one row of bars.
const ROW: f64 = 22.0;
/// Vertical space between lanes.
const LANE_GAP: f64 = 7.0;
const FONT: f64 = 11.5;
/// Minimum width of a bar, so that very short events stay visible.
const BAR_WIDTH_MIN: f64 = 3.0;
const NAME_CHARS_MAX: usize = 21;
const LABEL_CHARS_MAX: usize = 52;
/// Maximum number of faults drawn. More would crowd out the rest of the page.
const FAULTS_SHOWN_MAX: usize = 200;

/// Above this number of incidents, each gets a single bar instead of one per recovery step.
const DETAILED_LANES_MAX: usize = 4;

/// The bars of one region, link or incident.
struct Lane {
    name: String,
    bars: Vec<Bar>,
}

struct Bar {
    class: &'static str,
    label: String,
    from_ms: u64,
    to_ms: u64,
}

/// A bar and its label with their computed positions.
struct Placed<'a> {
    bar: &'a Bar,
    row: usize,
    left: f64,
    width: f64,
    label: String,
    label_x: f64,
    anchor: &'static str,
}

/// Draws the lanes below `top`. Returns the SVG and the y coordinate of its bottom.
pub(super) fn draw(outcome: &Outcome, axis: &TimeAxis, top: f64) -> (String, f64) {
    let mut out = String::new();
    let mut y = heading(&mut out, "Faults", top);
    let faults = fault_lanes(outcome);
    if faults.is_empty() {
        out.push_str(&format!(
            "<text class=\"quiet\" x=\"150\" y=\"{}\">none in this run</text>",
            coord(y + 15.0)
        ));
        y += ROW + LANE_GAP;
    }
    for lane in &faults {
        y = draw_lane(&mut out, lane, axis, y);
    }
    if !outcome.incidents.is_empty() {
        y = heading(&mut out, "Recovery", y + 6.0);
    }
    for incident in &outcome.incidents {
        let lane = if outcome.incidents.len() > DETAILED_LANES_MAX {
            short_recovery
        } else {
            recovery_lane
        };
        y = draw_lane(&mut out, &lane(incident, axis), axis, y);
    }
    (out, y)
}

/// Returns the number of faults that are not drawn.
pub(super) fn omitted_faults(outcome: &Outcome) -> usize {
    outcome.faults.len().saturating_sub(FAULTS_SHOWN_MAX)
}

/// Returns the names of a fault's targets, separated by commas.
pub(super) fn target_names(outcome: &Outcome, fault: &FaultSpan) -> String {
    let names: Vec<String> = targets(outcome, fault).into_iter().map(|(_, name)| name).collect();
    names.join(", ")
}

/// Returns the name of a link's lane.
pub(super) fn link_name(a: &str, b: &str) -> String {
    format!("{a} ↔ {b}")
}

fn heading(out: &mut String, text: &str, top: f64) -> f64 {
    out.push_str(&format!(
        "<text class=\"head\" x=\"0\" y=\"{}\">{text}</text>",
        coord(top + 12.0)
    ));
    top + 22.0
}

/// Groups the faults into lanes: global faults first, then regions in the world's order, then
/// links.
fn fault_lanes(outcome: &Outcome) -> Vec<Lane> {
    let mut shown: Vec<&FaultSpan> = outcome.faults.iter().take(FAULTS_SHOWN_MAX).collect();
    // Filling rows from the left minimizes their number.
    shown.sort_by_key(|fault| fault.from_ms);
    let mut lanes: Vec<(usize, Lane)> = Vec::new();
    for fault in shown {
        for (order, name) in targets(outcome, fault) {
            let bar = Bar {
                class: "fault",
                label: fault.what.clone(),
                from_ms: fault.from_ms,
                to_ms: fault.to_ms,
            };
            match lanes.iter_mut().find(|(_, lane)| lane.name == name) {
                Some((_, lane)) => lane.bars.push(bar),
                None => lanes.push((order, Lane { name, bars: vec![bar] })),
            }
        }
    }
    lanes.sort_by_key(|(order, _)| *order);
    lanes.into_iter().map(|(_, lane)| lane).collect()
}

/// Returns the targets of a fault, each with the sort key of its lane.
fn targets(outcome: &Outcome, fault: &FaultSpan) -> Vec<(usize, String)> {
    let region_count = outcome.regions.len();
    if let (true, [a, b]) = (fault.is_link, fault.regions.as_slice()) {
        let (a, b) = if b < a { (b, a) } else { (a, b) };
        return vec![(region_count + 2, link_name(a, b))];
    }
    if fault.regions.is_empty() {
        return vec![(0, "all regions".to_owned())];
    }
    let order = |name: &String| {
        outcome.regions.iter().position(|region| region.name == *name).unwrap_or(region_count) + 1
    };
    let names: BTreeSet<&String> = fault.regions.iter().collect();
    names.into_iter().map(|name| (order(name), name.clone())).collect()
}

fn recovery_lane(incident: &Incident, axis: &TimeAxis) -> Lane {
    let from_ms = incident.from_ms;
    let until = |ms: Option<u64>| ms.map_or(axis.end_ms, |ms| from_ms.saturating_add(ms));
    let detected = duration_or(incident.detection_ms, "never");
    let mut bars = vec![Bar {
        class: "detection",
        label: format!("detected: {detected}"),
        from_ms,
        to_ms: until(incident.detection_ms),
    }];
    if let Some(detection) = incident.detection_ms {
        let after = incident.takeover_ms.map(|takeover| detection.saturating_add(takeover));
        let label = format!("taken over: {}", duration_or(incident.takeover_ms, "never"));
        bars.push(Bar {
            class: "takeover",
            label,
            from_ms: from_ms.saturating_add(detection),
            to_ms: until(after),
        });
    }
    for class in &incident.classes {
        let label =
            format!("{} acks resumed: {}", class.durability, duration_or(class.rto_ms, "never"));
        bars.push(Bar { class: "return", label, from_ms, to_ms: until(class.rto_ms) });
    }
    Lane { name: format!("{} {}", incident.region, incident.kind), bars }
}

/// Returns a lane that shows an incident's recovery as a single bar.
fn short_recovery(incident: &Incident, axis: &TimeAxis) -> Lane {
    let after = incident
        .detection_ms
        .zip(incident.takeover_ms)
        .map(|(detected, served)| detected.saturating_add(served));
    let detected = duration_or(incident.detection_ms, "never");
    let label =
        format!("detected: {detected}, taken over: {}", duration_or(incident.takeover_ms, "never"));
    let to_ms = after.map_or(axis.end_ms, |after| incident.from_ms.saturating_add(after));
    let bars = vec![Bar { class: "takeover", label, from_ms: incident.from_ms, to_ms }];
    Lane { name: format!("{} {}", incident.region, incident.kind), bars }
}

fn draw_lane(out: &mut String, lane: &Lane, axis: &TimeAxis, top: f64) -> f64 {
    let placed = pack(lane, axis);
    let rows = placed.iter().map(|bar| bar.row + 1).max().unwrap_or(1);
    let short = shortened(&lane.name, NAME_CHARS_MAX);
    let baseline = coord(top + 15.0);
    out.push_str(&format!(
        "<text class=\"name\" x=\"138\" y=\"{baseline}\" text-anchor=\"end\"><title>{}</title>{}</text>",
        Escaped(&lane.name),
        Escaped(&short)
    ));
    for bar in &placed {
        draw_bar(out, bar, top + bar.row as f64 * ROW);
    }
    top + rows as f64 * ROW + LANE_GAP
}

fn draw_bar(out: &mut String, placed: &Placed<'_>, top: f64) {
    let Bar { class, label, from_ms, to_ms } = placed.bar;
    let length = duration(to_ms.saturating_sub(*from_ms));
    out.push_str(&format!(
        "<g class=\"bar {class}\" data-spans=\"{from_ms}-{to_ms}\"><title>{}: {} to {} ({length})</title>\
         <rect x=\"{}\" y=\"{}\" width=\"{}\" height=\"16\" rx=\"2\"/>\
         <text x=\"{}\" y=\"{}\" text-anchor=\"{}\">{}</text></g>",
        Escaped(label),
        timestamp(*from_ms),
        timestamp(*to_ms),
        coord(placed.left),
        coord(top + 3.0),
        coord(placed.width),
        coord(placed.label_x),
        coord(top + 15.0),
        placed.anchor,
        Escaped(&placed.label)
    ));
}

/// Assigns each bar and its label to the first row that has room for both.
fn pack<'a>(lane: &'a Lane, axis: &TimeAxis) -> Vec<Placed<'a>> {
    let mut rows: Vec<Vec<(f64, f64)>> = Vec::new();
    let mut placed = Vec::with_capacity(lane.bars.len());
    for bar in &lane.bars {
        let (mut positioned, (from, to)) = position_bar(bar, axis);
        let is_free =
            |row: &Vec<(f64, f64)>| row.iter().all(|(start, end)| to <= *start || from >= *end);
        positioned.row = rows.iter().position(is_free).unwrap_or(rows.len());
        if positioned.row == rows.len() {
            rows.push(Vec::new());
        }
        rows[positioned.row].push((from, to));
        placed.push(positioned);
    }
    placed
}

/// Positions a bar. Its label goes inside it if it fits, otherwise after it, otherwise before it.
fn position_bar<'a>(bar: &'a Bar, axis: &TimeAxis) -> (Placed<'a>, (f64, f64)) {
    let left = axis.x(bar.from_ms).min(RIGHT - BAR_WIDTH_MIN);
    let width = (axis.x(bar.to_ms) - left).max(BAR_WIDTH_MIN);
    let label = shortened(&bar.label, LABEL_CHARS_MAX);
    let label_width = labels::width(&label, FONT) + 8.0;
    let right = left + width;
    let (label_x, anchor, from, to) = if label_width <= width {
        (left + 5.0, "start", left, right)
    } else if right + label_width <= RIGHT + 15.0 {
        (right + 5.0, "start", left, right + label_width)
    } else {
        (left - 5.0, "end", left - label_width, right)
    };
    (Placed { bar, row: 0, left, width, label, label_x, anchor }, (from, to + 4.0))
}
