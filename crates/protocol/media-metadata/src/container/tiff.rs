//! TIFF 6.0, BigTIFF, DNG and most raw formats. Most tags are needed to render the picture, so only those that can contain a
//! location are removed.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::parser::{Fields, Parser};

/// TIFF and BigTIFF in both byte orders, the raw formats of Olympus and Panasonic, and JPEG XR.
pub(super) const SIGNATURES: [&[u8]; 9] = [
    b"II*\0",
    b"MM\0*",
    b"II+\0\x08\0",
    b"MM\0+\0\x08",
    b"IIRO\x08",
    b"IIRS\x08",
    b"MMOR\0",
    b"IIU\0",
    b"II\xbc\x01",
];

const PANASONIC_PREVIEWS: [u64; 2] = [46, 295];
const WIDTH: u64 = 256;
const HEIGHT: u64 = 257;
const MAKE: u64 = 271;
const STRIP_OFFSETS: u64 = 273;
const ORIENTATION: u64 = 274;
const SUB_DIRECTORIES: u64 = 330;
const JPEG_OFFSET: u64 = 513;
const EXIF: u64 = 34_665;
const GPS: u64 = 34_853;
const MAKER_NOTE: u64 = 37_500;
const DNG_VERSION: u64 = 50_706;
/// XMP, IPTC, Photoshop resources and GPS.
const REMOVED: [u64; 4] = [700, 33_723, 34_377, GPS];
/// Maker notes, private data and the embedded original. Other raw formats need them for rendering.
const REMOVED_FROM_DNG: [u64; 3] = [MAKER_NOTE, 50_740, 50_828];
/// The tags of maker notes that name a place, according to <https://exiftool.org/TagNames/>.
const NIKON_PLACES: [u64; 1] = [0x39];
const PANASONIC_PLACES: [u64; 6] = [0x67, 0x69, 0x6b, 0x6d, 0x6f, 0x80];
const SAMSUNG_PLACES: [u64; 2] = [0x30, 0x31];
const DIRECTORIES_MAX: usize = 65_536;

struct Entry {
    tag: u64,
    kind: u64,
    /// The size of one value, and of all values.
    unit: u64,
    bytes: u64,
    is_inline: bool,
    /// The first value if all values fit in the entry, and otherwise their offset.
    value: u64,
    /// The value as an offset in the file.
    offset: u64,
    encoded: Bytes,
}

#[derive(Default)]
struct Tiff {
    /// The position of the header, from which offsets count.
    base: u64,
    is_little_endian: bool,
    is_big: bool,
    is_dng: bool,
    is_samsung: bool,
    /// The orientation in the first directory, which applies to the others too.
    orientation: Option<u64>,
    /// The offsets of the directories that have not been read yet.
    pending: Vec<u64>,
}

pub(super) fn parse(parser: &mut Parser<'_>, base: u64) -> Option<()> {
    let (mut tiff, first) = Tiff::open(parser, base)?;
    tiff.pending.push(first);
    let mut seen = BTreeSet::from([0]);
    while let Some(at) = tiff.pending.pop() {
        parser.require(seen.len() <= DIRECTORIES_MAX)?;
        if seen.insert(at) {
            tiff.directory(parser, base.saturating_add(at));
        }
    }
    Some(())
}

/// Handles a block that was found by its signature, if it starts with a plausible directory.
pub(super) fn parse_embedded(parser: &mut Parser<'_>, base: u64) -> Option<()> {
    let (tiff, first) = Tiff::open(parser, base)?;
    let (entries, _) = tiff.entries(parser, base.saturating_add(first))?;
    let valid = entries.iter().filter(|entry| (1..=13).contains(&entry.kind)).count();
    if valid > entries.len() / 2 {
        // The block may describe a preview.
        let size = parser.plan.size;
        parse(parser, base);
        parser.plan.size = size;
    }
    Some(())
}

impl Tiff {
    /// Reads the header, and also returns the offset of the first directory.
    fn open(parser: &mut Parser<'_>, base: u64) -> Option<(Self, u64)> {
        let mut header = parser.read(base, 16)?;
        let signature = SIGNATURES.into_iter().find(|it| header.0.starts_with(it))?;
        let is_little_endian = signature[0] == b'I';
        let is_big = signature.contains(&b'+');
        let tiff = Self { base, is_little_endian, is_big, ..Self::default() };
        let first = tiff.int(header.skip(tiff.offset_bytes())?, tiff.offset_bytes())?;
        Some((tiff, first))
    }

    fn offset_bytes(&self) -> usize {
        if self.is_big { 8 } else { 4 }
    }

    fn count_bytes(&self) -> usize {
        if self.is_big { 8 } else { 2 }
    }

    fn entry_bytes(&self) -> usize {
        4 + 2 * self.offset_bytes()
    }

    /// Returns the size of a directory without the offset of the next one.
    fn directory_bytes(&self, entries: usize) -> u64 {
        (self.count_bytes() + entries * self.entry_bytes()) as u64
    }

    fn int(&self, fields: &mut Fields, bytes: usize) -> Option<u64> {
        if self.is_little_endian { fields.le(bytes) } else { fields.be(bytes) }
    }

