//! File names, as uploaders declare them and as downloads carry them.

use wire::ErrorCode;
use wire::client::media::shorten_file_name;
use wire::command::Refusal;
use wire::ids::is_unprintable;
use wire::limits::MEDIA_NAME_CHARS;

use crate::inspect::image;

/// S3 allows 2 KB for the headers of an object, and percent-encoding triples a name's size.
const STORED_BYTES_MAX: usize = 600;

/// Validates a declared name. Operating systems put bidirectional formatting (UAX #9) into Hebrew and
/// Arabic names. Marks act like letters and are kept. Embeddings and isolates are removed, because
/// they can move the extension. Overrides are rejected.
pub(crate) fn normalize(name: &str) -> Result<String, Refusal> {
    let is_embedding = |c: char| matches!(c, '\u{202a}'..='\u{202c}' | '\u{2066}'..='\u{2069}');
    let is_mark = |c: char| matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}');
    let name = name.replace(is_embedding, "");
    if name.chars().count() > MEDIA_NAME_CHARS
        || name.chars().all(is_mark)
        || name.chars().any(|c| is_unprintable(c) && !is_mark(c))
    {
        let message = "name: 1..255 characters, without control characters or overrides";
        return Err(Refusal::new(ErrorCode::BadRequest, message));
    }
    Ok(name)
}

/// Returns the `Content-Disposition` header (RFC 6266). Only images that the service has rewritten
/// are displayed inline. Audio and video elements ignore this header.
pub(crate) fn disposition(name: &str, content_type: &str) -> String {
    let name: String = url::form_urlencoded::byte_serialize(name.as_bytes()).collect();
    let kind = if image::format(content_type).is_some() { "inline" } else { "attachment" };
    format!("{kind}; filename*=UTF-8''{}", name.replace('+', "%20").replace('*', "%2A"))
}

/// Returns the [`disposition`] that a bucket stores with an object.
pub(crate) fn stored_disposition(name: &str, content_type: &str) -> String {
    disposition(&shorten_file_name(name, STORED_BYTES_MAX), content_type)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_in_any_script_are_accepted_unless_they_disguise_their_extension() {
        for name in ["\u{200f}\u{200f}מסמך.docx", "نامه\u{200c}ها\u{61c}.pdf", &"𠮷".repeat(255)]
        {
            assert_eq!(normalize(name).unwrap(), name);
        }
        assert_eq!(
            normalize("\u{2068}צילום\u{2069} \u{202b}1\u{202c}.png").unwrap(),
            "צילום 1.png"
        );
        for name in ["", "\u{200f}", "a\u{202e}gpj.exe", "a\nb", &"a".repeat(256)] {
            assert!(normalize(name).is_err(), "{name:?}");
        }
    }

    #[test]
    fn a_file_name_cannot_escape_from_its_header() {
        let header = disposition("ä \";+.txt", "text/plain");
        assert_eq!(header, "attachment; filename*=UTF-8''%C3%A4%20%22%3B%2B.txt");
    }

    #[test]
    fn the_longest_name_fits_into_a_bucket_with_its_extension() {
        let header = stored_disposition(&("語".repeat(251) + ".txt"), "text/plain");
        assert!(header.len() < 1_900 && header.ends_with("%E8%AA%9E.txt"), "{header}");
    }
}
