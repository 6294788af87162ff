//! The rules for usernames and passwords (OWASP ASVS 5, section 6.2), and the formats of secrets.

use caseless::Caseless as _;
use data_encoding::HEXLOWER;
use ring::digest::SHA256;
use service::{bad_request, folding};
use unicode_normalization::UnicodeNormalization as _;
use unicode_security::{
    MixedScript as _, RestrictionLevel, RestrictionLevelDetection as _, skeleton,
};
use wire::TenantId;
use wire::client::accounts::{PASSWORD_CHARS_MAX, PASSWORD_CHARS_MIN};
use wire::command::Refusal;
use wire::limits::DISPLAY_NAME_BYTES;

/// Those of the 100,000 most common passwords that are long enough, in lower case. They are taken
/// from the `passwords` crate (MIT, Copyright 2018 magiclen.org), whose own table takes megabytes.
const COMMON_PASSWORDS: &str = include_str!("common-passwords.txt");
/// Exceeds the length of every valid username after folding, which turns 3 bytes into at most 18
/// characters.
const FOLDED_CHARS_MAX: usize = 8 * DISPLAY_NAME_BYTES;

/// Returns a hash of 32 hex digits. Random secrets need neither a salt nor a slow hash.
pub(crate) fn digest(text: &str) -> String {
    HEXLOWER.encode(&ring::digest::digest(&SHA256, text.as_bytes()).as_ref()[..16])
}

/// Returns the key that all spellings of a username share. This is compatibility caseless matching
/// (Unicode Standard, D146). It is part of the storage format and must never change.
pub(crate) fn name_key(tenant: &TenantId, username: &str) -> String {
    // A login computes this before any limit on guessing applies, so the work must be bounded.
    let chars = username.trim().chars().take(FOLDED_CHARS_MAX);
    let folded = chars.nfd().default_case_fold().nfkd().default_case_fold().nfkd();
    let folded: String = folded.take(FOLDED_CHARS_MAX).collect();
    digest(&format!("{tenant}\0{folded}"))
}

pub(crate) fn check_username(username: &str) -> Result<(), Refusal> {
    if !(1..=DISPLAY_NAME_BYTES).contains(&username.len()) {
        return Err(bad_request(format!("username: must have 1 to {DISPLAY_NAME_BYTES} bytes")));
    }
    let is_hidden = |c: char| c.is_control() || c.is_whitespace() || folding::is_invisible(c);
    if username.split(' ').any(|word| word.is_empty() || word.contains(is_hidden)) {
        return Err(bad_request("username: must not have invisible characters or extra spaces"));
    }
    // This level of UTS 39 allows Latin next to Chinese, Japanese or Korean.
    let is_mixed = |word: &str| {
        !word.is_single_script()
            && !word.check_restriction_level(RestrictionLevel::HighlyRestrictive)
    };
    let normalized: String = username.nfkc().collect();
    if normalized.split(|c: char| !c.is_alphabetic()).any(is_mixed) {
        return Err(bad_request("username: must not mix scripts within a word"));
    }
    Ok(())
}

/// Returns the name that a username resembles (UTS 39), if that differs. ASCII is left as it is.
pub(crate) fn imitated_name(username: &str) -> Option<String> {
    let mut name = String::new();
    for c in username.chars() {
        if c.is_ascii() {
            name.push(c);
        } else {
            name.extend(skeleton(&c.to_string()));
        }
    }
    (name != username).then_some(name)
}

pub(crate) fn check_password(password: &str, username: &str) -> Result<(), Refusal> {
    if !(PASSWORD_CHARS_MIN..=PASSWORD_CHARS_MAX).contains(&password.chars().count()) {
        let range = format!("{PASSWORD_CHARS_MIN} to {PASSWORD_CHARS_MAX}");
        return Err(bad_request(format!("password: must have {range} characters")));
    }
    let lower = password.to_lowercase();
    if lower == username.to_lowercase() || COMMON_PASSWORDS.lines().any(|common| common == lower) {
        return Err(bad_request("password: too easy to guess; try several unrelated words"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usernames_match_regardless_of_case_and_form_but_not_of_accents() {
        let key = |name| name_key(&"team".parse().unwrap(), name);
        for (a, b) in [("Ann", "ａｎｎ"), ("Straße", "STRASSE"), ("Zoë", "zoe\u{308}")] {
            assert_eq!(key(a), key(b));
        }
        assert_ne!(key("zoë"), key("zoe"));
        for name in ["", " ann", "a  b", "an\u{200b}n", "a\nb", "a\u{1}b", "a\u{a0}b", "a\u{202e}b"]
        {
            assert!(check_username(name).is_err(), "{name:?}");
        }
    }

    #[test]
    fn a_username_must_not_imitate_another_with_a_second_script() {
        for name in ["ann", "Ann Lee", "Анна Lee", "ann山田"] {
            assert!(check_username(name).is_ok(), "{name:?}");
        }
        assert!(check_username("\u{430}nn").is_err());
        assert_eq!(imitated_name("\u{430}\u{441}\u{435}").as_deref(), Some("ace"));
        assert_eq!(imitated_name("ace"), None);
    }

    #[test]
    fn folding_covers_the_longest_username_and_stops_soon_after() {
        let key = |ligatures: usize, last: &str| {
            name_key(&"team".parse().unwrap(), &("\u{fdfa}".repeat(ligatures) + last))
        };
        let longest = (DISPLAY_NAME_BYTES - 1) / 3;
        assert_ne!(key(longest, "a"), key(longest, "b"));
        assert_eq!(key(100, "a"), key(10_000, "b"));
    }

    #[test]
    fn passwords_are_measured_in_characters_and_common_ones_are_refused() {
        let is_valid = |password: &str| check_password(password, "ann@example.org").is_ok();
        let by_length = [11, 12, 1_024, 1_025].map(|length| is_valid(&"é".repeat(length)));
        assert_eq!(by_length, [false, true, true, false]);
        assert!(is_valid("correct horse battery staple"));
        assert!(!is_valid("Password1234") && !is_valid("Ann@example.org"));
    }
}