    /// Returns the entries of a directory, and the field with the offset of the next one.
    fn entries(&self, parser: &mut Parser<'_>, at: u64) -> Option<(Vec<Entry>, Fields)> {
        let count = self.int(&mut parser.read(at, 8)?, self.count_bytes())?;
        let count = usize::from(u16::try_from(count).ok()?);
        let mut fields =
            parser.read(at, self.directory_bytes(count) + self.offset_bytes() as u64)?;
        fields.skip(self.count_bytes())?;
        Some(((0..count).map(|_| self.entry(&mut fields)).collect::<Option<_>>()?, fields))
    }

    fn entry(&self, fields: &mut Fields) -> Option<Entry> {
        let encoded = fields.0.slice(..self.entry_bytes().min(fields.0.len()));
        let tag = self.int(fields, 2)?;
        let kind = self.int(fields, 2)?;
        let unit: u64 = match kind {
            3 | 8 => 2,
            4 | 9 | 11 | 13 => 4,
            5 | 10 | 12 | 16..=18 => 8,
            _ => 1,
        };
        let field_bytes = self.offset_bytes();
        let bytes = unit.saturating_mul(self.int(fields, field_bytes)?);
        let is_inline = bytes <= field_bytes as u64;
        let width = if is_inline { field_bytes.min(unit as usize) } else { field_bytes };
        let value = self.int(fields, width)?;
        fields.skip(field_bytes - width)?;
        let offset = self.base.saturating_add(value);
        Some(Entry { tag, kind, unit, bytes, is_inline, value, offset, encoded })
    }

    fn directory(&mut self, parser: &mut Parser<'_>, at: u64) -> Option<()> {
        let (entries, next) = self.entries(parser, at)?;
        self.pending.extend(self.int(&mut next.clone(), self.offset_bytes()));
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
                kept.push(&entry.encoded[..]);
            }
        }
        if kept.len() == entries.len() {
            return Some(());
        }
        let mut count = (kept.len() as u64).to_le_bytes()[..self.count_bytes()].to_vec();
        if !self.is_little_endian {
            count.reverse();
        }
        let directory = [count, kept.concat(), next.0.to_vec()].concat();
        let bytes = self.directory_bytes(entries.len()) + self.offset_bytes() as u64;
        parser.overwrite(at, bytes, &directory, 0)
    }

    /// Handles the structure to which an entry points.
    fn follow(&mut self, parser: &mut Parser<'_>, entry: &Entry) -> Option<()> {
        match entry.tag {
            SUB_DIRECTORIES if entry.bytes > entry.unit.max(4) => {
                let mut offsets = if entry.is_inline {
                    Fields(entry.encoded.slice(4 + self.offset_bytes()..))
                } else {
                    parser.read(entry.offset, entry.bytes)?
                };
                while let Some(offset) = self.int(&mut offsets, entry.unit.max(4) as usize) {
                    self.pending.push(offset);
                }
            }
            SUB_DIRECTORIES | EXIF => self.pending.push(entry.value),
            STRIP_OFFSETS | JPEG_OFFSET if entry.is_inline => strip_jpeg(parser, entry.offset)?,
            tag if PANASONIC_PREVIEWS.contains(&tag) => strip_jpeg(parser, entry.offset)?,
            MAKE if !entry.is_inline => {
                self.is_samsung = parser.read(entry.offset, 7)?.0.eq_ignore_ascii_case(b"samsung")
            }
            MAKER_NOTE if !self.is_dng && !entry.is_inline => self.maker_note(parser, entry)?,
            GPS if entry.value > 0 => {
                let (entries, _) = self.entries(parser, entry.offset)?;
                entries.iter().for_each(|entry| erase_values(parser, entry));
                parser.zero(entry.offset, self.directory_bytes(entries.len()))?;
            }
            _ => {}
        }
        parser.require(self.pending.len() <= DIRECTORIES_MAX)
    }

    /// Zeroes the names of places, and keeps the rest of the note for rendering.
    fn maker_note(&self, parser: &mut Parser<'_>, note: &Entry) -> Option<()> {
        let header = parser.read(note.offset, 12)?.0;
        let (entries, places) = if header.starts_with(b"Nikon\0\x02") {
            let (tiff, first) = Self::open(parser, note.offset + 10)?;
            (tiff.entries(parser, tiff.base.saturating_add(first))?.0, &NIKON_PLACES[..])
        } else if header.starts_with(b"Panasonic\0") {
            (self.entries(parser, note.offset + 12)?.0, &PANASONIC_PLACES[..])
        } else if self.is_samsung {
            (self.entries(parser, note.offset)?.0, &SAMSUNG_PLACES[..])
        } else {
            return Some(());
        };
        for place in entries.iter().filter(|it| places.contains(&it.tag) && !it.is_inline) {
            let start = place.offset.checked_sub(note.offset);
            let is_inside = start.is_some_and(|it| it.saturating_add(place.bytes) <= note.bytes);
            // Editors move notes without updating their offsets, and Samsung's base varies by model.
            if !is_inside || self.is_samsung {
                return parser.reject_location();
            }
            erase_values(parser, place);
        }
        Some(())
    }
}

fn erase_values(parser: &mut Parser<'_>, entry: &Entry) {
    if !entry.is_inline {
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
