//! The time chart: faults and recovery as bars, with plots of throughput, latency and backlog below
//! them on the same axis.

use control_api::out::pluralize;

use super::axis::{LEFT, RIGHT, TimeAxis, ValueAxis, WIDTH};
use super::text::{Escaped, coord, duration, duration_f64, grouped, shortened, timestamp};
use super::{faults, labels, lanes};
use crate::outcome::{Outcome, Second};

const PLOT_HEIGHT: f64 = 104.0;
/// Vertical space between plots, for their headings.
const PLOT_GAP: f64 = 42.0;
/// Maximum number of points per plot, about one per unit of width. In a longer run, each point
/// covers several seconds.
const POINTS_MAX: usize = 900;

/// The values of one time interval.
struct Point {
    from_ms: u64,
    to_ms: u64,
    sent: f64,
    acked: f64,
    p50_ms: f64,
    max_ms: f64,
    waiting: f64,
}

/// Renders the chart, notes on omitted data, and the table of faults.
pub(super) fn section(outcome: &Outcome) -> String {
    let axis = TimeAxis::covering(outcome);
    let mut notes = String::new();
    if outcome.seconds.is_empty() {
        notes.push_str("<p class=\"quiet\">No load was recorded, so there is nothing to plot.</p>");
    }
    let omitted = lanes::omitted_faults(outcome);
    if omitted > 0 {
        let rest = pluralize(grouped(omitted as u64), "more fault");
        notes.push_str(&format!("<p class=\"quiet\">{rest} not drawn; see the table.</p>"));
    }
    format!(
        "<figure class=\"wide\">{}</figure>{notes}{}",
        drawing(outcome, &axis),
        faults::table(outcome)
    )
}

fn drawing(outcome: &Outcome, axis: &TimeAxis) -> String {
    let (bars, bars_end) = lanes::draw(outcome, axis, 0.0);
    let points = points(&outcome.seconds);
    let mut body = String::new();
    let mut bottom = bars_end;
    if !points.is_empty() {
        for plot in [throughput_plot, latency_plot, backlog_plot] {
            let top = bottom + PLOT_GAP;
            bottom = top + PLOT_HEIGHT;
            body.push_str(&plot(&points, axis, top, bottom));
        }
    }
    let height = coord(bottom + 40.0);
    format!(
        "<svg class=\"time\" viewBox=\"0 0 {} {height}\" role=\"img\" \
         aria-labelledby=\"time-title time-desc\" data-left=\"{LEFT}\" \
         data-right=\"{RIGHT}\" data-end=\"{}\"><title id=\"time-title\">Faults and their \
         impact on clients over time</title><desc \
         id=\"time-desc\">{}</desc>{}{}{body}{bars}{}{}</svg>",
        coord(WIDTH),
        axis.end_ms,
        Escaped(&description(outcome)),
        fault_shading(outcome, axis, bars_end + 8.0, bottom),
        time_grid(axis, bottom),
        violation_marker(outcome, axis, bottom),
        hover_areas(&points, axis, bars_end + 8.0, bottom)
    )
}

fn description(outcome: &Outcome) -> String {
    let waiting = outcome.seconds.iter().max_by_key(|second| second.waiting);
    let peak = waiting.map_or_else(String::new, |second| {
        format!(" Peak backlog: {} at {}.", grouped(second.waiting), timestamp(second.at_ms))
    });
    let faults = pluralize(grouped(outcome.faults.len() as u64), "fault");
    format!("{faults}; acks, latency and backlog for each second.{peak}")
}

/// Shades the periods in which any fault was active.
fn fault_shading(outcome: &Outcome, axis: &TimeAxis, top: f64, bottom: f64) -> String {
    let mut spans: Vec<(f64, f64)> =
        outcome.faults.iter().map(|fault| (axis.x(fault.from_ms), axis.x(fault.to_ms))).collect();
    spans.sort_by(|a, b| a.0.total_cmp(&b.0));
    let mut merged: Vec<(f64, f64)> = Vec::new();
    for (from, to) in spans {
        match merged.last_mut() {
            Some(last) if from <= last.1 => last.1 = last.1.max(to),
            _ => merged.push((from, to)),
        }
    }
    let rect = |(from, to): (f64, f64)| {
        let (x, y, width) = (coord(from), coord(top), coord((to - from).max(0.0)));
        format!(
            "<rect class=\"shade\" x=\"{x}\" y=\"{y}\" width=\"{width}\" height=\"{}\"/>",
            coord(bottom - top)
        )
    };
    merged.into_iter().map(rect).collect()
}

