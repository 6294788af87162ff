//! HEIC and AVIF (ISO/IEC 23008-12). EXIF and XMP are items, like the pictures. Rotation and colour
//! are item properties, so they are unaffected when those items are emptied.

use std::collections::BTreeMap;

use super::boxes::Atom;
use super::parser::Parser;
use super::tiff::strip_jpeg;

/// The offset of a TIFF header, the header, and a directory with only the default resolution unit.
const EMPTY_EXIF: &[u8] = b"\0\0\0\0MM\0*\0\0\0\x08\0\x01\x01\x28\0\x03\0\0\0\x01\0\x02";
const EMPTY_XMP: &[u8] = br#"<x:xmpmeta xmlns:x="adobe:ns:meta/"></x:xmpmeta>"#;

/// An item that has metadata.
#[derive(Clone, Copy)]
enum Item {
    /// It gets this content and padding.
    Replaced(&'static [u8], u8),
    Jpeg,
}

pub(super) fn is_picture(parser: &mut Parser<'_>, meta: Atom) -> bool {
    meta.after(4).find(parser, b"iloc").is_some()
}

pub(super) fn parse(parser: &mut Parser<'_>, meta: Atom) {
    let meta = meta.after(4);
    for child in meta.children(parser) {
        if matches!(&child.kind, b"xml " | b"bxml" | b"uuid" | b"udta" | b"free" | b"skip") {
            child.erase(parser);
        }
    }
    empty_items(parser, meta);
    strip_jpeg_headers(parser, meta);
    read_size(parser, meta);
}

/// The first segments of a JPEG item can be in a property.
fn strip_jpeg_headers(parser: &mut Parser<'_>, meta: Atom) -> Option<()> {
    for header in meta.find(parser, b"iprp")?.find(parser, b"ipco")?.all(parser, b"jpgC") {
        strip_jpeg(parser, header.body);
    }
    Some(())
}

/// Returns the size of an item id or count, which later versions of a box have widened.
fn id_bytes(is_wide: bool) -> usize {
    if is_wide { 4 } else { 2 }
}

/// Returns the id and kind of an item that has metadata.
fn replacement(parser: &mut Parser<'_>, infe: Atom) -> Option<(u64, Item)> {
    let (version, _, mut fields) = infe.full(parser)?;
    let id = fields.be(id_bytes(version > 2))?;
    match &if version < 2 { *b"mime" } else { fields.skip(2)?.code()? } {
        b"Exif" | b"exif" => Some((id, Item::Replaced(EMPTY_EXIF, 0))),
        b"mime" => Some((id, Item::Replaced(EMPTY_XMP, b' '))),
        b"uri " | b"iptc" => Some((id, Item::Replaced(&[], 0))),
        b"jpeg" => Some((id, Item::Jpeg)),
        _ => None,
    }
}

fn empty_items(parser: &mut Parser<'_>, meta: Atom) -> Option<()> {
    let iinf = meta.find(parser, b"iinf")?;
    let entries = iinf.after(4 + id_bytes(iinf.full(parser)?.0 > 0) as u64).all(parser, b"infe");
    let items: BTreeMap<_, _> =
        entries.into_iter().filter_map(|it| replacement(parser, it)).collect();
    let idat = meta.find(parser, b"idat");
    let (version, _, mut iloc) = meta.find(parser, b"iloc")?.full(parser)?;
    let widths = iloc.be(2)? as usize;
    let [offset_bytes, length_bytes, base_bytes, index_bytes] =
        [12, 8, 4, 0].map(|shift| (widths >> shift) & 0xf);
    for _ in 0..iloc.be(id_bytes(version > 1))? {
        let mut item = items.get(&iloc.be(id_bytes(version > 1))?).copied();
        // The construction method selects what the offsets refer to.
        let area = match if version > 0 { iloc.be(2)? & 0xf } else { 0 } {
            0 => Some((0, parser.end)),
            1 => idat.map(|idat| (idat.body, idat.end)),
            _ => None,
        };
        let base = iloc.skip(2)?.be(base_bytes)?;
        for _ in 0..iloc.be(2)? {
            parser.charge(0)?;
            iloc.skip(if version > 0 { index_bytes } else { 0 })?;
            let (offset, length) = (iloc.be(offset_bytes)?, iloc.be(length_bytes)?);
            let (Some(item), Some((start, end))) = (&mut item, area) else { continue };
            let at = start.saturating_add(base).saturating_add(offset);
            let Item::Replaced(prefix, fill) = item else {
                strip_jpeg(parser, at);
                continue;
            };
            // Editors give a deleted item the length 0, so that must not be read as "all".
            parser.overwrite(at, length.min(end.saturating_sub(at)), prefix, *fill)?;
            *prefix = prefix.get(length as usize..).unwrap_or_default();
        }
    }
    Some(())
}

/// Reads the size of the primary item. Tiles and thumbnails have sizes of their own.
fn read_size(parser: &mut Parser<'_>, meta: Atom) -> Option<()> {
    let (version, _, mut pitm) = meta.find(parser, b"pitm")?.full(parser)?;
    let (primary, iprp) = (pitm.be(id_bytes(version > 0))?, meta.find(parser, b"iprp")?);
    let properties = iprp.find(parser, b"ipco")?.children(parser);
    let (version, flags, mut ipma) = iprp.find(parser, b"ipma")?.full(parser)?;
    let (mut size, mut is_sideways) = ((0, 0), false);
    for _ in 0..ipma.be(4)? {
        let id = ipma.be(id_bytes(version > 0))?;
        for _ in 0..ipma.be(1)? {
            let number = if flags & 1 == 0 { ipma.be(1)? & 0x7f } else { ipma.be(2)? & 0x7fff };
            let property = properties.get((number as usize).wrapping_sub(1));
            let Some(property) = property.filter(|_| id == primary) else { continue };
            let Some(mut fields) = parser.read(property.body, 16) else { continue };
            match &property.kind {
                b"ispe" if size == (0, 0) => size = (fields.skip(4)?.be(4)?, fields.be(4)?),
                b"irot" => is_sideways = fields.be(1)? & 1 == 1,
                // A crop that follows the rotation is already in displayed coordinates.
                b"clap" => {
                    let mut fraction = || fields.be(4)?.checked_div(fields.be(4)?);
                    (size, is_sideways) = ((fraction()?, fraction()?), false);
                }
                _ => {}
            }
        }
    }
    parser.add_size(size.0, size.1, is_sideways);
    Some(())
}
