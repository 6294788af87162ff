use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

use super::finding::{Finding, assert_no_findings};
use super::tree::{exists, files, members, read};

/// The architecture page, which follows one message through the system.
const ARCHITECTURE: &str = "docs/internals/architecture.md";
/// The table of contents of the mdBook site.
const SUMMARY: &str = "docs/SUMMARY.md";

const THREAT_MODEL: &str = "docs/internals/threat-model.md";
/// The page that quotes log messages.
const TROUBLESHOOTING: &str = "docs/guides/troubleshooting.md";

fn pages() -> Vec<String> {
    files().into_iter().filter(|file| file.ends_with(".md")).collect()
}

#[test]
fn links_point_to_existing_files_and_headings() {
    let mut findings = Vec::new();
    for page in pages() {
        for (line, target) in links(&read(&page).unwrap_or_default()) {
            if let Some(problem) = link_problem(&page, &target) {
                findings.push(Finding::on_line(&page, line, format!("{target}: {problem}")));
            }
        }
    }
    assert_no_findings("links are valid", "correct the link; it is relative to the page", findings);
}

fn link_problem(page: &str, target: &str) -> Option<&'static str> {
    if target.contains("://") || target.starts_with("mailto:") {
        return None;
    }
    let (path, anchor) = target.split_once('#').unwrap_or((target, ""));
    let file = if path.is_empty() { Some(page.to_owned()) } else { resolve(page, path) };
    let Some(file) = file.filter(|file| exists(file)) else { return Some("no such file") };
    let has_anchor = || anchors(&read(&file).unwrap_or_default()).contains(anchor);
    (!anchor.is_empty() && file.ends_with(".md") && !has_anchor()).then_some("no such heading")
}

#[test]
fn every_page_is_in_the_table_of_contents() {
    let listed = linked_files(SUMMARY);
    let missing = pages()
        .into_iter()
        .filter(|page| page.starts_with("docs/") && page != SUMMARY && !listed.contains(page));
    assert_no_findings(
        "the documentation site contains every page",
        "add the page to docs/SUMMARY.md",
        missing.map(|page| Finding::new(page, "is not listed")).collect(),
    );
}

#[test]
fn paths_in_code_spans_refer_to_existing_files() {
    let top_dirs: Vec<String> =
        files().iter().filter_map(|file| Some(file.split_once('/')?.0.to_owned())).collect();
    let mut findings = Vec::new();
    for page in pages() {
        for (line, word) in words_in_code(&read(&page).unwrap_or_default()) {
            let path = word.trim_start_matches("./").trim_end_matches('/');
            let is_repo_path = path
                .split_once('/')
                .is_some_and(|(top, _)| top_dirs.iter().any(|known| known == top));
            if is_repo_path && is_plain(path) && !exists(path) {
                findings.push(Finding::on_line(&page, line, format!("{word}: no such file")));
            }
        }
    }
    assert_no_findings(
        "paths in the documentation exist",
        "correct the path; it is relative to the repository root",
        findings,
    );
}

#[test]
fn the_architecture_page_links_to_every_crate() {
    let targets = linked_files(ARCHITECTURE);
    let missing = members().into_iter().filter(|member| {
        member.name != "stories"
            && !targets.iter().any(|target| Path::new(target).starts_with(&member.dir))
    });
    assert_no_findings(
        "the architecture page covers every crate",
        "describe the crate's role and link to its source",
        missing
            .map(|member| Finding::new(ARCHITECTURE, format!("no link into {}", member.dir)))
            .collect(),
    );
}

#[test]
fn quoted_log_messages_exist_in_the_source() {
    let sources =
        files().into_iter().filter(|file| file.contains("/src/") && file.ends_with(".rs"));
    let source: String = sources.filter_map(|file| read(&file)).collect();
    let mut findings = Vec::new();
    for (line, text, _) in lines(&read(TROUBLESHOOTING).unwrap_or_default()) {
        let quoted = code_spans(text).filter(|span| span.starts_with('"'));
        // Without its closing quote, the span matches the start of a string literal.
        for span in quoted.filter(|span| !source.contains(span.trim_end_matches('"'))) {
            findings.push(Finding::on_line(TROUBLESHOOTING, line, format!("{span} is not logged")));
        }
    }
    assert_no_findings(
        "quoted log messages exist",
        "quote the start of the current message",
        findings,
    );
}

#[test]
fn the_tests_that_the_threat_model_names_exist() {
    let sources =
        files().into_iter().filter(|file| file.contains("tests/") && file.ends_with(".rs"));
    let source: String = sources.filter_map(|file| read(&file)).collect();
    let is_test = |word: &str| word.matches('_').count() >= 4 && !word.contains(['/', '.']);
    let missing = words_in_code(&read(THREAT_MODEL).unwrap_or_default())
        .into_iter()
        .filter(|(_, word)| is_test(word) && !source.contains(&format!("fn {word}(")))
        .map(|(line, word)| Finding::on_line(THREAT_MODEL, line, format!("{word}: no such test")))
        .collect();
    assert_no_findings("the threat model names its tests", "correct the name", missing);
}

