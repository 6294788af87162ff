//! Splits text into words. Messages, queries and highlights use the same rules in every engine.
//!
//! A word is a run of letters and digits. In scripts without spaces, each character is a word, and
//! a query for several characters is a phrase. Any part of a Chinese or Thai sentence can therefore
//! be found.

use std::ops::Range;

use serde::de::IntoDeserializer as _;
use serde::{Deserialize, Deserializer};
use tantivy::tokenizer::{self, RawTokenizer, Stemmer, TextAnalyzer};
use unicode_normalization::UnicodeNormalization as _;
use unicode_segmentation::UnicodeSegmentation as _;

/// Longer words are truncated to this length.
const WORD_CHARS_MAX: usize = 64;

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
    /// The word in lower case, without accents or white space.
    pub(crate) text: String,
    /// `None` if the word is its own stem.
    pub(crate) stem: Option<String>,
    /// The word's byte range in the original text.
    pub(crate) bytes: Range<usize>,
}

pub(crate) fn split(text: &str, language: Language) -> Vec<Word> {
    let mut stemmer = language.0.map(|language| {
        TextAnalyzer::builder(RawTokenizer::default()).filter(Stemmer::new(language)).build()
    });
    let word = |bytes: Range<usize>| {
        let lower = lower_case(&text[bytes.clone()]);
        // Stem before folding, because stemmers need the accents. A word with a digit is treated as
        // a name and not stemmed.
        let has_stem = lower.len() > 3 && lower.chars().all(|c| !c.is_numeric());
        let stem = stemmer.as_mut().filter(|_| has_stem).and_then(|it| stem(it, &lower));
        let text = fold(lower);
        let stem = stem.map(fold).filter(|stem| !stem.is_empty() && *stem != text);
        (!text.is_empty()).then_some(Word { text, stem, bytes })
    };
    let word_ranges = if text.is_ascii() {
        word_ranges(text.char_indices().map(|(offset, c)| (offset..offset + 1, c)))
    } else {
        let graphemes = text.grapheme_indices(true);
        word_ranges(
            graphemes
                .filter_map(|(offset, it)| Some((offset..offset + it.len(), it.chars().next()?))),
        )
    };
    word_ranges.into_iter().filter_map(word).collect()
}

/// The terms that an engine indexes: the words of a text and their stems, each joined by spaces.
pub(crate) struct Terms {
    pub(crate) words: String,
    pub(crate) stems: String,
    /// Higher for a text with fewer words.
    pub(crate) brevity: u64,
}

impl Terms {
    pub(crate) fn new(text: &str, language: Language) -> Self {
        let all = split(text, language);
        let words: Vec<&str> = all.iter().map(|word| word.text.as_str()).collect();
        let stems: Vec<&str> = all.iter().filter_map(|word| word.stem.as_deref()).collect();
        let brevity = u64::from(u8::MAX).saturating_sub(words.len() as u64);
        Self { words: words.join(" "), stems: stems.join(" "), brevity }
    }
}

/// Groups graphemes, each given with its first character, into the byte ranges of words.
fn word_ranges(graphemes: impl Iterator<Item = (Range<usize>, char)>) -> Vec<Range<usize>> {
    let mut word_ranges: Vec<Range<usize>> = Vec::new();
    let mut is_open = false;
    for (bytes, first) in graphemes {
        let is_letter = first.is_alphanumeric();
        let joins = is_letter && !is_unspaced(first);
        match word_ranges.last_mut() {
            Some(last) if is_open && joins => last.end = bytes.end,
            _ if is_letter || is_emoji(first) => word_ranges.push(bytes),
            _ => {}
        }
        is_open = joins;
    }
    word_ranges
}

/// Returns `true` for Thai, Lao, Myanmar, Khmer, Hangul, Kana and Han.
fn is_unspaced(c: char) -> bool {
    matches!(
        u32::from(c),
        0x0e00..=0x0eff | 0x1000..=0x109f | 0x1100..=0x11ff | 0x1780..=0x17ff | 0x2e80..=0x9fff
            | 0xac00..=0xd7ff | 0xf900..=0xfaff | 0xff66..=0xffdc | 0x2_0000..=0x3_ffff
    )
}

fn is_emoji(c: char) -> bool {
    matches!(u32::from(c), 0x2600..=0x27bf | 0x1_f000..=0x1_faff)
}

fn lower_case(word: &str) -> String {
    if word.is_ascii() {
        return word[..word.len().min(WORD_CHARS_MAX)].to_ascii_lowercase();
    }
    word.nfkc().flat_map(char::to_lowercase).take(WORD_CHARS_MAX).collect()
}

fn stem(stemmer: &mut TextAnalyzer, word: &str) -> Option<String> {
    let mut stream = stemmer.token_stream(word);
    stream.next().filter(|stem| stem.text != word).map(|stem| stem.text.clone())
}

/// Removes accents, Arabic vowel marks and variation selectors.
fn fold(word: String) -> String {
    if word.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        return word;
    }
    let is_dropped = |c: char| {
        c.is_whitespace() || matches!(u32::from(c), 0x300..=0x36f | 0x64b..=0x652 | 0xfe00..=0xfe0f)
    };
    let stripped: String = word.nfd().filter(|c| !is_dropped(*c)).nfc().collect();
    stripped.replace('ß', "ss").replace('ς', "σ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn terms(text: &str, language: &str) -> Terms {
        Terms::new(text, serde_json::from_value(language.into()).unwrap())
    }

    #[test]
    fn case_accents_and_width_are_ignored() {
        let found = terms("Café, CAFE\u{301}; ｃａｆｅ Straße a.b_c ❤\u{fe0f}", "none");
        assert_eq!(found.words, "cafe cafe cafe strasse a b c ❤");
        assert_eq!(found.stems, "");
    }

    #[test]
    fn each_character_of_a_script_without_spaces_is_a_word() {
        assert_eq!(terms("Rustで日本語。ｶﾞ 한국", "none").words, "rust で 日 本 語 ガ 한 국");
    }

    #[test]
    fn stemming_follows_the_language_and_skips_words_with_digits() {
        assert_eq!(terms("running dogs run b4dogs", "english").stems, "run dog");
        assert_eq!(terms("Häuser", "german").stems, "haus");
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
