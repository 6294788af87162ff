//! TIFF 6.0, DNG and most raw formats. Most tags are needed to render the picture, so only those that can contain a
//! location are removed.

use std::collections::BTreeSet;

use super::parser::{Fields, Parser};

/// TIFF in both byte orders, the raw formats of Olympus and Panasonic, and JPEG XR.
pub(super) const SIGNATURES: [&[u8]; 7] =
    [b"II*\0", b"MM\0*", b"IIRO\x08", b"IIRS\x08", b"MMOR\0", b"IIU\0", b"II\xbc\x01"];

const PANASONIC_PREVIEWS: [u64; 2] = [46, 295];
const WIDTH: u64 = 256;
const HEIGHT: u64 = 257;
const STRIP_OFFSETS: u64 = 273;
const ORIENTATION: u64 = 274;
const SUB_DIRECTORIES: u64 = 330;
const JPEG_OFFSET: u64 = 513;
const EXIF: u64 = 34_665;
const GPS: u64 = 34_853;
const DNG_VERSION: u64 = 50_706;
/// XMP, IPTC, Photoshop resources and GPS.
const REMOVED: [u64; 4] = [700, 33_723, 34_377, GPS];
/// Maker notes, private data and the embedded original. Other raw formats need them for rendering.
const REMOVED_FROM_DNG: [u64; 3] = [37_500, 50_740, 50_828];
const ENTRY_BYTES: u64 = 12;
const DIRECTORIES_MAX: usize = 65_536;

struct Entry {
    tag: u64,
    bytes: u64,
    /// The first value if all values fit in four bytes, and otherwise their offset.
    value: u64,
    /// The value as an offset in the file.
    offset: u64,
    encoded: [u8; ENTRY_BYTES as usize],
}

#[derive(Default)]
struct Tiff {
    /// The position of the header, from which offsets count.
    base: u64,
    is_little_endian: bool,
    is_dng: bool,
    /// The orientation in the first directory, which applies to the others too.
    orientation: Option<u64>,
    /// The offsets of the directories that have not been read yet.
    pending: Vec<u64>,
}

pub(super) fn parse(parser: &mut Parser<'_>, base: u64) -> Option<()> {
    let mut header = parser.read(base, 8)?;
    let mut tiff = Tiff { base, is_little_endian: header.code()?[0] == b'I', ..Tiff::default() };
    tiff.pending.push(tiff.int(&mut header, 4)?);
    let mut seen = BTreeSet::from([0]);
    while let Some(at) = tiff.pending.pop() {
        parser.require(seen.len() <= DIRECTORIES_MAX)?;
        if seen.insert(at) {
            tiff.directory(parser, base + at);
        }
    }
    Some(())
}

impl Tiff {
    fn int(&self, fields: &mut Fields, bytes: usize) -> Option<u64> {
        if self.is_little_endian { fields.le(bytes) } else { fields.be(bytes) }
    }

    /// Returns the entries of a directory, and the field with the offset of the next one.
    fn entries(&self, parser: &mut Parser<'_>, at: u64) -> Option<(Vec<Entry>, Fields)> {
        let count = self.int(&mut parser.read(at, 2)?, 2)?;
        let mut fields = parser.read(at + 2, count * ENTRY_BYTES + 4)?;
        Some(((0..count).map(|_| self.entry(&mut fields)).collect::<Option<_>>()?, fields))
    }

    fn entry(&self, fields: &mut Fields) -> Option<Entry> {
        let (encoded, tag) = (*fields.0.first_chunk()?, self.int(fields, 2)?);
        let unit = match self.int(fields, 2)? {
            3 | 8 => 2,
            4 | 9 | 11 | 13 => 4,
            5 | 10 | 12 => 8,
            _ => 1,
        };
        let bytes = unit * self.int(fields, 4)?;
        let width = if bytes > 4 { 4 } else { unit.min(4) as usize };
        let value = self.int(fields, width)?;
        fields.skip(4 - width)?;
        Some(Entry { tag, bytes, value, offset: self.base + value, encoded })
    }

    fn directory(&mut self, parser: &mut Parser<'_>, at: u64) -> Option<()> {
        let (entries, next) = self.entries(parser, at)?;
        self.pending.extend(self.int(&mut next.clone(), 4));
        let value = |tag| entries.iter().find(|it| it.tag == tag).map_or(0, |it| it.value);
        self.is_dng |= value(DNG_VERSION) > 0;
        let orientation = *self.orientation.get_or_insert(value(ORIENTATION));
        parser.add_size(value(WIDTH), value(HEIGHT), (5..=8).contains(&orientation));
        let mut kept = Vec::new();
        for entry in &entries {
            self.follow(parser, entry);
            if REMOVED.contains(&entry.tag)
                || (self.is_dng && REMOVED_FROM_DNG.contains(&entry.tag))
            {
                erase_values(parser, entry);
            } else {
                kept.push(entry.encoded);
            }
        }
        if kept.len() == entries.len() {
            return Some(());
        }
        let count = kept.len() as u16;
        let count = if self.is_little_endian { count.to_le_bytes() } else { count.to_be_bytes() };
        let directory = [&count, kept.as_flattened(), &next.0].concat();
        parser.overwrite(at, entries.len() as u64 * ENTRY_BYTES + 6, &directory, 0)
    }

    /// Handles the structure to which an entry points.
    fn follow(&mut self, parser: &mut Parser<'_>, entry: &Entry) -> Option<()> {
        match entry.tag {
            SUB_DIRECTORIES if entry.bytes > 4 => {
                let mut offsets = parser.read(entry.offset, entry.bytes)?;
                while let Some(offset) = self.int(&mut offsets, 4) {
                    self.pending.push(offset);
                }
            }
            SUB_DIRECTORIES | EXIF => self.pending.push(entry.value),
            STRIP_OFFSETS | JPEG_OFFSET if entry.bytes <= 4 => strip_jpeg(parser, entry.offset)?,
            tag if PANASONIC_PREVIEWS.contains(&tag) => strip_jpeg(parser, entry.offset)?,
            GPS if entry.value > 0 => {
                let (entries, _) = self.entries(parser, entry.offset)?;
                entries.iter().for_each(|entry| erase_values(parser, entry));
                parser.zero(entry.offset, entries.len() as u64 * ENTRY_BYTES + 2)?;
            }
            _ => {}
        }
        parser.require(self.pending.len() <= DIRECTORIES_MAX)
    }
}

fn erase_values(parser: &mut Parser<'_>, entry: &Entry) {
    if entry.bytes > 4 {
        parser.zero(entry.offset, entry.bytes);
    }
}

/// Zeroes the EXIF, XMP, IPTC and comment segments of an embedded JPEG.
pub(super) fn strip_jpeg(parser: &mut Parser<'_>, start: u64) -> Option<()> {
    parser.read(start, 2)?.be(2).filter(|marker| *marker == 0xffd8)?;
    strip_segments(parser, start + 2)
}

/// Continues [`strip_jpeg`] from the segment at `at`.
pub(super) fn strip_segments(parser: &mut Parser<'_>, mut at: u64) -> Option<()> {
    loop {
        let mut header = parser.read(at, 8)?;
        let (marker, length) = (header.be(2)?, header.be(2)?);
        match (marker, &header.code()?) {
            (0xffe1 | 0xffed, b"Exif" | b"http" | b"Phot") | (0xfffe, _) => {
                parser.zero(at + 4, length.checked_sub(2)?)?
            }
            (0xffc0..=0xffcf | 0xffdb..=0xfffd, _) => {}
            _ => return Some(()),
        }
        at += 2 + length;
    }
}
