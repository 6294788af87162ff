//! Validation of the short texts that reporters and moderators write.

use service::bad_request;
use wire::command::Refusal;
use wire::ids::is_unprintable;

/// Maximum length of the reason for a report or a suspension.
const REASON_BYTES: usize = 256;

/// Returns whether `text` is a single non-blank printable line of at most `bytes_max` bytes.
pub(crate) fn is_line(text: &str, bytes_max: usize) -> bool {
    !text.trim().is_empty() && text.len() <= bytes_max && !text.chars().any(is_unprintable)
}

pub(crate) fn check_reason(reason: &str) -> Result<(), Refusal> {
    if is_line(reason, REASON_BYTES) {
        return Ok(());
    }
    Err(bad_request(format!("reason: must be a single line of 1 to {REASON_BYTES} bytes")))
}
