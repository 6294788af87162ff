//! The world map, which shows regions and links and highlights those affected by faults.

use control_api::out::pluralize;

use std::collections::{BTreeMap, BTreeSet};

use super::basemap::{self, HEIGHT, WIDTH, point};
use super::labels::{self, Area, LabelLayout};
use super::lanes::link_name;
use super::text::{Escaped, coord, duration_f64, grouped, shortened};
use crate::outcome::{LinkInfo, Outcome, RegionInfo};

const FONT: f64 = 13.0;
const NAME_CHARS_MAX: usize = 24;
/// Above this number of links, only those affected by faults are labelled with their delay. The
/// table below the map lists all of them.
const LINK_LABELS_MAX: usize = 15;
/// Number of zone colours in the style sheet.
const ZONE_COLOURS: usize = 7;

/// Start and end times in milliseconds.
type Spans = Vec<(u64, u64)>;

/// The regions and links affected by faults, with the times.
struct Affected<'a> {
    regions: BTreeMap<&'a str, Spans>,
    links: BTreeMap<(&'a str, &'a str), Spans>,
}

/// Renders the map, its legend and the table of delays.
pub(super) fn section(outcome: &Outcome) -> String {
    if outcome.regions.is_empty() {
        return "<p class=\"quiet\">This world has no regions.</p>".to_owned();
    }
    format!("<figure>{}{}</figure>{}", drawing(outcome), legend(outcome), delays(outcome))
}

fn drawing(outcome: &Outcome) -> String {
    let affected = Affected::from_outcome(outcome);
    let mut layout = LabelLayout::new(Area { left: 0.0, top: 0.0, right: WIDTH, bottom: HEIGHT });
    for region in &outcome.regions {
        let (x, y) = point(region);
        layout.occupy(Area { left: x - 9.0, top: y - 9.0, right: x + 9.0, bottom: y + 9.0 });
    }
    for (from, to) in outcome.links.iter().filter_map(|link| line(outcome, link)).flatten() {
        layout.occupy_line(from, to);
    }
    // Region names take priority over delays, so position them first. Draw them last, so that no
    // line covers them.
    let zones = zones(outcome);
    let dots: String =
        outcome.regions.iter().map(|region| dot(region, &zones, &affected, &mut layout)).collect();
    let (mut lines, mut delay_labels) = (String::new(), String::new());
    for link in &outcome.links {
        draw_link(outcome, link, &affected, &mut layout, (&mut lines, &mut delay_labels));
    }
    format!(
        "<svg class=\"map{}\" viewBox=\"0 0 {} {}\" role=\"img\" aria-labelledby=\"map-title map-desc\">\
         <title id=\"map-title\">Map of the world {}</title><desc id=\"map-desc\">{}</desc>{}{lines}{delay_labels}{dots}</svg>",
        if outcome.links.len() > LINK_LABELS_MAX { " many" } else { "" },
        coord(WIDTH),
        coord(HEIGHT),
        Escaped(&outcome.world),
        Escaped(&description(outcome, &affected)),
        basemap::draw()
    )
}

fn description(outcome: &Outcome, affected: &Affected<'_>) -> String {
    let names: Vec<&str> = outcome.regions.iter().map(|region| region.name.as_str()).collect();
    let affected_names: Vec<&str> = affected.regions.keys().copied().collect();
    let affected_names = if affected_names.is_empty() {
        "no specific region".to_owned()
    } else {
        affected_names.join(", ")
    };
    format!("Regions: {}. Faults affected {affected_names}.", names.join(", "))
}

/// Draws a region's marker, with its name on the side where it overlaps least.
fn dot(
    region: &RegionInfo,
    zones: &[&str],
    affected: &Affected<'_>,
    layout: &mut LabelLayout,
) -> String {
    let (x, y) = point(region);
    let spans = affected.regions.get(region.name.as_str());
    let is_affected = spans.is_some();
    let mut marks = String::new();
    if is_affected {
        marks.push_str(&format!(
            "<circle class=\"hit\" cx=\"{}\" cy=\"{}\" r=\"13\"/>",
            coord(x),
            coord(y)
        ));
    }
    marks.push_str(&zone_marks(region, zones, x, y));
    let name = shortened(&region.name, NAME_CHARS_MAX);
    let (text_x, text_y, anchor) = place_beside(x, y, labels::width_bold(&name, FONT), layout);
    let is_affected = if is_affected { " is-hit" } else { "" };
    format!(
        "<g class=\"region{is_affected}\"{}><title>{}: {}, {}; zones: {}</title>{marks}\
         <text x=\"{}\" y=\"{}\" text-anchor=\"{anchor}\">{}</text></g>",
        spans_attribute(spans),
        Escaped(&region.name),
        pluralize(grouped(region.cores.into()), "core"),
        pluralize(grouped(region.edges.into()), "edge"),
        Escaped(&zone_list(region)),
        coord(text_x),
        coord(text_y),
        Escaped(&name)
    )
}

