//! Letters that look like Latin letters, from the confusables of UTS #39, section 4.
//!
//! ASCII is never replaced, because that table also equates `burn` with `bum`.

use service::folding::{fold, is_unspaced};
use unicode_normalization::UnicodeNormalization as _;
use unicode_security::skeleton;

/// Alphabets from a to z that text decorators use and that the table does not cover.
const DECORATIVE: [&str; 3] =
    ["ᴀʙᴄᴅᴇꜰɢʜɪᴊᴋʟᴍɴᴏᴘꞯʀꜱᴛᴜᴠᴡxʏᴢ", "🅐🅑🅒🅓🅔🅕🅖🅗🅘🅙🅚🅛🅜🅝🅞🅟🅠🅡🅢🅣🅤🅥🅦🅧🅨🅩", "🅰🅱🅲🅳🅴🅵🅶🅷🅸🅹🅺🅻🅼🅽🅾🅿🆀🆁🆂🆃🆄🆅🆆🆇🆈🆉"];
/// A text is written in another script if one in this many letters resembles no Latin letter.
const OTHER_SCRIPT_RATIO: usize = 8;

/// Replaces each look-alike with the Latin letter that it resembles.
pub(super) fn to_latin(text: &str) -> String {
    text.nfd().map(|c| latin(c).unwrap_or(c)).collect()
}

/// Returns whether the text mixes look-alikes with ASCII letters in a word, or uses them outside
/// their own script. The word `рот` in a Russian sentence is not a disguised `pot`.
pub(super) fn is_disguised(text: &str) -> bool {
    if text.is_ascii() {
        return false;
    }
    let (mut letters, mut lookalikes, mut foreign) = (0, 0, 0);
    for word in fold(text).split(|c: char| !c.is_alphabetic() || is_unspaced(c)) {
        let (all, ascii) = (word.chars().count(), word.chars().filter(char::is_ascii).count());
        let similar = word.chars().filter_map(latin).count();
        if ascii > 0 && similar > 0 {
            return true;
        }
        letters += all;
        lookalikes += similar;
        foreign += all - ascii - similar;
    }
    lookalikes > 0 && foreign * OTHER_SCRIPT_RATIO < letters
}

fn latin(c: char) -> Option<char> {
    if c.is_ascii() || !c.is_alphabetic() {
        return None;
    }
    let position = |alphabet: &&str| alphabet.find(c).map(|at| alphabet[..at].chars().count());
    let decorative = DECORATIVE.iter().find_map(position).and_then(|n| ('a'..='z').nth(n));
    // Both cases of a letter need a replacement, because rules ignore case.
    let mut cases = std::iter::once(c).chain(c.to_uppercase()).chain(c.to_lowercase());
    decorative.or_else(|| cases.find_map(prototype))
}

fn prototype(c: char) -> Option<char> {
    match fold(&skeleton(c.encode_utf8(&mut [0; 4])).collect::<String>()).as_bytes() {
        // The table represents `m` as `rn`, and `I` as `l`.
        b"rn" => Some('m'),
        b"l" if c.is_uppercase() => Some('i'),
        [letter] if letter.is_ascii_alphabetic() => Some(char::from(*letter)),
        _ => None,
    }
}
