//! Splits a text that is too long for one message into numbered parts.

use wire::ErrorCode;
use wire::command::Refusal;
use wire::limits::BODY_BYTES;

use super::markdown::FENCE;

/// Enough for any plain text that fits in a request.
const PARTS_MAX: usize = 24;
/// Leaves room for two fences and the part's number.
const PART_BYTES: usize = BODY_BYTES - 128;

/// Returns the message bodies for a text, or `too_large`.
pub(super) fn split(text: &str) -> Result<Vec<String>, Refusal> {
    if (1..=BODY_BYTES).contains(&text.len()) {
        return Ok(vec![text.to_owned()]);
    }
    let (mut parts, mut rest, mut is_in_code) = (Vec::new(), text, false);
    while !rest.is_empty() && parts.len() < PARTS_MAX {
        let (head, tail) = rest.split_at(part_len(rest));
        let mut part = if is_in_code { format!("{FENCE}\n") } else { String::new() };
        part.push_str(head.strip_suffix('\n').unwrap_or(head));
        let is_fence = |line: &&str| line.strip_prefix(FENCE).is_some_and(|it| !it.contains('`'));
        is_in_code = part.lines().filter(is_fence).count() % 2 == 1;
        if is_in_code {
            part.extend(["\n", FENCE]);
        }
        parts.push(part);
        rest = tail;
    }
    if !rest.is_empty() {
        let message =
            format!("the text does not fit in {PARTS_MAX} messages of {BODY_BYTES} bytes");
        return Err(Refusal::new(ErrorCode::TooLarge, message));
    }
    let count = parts.len();
    if count > 1 {
        for (index, part) in parts.iter_mut().enumerate() {
            part.push_str(&format!("\n({}/{count})", index + 1));
        }
    }
    Ok(parts)
}

/// Ends a part after a paragraph, a line or a word, unless that would leave it too short.
fn part_len(text: &str) -> usize {
    if text.len() <= PART_BYTES {
        return text.len();
    }
    let head = &text[..text.floor_char_boundary(PART_BYTES)];
    let end = |separator: &str| Some(head.rfind(separator)? + separator.len());
    let mut ends = ["\n\n", "\n", " "].into_iter().filter_map(end);
    ends.find(|end| *end > PART_BYTES / 4 * 3).unwrap_or(head.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_code_block_keeps_its_lines_and_is_fenced_in_every_part() {
        let lines: Vec<String> = (0..2_000).map(|n| format!("line {n} of the log")).collect();
        let parts = split(&format!("```\n{}\n```", lines.join("\n"))).unwrap();
        let mut shown = Vec::new();
        for (part, number) in parts.iter().zip(1..) {
            let code = part.strip_prefix("```\n").unwrap();
            shown.extend(code.strip_suffix(&format!("\n```\n({number}/3)")).unwrap().lines());
        }
        assert_eq!(shown, lines);
    }

    #[test]
    fn parts_fit_in_a_message_and_omit_nothing() {
        assert_eq!(split(&"x".repeat(BODY_BYTES)).unwrap().len(), 1);
        assert_eq!(split(&"語".repeat(9_000)).unwrap().concat().matches('語').count(), 9_000);
        let parts = split(&format!("```\n{}", "語".repeat(80_000))).unwrap();
        assert!(parts.iter().all(|part| part.len() <= BODY_BYTES));
        assert_eq!(split(&"語".repeat(200_000)).unwrap_err().code, ErrorCode::TooLarge);
    }
}