/// Draws one concentric disc per zone that stores data in the region, with the first zone
/// innermost.
fn zone_marks(region: &RegionInfo, zones: &[&str], x: f64, y: f64) -> String {
    let (x, y) = (coord(x), coord(y));
    if region.zones.is_empty() {
        return format!("<circle class=\"dot\" cx=\"{x}\" cy=\"{y}\" r=\"5.5\"/>");
    }
    let mut marks = String::new();
    for (ring, zone) in region.zones.iter().take(3).enumerate().rev() {
        let radius = coord(5.5 + 2.5 * ring as f64);
        let class = zone_class(zone, zones);
        marks.push_str(&format!(
            "<circle class=\"dot {class}\" cx=\"{x}\" cy=\"{y}\" r=\"{radius}\"/>"
        ));
    }
    marks
}

fn place_beside(x: f64, y: f64, width: f64, layout: &mut LabelLayout) -> (f64, f64, &'static str) {
    let options = [
        (x + 19.0, y + 4.5, "start"),
        (x - 19.0, y + 4.5, "end"),
        (x, y - 19.0, "middle"),
        (x, y + 29.0, "middle"),
        (x + 13.0, y - 12.0, "start"),
        (x + 13.0, y + 21.0, "start"),
        (x - 13.0, y - 12.0, "end"),
        (x - 13.0, y + 21.0, "end"),
    ];
    let areas = options.map(|(text_x, text_y, anchor)| {
        let left = match anchor {
            "start" => text_x,
            "end" => text_x - width,
            _ => text_x - width / 2.0,
        };
        Area { left, top: text_y - FONT + 1.0, right: left + width, bottom: text_y + 4.0 }
    });
    options[layout.occupy_best(&areas)]
}

/// The two end points of a line segment.
type Line = ((f64, f64), (f64, f64));

/// Returns the segments of the shorter straight line for a link. A line that crosses the date line
/// has two segments.
fn line(outcome: &Outcome, link: &LinkInfo) -> Option<Vec<Line>> {
    let find = |name: &str| outcome.regions.iter().find(|region| region.name == name).map(point);
    let ((ax, ay), (bx, by)) = (find(&link.a)?, find(&link.b)?);
    if (bx - ax).abs() <= WIDTH / 2.0 {
        return Some(vec![((ax, ay), (bx, by))]);
    }
    let wrap = WIDTH.copysign(ax - bx);
    Some(vec![((ax, ay), (bx + wrap, by)), ((ax - wrap, ay), (bx, by))])
}

fn draw_link(
    outcome: &Outcome,
    link: &LinkInfo,
    affected: &Affected<'_>,
    layout: &mut LabelLayout,
    (lines, delay_labels): (&mut String, &mut String),
) {
    let Some(parts) = line(outcome, link) else { return };
    let mut path = String::new();
    for ((ax, ay), (bx, by)) in &parts {
        path.push_str(&format!("M{} {}L{} {}", coord(*ax), coord(*ay), coord(*bx), coord(*by)));
    }
    let spans = affected.links.get(&ordered(&link.a, &link.b));
    let is_affected = spans.is_some();
    let class = if is_affected { "link is-hit" } else { "link" };
    let delay = duration_f64(link.delay_ms);
    let name = link_name(&link.a, &link.b);
    lines.push_str(&format!(
        "<path class=\"{class}\" d=\"{path}\"{}><title>{}: {delay}</title></path>",
        spans_attribute(spans),
        Escaped(&name)
    ));
    if !is_affected && outcome.links.len() > LINK_LABELS_MAX {
        return;
    }
    let Some((a, b)) = parts.first() else { return };
    let (x, y) = place_along(*a, *b, labels::width(&delay, FONT - 1.5), layout);
    let (x, y) = (coord(x), coord(y + 4.0));
    delay_labels.push_str(&format!(
        "<text class=\"delay\" x=\"{x}\" y=\"{y}\" text-anchor=\"middle\">{delay}</text>"
    ));
}

/// Returns the point on a line at which a label overlaps least, preferring the middle.
fn place_along(a: (f64, f64), b: (f64, f64), width: f64, layout: &mut LabelLayout) -> (f64, f64) {
    let options = [0.5, 0.42, 0.58, 0.34, 0.66, 0.26, 0.74, 0.18, 0.82]
        .map(|share| (a.0 + (b.0 - a.0) * share, a.1 + (b.1 - a.1) * share));
    let areas = options.map(|(x, y)| Area {
        left: x - width / 2.0 - 2.0,
        top: y - 8.0,
        right: x + width / 2.0 + 2.0,
        bottom: y + 8.0,
    });
    options[layout.occupy_best(&areas)]
}

