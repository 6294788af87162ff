//! Maps the spellings of a word to one form, for search, the directory and moderation rules.
//!
//! This is compatibility caseless matching (Unicode Standard, section 3.13), followed by the
//! removal of optional marks and by the letter equivalences of each script. It does not depend on a
//! language. After a change here, increment the search service's `ANALYSIS_VERSION`.

use caseless::Caseless as _;
use icu_properties::props::{DefaultIgnorableCodePoint, GeneralCategory};
use icu_properties::{CodePointMapData, CodePointSetData};
use unicode_normalization::UnicodeNormalization as _;
use unicode_normalization::char::canonical_combining_class;

/// The distance from a katakana to the hiragana with the same sound.
const KANA_OFFSET: u32 = 0x60;
/// The German and Scandinavian spellings for keyboards that lack these letters.
const DIGRAPHS: [(char, &str); 5] =
    [('ä', "ae"), ('ö', "oe"), ('ü', "ue"), ('ø', "oe"), ('å', "aa")];

/// Returns the form in which texts are compared. It is not suitable for display.
#[must_use]
pub fn fold(text: &str) -> String {
    if text.is_ascii() {
        return text.to_ascii_lowercase();
    }
    let mut folded = String::with_capacity(text.len());
    for c in text.nfkd().filter(|c| !is_optional(*c)).default_case_fold() {
        match equivalent(c) {
            Some(letters) => folded.push_str(letters),
            None => folded.push(hiragana(c).or_else(|| ascii_digit(c)).unwrap_or(c)),
        }
    }
    // Hindi writes a nasal before a consonant either as a half letter or as an anusvara.
    folded.replace("न\u{94d}", "\u{902}").nfc().collect()
}

/// Returns `true` for characters without a glyph, such as joiners, soft hyphens and direction marks.
#[must_use]
pub fn is_invisible(c: char) -> bool {
    !c.is_ascii() && CodePointSetData::new::<DefaultIgnorableCodePoint>().contains(c)
}

/// Returns `true` for Thai, Lao, Myanmar, Khmer, kana and Han, which have no spaces between words.
#[must_use]
pub fn is_unspaced(c: char) -> bool {
    matches!(
        u32::from(c),
        0x0e00..=0x0eff | 0x1000..=0x109f | 0x1780..=0x17ff | 0x2e80..=0x9fff | 0xf900..=0xfaff
            | 0xff66..=0xff9f | 0x2_0000..=0x3_ffff
    )
}

/// Korean attaches particles to its words, so it is searched by syllable.
#[must_use]
pub fn is_hangul(c: char) -> bool {
    matches!(u32::from(c), 0x1100..=0x11ff | 0xac00..=0xd7ff | 0xffa0..=0xffdc)
}

/// Returns the other spelling of a lower-case word, such as `mueller` for `müller`, if it has one.
#[must_use]
pub fn with_digraphs(word: &str) -> Option<String> {
    let replace = |word: String, (letter, digraph): &(char, &str)| word.replace(*letter, digraph);
    (!word.is_ascii())
        .then(|| DIGRAPHS.iter().fold(word.to_owned(), replace))
        .filter(|it| it != word)
}

/// Returns `true` for characters that writers often omit. Indic vowel signs, Thai tone marks and
/// kana voicing marks distinguish words, so they are not optional.
fn is_optional(c: char) -> bool {
    // Overlays, nuktas, the vowel points of Hebrew, Arabic and Syriac, and accents.
    matches!(canonical_combining_class(c), 1 | 7 | 10..=36 | 200..)
        // The Arabic tatweel and emoji skin tones.
        || matches!(c, '\u{640}' | '\u{1f3fb}'..='\u{1f3ff}')
        || category(c) == GeneralCategory::EnclosingMark
        || is_invisible(c)
}

