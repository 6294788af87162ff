//! Splits text into words. Messages, queries and highlights use the same rules in every engine.
//!
//! A word is a run of letters and digits. In scripts without spaces, each character is a word, and
//! a query for several characters is a phrase. Any part of a Chinese or Thai sentence can therefore
//! be found. The symbols at the end of `c++` and `c#` belong to the word. A word that follows a
//! sigil, as in `#ubuntu` and `.net`, is indexed with and without it.

use std::collections::HashMap;
use std::ops::Range;

use serde::de::IntoDeserializer as _;
use serde::{Deserialize, Deserializer};
use service::folding::{self, is_hangul, with_digraphs};
use tantivy::tokenizer::{self, RawTokenizer, Stemmer, TextAnalyzer};
use unicode_normalization::UnicodeNormalization as _;
use unicode_segmentation::UnicodeSegmentation as _;

/// Longer words are truncated to this length.
const WORD_CHARS_MAX: usize = 64;
/// A [`Vocabulary`] starts again when it has this many words.
const VOCABULARY_WORDS_MAX: usize = 8_192;
/// The Arabic definite article, alone and after a conjunction or a preposition.
const ARABIC_ARTICLES: [&str; 6] = ["ال", "وال", "بال", "كال", "فال", "لل"];
/// The spellings of the symbols that start a name, and their indexed forms.
const SIGILS: [(&str, &str); 7] =
    [(".", "."), ("#", "#"), ("＃", "#"), ("@", "@"), ("＠", "@"), ("$", "$"), ("--", "--")];

/// The language used for stemming.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Language(Option<tokenizer::Language>);

impl Default for Language {
    fn default() -> Self {
        Self(Some(tokenizer::Language::English))
    }
}

impl<'de> Deserialize<'de> for Language {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let mut name = String::deserialize(from)?;
        if name == "none" {
            return Ok(Self(None));
        }
        if let Some(first) = name.get_mut(..1) {
            first.make_ascii_uppercase();
        }
        tokenizer::Language::deserialize(name.into_deserializer()).map(|it| Self(Some(it)))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Word {
    /// The [folded](folding::fold) word, without white space.
    pub(crate) text: String,
    /// `None` if the word is its own stem.
    pub(crate) stem: Option<String>,
    /// Other terms that find this word, such as `mueller` for `Müller`.
    aliases: Vec<String>,
    pub(crate) sigil: Option<Sigil>,
    /// The word's byte range in the original text.
    pub(crate) bytes: Range<usize>,
}

/// A word together with the symbol that precedes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Sigil {
    pub(crate) term: String,
    /// The symbol's byte offset in the original text.
    pub(crate) start: usize,
}

/// Returns a term without its sigil.
pub(crate) fn without_sigil(term: &str) -> &str {
    SIGILS.iter().find_map(|(_, sigil)| term.strip_prefix(*sigil)).unwrap_or(term)
}

impl Word {
    /// Returns every term that finds this word, starting with its text.
    pub(crate) fn terms(&self) -> impl Iterator<Item = &str> {
        let others = self.aliases.iter().chain(self.sigil.as_ref().map(|sigil| &sigil.term));
        std::iter::once(&self.text).chain(&self.stem).chain(others).map(String::as_str)
    }

    fn with_sigil(mut self, source: &str) -> Self {
        let before = &source[..self.bytes.start];
        // Other dots belong to an ellipsis or a number, or end a sentence.
        let is_extension =
            !before.ends_with("..") && self.text.starts_with(|c: char| c.is_ascii_alphabetic());
        if let Some((typed, sigil)) = SIGILS.into_iter().find(|(typed, _)| before.ends_with(*typed))
            && (sigil != "." || is_extension)
        {
            let term = format!("{sigil}{}", self.text);
            self.sigil = Some(Sigil { term, start: before.len() - typed.len() });
        }
        self
    }

    /// Adds the symbols after the word in `source` that make it a different name.
    fn with_suffix(mut self, source: &str) -> Self {
        if !self.text.starts_with(|c: char| c.is_ascii_alphabetic()) {
            return self;
        }
        let after = &source[self.bytes.end..];
        let rest = after.trim_start_matches(['+', '#', '＋', '＃', '♯']);
        let is_letter = self.text.len() == 1;
        let suffix = match &after[..after.len() - rest.len()] {
            "++" | "＋＋" => "++",
            "#" | "＃" | "♯"
                if is_letter && !rest.starts_with(|c: char| c.is_ascii_alphabetic()) =>
            {
                "#"
            }
            "+" | "＋" if is_letter && !rest.starts_with(|c: char| c.is_ascii_alphanumeric()) => {
                "+"
            }
            _ => return self,
        };
        // `notepad` finds `notepad++`, but `c` does not find `c++`.
        self.aliases.extend((!is_letter).then(|| self.text.clone()));
        self.text.push_str(suffix);
        (self.stem, self.bytes.end) = (None, source.len() - rest.len());
        self
    }
}

