//! The syntax of `q`: words, `"phrases"` and `prefixes*`. A message must match all of them.
//! The user may still be typing the last word, so that word also matches as a prefix.

use std::cmp::Reverse;
use std::ops::Range;

use service::folding::is_unspaced;
use wire::ErrorCode;
use wire::command::Refusal;

use crate::words::{self, Language, Word};

const CHARS_MAX: usize = 256;
const CLAUSES_MAX: usize = 32;
/// A shorter prefix would match much of the index, so it is treated as a plain word.
const PREFIX_CHARS_MIN: usize = 2;
/// A shorter last word, such as `go`, is more often a word than the beginning of one.
const UNFINISHED_CHARS_MIN: usize = 3;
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
    /// Matches the phrase `before`, which may be empty, followed by `text` as a word or a prefix.
    /// Engines do not check that the two are adjacent.
    Unfinished {
        before: Vec<String>,
        text: String,
        stem: String,
    },
}

/// The default query matches every message.
#[derive(Clone, Debug, Default)]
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
        let (mut clauses, mut is_quoted) = (Vec::new(), false);
        // Phone keyboards produce curly quotes.
        for (n, part) in text.split(['"', '“', '”', '„']).enumerate() {
            is_quoted = n % 2 == 1;
            if is_quoted {
                let words = words::split(part, language);
                clauses.extend(exact(words));
            } else {
                clauses.extend(part.split_whitespace().flat_map(|it| unquoted(it, language)));
            }
        }
        if !is_quoted && ends_in_unfinished_word(text, language) {
            let last = clauses.pop();
            clauses.extend(last.map(Clause::into_unfinished));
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
            Clause::Word { .. } | Clause::Phrase(_) | Clause::Unfinished { .. } => None,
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
        let bare = |term: &str| words::without_sigil(term).to_owned();
        let typed = self.clauses.iter().filter_map(|clause| match clause {
            Clause::Word { text, .. } | Clause::Prefix(text) => Some(vec![bare(text)]),
            Clause::Unfinished { before, text, .. } => {
                Some(before.iter().cloned().chain([bare(text)]).collect())
            }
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
            let start = |word: &Word| {
                let sigil = word.sigil.as_ref().filter(|_| clause.has_sigil());
                sigil.map_or(word.bytes.start, |sigil| sigil.start)
            };
            found.extend(runs.map(|run| start(&run[0])..run[run.len() - 1].bytes.end));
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
            Self::Unfinished { before, .. } => before.len() + 1,
        }
    }

    fn has_sigil(&self) -> bool {
        match self {
            Self::Word { text, .. } | Self::Unfinished { text, .. } | Self::Prefix(text) => {
                words::without_sigil(text).len() < text.len()
            }
            Self::Phrase(_) => false,
        }
    }

    fn into_unfinished(self) -> Self {
        match self {
            Self::Word { text, stem } => Self::Unfinished { before: Vec::new(), text, stem },
            Self::Phrase(mut before) => {
                let text = before.pop().expect("a phrase has at least one word");
                Self::Unfinished { before, stem: text.clone(), text }
            }
            Self::Prefix(_) | Self::Unfinished { .. } => self,
        }
    }

    fn matches(&self, run: &[Word]) -> bool {
        let Some((last, leading)) = run.split_last() else { return false };
        match self {
            Self::Word { text, stem } => last.terms().any(|term| term == text || term == stem),
            Self::Phrase(words) => run.iter().map(|word| &word.text).eq(words),
            Self::Prefix(prefix) => last.terms().any(|term| term.starts_with(prefix)),
            Self::Unfinished { before, text, stem } => {
                leading.iter().map(|word| &word.text).eq(before)
                    && last.terms().any(|term| term.starts_with(text) || term == stem)
            }
        }
    }
}

/// A number counts as finished, so that `bug-12` does not find `bug-123`.
fn ends_in_unfinished_word(text: &str, language: Language) -> bool {
    words::split(text, language).last().is_some_and(|last| {
        last.bytes.end == text.len()
            && last.text.chars().count() >= UNFINISHED_CHARS_MIN
            && !last.text.starts_with(is_unspaced)
            && !last.text.ends_with(|c: char| c.is_ascii_digit() || c == '+')
    })
}

