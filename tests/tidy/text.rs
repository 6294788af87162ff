use super::finding::{Finding, assert_no_findings};
use super::tree::{files, read};

/// Prefixes of machine-specific paths. They are concatenated so that this file does not violate its
/// own rule.
const MACHINE_PATHS: &[&str] =
    &[concat!("/", "root"), concat!("/", "home"), concat!("/", "work"), concat!("/", "Users")];

/// The only allowed source of crates.
const CRATES_IO: &str = "registry+https://github.com/rust-lang/crates.io-index";

#[test]
fn no_file_contains_a_machine_specific_path() {
    let mut findings = Vec::new();
    for_each_line(|file, line, text| {
        for path in MACHINE_PATHS {
            if text.match_indices(path).any(|(offset, _)| is_absolute(text, offset, path.len())) {
                findings.push(Finding::on_line(file, line, format!("contains {path}/…")));
            }
        }
    });
    assert_no_findings(
        "the repository contains no machine-specific paths",
        "use a path relative to the repository root, an argument or an environment variable",
        findings,
    );
}

/// Returns whether the match at offset `offset` starts an absolute path, rather than being part of
/// a URL or a longer path.
fn is_absolute(text: &str, offset: usize, len: usize) -> bool {
    let before = text[..offset].chars().next_back();
    let after = text[offset + len..].chars().next();
    let starts = before.is_none_or(|c| !(c.is_alphanumeric() || "_-./}~*".contains(c)));
    starts && after == Some('/')
}

#[test]
fn all_crates_come_from_crates_io() {
    let mut findings = Vec::new();
    for_each_line(|file, line, text| {
        let text = text.trim();
        let is_cargo = file.ends_with(".toml") || file == "Cargo.lock";
        let source = text.strip_prefix("source = ").map(|source| source.trim_matches('"'));
        let foreign_source =
            file == "Cargo.lock" && source.is_some_and(|source| source != CRATES_IO);
        let configured = ["[source]", "[source.", "[registr", "replace-with", "registry ="]
            .iter()
            .any(|start| text.starts_with(start));
        let sparse_index = text.contains(concat!("sparse", "+"));
        let resolved = text.starts_with(r#""resolved": "http"#);
        if foreign_source || sparse_index || resolved || (is_cargo && configured) {
            findings.push(Finding::on_line(file, line, "specifies a custom registry"));
        }
    });
    assert_no_findings(
        "a fresh clone builds with nothing but crates.io",
        "configure mirrors and registries on the machine, outside the repository",
        findings,
    );
}

#[test]
fn no_file_contains_invisible_characters() {
    let mut findings = Vec::new();
    for_each_line(|file, line, text| {
        if let Some(hidden) = text.chars().find(|c| is_hidden(*c)) {
            findings.push(Finding::on_line(file, line, format!("has U+{:04X}", u32::from(hidden))));
        }
    });
    assert_no_findings(
        "files contain no invisible characters",
        "write the character as an escape (`\\u{200b}`) or remove it, and use LF line endings",
        findings,
    );
}

/// Returns whether `c` is a control character, is invisible, or changes the text direction.
fn is_hidden(c: char) -> bool {
    let invisible = matches!(c, '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}');
    invisible || (c.is_control() && c != '\t')
}

fn for_each_line(mut visit: impl FnMut(&str, usize, &str)) {
    for file in files() {
        let Some(text) = read(&file) else { continue };
        for (index, line) in text.split('\n').enumerate() {
            visit(&file, index + 1, line);
        }
    }
}

#[test]
fn absolute_paths_are_distinguished_from_urls_and_longer_paths() {
    let home = MACHINE_PATHS[1];
    let has_absolute = |text: &str| {
        text.match_indices(home).any(|(offset, _)| is_absolute(text, offset, home.len()))
    };
    assert!(
        has_absolute(&format!("cd {home}/me"))
            && has_absolute(&format!("\"{home}/me\""))
            && has_absolute(&format!("{home}/"))
    );
    assert!(
        !has_absolute(&format!("https://example.org{home}/me"))
            && !has_absolute(&format!("GET {home}"))
    );
}