fn time_grid(axis: &TimeAxis, bottom: f64) -> String {
    let mut out = String::new();
    for tick in axis.ticks() {
        let x = coord(axis.x(tick));
        out.push_str(&format!(
            "<path class=\"grid\" d=\"M{x} 18V{}\"/><text class=\"tick\" x=\"{x}\" y=\"{}\" text-anchor=\"middle\">{}</text>",
            coord(bottom + 4.0),
            coord(bottom + 19.0),
            if tick == 0 { "0".to_owned() } else { duration(tick) }
        ));
    }
    let (x, y) = (coord((LEFT + RIGHT) / 2.0), coord(bottom + 36.0));
    out.push_str(&format!(
        "<text class=\"tick\" x=\"{x}\" y=\"{y}\" text-anchor=\"middle\">virtual time since \
         the start of the load</text>"
    ));
    out
}

/// Marks the time of the first invariant violation. A violation after the load is beyond the axis
/// and appears only in the headline.
fn violation_marker(outcome: &Outcome, axis: &TimeAxis, bottom: f64) -> String {
    let Some(first) = outcome.broken.first().filter(|first| first.at_ms <= axis.end_ms) else {
        return String::new();
    };
    let x = axis.x(first.at_ms);
    let text = format!("violation: {}", shortened(&first.invariant, 40));
    let fits = x + 6.0 + labels::width(&text, 12.0) <= WIDTH;
    let (text_x, anchor) = if fits { (x + 6.0, "start") } else { (x - 6.0, "end") };
    format!(
        "<g class=\"breach\"><path d=\"M{} 2V{}\"/><text x=\"{}\" y=\"12\" text-anchor=\"{anchor}\">{}</text></g>",
        coord(x),
        coord(bottom),
        coord(text_x),
        Escaped(&text)
    )
}

/// Draws an invisible rectangle for each interval. It provides the tooltip and the data for the
/// time cursor.
fn hover_areas(points: &[Point], axis: &TimeAxis, top: f64, bottom: f64) -> String {
    let step = |point: &Point| {
        let (left, right) = (axis.x(point.from_ms), axis.x(point.to_ms));
        format!(
            "<rect class=\"step\" data-from=\"{}\" data-to=\"{}\" x=\"{}\" y=\"{}\" width=\"{}\" height=\"{}\"><title>{}</title></rect>",
            point.from_ms,
            point.to_ms,
            coord(left),
            coord(top),
            coord(right - left),
            coord(bottom - top),
            summarize(point)
        )
    };
    points.iter().map(step).collect()
}

fn summarize(point: &Point) -> String {
    let latency = if point.acked > 0.0 {
        format!(
            "median latency {}, maximum {}",
            duration_f64(point.p50_ms),
            duration_f64(point.max_ms)
        )
    } else {
        "no acks".to_owned()
    };
    format!(
        "{} to {}: {:.0} sent and {:.0} acknowledged per second; {latency}; {:.0} unacknowledged",
        timestamp(point.from_ms),
        timestamp(point.to_ms),
        point.sent,
        point.acked,
        point.waiting
    )
}

fn throughput_plot(points: &[Point], axis: &TimeAxis, top: f64, bottom: f64) -> String {
    let values =
        ValueAxis::linear(points.iter().flat_map(|point| [point.acked, point.sent]), top, bottom);
    let mut out = value_grid(
        &values,
        "Messages per second",
        &[("acked", "acknowledged"), ("sent", "sent")],
        top,
        |value| grouped(value as u64),
    );
    out.push_str(&area(points, axis, &values, "acked", |point| point.acked));
    out.push_str(&line(points, axis, &values, "sent", |point| Some(point.sent)));
    out
}

fn latency_plot(points: &[Point], axis: &TimeAxis, top: f64, bottom: f64) -> String {
    // An interval without acks has no latency and leaves a gap in the line.
    let latency = |point: &Point, ms: f64| (point.acked > 0.0 && ms.is_finite()).then_some(ms);
    let all = points
        .iter()
        .filter(|point| point.acked > 0.0)
        .flat_map(|point| [point.p50_ms, point.max_ms]);
    let values = ValueAxis::log_if_wide(all, top, bottom);
    let heading = if values.is_log { "Ack latency (log scale)" } else { "Ack latency" };
    let mut out = value_grid(
        &values,
        heading,
        &[("longest", "longest"), ("median", "median")],
        top,
        duration_f64,
    );
    out.push_str(&line(points, axis, &values, "longest", |point| latency(point, point.max_ms)));
    out.push_str(&line(points, axis, &values, "median", |point| latency(point, point.p50_ms)));
    out
}