/// Returns the clauses for a phrase. Sigils have no position in the index, so each is a clause of its
/// own. A symbol that joins two words, as in `example.org`, is only a separator.
fn exact(words: Vec<Word>) -> Vec<Clause> {
    let mut clauses = Vec::new();
    let mut previous_end = None;
    for word in &words {
        if let Some(sigil) = word.sigil.as_ref().filter(|it| previous_end < Some(it.start)) {
            clauses.push(Clause::Word { text: sigil.term.clone(), stem: sigil.term.clone() });
        }
        previous_end = Some(word.bytes.end);
    }
    if words.len() > 1 || words.len() > clauses.len() {
        clauses.push(Clause::Phrase(words.into_iter().map(|word| word.text).collect()));
    }
    clauses
}

/// Parses an unquoted term. Several words without a space between them, as in `example.org`, form a
/// phrase.
fn unquoted(text: &str, language: Language) -> impl Iterator<Item = Clause> + use<> {
    let mut words = words::split(text, language);
    let prefix =
        words.pop_if(|last| text.ends_with('*') && last.text.chars().count() >= PREFIX_CHARS_MIN);
    let prefix = prefix.map(|word| {
        let sigil = word.sigil.filter(|_| words.is_empty());
        Clause::Prefix(sigil.map_or(word.text, |sigil| sigil.term))
    });
    let rest = match &words[..] {
        [Word { text, stem, sigil: None, .. }] => {
            vec![Clause::Word { text: text.clone(), stem: stem.as_ref().unwrap_or(text).clone() }]
        }
        _ => exact(words),
    };
    rest.into_iter().chain(prefix)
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
    fn the_last_word_also_matches_as_a_prefix_until_it_is_finished() {
        let text = "Thursday: see budget_final.xlsx in PROJ-1234 नमस्ते";
        assert_eq!(found("see thurs", text).unwrap(), "Thursday|see");
        assert_eq!(found("budget_fin", text).unwrap(), "budget_final");
        assert_eq!(found("budget_final.xls", text).unwrap(), "budget_final.xlsx");
        assert_eq!(found("नमस्", text).unwrap(), "नमस्ते");
        for q in ["thurs ", "thurs see", "\"thurs\"", "th", "proj-123", "final_bud"] {
            assert_eq!(found(q, text), None, "{q}");
        }
    }

    #[test]
    fn symbols_distinguish_the_names_of_languages() {
        let text = "C, C++17, (C#), Ｃ＋＋, ASP.NET, a net...net, Notepad++ x+y";
        for (q, expected) in [
            ("c", "C"),
            ("c++", "C++|Ｃ＋＋"),
            ("c++17", "C++17"),
            ("\"c#\"", "C#"),
            (".net", ".NET"),
            ("\".net\"", ".NET"),
            ("asp.net", "ASP.NET"),
            ("net", "NET|net|net"),
            ("notepad ", "Notepad++"),
            ("x", "x"),
        ] {
            assert_eq!(found(q, text).as_deref(), Some(expected), "{q}");
        }
    }

    #[test]
    fn a_sigil_in_the_query_must_be_in_the_message() {
        let text = "join #Ubuntu-de, ##c++ ＃日本 #12 @Zoë $HOME --force .tar.gz";
        let bare = text.replace(['#', '＃', '@', '$', '-', '.'], " ");
        for (q, expected) in [
            ("#ubuntu", "#Ubuntu"),
            ("#ubu", "#Ubuntu"),
            ("#ub*", "#Ubuntu"),
            ("#ubuntu-de", "#Ubuntu-de"),
            ("\"join #ubuntu\"", "join #Ubuntu"),
            ("#c++", "#c++"),
            ("#日本", "＃日本"),
            ("#12", "#12"),
            ("@zoe $home --force", "@Zoë|$HOME|--force"),
            (".tar.gz", ".tar.gz"),
        ] {
            assert_eq!(found(q, text).as_deref(), Some(expected), "{q}");
            assert_eq!(found(q, &bare), None, "{q}");
        }
        assert_eq!(found("ubuntu zoe", text).unwrap(), "Ubuntu|Zoë");
    }

    #[test]
    fn short_words_are_stemmed() {
        for q in ["try", "try ", "tried", "trying"] {
            assert_eq!(found(q, "try, tried, tries, trim").unwrap(), "try|tried|tries", "{q}");
        }
    }

    #[test]
    fn a_match_covers_the_original_spelling() {
        for (q, word) in [
            ("ışık", "Işık"),
            ("lodzi", "Łodzi"),
            ("mueller", "Müller"),
            ("donaudampfer", "Donau\u{ad}dampfer"),
            ("м'ясо", "мʼясо"),
            ("مدرسه", "بالمَدْرَسَة"),
            ("שלום", "שָׁלוֹם"),
            ("らーめん", "ﾗｰﾒﾝ"),
        ] {
            assert_eq!(found(q, &format!("İ ﬁ {word}!")).as_deref(), Some(word), "{q}");
        }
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
