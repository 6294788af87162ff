//! Detects comments and documentation that avoid standard engineering English.
//!
//! Two rates are measured for each crate and for the Markdown pages: sentences that open with a
//! question word, and verbs that treat software as a person. They reveal a habit and cannot judge a
//! single sentence. For comparison, quinn has 0.3 % and 0.3 per 1,000 words.

use std::collections::BTreeMap;

use super::finding::{Finding, assert_no_findings};
use super::tree::{files, members, read};

const OPENERS: &str = "What Whatever Who Whoever Whom Whose Of Where How Which";
const PERSONAL_WORDS: &str = "tell tells told say says said ask asks asked hear hears heard stand \
    stands lack lacks believe believes nobody somebody whoever anew meanwhile stranger strangers";

const OPENERS_PER_100_SENTENCES_MAX: usize = 2;
const PERSONAL_PER_1000_WORDS_MAX: usize = 3;
/// The rates of shorter texts are not meaningful.
const WORDS_MIN: usize = 1_000;

#[derive(Debug, Default, PartialEq)]
struct Counts {
    words: usize,
    sentences: usize,
    openers: usize,
    personal: usize,
}

impl Counts {
    fn add(&mut self, file: &str, text: &str) {
        let mut is_first = true;
        for word in text.lines().flat_map(|line| words(file, line)) {
            let bare = word.trim_matches(|c: char| !c.is_alphanumeric());
            let is_in = |list: &str, word: &str| list.split(' ').any(|listed| listed == word);
            self.words += 1;
            self.openers += usize::from(is_first && is_in(OPENERS, bare));
            self.personal += usize::from(is_in(PERSONAL_WORDS, &bare.to_lowercase()));
            self.sentences += usize::from(word.ends_with(['.', '!', '?']));
            is_first = word.ends_with(['.', '!', '?', ':']);
        }
    }
}

/// Returns the words of a Markdown line or of a source line's comment, without inline code.
fn words<'a>(file: &str, line: &'a str) -> impl Iterator<Item = &'a str> + use<'a> {
    let prose = match file.rsplit_once('.') {
        Some((_, "md")) => line,
        Some((_, "rs" | "ts" | "tsx")) if !file.contains(".gen.") => {
            let line = line.trim_start();
            let is_comment = ["//", "/*", "* "].iter().any(|start| line.starts_with(start));
            if is_comment { line } else { "" }
        }
        _ => "",
    };
    let prose = prose.trim_start_matches(['/', '!', '*', '#', '-', '>', ' ']);
    prose.split('`').step_by(2).flat_map(str::split_whitespace)
}

#[test]
fn comments_and_pages_use_standard_english() {
    let members = members();
    let mut areas = BTreeMap::<&str, Counts>::new();
    for file in files() {
        let dirs = members.iter().map(|member| member.dir.as_str());
        let dir = dirs.filter(|dir| file.starts_with(&format!("{dir}/"))).max_by_key(|d| d.len());
        let area = if file.ends_with(".md") { "*.md" } else { dir.unwrap_or("sdk") };
        areas.entry(area).or_default().add(&file, &read(&file).unwrap_or_default());
    }
    let is_high = |counts: &Counts| {
        counts.openers * 100 > OPENERS_PER_100_SENTENCES_MAX * counts.sentences
            || counts.personal * 1_000 > PERSONAL_PER_1000_WORDS_MAX * counts.words
    };
    let findings = areas
        .iter()
        .filter(|(_, counts)| counts.words >= WORDS_MIN && is_high(counts))
        .map(|(area, counts)| Finding::new(*area, format!("{counts:?}")));
    assert_no_findings(
        "prose is standard engineering English",
        "rewrite the sentences as the tokio documentation would; see CONTRIBUTING.md",
        findings.collect(),
    );
}

#[test]
fn only_prose_outside_inline_code_is_counted() {
    let mut counts = Counts::default();
    counts.add("a.rs", "/// What it `says` is told.\nlet said = 1;\n// Returns what\n// it has.");
    assert_eq!(counts, Counts { words: 8, sentences: 2, openers: 1, personal: 1 });
}
