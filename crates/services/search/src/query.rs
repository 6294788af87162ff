//! The syntax of `q`: words, `"phrases"` and `prefixes*`. A message must match all of them.

use std::cmp::Reverse;
use std::ops::Range;

use wire::ErrorCode;
use wire::command::Refusal;

use crate::words::{self, Language, Word};

const CHARS_MAX: usize = 256;
const CLAUSES_MAX: usize = 32;
/// A shorter prefix would match much of the index, so it is treated as a plain word.
const PREFIX_CHARS_MIN: usize = 2;
/// Maximum number of prefixes that an engine expands for one query.
const PREFIXES_INDEXED_MAX: usize = 3;
const PREFIX_COST: usize = 4;
const WORDS_PER_COST: usize = 4;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Clause {
    /// Matches this word, its stem, or any word with this stem.
    Word {
        text: String,
        stem: String,
    },
    /// Matches one or more words exactly and in this order.
    Phrase(Vec<String>),
    Prefix(String),
}

#[derive(Clone, Debug)]
pub struct Query {
    pub(crate) clauses: Vec<Clause>,
    language: Language,
}

impl Query {
    /// Parses a query. There are no syntax errors: an unclosed quote extends to the end of the
    /// text.
    ///
    /// # Errors
    /// `bad_request` if the text is empty or too long.
    pub fn parse(text: &str, language: Language) -> Result<Self, Refusal> {
        let invalid = || {
            let message =
                format!("q must have 1 to {CHARS_MAX} characters and at most {CLAUSES_MAX} words");
            Refusal::new(ErrorCode::BadRequest, message)
        };
        if text.trim().is_empty() || text.chars().count() > CHARS_MAX {
            return Err(invalid());
        }
        let mut clauses = Vec::new();
        // Phone keyboards produce curly quotes.
        for (n, part) in text.split(['"', '“', '”', '„']).enumerate() {
            if n % 2 == 1 {
                clauses.extend(phrase(words::split(part, language)));
            } else {
                clauses.extend(part.split_whitespace().flat_map(|it| unquoted(it, language)));
            }
        }
        if clauses.len() > CLAUSES_MAX { Err(invalid()) } else { Ok(Self { clauses, language }) }
    }

    /// Returns the estimated cost of the query. A search for a few words costs 1.
    pub(crate) fn cost(&self) -> u32 {
        let prefixes = self.clauses.iter().filter(|it| matches!(it, Clause::Prefix(_))).count();
        let words: usize = self.clauses.iter().map(Clause::word_count).sum();
        u32::try_from(1 + prefixes * PREFIX_COST + words / WORDS_PER_COST).unwrap_or(u32::MAX)
    }

    /// Returns the clauses that select the candidates: all words and phrases, and the longest
    /// prefixes. [`Self::find`] checks the other prefixes against each candidate's text.
    pub(crate) fn indexed_clauses(&self) -> Vec<&Clause> {
        let length = |clause: &Clause| match clause {
            Clause::Prefix(prefix) => Some(prefix.chars().count()),
            Clause::Word { .. } | Clause::Phrase(_) => None,
        };
        let (mut prefixes, mut indexed): (Vec<&Clause>, Vec<&Clause>) =
            self.clauses.iter().partition(|clause| length(clause).is_some());
        prefixes.sort_by_key(|clause| Reverse(length(clause)));
        indexed.extend(prefixes.into_iter().take(PREFIXES_INDEXED_MAX));
        indexed
    }

    /// Returns the phrases that each add one to a message's score: every word exactly as typed, and
    /// all of the words in sequence.
    pub(crate) fn boosts(&self) -> Vec<Vec<String>> {
        let typed = self.clauses.iter().filter_map(|clause| match clause {
            Clause::Word { text, .. } | Clause::Prefix(text) => Some(vec![text.clone()]),
            Clause::Phrase(_) => None,
        });
        let mut boosts: Vec<Vec<String>> = typed.collect();
        if boosts.len() > 1 {
            boosts.push(boosts.concat());
        }
        boosts.sort();
        boosts.dedup();
        boosts
    }

