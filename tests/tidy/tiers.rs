use super::finding::{Finding, assert_no_findings};
use super::tree::{files, read};

/// Returns whether `tests/common.sh` can find a test with this attribute, followed by the line
/// `next`.
fn names_a_suite(attribute: &str, next: &str) -> bool {
    let suite = ["#[ignore = \"ci: ", "#[ignore = \"soak: "]
        .iter()
        .find_map(|tier| attribute.strip_prefix(tier)?.strip_suffix("\"]"));
    let is_name = |name: &str| {
        !name.is_empty() && name.bytes().all(|it| matches!(it, b'a'..=b'z' | b'0'..=b'9' | b'-'))
    };
    suite.is_some_and(is_name) && next.trim_start_matches("async ").starts_with("fn ")
}

#[test]
fn every_ignored_test_belongs_to_a_suite() {
    let mut findings = Vec::new();
    for file in files().iter().filter(|file| file.ends_with(".rs")) {
        let text = read(file).unwrap_or_default();
        let lines: Vec<&str> = text.lines().map(str::trim).collect();
        for (pair, number) in lines.windows(2).zip(1..) {
            let is_conditional = pair[0].starts_with("#[cfg_attr(") && pair[0].contains(" ignore");
            let is_ignored = pair[0].starts_with("#[ignore") || is_conditional;
            if is_ignored && !names_a_suite(pair[0], pair[1]) {
                findings.push(Finding::on_line(file, number, "no script runs this test"));
            }
        }
    }
    assert_no_findings(
        "every test runs in tests/all, .ci/run or tests/soak",
        r#"write #[ignore = "ci: SUITE"] or #[ignore = "soak: SUITE"] directly above the `fn`"#,
        findings,
    );
}

#[test]
fn an_ignore_reason_needs_a_tier_and_a_suite() {
    assert!(names_a_suite(r#"#[ignore = "ci: s3-clamd"]"#, "async fn a() {"));
    assert!(!names_a_suite(r#"#[ignore = "ci: redis"]"#, "#[test]"));
    assert!(!names_a_suite(r#"#[ignore = "too slow"]"#, "fn a() {"));
    assert!(!names_a_suite("#[ignore]", "fn a() {"));
}
