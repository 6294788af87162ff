//! Approximates the text that readers see. Clients render different dialects of Markdown, so this
//! removes whatever one of them may hide. Rules are matched against the source as well.

use service::folding::is_invisible;
use unicode_normalization::UnicodeNormalization as _;

/// Replaces a character that a client may either hide or display, so a word may or may not end there.
pub(super) const OPTIONAL_BREAK: char = '\u{1}';
const DELIMITERS: [char; 5] = ['*', '_', '~', '`', '|'];
const RIGHT_TO_LEFT_OVERRIDE: char = '\u{202e}';
const POP_DIRECTION: char = '\u{202c}';

/// Removes link destinations and invisible characters, and replaces formatting with
/// [`OPTIONAL_BREAK`]. Takes linear time.
pub(super) fn displayed(source: &str) -> String {
    let is_paired = |delimiter: &char| source.matches(*delimiter).count() > 1;
    let paired: Vec<char> = DELIMITERS.into_iter().filter(is_paired).collect();
    let text = in_visual_order(&link_labels(source));
    let unformat = |c| if c == '\\' || paired.contains(&c) { OPTIONAL_BREAK } else { c };
    text.chars().filter(|c| !is_invisible(*c)).map(unformat).nfkc().collect()
}

/// Replaces each `[label](destination)` with its label.
fn link_labels(source: &str) -> String {
    let mut parts = source.split("](");
    let mut text = parts.next().unwrap_or_default().to_owned();
    if text.len() == source.len() {
        return text;
    }
    for part in parts {
        let mut depth = 1;
        let end = part.find(|c| {
            depth += i32::from(c == '(') - i32::from(c == ')');
            depth == 0
        });
        // A destination has no spaces, except before a quoted title.
        match end.filter(|end| !part[..*end].contains(' ') || part[..*end].ends_with('"')) {
            Some(end) => {
                text.push(OPTIONAL_BREAK);
                text.push_str(&part[end + 1..]);
            }
            None => text.extend(["](", part]),
        }
    }
    text.replace('[', &OPTIONAL_BREAK.to_string())
}

/// Reverses the text that a right-to-left override displays backwards.
fn in_visual_order(text: &str) -> String {
    let mut parts = text.split(RIGHT_TO_LEFT_OVERRIDE);
    let mut ordered = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (reversed, rest) =
            part.split_at(part.find([POP_DIRECTION, '\n']).unwrap_or(part.len()));
        ordered.extend(reversed.chars().rev().chain(rest.chars()));
    }
    ordered
}
