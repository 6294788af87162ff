//! The camera raw formats that are not based on TIFF. They cannot be rendered without their maker notes.

use super::boxes::Atom;
use super::parser::Parser;
use super::tiff;

/// The first bytes of the UUIDs of Canon's metadata box and of an XMP box.
const CANON_UUID: u64 = 0x85c0_b687;
const XMP_UUID: u64 = 0xbe7a_cfcb;
const EMPTY_TIFF: &[u8] = b"II*\0\x08";

/// CR3, whose `CMT4` box is the GPS directory.
pub(super) fn canon(parser: &mut Parser<'_>) -> Option<()> {
    let file = Atom { kind: [0; 4], start: 0, body: 0, end: parser.end, is_truncated: false };
    let mut boxes = file.all(parser, b"uuid");
    boxes.extend(file.find(parser, b"moov")?.all(parser, b"uuid"));
    for uuid in boxes {
        match parser.read(uuid.body, 4).and_then(|mut fields| fields.be(4)) {
            Some(XMP_UUID) => {
                parser.overwrite(uuid.body + 16, uuid.end - uuid.after(16).body, &[], b' ')?
            }
            Some(CANON_UUID) => {
                for gps in uuid.after(16).all(parser, b"CMT4") {
                    parser.overwrite(gps.body, gps.end - gps.body, EMPTY_TIFF, 0)?;
                }
            }
            _ => {}
        }
    }
    Some(())
}

/// RAF, whose metadata is that of its JPEG preview. The first segment is the EXIF data.
pub(super) fn fuji(parser: &mut Parser<'_>) -> Option<()> {
    let jpeg = parser.read(84, 4)?.be(4)?;
    let mut segment = parser.read(jpeg + 4, 6)?;
    let length = segment.be(2)?;
    if &segment.code()? != b"Exif" {
        return tiff::strip_jpeg(parser, jpeg);
    }
    // The search for embedded blocks edits that segment.
    tiff::strip_segments(parser, jpeg + 4 + length)
}