fn legend(outcome: &Outcome) -> String {
    let mut items = String::new();
    let zones = zones(outcome);
    for zone in &zones {
        let class = zone_class(zone, &zones);
        items.push_str(&format!("<li><i class=\"swatch {class}\"></i>zone {}</li>", Escaped(zone)));
    }
    format!(
        "<figcaption><ul class=\"legend\">{items}<li><i class=\"swatch ring\"></i>region \
         affected by a fault</li><li><i class=\"swatch cut\"></i>link affected by a \
         fault</li></ul>A dot has the colour of the zone that stores data in the region, \
         with a ring for each further zone. Links are labelled with their one-way \
         delay.</figcaption>"
    )
}

/// Renders a table of the regions with their zones, node counts and delays to each other.
fn delays(outcome: &Outcome) -> String {
    let headers: String = outcome
        .regions
        .iter()
        .map(|region| format!("<th scope=\"col\" class=\"num\">{}</th>", Escaped(&region.name)))
        .collect();
    let rows: String = outcome.regions.iter().map(|region| delay_row(outcome, region)).collect();
    format!(
        "<details><summary>Regions and the delays between them</summary><div class=\"wide\"><table>\
         <thead><tr><th scope=\"col\">Region</th><th scope=\"col\">Zones</th><th scope=\"col\" class=\"num\">Cores</th>\
         <th scope=\"col\" class=\"num\">Edges</th>{headers}</tr></thead><tbody>{rows}</tbody></table></div></details>"
    )
}

fn delay_row(outcome: &Outcome, region: &RegionInfo) -> String {
    let mut cells = String::new();
    for other in &outcome.regions {
        let link = outcome
            .links
            .iter()
            .find(|link| ordered(&link.a, &link.b) == ordered(&region.name, &other.name));
        let delay = link.map_or_else(|| "·".to_owned(), |link| duration_f64(link.delay_ms));
        cells.push_str(&format!("<td class=\"num\">{delay}</td>"));
    }
    format!(
        "<tr><th scope=\"row\">{}</th><td>{}</td><td class=\"num\">{}</td><td class=\"num\">{}</td>{cells}</tr>",
        Escaped(&region.name),
        Escaped(&zone_list(region)),
        region.cores,
        region.edges
    )
}

impl<'a> Affected<'a> {
    fn from_outcome(outcome: &'a Outcome) -> Self {
        let mut affected = Self { regions: BTreeMap::new(), links: BTreeMap::new() };
        for fault in &outcome.faults {
            let span = (fault.from_ms, fault.to_ms);
            match fault.regions.as_slice() {
                [a, b] if fault.is_link => {
                    affected.links.entry(ordered(a, b)).or_default().push(span)
                }
                names => names.iter().for_each(|name| affected.add_region(name, span)),
            }
        }
        for incident in &outcome.incidents {
            affected.add_region(
                &incident.region,
                (incident.from_ms, incident.to_ms.unwrap_or(u64::MAX)),
            );
        }
        affected
    }

    fn add_region(&mut self, name: &'a str, span: (u64, u64)) {
        self.regions.entry(name).or_default().push(span);
    }
}

/// Returns the `data-spans` attribute, which the script's time cursor uses to highlight affected
/// elements.
fn spans_attribute(spans: Option<&Spans>) -> String {
    let Some(spans) = spans else { return String::new() };
    let ranges: Vec<String> = spans.iter().map(|(from, to)| format!("{from}-{to}")).collect();
    format!(" data-spans=\"{}\"", ranges.join(" "))
}

fn zones(outcome: &Outcome) -> Vec<&str> {
    let zones: BTreeSet<&str> =
        outcome.regions.iter().flat_map(|region| &region.zones).map(String::as_str).collect();
    zones.into_iter().collect()
}

/// Returns a zone's CSS class. Colours repeat when the palette is exhausted, but the legend,
/// tooltips and table name each zone.
fn zone_class(zone: &str, zones: &[&str]) -> String {
    let index = zones.iter().position(|known| *known == zone).unwrap_or(0);
    format!("zone-{}", index % ZONE_COLOURS)
}

fn zone_list(region: &RegionInfo) -> String {
    if region.zones.is_empty() { "none".to_owned() } else { region.zones.join(", ") }
}

fn ordered<'a>(a: &'a str, b: &'a str) -> (&'a str, &'a str) {
    if b < a { (b, a) } else { (a, b) }
}
