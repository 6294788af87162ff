//! A guide shows a task. These limits keep rules and exceptions from replacing its examples.

use super::finding::{Finding, assert_no_findings};
use super::tree::{files, read};

const WORDS_MAX: usize = 45_000;
const LONG_GUIDE_WORDS: usize = 1_500;
const LONG_GUIDES_MAX: usize = 4;
const WORDS_WITHOUT_EXAMPLE_MAX: usize = 150;

fn guides() -> Vec<(String, String)> {
    let paths = files().into_iter().filter(|file| file.starts_with("docs/guides/"));
    paths.filter_map(|path| read(&path).map(|text| (path, text))).collect()
}

#[test]
fn the_guides_are_short() {
    let mut total = 0;
    let mut findings = Vec::new();
    for (path, text) in guides() {
        let words = text.split_whitespace().count();
        total += words;
        if words > LONG_GUIDE_WORDS {
            findings.push(Finding::new(path, format!("has {words} words")));
        }
    }
    if findings.len() <= LONG_GUIDES_MAX {
        findings.clear();
    }
    if total > WORDS_MAX {
        findings.push(Finding::new("docs/guides", format!("has {total} words")));
    }
    assert_no_findings(
        "the guides have at most 45,000 words, and at most four have over 1,500",
        "leave out what an error message explains, and move exact rules to docs/reference",
        findings,
    );
}

#[test]
fn every_guide_has_an_example_at_least_every_150_words() {
    let mut findings = Vec::new();
    for (path, text) in guides() {
        let found = long_passages(&text).into_iter();
        findings
            .extend(found.map(|line| Finding::on_line(&path, line, "is too far from an example")));
    }
    assert_no_findings(
        "a guide has a code block or an image at least every 150 words",
        "show the command and its output, or leave something out",
        findings,
    );
}

/// Returns the numbers of the lines in which a passage without an example exceeds the limit.
fn long_passages(text: &str) -> Vec<usize> {
    let mut found = Vec::new();
    let mut is_code = false;
    let mut words = 0;
    for (index, line) in text.lines().map(str::trim_start).enumerate() {
        let is_fence = line.starts_with("```");
        is_code ^= is_fence;
        if is_fence || is_code || line.starts_with("![") {
            words = 0;
            continue;
        }
        words += line.split_whitespace().filter(|it| it.contains(char::is_alphanumeric)).count();
        if words > WORDS_WITHOUT_EXAMPLE_MAX {
            found.push(index + 1);
            words = 0;
        }
    }
    found
}

#[test]
fn code_blocks_and_images_end_a_passage() {
    let prose = "word ".repeat(100);
    let page =
        format!("{prose}\n```\n{prose}\n{prose}\n```\n{prose}\n![](a.svg)\n{prose}\n{prose}");
    assert_eq!(long_passages(&page), [9]);
}
