//! The excerpt of a message that is shown for a hit.

use std::ops::Range;

use serde::Serialize;

const CHARS_MAX: usize = 200;
/// Number of characters shown before the first match if the beginning of the text is cut off.
const LEAD_CHARS: usize = 40;

#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct Snippet {
    /// Up to 200 characters of the message or its file names, as plain text.
    snippet: String,
    /// The start and exclusive end of each match, in UTF-16 code units of the snippet. The ranges
    /// are sorted and do not overlap.
    highlights: Vec<[usize; 2]>,
}

impl Snippet {
    /// Creates the snippet. `matches` are byte ranges of `text` in ascending order.
    pub(crate) fn new(text: &str, matches: &[Range<usize>]) -> Self {
        let back = |from: usize, chars: usize| {
            text[..from].char_indices().nth_back(chars - 1).map_or(0, |(offset, _)| offset)
        };
        let first = matches.first().map_or(0, |first| first.start);
        let mut start = back(first, LEAD_CHARS).min(back(text.len(), CHARS_MAX));
        if start > 0 {
            start += text[start..first].find(' ').map_or(0, |space| space + 1);
        }
        let end = text[start..].char_indices().nth(CHARS_MAX).map_or(text.len(), |it| start + it.0);
        let units = |byte: usize| text[start..byte.min(end)].encode_utf16().count();
        let shown = matches.iter().take_while(|bytes| bytes.start < end);
        let highlights = shown.map(|bytes| [units(bytes.start), units(bytes.end)]).collect();
        Self { snippet: text[start..end].to_owned(), highlights }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn highlights_count_utf16_units_of_the_snippet_wherever_the_match_is() {
        for (before, after) in [(0, 0), (30, 0), (0, 500), (500, 0), (500, 500)] {
            let text = format!("{}lamp{} lamp", "😀é ".repeat(before), " 語".repeat(after));
            let matches: Vec<_> =
                text.match_indices("lamp").map(|(offset, _)| offset..offset + 4).collect();
            let Snippet { snippet, highlights } = Snippet::new(&text, &matches);
            assert_eq!(snippet == text, before + after < 100);
            assert!(snippet.chars().count() <= CHARS_MAX);
            assert_eq!(highlights.len(), if after == 0 { 2 } else { 1 });
            let units: Vec<u16> = snippet.encode_utf16().collect();
            for [from, to] in highlights {
                assert_eq!(String::from_utf16(&units[from..to]).unwrap(), "lamp");
            }
        }
    }
}