/// Returns the files that a page links to, relative to the repository root.
fn linked_files(page: &str) -> BTreeSet<String> {
    links(&read(page).unwrap_or_default())
        .into_iter()
        .filter_map(|(_, target)| resolve(page, target.split('#').next().unwrap_or_default()))
        .collect()
}

/// Returns the targets of `[text](target)` links outside code, with their line numbers.
fn links(text: &str) -> Vec<(usize, String)> {
    let mut links = Vec::new();
    for (line, text, _) in lines(text).into_iter().filter(|(_, _, fenced)| !fenced) {
        let prose = text.split('`').step_by(2).collect::<Vec<_>>().join("`");
        for (offset, _) in prose.match_indices("](") {
            if let Some((target, _)) = prose[offset + 2..].split_once(')') {
                links.push((line, target.split_whitespace().next().unwrap_or_default().to_owned()));
            }
        }
    }
    links
}

/// Returns the anchors that GitHub and mdBook generate for the headings of a page.
fn anchors(text: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for (_, text, fenced) in lines(text) {
        if fenced || !text.starts_with('#') {
            continue;
        }
        let title = text.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        let slug: String =
            title.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).collect();
        // Repeated headings get the suffixes -1, -2, and so on.
        let (mut anchor, mut repeats) = (slug.clone(), 0);
        while !anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{slug}-{repeats}");
        }
    }
    anchors
}

fn code_spans(line: &str) -> impl Iterator<Item = &str> {
    line.split('`').skip(1).step_by(2)
}

/// Returns the words in code spans and fenced blocks, with their line numbers.
fn words_in_code(text: &str) -> Vec<(usize, String)> {
    let mut words = Vec::new();
    for (line, text, fenced) in lines(text) {
        let code: Vec<&str> = if fenced { vec![text] } else { code_spans(text).collect() };
        let found = code.iter().flat_map(|code| code.split_whitespace());
        words.extend(
            found.map(|word| (line, word.trim_end_matches([',', ';', ':', ')']).to_owned())),
        );
    }
    words
}

/// Returns each line with its number and whether it is in a fenced block. Fence lines are omitted.
fn lines(text: &str) -> Vec<(usize, &str, bool)> {
    let mut fenced = false;
    let mut lines = Vec::new();
    for (index, line) in text.lines().enumerate() {
        if line.trim_start().starts_with("```") {
            fenced = !fenced;
        } else {
            lines.push((index + 1, line, fenced));
        }
    }
    lines
}

/// Returns false for patterns, placeholders and paths with a line number.
fn is_plain(path: &str) -> bool {
    path.chars().all(|c| c.is_ascii_alphanumeric() || "_-./".contains(c)) && !path.contains("NNNN")
}

/// Resolves a link against the repository root. Returns `None` if it leaves the repository.
fn resolve(page: &str, target: &str) -> Option<String> {
    let mut path: PathBuf = Path::new(page).parent()?.into();
    for part in Path::new(target).components() {
        match part {
            Component::ParentDir => path = path.parent()?.into(),
            Component::Normal(part) => path.push(part),
            Component::CurDir => {}
            Component::RootDir | Component::Prefix(_) => return None,
        }
    }
    Some(path.to_str()?.replace('\\', "/"))
}

#[test]
fn links_are_read_from_prose_and_paths_from_code() {
    let page = "See [`a`](b/c.md#d \"title\"), not `[x](y)`; run `hearth up --world topology/worlds/x.toml`.\n```sh\ncat docs/z.md, [q](r)\n```\n";
    assert_eq!(links(page), [(1, "b/c.md#d".to_owned())]);
    let paths: Vec<String> = words_in_code(page)
        .into_iter()
        .map(|(_, word)| word)
        .filter(|word| word.contains('/'))
        .collect();
    assert_eq!(paths, ["topology/worlds/x.toml", "docs/z.md"]);
    assert_eq!(
        resolve("docs/guides/a.md", "../../crates/protocol/wire").as_deref(),
        Some("crates/protocol/wire")
    );
    assert_eq!(resolve("README.md", "../outside"), None);
}

#[test]
fn anchors_drop_punctuation_and_number_repeated_headings() {
    let page = "# Typing, `hearth up`\n## Limits\n```sh\n# comment\n```\n## Limits\n";
    assert_eq!(Vec::from_iter(anchors(page)), ["limits", "limits-1", "typing-hearth-up"]);
    assert_eq!(link_problem(SUMMARY, "#no-such-heading"), Some("no such heading"));
}
