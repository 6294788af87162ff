use std::collections::BTreeSet;

use syn::visit::Visit;

use super::finding::{Finding, assert_no_findings};
use super::tree::{files, members, read, root};

/// The help text of every metric.
const LIST: &str = "crates/cluster/admin/src/telemetry/help.rs";
const LABELS: &str = "crates/cluster/admin/src/telemetry/labels.rs";
const PAGE: &str = "docs/reference/metrics.md";
const INTRO: &str = "\
# Metrics

<!-- Generated from crates/cluster/admin/src/telemetry/help.rs. To update, run the tests with HEARTH_BLESS=1. -->

Every node serves its metrics in the Prometheus text format at `/metrics` on its admin port. Every
series exists from the start of the process, and counters start at 0. Workers export the same series
as cores. `hearth up` exports all series, including those marked `local`.
[Service level indicators](operations.md#indicators) explains the most important ones.

Histograms whose names end in `_seconds` have buckets from 0.5 ms to 60 s. Other histograms are
exported as summaries.

Every node also exports `process_cpu_seconds_total` and `process_start_time_seconds`, and on Linux
`process_resident_memory_bytes`, `process_virtual_memory_bytes`, `process_open_fds`,
`process_max_fds` and `process_threads`.

| Metric | Type | Nodes | Labels | Description |
|---|---|---|---|---|
";

struct Metric {
    name: String,
    /// `counter`, `gauge` or `histogram`.
    kind: String,
    nodes: String,
    /// The name of each label, followed by its values if the row lists them.
    labels: Vec<Vec<String>>,
    help: String,
}

/// Returns the string literals in an expression.
fn literals(expr: &syn::Expr) -> Vec<String> {
    struct Literals(Vec<String>);
    impl Visit<'_> for Literals {
        fn visit_lit_str(&mut self, text: &syn::LitStr) {
            self.0.push(text.value());
        }
    }
    let mut found = Literals(Vec::new());
    found.visit_expr(expr);
    found.0
}

fn parse_row(row: &syn::ExprTuple) -> Option<Metric> {
    use syn::Expr::{Array, Path, Reference};

    let cells: Vec<_> = row.elems.iter().collect();
    let [name, Path(kind), Path(nodes), Reference(labels), help] = cells[..] else { return None };
    let Array(labels) = &*labels.expr else { return None };
    Some(Metric {
        name: literals(name).pop()?,
        kind: kind.path.get_ident()?.to_string().to_lowercase(),
        nodes: nodes.path.get_ident()?.to_string().to_lowercase(),
        labels: labels.elems.iter().map(literals).collect(),
        help: literals(help).pop()?,
    })
}

/// Parses [`LIST`] rather than linking it, so that this package builds without the product.
fn listed_metrics() -> Vec<Metric> {
    struct Rows(Vec<Metric>);
    impl Visit<'_> for Rows {
        fn visit_expr_tuple(&mut self, row: &syn::ExprTuple) {
            self.0.extend(parse_row(row));
        }
    }
    let source = read(LIST).expect("the metric list exists");
    let mut rows = Rows(Vec::new());
    rows.visit_file(&syn::parse_file(&source).expect("the metric list is valid Rust"));
    rows.0
}

/// Returns whether the macro calls in `code`, which has no whitespace, use the metric's labels in
/// order, and only listed values. Computed values are checked by the end-to-end tests.
fn has_listed_labels(code: &str, metric: &Metric) -> bool {
    let start = format!("{}!(\"{}\"", metric.kind, metric.name);
    code.split(&start).skip(1).all(|rest| {
        let mut depth = 1;
        let end = rest.find(|c| {
            depth += i32::from(c == '(') - i32::from(c == ')');
            depth == 0
        });
        let arguments = &rest[..end.unwrap_or(0)];
        let used: Vec<_> = arguments.split(",\"").filter_map(|it| it.split_once("\"=>")).collect();
        let are_listed = used.iter().zip(&metric.labels).all(|((name, value), label)| {
            let literal = value.strip_prefix('"').and_then(|it| it.split('"').next());
            let is_listed =
                |value: &str| label.len() == 1 || label[1..].iter().any(|it| it == value);
            *name == label[0] && literal.is_none_or(is_listed)
        });
        arguments == ",&labels" || (used.len() == metric.labels.len() && are_listed)
    })
}

/// Returns the metric names that appear as string literals in `text`.
fn metric_names_in(text: &str) -> BTreeSet<&str> {
    let is_name = |word: &&str| {
        word.strip_prefix("hearth_")
            .is_some_and(|rest| !rest.is_empty() && !rest.starts_with("test_"))
            && word.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'))
    };
    text.split('"').filter(is_name).collect()
}

