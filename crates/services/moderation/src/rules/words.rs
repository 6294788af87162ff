//! Matches words and phrases, ignoring case, accents, character width and punctuation.

use aho_corasick::{AhoCorasick, AhoCorasickKind};
use unicode_normalization::UnicodeNormalization as _;
use unicode_normalization::char::is_combining_mark;

pub(super) struct Words(AhoCorasick);

impl Words {
    /// Compiles a word list. A word that ends in `*` matches every word with that prefix.
    pub(super) fn new(words: &[String]) -> Result<Self, &'static str> {
        let pattern = |word: &String| {
            let folded = fold(word);
            if word.ends_with('*') { folded.trim_end().to_owned() } else { folded }
        };
        let patterns: Vec<String> = words.iter().map(pattern).collect();
        if patterns.is_empty() || patterns.iter().any(|pattern| pattern.trim().is_empty()) {
            return Err(
                "words: requires at least one word, and each must contain a letter or a digit",
            );
        }
        // The default may be a DFA, which needs hundreds of bytes per byte of pattern.
        let kind = Some(AhoCorasickKind::ContiguousNFA);
        AhoCorasick::builder().kind(kind).build(patterns).map(Self).map_err(|_| "words: too many")
    }

    /// Returns whether any of the words occurs in `folded`, which must be the output of [`fold`].
    pub(super) fn occur_in(&self, folded: &str) -> bool {
        self.0.is_match(folded)
    }
}

/// Normalizes a text to its lower-case words, with one space before, between and after them.
pub(super) fn fold(text: &str) -> String {
    let mut folded = String::from(" ");
    let end_word = |folded: &mut String| {
        if !folded.ends_with(' ') {
            folded.push(' ');
        }
    };
    // Convert to upper case first, which unifies `ß` with `ss` and the two forms of sigma.
    let letters = text.nfkd().filter(|c| !is_ignored(*c)).nfc().flat_map(char::to_uppercase);
    for c in letters.flat_map(char::to_lowercase) {
        if !c.is_alphanumeric() && !is_combining_mark(c) {
            end_word(&mut folded);
        } else if is_unspaced(c) {
            end_word(&mut folded);
            folded.extend([c, ' ']);
        } else {
            folded.push(c);
        }
    }
    end_word(&mut folded);
    folded
}

/// Returns `true` for accents and zero-width characters, but not for the vowel signs of Indic
/// scripts.
fn is_ignored(c: char) -> bool {
    matches!(c, '\u{ad}' | '\u{300}'..='\u{36f}' | '\u{200b}'..='\u{200f}' | '\u{feff}')
        || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{206f}')
        || matches!(c, '\u{fe00}'..='\u{fe0f}' | '\u{e0000}'..='\u{e0fff}')
}

/// Returns `true` for Thai, Lao, kana and Han. These scripts have no spaces between words, so each
/// character counts as a word.
fn is_unspaced(c: char) -> bool {
    matches!(c, '\u{e00}'..='\u{eff}' | '\u{3040}'..='\u{30ff}' | '\u{3400}'..='\u{9fff}')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn occurs(word: &str, text: &str) -> bool {
        Words::new(&[word.to_owned()]).unwrap().occur_in(&fold(text))
    }

    #[test]
    fn an_obfuscated_word_is_found() {
        for text in ["scam", "a SCAM!", "**scám**", "ｓｃａｍ", "sc\u{200b}am", "这是scam吗"]
        {
            assert!(occurs("scam", text), "{text}");
        }
        assert!(occurs("free money", "Free,\n money"));
        assert!(occurs("straße", "STRASSE"));
        assert!(occurs("诈骗", "这是诈骗吗"));
    }

    #[test]
    fn a_part_of_another_word_is_found_only_with_a_star() {
        assert!(!occurs("scam", "scampi"));
        assert!(occurs("scam*", "scampi"));
        assert!(!occurs("cam*", "scampi"));
        assert!(!occurs("कम", "काम"));
        assert!(!occurs("はか", "はが"));
    }
}
