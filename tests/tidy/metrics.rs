use std::collections::BTreeSet;

use syn::visit::Visit;

use super::finding::{Finding, none};
use super::tree::{files, members, read};

/// The list of what metrics mean.
const LIST: &str = "crates/admin/src/telemetry/help.rs";
/// The page for operators.
const PAGE: &str = "docs/operations.md";

/// The name and help text of each metric in [`LIST`].
///
/// The list is parsed rather than linked, so that this package builds without the product.
fn listed() -> Vec<(String, String)> {
    struct Pairs(Vec<(String, String)>);
    impl Visit<'_> for Pairs {
        fn visit_expr_tuple(&mut self, tuple: &syn::ExprTuple) {
            let mut strings = tuple.elems.iter().filter_map(|element| match element {
                syn::Expr::Lit(syn::ExprLit { lit: syn::Lit::Str(text), .. }) => Some(text.value()),
                _ => None,
            });
            self.0.extend(strings.next().zip(strings.next_back()));
        }
    }
    let source = read(LIST).expect("the metric list exists");
    let mut pairs = Pairs(Vec::new());
    pairs.visit_file(&syn::parse_file(&source).expect("the metric list is valid Rust"));
    pairs.0
}

/// The metrics that code names.
fn named(text: &str) -> BTreeSet<&str> {
    let is_name = |word: &&str| {
        word.strip_prefix("hearth_")
            .is_some_and(|rest| !rest.is_empty() && !rest.starts_with("test_"))
            && word.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'))
    };
    text.split('"').filter(is_name).collect()
}

#[test]
fn every_metric_is_explained_in_the_list_and_to_operators() {
    let files = files();
    let metrics = listed();
    let mut findings = Vec::new();
    let mut used = BTreeSet::new();
    for member in
        members().iter().filter(|member| !["stories", "sim", "tidy"].contains(&&*member.name))
    {
        for file in member.sources(&files).into_iter().filter(|file| *file != LIST) {
            for name in named(&read(file).unwrap_or_default()) {
                if !metrics.iter().any(|(known, _)| *known == name) {
                    findings.push(Finding::new(file, format!("{name} is not in {LIST}")));
                }
                used.insert(name.to_owned());
            }
        }
    }
    let page = read(PAGE).unwrap_or_default();
    for (name, help) in &metrics {
        if !used.contains(name) {
            findings.push(Finding::new(LIST, format!("{name} is in no code")));
        }
        let row = format!("| `{name}` | {help} |");
        if !page.lines().any(|line| line == row) {
            findings.push(Finding::new(PAGE, format!("lacks the row {row}")));
        }
    }
    if !metrics.is_sorted_by_key(|(name, _)| name) {
        findings.push(Finding::new(LIST, "is not in the order of names"));
    }
    none("every metric has a meaning", "write it into the list, and into the table", findings);
}

#[test]
fn metrics_are_told_from_other_words() {
    let code =
        r#"counter!("hearth_a_total"); "hearth_"; "hearth_test_x"; "hearth_b{x}"; "hearth_c2""#;
    assert_eq!(named(code).into_iter().collect::<Vec<_>>(), ["hearth_a_total", "hearth_c2"]);
}