/// Returns the usual substitute for a lower-case letter that Unicode does not decompose.
fn equivalent(c: char) -> Option<&'static str> {
    Some(match c {
        'æ' => "ae",
        'ɓ' => "b",
        'đ' | 'ð' | 'ɖ' | 'ɗ' => "d",
        'ə' | 'ǝ' | 'ɛ' => "e",
        'ǥ' => "g",
        'ħ' => "h",
        'ı' | 'ɨ' => "i",
        'ƙ' => "k",
        'ł' => "l",
        'ŋ' | 'ɲ' => "n",
        'ø' | 'ɔ' => "o",
        'œ' => "oe",
        'ŧ' => "t",
        'þ' => "th",
        'ʉ' => "u",
        'ƴ' => "y",
        'ґ' => "г",
        // Hebrew final letters and Yiddish ligatures.
        '\u{5da}' => "\u{5db}",
        '\u{5dd}' => "\u{5de}",
        '\u{5df}' => "\u{5e0}",
        '\u{5e3}' => "\u{5e4}",
        '\u{5e5}' => "\u{5e6}",
        '\u{5f0}' => "\u{5d5}\u{5d5}",
        '\u{5f1}' => "\u{5d5}\u{5d9}",
        '\u{5f2}' => "\u{5d9}\u{5d9}",
        // The Arabic, Persian and Urdu forms of alef, kaf, heh and yeh.
        '\u{671}'..='\u{673}' => "\u{627}",
        '\u{6a9}' | '\u{6aa}' => "\u{643}",
        '\u{629}' | '\u{6be}' | '\u{6c1}' | '\u{6c3}' | '\u{6d5}' => "\u{647}",
        '\u{649}' | '\u{6cc}' | '\u{6d2}' => "\u{64a}",
        // The Devanagari candrabindu and the Gurmukhi tippi.
        '\u{901}' => "\u{902}",
        '\u{a70}' => "\u{a02}",
        // The Bengali khanda ta and the Malayalam chillus, which older keyboards spell out.
        '\u{9ce}' => "\u{9a4}\u{9cd}",
        '\u{d7a}' => "\u{d23}\u{d4d}",
        '\u{d7b}' => "\u{d28}\u{d4d}",
        '\u{d7c}' => "\u{d30}\u{d4d}",
        '\u{d7d}' => "\u{d32}\u{d4d}",
        '\u{d7e}' => "\u{d33}\u{d4d}",
        '\u{d7f}' => "\u{d15}\u{d4d}",
        _ => return None,
    })
}

fn hiragana(c: char) -> Option<char> {
    if ('ァ'..='ヶ').contains(&c) { char::from_u32(u32::from(c) - KANA_OFFSET) } else { None }
}

/// Unicode encodes the digits of every script consecutively from zero.
fn ascii_digit(c: char) -> Option<char> {
    let digits = ('\0'..=c).rev().take_while(|c| category(*c) == GeneralCategory::DecimalNumber);
    ('0'..='9').nth(digits.count().checked_sub(1)? % 10)
}

fn category(c: char) -> GeneralCategory {
    CodePointMapData::<GeneralCategory>::new().get(c)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_spellings_of_a_word_are_equal() {
        for spellings in [
            "Işık ışık IŞIK isik",
            "İstanbul ISTANBUL",
            "Łodzi lodzi",
            "Straße STRAẞE strasse",
            "Ærø aero",
            "Đường duong",
            "Œuvre oeuvre",
            "ﬁn ＦＩＮ 𝐅𝐢𝐧 fi\u{ad}n",
            "ΟΔΟΣ οδός ὁδός",
            "Ёлка елка",
            "ԵՒ և",
            "ᲗᲑᲘᲚᲘᲡᲘ თბილისი",
            "שָׁלוֹם שלום",
            "أَحْمَد احمد احـــمد",
            "مدرسة مدرسه",
            "على علي علی",
            "کتاب كتاب",
            "می\u{200c}روم ميروم",
            "٢٠٢٩ ۲۰۲۹ २०२९ ๒๐๒๙ 2029",
            "ज़रूर जरूर",
            "हिन्दी हिंदी",
            "हूँ हूं",
            "അവൻ അവന്\u{200d}",
            "ガス ｶﾞｽ がす",
            "한 \u{1112}\u{1161}\u{11ab}",
            "👍🏽 👍",
        ] {
            let mut folded: Vec<String> = spellings.split(' ').map(fold).collect();
            folded.dedup();
            assert_eq!(folded.len(), 1, "{folded:?}");
        }
    }

    #[test]
    fn marks_that_distinguish_words_are_kept() {
        for (one, other) in [("कम", "काम"), ("कल", "कुल"), ("はか", "はが"), ("ไม่", "ไม้")]
        {
            assert_ne!(fold(one), fold(other));
        }
    }
}