fn backlog_plot(points: &[Point], axis: &TimeAxis, top: f64, bottom: f64) -> String {
    let values = ValueAxis::linear(points.iter().map(|point| point.waiting), top, bottom);
    let mut out =
        value_grid(&values, "Unacknowledged messages", &[], top, |value| grouped(value as u64));
    out.push_str(&area(points, axis, &values, "waiting", |point| point.waiting));
    out
}

/// Draws a plot's heading, legend, axis labels and grid lines. The plot is readable without colour.
fn value_grid(
    values: &ValueAxis,
    heading: &str,
    legend: &[(&str, &str)],
    top: f64,
    format_tick: impl Fn(f64) -> String,
) -> String {
    let mut out =
        format!("<text class=\"head\" x=\"0\" y=\"{}\">{heading}</text>", coord(top - 14.0));
    let mut x = LEFT + 110.0;
    for (class, text) in legend {
        let (y, line) = (coord(top - 14.0), coord(top - 18.0));
        out.push_str(&format!(
            "<path class=\"line {class}\" d=\"M{} {line}h22\"/><text class=\"tick\" x=\"{}\" y=\"{y}\">{text}</text>",
            coord(x),
            coord(x + 28.0)
        ));
        x += 120.0;
    }
    for tick in values.ticks() {
        let y = values.y(tick);
        out.push_str(&format!(
            "<path class=\"grid\" d=\"M{LEFT} {}H{RIGHT}\"/><text class=\"tick\" x=\"138\" y=\"{}\" text-anchor=\"end\">{}</text>",
            coord(y),
            coord(y + 4.0),
            format_tick(tick)
        ));
    }
    out
}

/// Draws a step line, because each value applies to its whole interval. Missing values leave gaps.
fn line(
    points: &[Point],
    axis: &TimeAxis,
    values: &ValueAxis,
    class: &str,
    value_of: impl Fn(&Point) -> Option<f64>,
) -> String {
    let mut path = String::new();
    let mut is_drawing = false;
    for point in points {
        let Some(value) = value_of(point) else {
            is_drawing = false;
            continue;
        };
        let command = if is_drawing { 'L' } else { 'M' };
        let (x, y) = (coord(axis.x(point.from_ms)), coord(values.y(value)));
        path.push_str(&format!("{command}{x} {y}H{}", coord(axis.x(point.to_ms))));
        is_drawing = true;
    }
    format!("<path class=\"line {class}\" d=\"{path}\"/>")
}

fn area(
    points: &[Point],
    axis: &TimeAxis,
    values: &ValueAxis,
    class: &str,
    value_of: impl Fn(&Point) -> f64,
) -> String {
    let baseline = values.y(0.0);
    let mut path = String::new();
    for point in points {
        let (x, y) = (coord(axis.x(point.from_ms)), coord(values.y(value_of(point))));
        let command =
            if path.is_empty() { format!("M{x} {}", coord(baseline)) } else { String::new() };
        path.push_str(&format!("{command}L{x} {y}H{}", coord(axis.x(point.to_ms))));
    }
    let outline = line(points, axis, values, class, |point| Some(value_of(point)));
    format!("<path class=\"area {class}\" d=\"{path}V{}Z\"/>{outline}", coord(baseline))
}

/// Converts seconds to points. If a point covers several seconds, it has the mean of their rates
/// and the maximum of their latencies and backlogs, so that peaks stay visible.
fn points(seconds: &[Second]) -> Vec<Point> {
    let step = seconds.len().div_ceil(POINTS_MAX).max(1);
    seconds.chunks(step).map(point).collect()
}

fn point(seconds: &[Second]) -> Point {
    let count = seconds.len() as f64;
    let largest = |value_of: fn(&Second) -> f64| {
        seconds.iter().map(value_of).filter(|ms| ms.is_finite()).fold(0.0, f64::max)
    };
    Point {
        from_ms: seconds.first().map_or(0, |second| second.at_ms),
        to_ms: seconds.last().map_or(0, |second| second.at_ms.saturating_add(1_000)),
        sent: seconds.iter().map(|second| second.sent as f64).sum::<f64>() / count,
        acked: seconds.iter().map(|second| second.acked as f64).sum::<f64>() / count,
        p50_ms: largest(|second| second.p50_ms),
        max_ms: largest(|second| second.max_ms),
        waiting: largest(|second| second.waiting as f64),
    }
}