pub(crate) fn split(text: &str, language: Language) -> Vec<Word> {
    let mut analyzer = Analyzer::new(language);
    let words = find_words(text).into_iter().filter_map(|bytes| analyzer.word(text, bytes));
    words.map(|word| word.with_suffix(text).with_sigil(text)).collect()
}

struct Analyzer {
    language: Language,
    stemmer: Option<TextAnalyzer>,
}

impl Analyzer {
    fn new(language: Language) -> Self {
        let stemmer = language.0.map(|language| {
            TextAnalyzer::builder(RawTokenizer::default()).filter(Stemmer::new(language)).build()
        });
        Self { language, stemmer }
    }

    /// Returns a word without the symbols around it, or `None` if folding leaves nothing.
    fn word(&mut self, text: &str, bytes: Range<usize>) -> Option<Word> {
        let lower = lower_case(&text[bytes.clone()], self.language);
        // Stem before folding, because stemmers need the accents. A word with a digit is treated as
        // a name and not stemmed.
        let has_stem = lower.len() > 2 && lower.chars().all(|c| !c.is_numeric());
        let stem = self.stemmer.as_mut().filter(|_| has_stem).and_then(|it| stem(it, &lower));
        let aliases = with_digraphs(&lower).map(fold).into_iter().collect();
        let folded = fold(lower);
        let stem = stem.map(fold).filter(|stem| !stem.is_empty() && *stem != folded);
        let stem = stem.or_else(|| without_article(&folded));
        let word = Word { text: folded, stem, aliases, sigil: None, bytes };
        (!word.text.is_empty()).then_some(word)
    }
}

fn find_words(text: &str) -> Vec<Range<usize>> {
    if text.is_ascii() {
        word_ranges(text.char_indices().map(|(offset, c)| (offset..offset + 1, c)))
    } else {
        let graphemes = text.grapheme_indices(true);
        word_ranges(
            graphemes
                .filter_map(|(offset, it)| Some((offset..offset + it.len(), it.chars().next()?))),
        )
    }
}

/// The terms that an engine indexes: the words of a text and their stems, each joined by spaces.
pub(crate) struct Terms {
    pub(crate) words: String,
    /// Also contains the other terms that need no position: aliases and the kinds of attachments.
    pub(crate) stems: String,
    /// Higher for a text with fewer words.
    pub(crate) brevity: u64,
}

impl Terms {
    fn push(&mut self, word: &Word) {
        append(&mut self.words, &word.text);
        word.terms().skip(1).for_each(|term| append(&mut self.stems, term));
        self.brevity = self.brevity.saturating_sub(1);
    }
}

fn append(terms: &mut String, term: &str) {
    if !terms.is_empty() {
        terms.push(' ');
    }
    terms.push_str(term);
}

/// Caches the words of a batch of texts, because stemming costs more than the rest of indexing.
#[derive(Default)]
pub(crate) struct Vocabulary<'a> {
    analyzers: Vec<Analyzer>,
    /// Keyed by the index of the analyzer and the word as it was typed.
    words: HashMap<(usize, &'a str), Option<Word>>,
}

impl<'a> Vocabulary<'a> {
    /// Returns the terms of the words that [`split`] finds.
    pub(crate) fn terms(&mut self, text: &'a str, language: Language) -> Terms {
        if self.words.len() >= VOCABULARY_WORDS_MAX {
            self.words.clear();
        }
        let known = self.analyzers.iter().position(|analyzer| analyzer.language == language);
        let index = known.unwrap_or_else(|| {
            self.analyzers.push(Analyzer::new(language));
            self.analyzers.len() - 1
        });
        let words = String::with_capacity(text.len());
        let mut terms = Terms { words, stems: String::new(), brevity: u8::MAX.into() };
        for bytes in find_words(text) {
            let entry = self.words.entry((index, &text[bytes.clone()]));
            let analyze = || self.analyzers[index].word(text, bytes.clone());
            let Some(word) = entry.or_insert_with(analyze) else { continue };
            if text[..bytes.start].ends_with(' ') && text[bytes.end..].starts_with(' ') {
                terms.push(word);
            } else {
                terms.push(&Word { bytes, ..word.clone() }.with_suffix(text).with_sigil(text));
            }
        }
        terms
    }
}