#[test]
fn every_metric_is_listed_with_its_type() {
    let files = files();
    let metrics = listed_metrics();
    let mut findings = Vec::new();
    let mut used = BTreeSet::new();
    for member in
        members().iter().filter(|member| !["stories", "sim", "tidy"].contains(&&*member.name))
    {
        for file in member.sources(&files).into_iter().filter(|file| *file != LIST) {
            let code: String = read(file).unwrap_or_default().split_whitespace().collect();
            for name in metric_names_in(&code) {
                used.insert(name.to_owned());
                let Some(metric) = metrics.iter().find(|metric| metric.name == name) else {
                    findings.push(Finding::new(file, format!("{name} is not in {LIST}")));
                    continue;
                };
                if !has_listed_labels(&code, metric) {
                    findings.push(Finding::new(
                        file,
                        format!("the labels of {name} are not as listed"),
                    ));
                }
                for kind in ["counter", "gauge", "histogram"] {
                    if kind != metric.kind && code.contains(&format!("{kind}!(\"{name}\"")) {
                        let problem =
                            format!("{name} is a {kind}, but listed as a {}", metric.kind);
                        findings.push(Finding::new(file, problem));
                    }
                }
            }
        }
    }
    for metric in metrics.iter().filter(|metric| !used.contains(&metric.name)) {
        findings.push(Finding::new(LIST, format!("{} is never recorded", metric.name)));
    }
    if !metrics.is_sorted_by_key(|metric| &metric.name) {
        findings.push(Finding::new(LIST, "is not sorted by name"));
    }
    assert_no_findings("every metric has a type and a help text", "update the list", findings);
}

#[test]
fn every_queue_and_task_set_is_listed() {
    let (files, labels) = (files(), read(LABELS).expect("the label list exists"));
    let mut findings = Vec::new();
    for member in members().iter().filter(|it| !["stories", "sim", "tidy"].contains(&&*it.name)) {
        for file in member.sources(&files).into_iter().filter(|file| file.contains("/src/")) {
            let code: String = read(file).unwrap_or_default().split_whitespace().collect();
            let calls = code.split("queue::").skip(1).chain(code.split("Tasks::").skip(1));
            let names = calls.filter_map(|call| {
                let arguments = call.trim_start_matches(|c: char| c.is_lowercase() || c == '_');
                arguments.strip_prefix("(\"")?.split('"').next()
            });
            for name in names.filter(|it| *it != "test" && !labels.contains(&format!("\"{it}\""))) {
                findings.push(Finding::new(file, format!("{name} is not in {LABELS}")));
            }
        }
    }
    assert_no_findings("every series exists from the start", "update the list", findings);
}

#[test]
fn unlisted_labels_and_values_are_detected() {
    let metrics = listed_metrics();
    let metric = metrics.iter().find(|it| it.name == "hearth_edge_reads_total").unwrap();
    let check =
        |labels| has_listed_labels(&format!("counter!(\"{}\"{labels})", metric.name), metric);
    assert!(check(r#","source"=>"home""#) && check(r#","source"=>source()"#));
    assert!(!check(r#","source"=>"disk""#) && !check(r#","to"=>"home""#) && !check(""));
}

#[test]
fn the_metrics_reference_is_current() {
    let page = listed_metrics().iter().fold(INTRO.to_owned(), |page, metric| {
        let Metric { name, kind, nodes, labels, help } = metric;
        let labels = labels.iter().map(|label| match &label[1..] {
            [] => format!("`{}`", label[0]),
            values => format!("`{}` ({})", label[0], values.join(", ")),
        });
        let labels = labels.collect::<Vec<_>>().join(", ");
        format!("{page}| `{name}` | {kind} | {nodes} | {labels} | {help} |\n")
    });
    if std::env::var("HEARTH_BLESS").is_ok_and(|value| value == "1") {
        std::fs::write(root().join(PAGE), &page).expect("the page is writable");
    }
    assert!(
        read(PAGE).is_some_and(|committed| committed == page),
        "{PAGE} is out of date; run this test with HEARTH_BLESS=1 to update it"
    );
}

#[test]
fn metric_names_are_distinguished_from_other_strings() {
    let code =
        r#"counter!("hearth_a_total"); "hearth_"; "hearth_test_x"; "hearth_b{x}"; "hearth_c2""#;
    assert_eq!(
        metric_names_in(code).into_iter().collect::<Vec<_>>(),
        ["hearth_a_total", "hearth_c2"]
    );
}
