use std::fmt::Write as _;

/// One violation of a rule.
pub(super) struct Finding {
    /// The file, or other named item, that violates the rule.
    pub(super) at: String,
    /// Line number, starting at 1, or 0 if the finding applies to the whole file.
    pub(super) line: usize,
    pub(super) what: String,
}

impl Finding {
    pub(super) fn new(at: impl Into<String>, what: impl Into<String>) -> Self {
        Self { at: at.into(), line: 0, what: what.into() }
    }

    pub(super) fn on_line(at: impl Into<String>, line: usize, what: impl Into<String>) -> Self {
        Self { at: at.into(), line, what: what.into() }
    }
}

/// Panics if there are any findings. Lists all of them, so that one run shows every violation of
/// the rule.
#[track_caller]
pub(super) fn none(rule: &str, hint: &str, mut findings: Vec<Finding>) {
    if findings.is_empty() {
        return;
    }
    findings.sort_by(|a, b| (&a.at, a.line, &a.what).cmp(&(&b.at, b.line, &b.what)));
    let mut out = format!("\n\n  rule: {rule}\n");
    for Finding { at, line, what } in &findings {
        let place = if *line == 0 { at.clone() } else { format!("{at}:{line}") };
        writeln!(out, "    {place}: {what}").expect("writing to a String cannot fail");
    }
    writeln!(out, "  hint: {hint}").expect("writing to a String cannot fail");
    panic!("{out}");
}
