//! The result of a run, rendered as one JSON line, a text table or an HTML [`page`].

mod page;
mod plot;

use std::collections::BTreeMap;
use std::fmt::Write as _;

use serde::Serialize;
use serde_json::{Value, json};

pub(super) use self::page::Matrix;
pub(super) use self::plot::Plot;
use super::load::Outcome;
use super::options::Common;
use super::samples::ratio;
use super::target::Target;
use super::{usage, warnings};

/// A column's key in the JSON row, and its heading.
pub(super) type Column = (&'static str, &'static str);

/// The keys of a result and of its control in a row.
pub(super) type Comparison = [&'static str; 2];

pub(super) const P50: Comparison = ["p50_ms", "control_p50_ms"];
pub(super) const CPU: Comparison = ["cpu_us", "control_cpu_us"];

const HEADLINES_MAX: usize = 5;
const HEADLINE_COLUMNS: &[Column] =
    &[("what", "what"), ("result", "result"), ("control", "control"), ("ratio", "ratio")];
/// More rows would scroll the headlines off a terminal, so they are printed only on request.
const PRINTED_ROWS_MAX: usize = 12;

/// The result of a run. `--json` prints it in the format described in
/// `docs/reference/bench.md`.
#[derive(Default, Serialize)]
pub(super) struct Report {
    bench: &'static str,
    world: String,
    /// The main results, with which the text and the page begin.
    headlines: Table,
    rows: Table,
    /// Aggregates and other results that do not have the fields of `rows`.
    #[serde(skip_serializing_if = "Table::is_empty")]
    summary: Table,
    trusted: bool,
    /// The reasons that the run is unreliable.
    why: Vec<String>,
    /// Explanations of the rows, and other observations.
    notes: Vec<String>,
    /// The parameters of the load.
    load: Value,
    environment: BTreeMap<&'static str, String>,
    pub(super) plots: Vec<Plot>,
    #[serde(skip)]
    pub(super) matrices: Vec<Matrix>,
}

#[derive(Default, Serialize)]
#[serde(transparent)]
struct Table {
    rows: Vec<Value>,
    #[serde(skip)]
    columns: &'static [Column],
}

impl Report {
    pub(super) fn new(bench: &'static str, commit: &str) -> Self {
        let environment = describe_machine(commit);
        Self { bench, world: "no mesh".into(), trusted: true, environment, ..Self::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub(super) fn describe(&mut self, target: &Target, common: &Common) {
        self.world.clone_from(&target.world);
        self.environment.entry("mesh").or_insert_with(|| target.description.clone());
        self.environment.extend(common.own.server_cpus.clone().map(|cpus| ("server CPUs", cpus)));
        let names = target.tenant().region_names();
        if let Some(local) = target.local.as_ref().filter(|_| names.len() > 1) {
            self.note(match local.distances.is_zero() {
                true => "All regions run on this machine, with no delay between them.".into(),
                false => format!(
                    "Distances are emulated on this machine. Round trips: {}.",
                    local.distances.describe(&names)
                ),
            });
        }
    }

    pub(super) fn set_load(&mut self, load: Value) {
        self.load = rounded(load);
    }

    /// Repeats a figure of `row` at the top of the report, unless five are already there. `what`
    /// should end with the unit.
    pub(super) fn add_headline(&mut self, what: &str, row: &Value, keys: Comparison) {
        if self.headlines.rows.len() < HEADLINES_MAX {
            let [result, control] = keys.map(|key| &row[key]);
            let ratio = ratio(result.as_f64(), control.as_f64());
            let row = json!({"what": what, "result": result, "control": control, "ratio": ratio});
            self.headlines.add(HEADLINE_COLUMNS, row);
        }
    }

    pub(super) fn add_row(&mut self, columns: &'static [Column], row: Value) {
        self.rows.add(columns, row);
    }

    pub(super) fn add_summary(&mut self, columns: &'static [Column], row: Value) {
        self.summary.add(columns, row);
    }

    pub(super) fn note(&mut self, note: impl Into<String>) {
        add_once(&mut self.notes, note.into());
    }

    /// Marks the run as unreliable if `reason` is `Some`.
    pub(super) fn warn(&mut self, reason: Option<String>) {
        if let Some(reason) = reason {
            self.trusted = false;
            add_once(&mut self.why, reason);
        }
    }

    /// Runs the reliability checks that apply to every load.
    pub(super) fn check(&mut self, load: &str, outcome: &Outcome) {
        self.warn(warnings::check_delivery(load, outcome));
        self.warn(warnings::check_generator(load, outcome));
    }

    /// Records the noise of the run: the relative difference between the control's rounds.
    pub(super) fn control_spread(&mut self, spread: Option<f64>) {
        let noise = spread.map(|it| format!("the control's rounds differ by {:.1} %", it * 100.0));
        self.environment.extend(noise.map(|noise| ("noise", noise)));
        self.warn(warnings::check_control_spread(spread));
    }

    /// Records the fraction of the machine's CPU time that other programs used during the run.
    pub(super) fn record_foreign_cpu(&mut self, share: f64) {
        self.environment.insert("other programs", format!("{:.0} % of the CPUs", share * 100.0));
        self.warn(warnings::check_machine_load(share));
    }

    /// Renders the report as text for a terminal.
    pub(super) fn text(&self, all_rows: bool) -> String {
        let mut text =
            format!("hearth bench {}, {}: {}\n", self.bench, self.world, self.settings());
        if !self.trusted {
            text += "This run is unreliable; the reasons are at the end.\n";
        }
        let mut tables = vec![&self.headlines];
        let rows = self.summary.rows.len() + self.rows.rows.len();
        let is_shortened = !all_rows && rows > PRINTED_ROWS_MAX && !self.headlines.is_empty();
        if !is_shortened {
            tables.extend([&self.summary, &self.rows]);
        }
        for table in tables.iter().filter(|table| !table.is_empty()) {
            text += &format!("\n{}", table.text());
        }
        if is_shortened {
            text += &format!("\n--all-rows, --json and --report include {rows} more rows.");
        }
        self.notes.iter().for_each(|note| text += &format!("\n{note}"));
        text +=
            if self.trusted { "\n\nThis run is reliable." } else { "\n\nThis run is unreliable:" };
        self.why.iter().for_each(|reason| text += &format!("\n- {reason}"));
        control_api::text::sanitize_lines(&text)
    }

    /// Renders the report as an HTML page.
    ///
    /// # Errors
    /// Fails if a plot cannot be drawn.
    pub(super) fn html(&self) -> anyhow::Result<String> {
        page::render(self)
    }

    fn settings(&self) -> String {
        let present = self.load.as_object().into_iter().flatten().filter(|(_, it)| !it.is_null());
        let pairs = present.map(|(key, value)| {
            let value = value.as_f64().map_or_else(|| cell(value), |number| number.to_string());
            format!("{} {value}", key.replace('_', " "))
        });
        pairs.collect::<Vec<_>>().join(", ")
    }
}

impl Table {
    fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    fn add(&mut self, columns: &'static [Column], row: Value) {
        self.columns = columns;
        self.rows.push(rounded(row));
    }

    fn text(&self) -> String {
        let headings = self.columns.iter().map(|(_, heading)| (*heading).to_owned()).collect();
        let lines: Vec<Vec<_>> = std::iter::once(headings).chain(self.cells()).collect();
        let width = |column: usize| {
            lines.iter().map(|line| line[column].chars().count()).max().unwrap_or(0)
        };
        let mut text = String::new();
        for line in &lines {
            for (column, cell) in line.iter().enumerate() {
                let (gap, width) = (if column == 0 { "" } else { "  " }, width(column));
                let _ = match self.is_text(column) {
                    true => write!(text, "{gap}{cell:width$}"),
                    false => write!(text, "{gap}{cell:>width$}"),
                };
            }
            text.push('\n');
        }
        text
    }

    fn cells(&self) -> impl Iterator<Item = Vec<String>> {
        self.rows.iter().map(|row| self.columns.iter().map(|(key, _)| cell(&row[key])).collect())
    }

    fn is_text(&self, column: usize) -> bool {
        self.rows.iter().any(|row| row[self.columns[column].0].is_string())
    }
}

fn add_once(list: &mut Vec<String>, text: String) {
    if !list.contains(&text) {
        list.push(text);
    }
}

fn rounded(mut object: Value) -> Value {
    let values = object.as_object_mut().into_iter().flat_map(|object| object.values_mut());
    for value in values.filter(|value| value.is_f64()) {
        *value = value.as_f64().map(|number| (number * 1e3).round() / 1e3).into();
    }
    object
}

fn cell(value: &Value) -> String {
    match value {
        Value::Null => "-".into(),
        Value::String(text) => text.clone(),
        other => {
            other.as_f64().filter(|_| other.is_f64()).map_or_else(|| other.to_string(), number)
        }
    }
}

/// Formats a number with two decimals below 10, one below 100, and none otherwise.
fn number(number: f64) -> String {
    let decimals = [100.0, 10.0].iter().take_while(|bound| number.abs() < **bound).count();
    format!("{number:.decimals$}")
}

fn describe_machine(commit: &str) -> BTreeMap<&'static str, String> {
    let read = |file| std::fs::read_to_string(file).ok().map(|text| text.trim().to_owned());
    let build = if cfg!(debug_assertions) { "development build" } else { "release" };
    let arguments: Vec<_> =
        std::env::args_os().skip(1).map(|it| it.display().to_string()).collect();
    let gib = |(_, kib): (f64, f64)| format!("{:.1} GiB", kib / 1024.0 / 1024.0);
    let now = time::UtcDateTime::now();
    let entries = [
        ("command", Some(format!("hearth {}", arguments.join(" ")))),
        ("version", Some(format!("{}, {build}", env!("CARGO_PKG_VERSION")))),
        ("commit", Some(commit.into())),
        ("processor", usage::field("/proc/cpuinfo", "model name")),
        ("cores", read("/proc/cpuinfo").map(|it| it.matches("processor\t").count().to_string())),
        ("generator CPUs", usage::field("/proc/self/status", "Cpus_allowed_list")),
        ("memory", usage::machine_memory().map(gib)),
        ("kernel", read("/proc/sys/kernel/osrelease")),
        ("began", Some(format!("{} {:02}:{:02} UTC", now.date(), now.hour(), now.minute()))),
    ];
    entries.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report() -> Report {
        let mut report = Report::new("latency", "unknown");
        let columns = &[("from", "from"), ("p50_ms", "p50 ms"), ("ratio", "ratio")];
        report
            .add_row(columns, json!({"from": "<b>\u{1b}[2J", "p50_ms": 123.456_78, "ratio": null}));
        report.plots.push(Plot::new("<i>", "x", "y").line("<u>", vec![(1.0, 0.0)]).logarithmic());
        report.plots.push(Plot::new("empty", "x", "y").line("none", Vec::new()));
        report
    }

    #[test]
    fn a_warning_marks_the_run_unreliable_and_is_listed_once() {
        let mut report = report();
        report.warn(None);
        assert_eq!((&json!(report)["trusted"], &json!(report)["why"]), (&json!(true), &json!([])));
        (0..2).for_each(|_| report.warn(Some("noise".into())));
        assert_eq!(json!(report)["why"], json!(["noise"]));
        assert_eq!(json!(report)["trusted"], false);
        assert_eq!(json!(report)["rows"][0]["p50_ms"], 123.457);
    }

    #[test]
    fn a_long_report_prints_five_headlines_and_its_rows_only_on_request() {
        let mut report = report();
        let row = json!({"from": "route", "p50_ms": 3.0, "control_p50_ms": 2.0});
        for _ in 0..PRINTED_ROWS_MAX {
            report.add_headline("delivery", &row, P50);
            report.add_row(&[("from", "from")], row.clone());
        }
        let counts = |text: String| ["delivery", "route"].map(|word| text.matches(word).count());
        assert_eq!(counts(report.text(false)), [5, 0]);
        assert_eq!(counts(report.text(true)), [5, PRINTED_ROWS_MAX]);
        assert_eq!(json!(report)["headlines"][0]["ratio"], 1.5);
    }

    #[test]
    fn names_from_the_mesh_are_escaped_in_text_and_html() {
        assert!(!report().text(true).contains('\u{1b}'));
        let page = report().html().unwrap();
        assert!(["<b>", "<i>", "<u>"].iter().all(|tag| !page.contains(tag)));
    }
}
