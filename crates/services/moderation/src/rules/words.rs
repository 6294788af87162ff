//! Matches words and phrases, ignoring case, accents, punctuation and look-alike letters.

use aho_corasick::Anchored;
use aho_corasick::automaton::Automaton as _;
use aho_corasick::nfa::contiguous::NFA;
use service::folding::{self, is_unspaced};
use unicode_normalization::char::is_combining_mark;

use super::lookalikes::{is_disguised, to_latin};
use super::markup::OPTIONAL_BREAK;

/// Characters that end a word on the screen, but that folding would remove or turn into letters:
/// the blank Hangul fillers and some signs.
const SEPARATORS: [char; 7] = ['\u{115f}', '\u{1160}', '\u{3164}', '\u{ffa0}', '™', '℠', '№'];
/// Bounds the work per byte. Each reading is a different partial match, so real lists need only a few.
const READINGS_MAX: usize = 32;

pub(super) struct Words {
    plain: Box<NFA>,
    /// The same words after [`to_latin`].
    latin: Box<NFA>,
}

/// A text that is prepared for matching.
pub(super) struct Folded {
    plain: String,
    /// The text after [`to_latin`], if it [is disguised](is_disguised).
    latin: Option<String>,
}

impl Words {
    /// Compiles a word list. A word that ends in `*` matches every word with that prefix.
    pub(super) fn new(words: &[String]) -> Result<Self, &'static str> {
        let words = config::text::entries(words);
        if words.is_empty() || words.iter().any(|word| fold(word).trim().is_empty()) {
            return Err(
                "words: requires at least one word, and each must contain a letter or a digit",
            );
        }
        let cases = words.iter().flat_map(|word| [word.to_lowercase(), word.to_uppercase()]);
        let latin: Vec<String> = cases.map(|word| to_latin(&word)).collect();
        Ok(Self { plain: compile(&words)?, latin: compile(&latin)? })
    }

    pub(super) fn occur_in(&self, text: &Folded) -> bool {
        is_match(&self.plain, &text.plain)
            || text.latin.as_ref().is_some_and(|latin| is_match(&self.latin, latin))
    }
}

impl Folded {
    pub(super) fn new(text: &str) -> Self {
        let joined = text.replace(OPTIONAL_BREAK, "");
        Self { plain: fold(text), latin: is_disguised(&joined).then(|| fold(&to_latin(text))) }
    }
}

fn compile(words: &[impl AsRef<str>]) -> Result<Box<NFA>, &'static str> {
    let patterns = words.iter().map(AsRef::as_ref).map(|word: &str| {
        let folded = fold(word);
        if word.ends_with(['*', '＊']) { folded.trim_end().to_owned() } else { folded }
    });
    // A DFA would need hundreds of bytes per byte of pattern.
    NFA::builder().prefilter(false).build(patterns).map(Box::new).map_err(|_| "words: too many")
}

/// Runs the automaton on every reading of the text, in which each optional break is either a space
/// or nothing. Readings that reach the same state are merged.
fn is_match(words: &NFA, text: &str) -> bool {
    let start = words.start_state(Anchored::No).expect("an NFA supports unanchored searches");
    // A reading is a state, and whether its last byte was a space.
    let mut readings = vec![(start, false)];
    let step = |(state, after_space), byte| match after_space && byte == b' ' {
        true => (state, true),
        false => (words.next_state(Anchored::No, state, byte), byte == b' '),
    };
    text.bytes().any(|byte| {
        if char::from(byte) == OPTIONAL_BREAK {
            let ended: Vec<_> = readings.iter().map(|reading| step(*reading, b' ')).collect();
            readings.extend(ended);
            readings.sort_unstable();
            readings.dedup();
            readings.truncate(READINGS_MAX);
        } else {
            readings.iter_mut().for_each(|reading| *reading = step(*reading, byte));
        }
        readings.iter().any(|(state, _)| words.is_match(*state))
    })
}

/// Normalizes a text to its folded words, with one space before, between and after them.
fn fold(text: &str) -> String {
    let mut folded = String::from(" ");
    let end_word = |folded: &mut String| {
        if !folded.ends_with(' ') {
            folded.push(' ');
        }
    };
    for c in folding::fold(&text.replace(SEPARATORS, " ")).chars() {
        let is_mark = is_combining_mark(c);
        // Another script's vowel sign on a Latin letter is only decoration.
        if is_mark
            && folded
                .trim_end_matches(OPTIONAL_BREAK)
                .ends_with(|last: char| last.is_ascii_alphabetic())
        {
            continue;
        }
        if c == OPTIONAL_BREAK {
            folded.extend((!folded.ends_with([c, ' '])).then_some(c));
        } else if !c.is_alphanumeric() && !is_mark {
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

#[cfg(test)]
mod tests {
    use super::*;

    fn occurs(word: &str, text: &str) -> bool {
        Words::new(&[word.to_owned()]).unwrap().occur_in(&Folded::new(text))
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
    fn look_alike_letters_are_found_except_in_text_of_their_own_script() {
        for text in ["s\u{441}\u{430}m", "ЅСАМ", "ѕсам 你好", "scαm", "ꜱᴄᴀᴍ", "🆂🅲🅰🅼", "это же sсam"]
        {
            assert!(occurs("scam", text), "{text}");
        }
        assert!(occurs("bitcoin", "B\u{406}TCO\u{399}N"));
        assert!(occurs("мошенник", "Moшeнник"));
        for (word, text) in [("pot", "открой рот пошире"), ("рот", "a café pot"), ("bum", "burn α")]
        {
            assert!(!occurs(word, text), "{text}");
        }
    }

    #[test]
    fn a_part_of_another_word_is_found_only_with_a_star() {
        assert!(!occurs("scam", "scampi"));
        assert!(occurs("scam*", "scampi"));
        assert!(!occurs("cam*", "scampi"));
        assert!(!occurs("कम", "काम"));
        assert!(!occurs("はか", "はが"));
    }

    #[test]
    fn invisible_characters_and_line_ends_around_a_word_change_nothing() {
        for word in ["scam* ", "scam*\r", "\u{feff}scam*\u{a0}", "scam*\u{200b}", "scam*\rfraud"] {
            assert!(occurs(word, "scammer"), "{word:?}");
        }
        assert!(occurs("fraud*\u{2028}scam*", "scammer"));
        assert!(Words::new(&["scam".into(), "\r".into(), String::new()]).is_ok());
        assert!(Words::new(&[" ".into()]).is_err());
    }
}
