use std::collections::BTreeSet;

use syn::visit::Visit;

use super::finding::{Finding, assert_no_findings};
use super::tree::{files, members, read, root};

/// The help text of every metric.
const LIST: &str = "crates/admin/src/telemetry/help.rs";
const PAGE: &str = "docs/reference/metrics.md";
const INTRO: &str = "\
# Metrics

<!-- Generated from crates/admin/src/telemetry/help.rs. To update, run the tests with HEARTH_BLESS=1. -->

Every node serves its metrics in the Prometheus text format at `/metrics` on its admin port. A metric
appears once it has a value, so each node exports only those that apply to its role.

Histograms whose names end in `_seconds` have buckets from 0.5 ms to 30 s. Other histograms are
exported as summaries.

| Metric | Type | Description |
|---|---|---|
";

struct Metric {
    name: String,
    /// `counter`, `gauge` or `histogram`.
    kind: String,
    help: String,
}

/// Parses [`LIST`] rather than linking it, so that this package builds without the product.
fn listed_metrics() -> Vec<Metric> {
    struct Rows(Vec<Metric>);
    impl Visit<'_> for Rows {
        fn visit_expr_tuple(&mut self, tuple: &syn::ExprTuple) {
            let cells = tuple.elems.iter().filter_map(|element| match element {
                syn::Expr::Lit(syn::ExprLit { lit: syn::Lit::Str(text), .. }) => Some(text.value()),
                syn::Expr::Path(kind) => Some(kind.path.get_ident()?.to_string().to_lowercase()),
                _ => None,
            });
            if let Ok([name, kind, help]) = <[String; 3]>::try_from(cells.collect::<Vec<_>>()) {
                self.0.push(Metric { name, kind, help });
            }
        }
    }
    let source = read(LIST).expect("the metric list exists");
    let mut rows = Rows(Vec::new());
    rows.visit_file(&syn::parse_file(&source).expect("the metric list is valid Rust"));
    rows.0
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
fn the_metrics_reference_is_current() {
    let page =
        listed_metrics().iter().fold(INTRO.to_owned(), |page, Metric { name, kind, help }| {
            format!("{page}| `{name}` | {kind} | {help} |\n")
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
