use std::fmt::Write as _;

/// One violation of a rule.
pub(super) struct Finding {
    /// The file, or other named item, that violates the rule.
    pub(super) path: String,
    /// Line number, starting at 1, or 0 if the finding applies to the whole file.
    pub(super) line: usize,
    pub(super) message: String,
}

impl Finding {
    pub(super) fn new(path: impl Into<String>, message: impl Into<String>) -> Self {
        Self { path: path.into(), line: 0, message: message.into() }
    }

    pub(super) fn on_line(
        path: impl Into<String>,
        line: usize,
        message: impl Into<String>,
    ) -> Self {
        Self { path: path.into(), line, message: message.into() }
    }
}

/// Panics if there are any findings. Lists all of them, so that one run shows every violation of
/// the rule.
#[track_caller]
pub(super) fn assert_no_findings(rule: &str, hint: &str, mut findings: Vec<Finding>) {
    if findings.is_empty() {
        return;
    }
    findings.sort_by(|a, b| (&a.path, a.line, &a.message).cmp(&(&b.path, b.line, &b.message)));
    let mut out = format!("\n\n  rule: {rule}\n");
    for Finding { path, line, message } in &findings {
        let location = if *line == 0 { path.clone() } else { format!("{path}:{line}") };
        writeln!(out, "    {location}: {message}").expect("writing to a String cannot fail");
    }
    writeln!(out, "  hint: {hint}").expect("writing to a String cannot fail");
    panic!("{out}");
}