    /// Returns the matching byte ranges, sorted and without overlap, or `None` unless every clause
    /// matches.
    pub(crate) fn find(&self, text: &str) -> Option<Vec<Range<usize>>> {
        let words = words::split(text, self.language);
        let mut found = Vec::new();
        for clause in &self.clauses {
            let before = found.len();
            let runs = words.windows(clause.word_count()).filter(|run| clause.matches(run));
            found.extend(runs.map(|run| run[0].bytes.start..run[run.len() - 1].bytes.end));
            if found.len() == before {
                return None;
            }
        }
        found.sort_by_key(|bytes| bytes.start);
        found.dedup_by(|next, prev| {
            let overlaps = next.start <= prev.end;
            if overlaps {
                prev.end = prev.end.max(next.end);
            }
            overlaps
        });
        Some(found)
    }
}

impl Clause {
    fn word_count(&self) -> usize {
        match self {
            Self::Word { .. } | Self::Prefix(_) => 1,
            Self::Phrase(words) => words.len(),
        }
    }

    fn matches(&self, run: &[Word]) -> bool {
        let first = &run[0];
        match self {
            Self::Word { text, stem } => {
                first.text == *text || first.text == *stem || first.stem.as_ref() == Some(stem)
            }
            Self::Phrase(words) => run.iter().map(|word| &word.text).eq(words),
            Self::Prefix(prefix) => first.text.starts_with(prefix),
        }
    }
}

fn phrase(words: Vec<Word>) -> Option<Clause> {
    (!words.is_empty()).then(|| Clause::Phrase(words.into_iter().map(|word| word.text).collect()))
}

/// Parses an unquoted term. Several words without a space between them, as in `example.org`, form a
/// phrase.
fn unquoted(text: &str, language: Language) -> impl Iterator<Item = Clause> + use<> {
    let mut words = words::split(text, language);
    let prefix =
        words.pop_if(|last| text.ends_with('*') && last.text.chars().count() >= PREFIX_CHARS_MIN);
    let rest = match <[Word; 1]>::try_from(words) {
        Ok([Word { text, stem, .. }]) => {
            Some(Clause::Word { stem: stem.unwrap_or_else(|| text.clone()), text })
        }
        Err(words) => phrase(words),
    };
    rest.into_iter().chain(prefix.map(|word| Clause::Prefix(word.text)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(q: &str, text: &str) -> Option<String> {
        let found = Query::parse(q, Language::default()).unwrap().find(text)?;
        Some(found.into_iter().map(|bytes| &text[bytes]).collect::<Vec<_>>().join("|"))
    }

    #[test]
    fn a_message_must_match_every_clause() {
        let text = "The Dogs were running home";
        assert_eq!(found("runs dog ho*", text).unwrap(), "Dogs|running|home");
        assert_eq!(found("dog cat", text), None);
        assert_eq!(found("h*", text), None);
    }

    #[test]
    fn a_phrase_matches_exactly_and_overlapping_matches_are_merged() {
        assert_eq!(found("“big dogs” dog big", "big, dogs").unwrap(), "big, dogs");
        assert_eq!(found("\"big dog", "big dogs"), None);
        assert_eq!(found("本日", "日本語"), None);
    }

    #[test]
    fn every_prefix_is_charged_and_only_the_longest_are_expanded() {
        let query = Query::parse("aa* bbbb* word ccc* dd* eeeee*", Language::default()).unwrap();
        let prefixes = ["eeeee", "bbbb", "ccc"].map(|it| Clause::Prefix(it.into()));
        assert_eq!(query.indexed_clauses()[1..], prefixes.each_ref());
        assert_eq!(query.cost(), 22);
        assert_eq!(query.find("bbbb word ccc dd eeeee"), None);
    }

    #[test]
    fn an_empty_or_long_query_is_rejected() {
        for q in [" ".to_owned(), "a".repeat(257), "a ".repeat(33)] {
            assert!(Query::parse(&q, Language::default()).is_err(), "{q}");
        }
    }
}
