//! Detects a file's type from its content and decides how a browser may present it.

pub(crate) mod image;
mod memory;
mod metadata;

/// Number of bytes at the start of a file that are used to detect its type.
pub(crate) const HEAD_BYTES: usize = 8 << 10;
pub(crate) const OPAQUE: &str = "application/octet-stream";
/// Declared types that are trusted for text files. No signature distinguishes them from plain text,
/// and browsers do not execute them.
const TEXT_TYPES: [&str; 5] =
    ["text/csv", "text/markdown", "text/calendar", "application/json", OPAQUE];

pub(crate) fn content_type(head: &[u8], declared: &str) -> &'static str {
    // The head may end in the middle of a character.
    let is_utf8 = str::from_utf8(head).err().is_none_or(|error| error.error_len().is_none());
    let is_text = is_utf8 && !head.contains(&0);
    match infer::get(head) {
        Some(detected) => detected.mime_type(),
        None if is_text => {
            TEXT_TYPES.into_iter().find(|it| *it == declared).unwrap_or("text/plain")
        }
        None => OPAQUE,
    }
}

/// Returns the `Content-Disposition` header (RFC 6266). Only images that the service has decoded
/// are displayed inline.
pub(crate) fn disposition(name: &str, is_image: bool) -> String {
    let name: String = url::form_urlencoded::byte_serialize(name.as_bytes()).collect();
    let kind = if is_image { "inline" } else { "attachment" };
    format!("{kind}; filename*=UTF-8''{}", name.replace('+', "%20").replace('*', "%2A"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_content_decides_the_type() {
        assert_eq!(content_type(b"%PDF-1.7 and so on", "image/png"), "application/pdf");
        assert_eq!(content_type(b"<svg onload=x>", "image/svg+xml"), "text/plain");
        assert_eq!(content_type(b"a,b\n\xc3", "text/csv"), "text/csv");
        assert_eq!(content_type(b"\x07\0\xfe", "text/csv"), OPAQUE);
    }

    #[test]
    fn a_file_name_cannot_escape_from_its_header() {
        let header = disposition("ä \";+.txt", false);
        assert_eq!(header, "attachment; filename*=UTF-8''%C3%A4%20%22%3B%2B.txt");
    }
}
