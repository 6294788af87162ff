//! Detects a file's type from its content and decides how a browser may present it.

/// Number of bytes at the start of a file that are used to detect its type.
pub const HEAD_BYTES: usize = 8 << 10;
pub const OPAQUE: &str = "application/octet-stream";
/// Declared types that are trusted for text files. No signature distinguishes them from plain text,
/// and browsers do not execute them.
const TEXT_TYPES: [&str; 5] =
    ["text/csv", "text/markdown", "text/calendar", "application/json", OPAQUE];

/// Prefixes of the detected types whose files can consist of text.
const TEXT_SIGNATURES: [&str; 6] = [
    "text/",
    "application/pdf",
    "application/rtf",
    "application/postscript",
    "application/x-x509-ca-cert",
    "application/x-unix-archive",
];

pub fn content_type(head: &[u8], declared: &str) -> &'static str {
    // The head may end in the middle of a character.
    let is_utf8 = str::from_utf8(head).err().is_none_or(|error| error.error_len().is_none());
    let is_printable = head.iter().all(|byte| !matches!(byte, 0..=8 | 14..=25 | 28..=31 | 127));
    // Many signatures are only two or three letters, with which any text can start.
    let detected = infer::get(head).map(|it| it.mime_type()).filter(|detected| {
        !is_printable || TEXT_SIGNATURES.iter().any(|prefix| detected.starts_with(prefix))
    });
    let declared = declared.split(';').next().unwrap_or_default().trim();
    let trusted = TEXT_TYPES.into_iter().find(|it| it.eq_ignore_ascii_case(declared));
    let is_utf16 = head.starts_with(b"\xff\xfe") || head.starts_with(b"\xfe\xff");
    match detected {
        // Markdown and CSV can start with a tag.
        Some(html @ "text/html") => trusted.filter(|it| it.starts_with("text/")).unwrap_or(html),
        Some(detected) => detected,
        None if is_utf8 && !head.contains(&0) => trusted.unwrap_or("text/plain"),
        None => trusted.filter(|_| is_printable || is_utf16).unwrap_or(OPAQUE),
    }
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
    fn text_that_starts_like_a_binary_format_is_text() {
        for start in ["BMW", "MZ", "ID3", "GIF", "BC", "MAC ", "FLV", "BZh", "CWS", "Toy free"] {
            for rest in [&b",M\xc3\xbcnchen,1916\r\n"[..], b",M\xfcnchen,1916\r\n"] {
                let file = [start.as_bytes(), rest].concat();
                assert_eq!(content_type(&file, "text/csv"), "text/csv", "{start}");
            }
        }
        assert_eq!(content_type(b"<a>,b", "text/csv"), "text/csv");
        assert_eq!(content_type(b"\xff\xfea\0,\0b\0", "text/csv"), "text/csv");
        assert_eq!(content_type(b"BM\x3a\0\0\0\0\0\0\0\x36\0\0\0", "text/csv"), "image/bmp");
    }
}