/// Groups graphemes, each given with its first character, into the byte ranges of words.
fn word_ranges(graphemes: impl Iterator<Item = (Range<usize>, char)>) -> Vec<Range<usize>> {
    let mut word_ranges: Vec<Range<usize>> = Vec::new();
    let mut is_open = false;
    for (bytes, first) in graphemes.filter(|(_, first)| !folding::is_invisible(*first)) {
        // Unicode classifies some apostrophes as letters, but writers use `'` in their place.
        let is_letter = first.is_alphanumeric() && !matches!(first, '\u{2b9}'..='\u{2bf}');
        let stands_alone = !first.is_ascii() && (folding::is_unspaced(first) || is_hangul(first));
        let joins = is_letter && !stands_alone;
        match word_ranges.last_mut() {
            Some(last) if is_open && joins => last.end = bytes.end,
            _ if is_letter || is_emoji(first) => word_ranges.push(bytes),
            _ => {}
        }
        is_open = joins;
    }
    word_ranges
}

fn is_emoji(c: char) -> bool {
    matches!(u32::from(c), 0x231a..=0x23ff | 0x2600..=0x27bf | 0x2b05..=0x2b55 | 0x1_f000..=0x1_faff)
}

fn lower_case(word: &str, language: Language) -> String {
    // The Turkish stemmer distinguishes the dotted from the dotless i.
    if language.0 == Some(tokenizer::Language::Turkish) {
        return lower_case(&word.replace('I', "ı").replace('İ', "i"), Language(None));
    }
    if word.is_ascii() {
        return word[..word.len().min(WORD_CHARS_MAX)].to_ascii_lowercase();
    }
    word.nfkc().flat_map(char::to_lowercase).take(WORD_CHARS_MAX).collect()
}

fn stem(stemmer: &mut TextAnalyzer, word: &str) -> Option<String> {
    let mut stream = stemmer.token_stream(word);
    stream.next().filter(|stem| stem.text != word).map(|stem| stem.text.clone())
}

fn without_article(word: &str) -> Option<String> {
    let noun = ARABIC_ARTICLES.iter().find_map(|article| word.strip_prefix(article))?;
    (noun.chars().count() > 2).then(|| noun.to_owned())
}

/// Folds a word that is already in lower case. Some ligatures expand to several words.
fn fold(word: String) -> String {
    if word.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        return word;
    }
    folding::fold(&word).split_whitespace().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn terms(text: &str, language: &str) -> Terms {
        Vocabulary::default().terms(text, serde_json::from_value(language.into()).unwrap())
    }

    #[test]
    fn a_cached_word_takes_its_own_symbols_and_language() {
        let (mut vocabulary, text) = (Vocabulary::default(), "c++ c #dogs dogs c#");
        for (language, stems) in [(Language::default(), "dog #dogs dog"), (Language(None), "#dogs")]
        {
            let terms = vocabulary.terms(text, language);
            assert_eq!((&*terms.words, &*terms.stems), ("c++ c dogs dogs c#", stems));
        }
        assert_eq!(vocabulary.words.len(), 4);
    }

    #[test]
    fn case_accents_and_width_are_ignored() {
        let found = terms("Café, CAFE\u{301}; ｃａｆｅ Straße a.b_c ❤\u{fe0f}", "none");
        assert_eq!(found.words, "cafe cafe cafe strasse a b c ❤");
        assert_eq!(found.stems, ".b");
    }

    #[test]
    fn each_character_of_a_script_without_spaces_is_a_word() {
        assert_eq!(terms("Rustで日本語。ｶﾞ 한국", "none").words, "rust で 日 本 語 が 한 국");
    }

    #[test]
    fn stemming_follows_the_language_and_skips_words_with_digits() {
        assert_eq!(terms("running dogs run b4dogs", "english").stems, "run dog");
        assert_eq!(terms("Häuser", "german").stems, "haus haeuser");
        assert!(serde_json::from_value::<Language>("klingon".into()).is_err());
    }

    #[test]
    fn no_character_produces_a_word_that_an_engine_would_split() {
        let all: String = ('\0'..='\u{1ffff}').flat_map(|c| [c, ' ']).collect();
        for word in split(&(all + &"ß".repeat(999)), Language(None)) {
            assert!(!word.text.contains(char::is_whitespace), "{word:?}");
            assert!((1..255).contains(&word.text.encode_utf16().count()), "{word:?}");
        }
    }
}
