//! Removes locations and other metadata from pictures, videos and sound, without decoding them.
//! Performs no I/O.
//!
//! The media service applies it to uploads. It cannot read an encrypted file, so both SDKs call
//! [`strip`] before they encrypt one.

pub mod container;
mod detect;
pub mod picture;

use bytes::Bytes;

use self::container::Container;
pub use self::detect::{HEAD_BYTES, OPAQUE, content_type};

/// The file may contain a location that cannot be removed, so it must not be sent.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the location cannot be removed from this file")]
pub struct KeepsLocation;

/// Returns a file without its metadata. A picture keeps its orientation, and a file of an unknown
/// type is unchanged.
///
/// # Errors
/// Fails if a location is part of the media data, or the file exceeds the parser's limits.
pub fn strip(file: Vec<u8>) -> Result<Vec<u8>, KeepsLocation> {
    let head = &file[..file.len().min(HEAD_BYTES)];
    let content_type = content_type(head, "");
    if picture::TYPES.contains(&content_type) {
        let (mut stripped, is_intact) = picture::strip(content_type, &file);
        if is_intact && let Some(orientation) = picture::orientation(content_type, &file) {
            picture::add_orientation(content_type, &mut stripped, orientation);
        }
        return Ok(stripped);
    }
    let Some(container) = Container::detect(head, content_type) else { return Ok(file) };
    let file = Bytes::from(file);
    let plan = container.plan(file.len() as u64, &mut |range| {
        Some(file.slice(range.start as usize..range.end as usize))
    });
    let plan = plan.filter(|plan| !plan.keeps_location).ok_or(KeepsLocation)?;
    let mut file = Vec::from(file);
    plan.edits.apply(0, &mut file);
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(crate) fn fixture(name: &str) -> Vec<u8> {
        let fixtures = concat!(env!("CARGO_MANIFEST_DIR"), "/../../services/media/fixtures");
        std::fs::read(format!("{fixtures}/{name}")).unwrap()
    }

    fn has_location(file: &[u8]) -> bool {
        file.windows(5).any(|window| window == b"52.52")
    }

    #[test]
    fn a_picture_loses_its_location_and_keeps_its_orientation() {
        let exif = b"Exif\0\0MM\0*\0\0\0\x08\0\x01\x01\x12\0\x03\0\0\0\x01\0\x06\0\0 52.52";
        let jpeg = [b"\xff\xd8\xff\xe1\0", &[exif.len() as u8 + 2][..], exif, b"\xff\xd9"].concat();
        for file in [jpeg, fixture("palette.png"), fixture("lossy.webp")] {
            let (content_type, stripped) = (content_type(&file, ""), strip(file.clone()).unwrap());
            assert!(has_location(&file) && !has_location(&stripped), "{content_type}");
            assert_eq!(picture::orientation(content_type, &stripped), Some(6), "{content_type}");
        }
    }

    #[test]
    fn a_video_loses_its_location_or_is_refused_and_other_files_are_unchanged() {
        let video = fixture("keys.mov");
        assert!(has_location(&video) && !has_location(&strip(video).unwrap()));
        assert_eq!(strip(fixture("located.flv")), Err(KeepsLocation));
        for file in [&b""[..], b"GIF at 52.52"] {
            assert_eq!(strip(file.to_vec()).unwrap(), file);
        }
    }
}
