//! Searches a whole picture or video for the signatures of metadata, whatever its container.
//!
//! This covers the formats that have no parser, and what a parser skips, such as video frames.
//! A block is overwritten only if its structure confirms the signature and gives its extent. Any
//! other record of a position causes the file to be rejected, because a guess could corrupt it.

use memchr::memmem;

use super::parser::{Parser, READ_BYTES_MAX};
use super::tiff;

pub(super) const WINDOW_BYTES: u64 = 2 << 20;
/// Windows overlap by at least the length of a signature.
const OVERLAP_BYTES: u64 = 32;
/// The end of the UUID of AVCHD's camera data in an H.264 stream, and its name.
const AVCHD: &[u8] = b"\x20\x0c\x9a\x66MDPM";
/// The maximum length of that data, including its escape bytes.
pub(super) const AVCHD_BYTES: u64 = 2_048;
const AVCHD_LATITUDE: u8 = 0xb2;
const XMP_END: &[u8] = b"</rdf:RDF>";
/// The datasets of IPTC record 2 that name a place.
const IPTC_PLACES: [u64; 7] = [26, 27, 90, 92, 95, 100, 101];

/// The kind of metadata that follows a signature. A number is the distance from the signature to the block.
#[derive(Clone, Copy)]
enum Block {
    Exif(u64),
    Iptc(u64),
    Xmp,
    PngChunk,
    Avchd,
    /// Possibly part of a tag name, with this many bytes for each character.
    Name(usize),
    /// A position in a structure that cannot be edited.
    Position,
}

/// A signature that needs no confirmation has at least seven bytes. Fewer than one in ten million
/// compressed files of 1 GiB contain one by chance.
const SIGNATURES: [(&[u8], Block); 20] = [
    (b"II*\0\x08\0\0\0", Block::Exif(0)),
    (b"MM\0*\0\0\0\x08", Block::Exif(0)),
    (b"Exif\0\0", Block::Exif(6)),
    // IPTC starts with its version, a Photoshop resource header, or the UUID of a JPEG 2000 box.
    (b"\x1c\x02\0\0\x02\0", Block::Iptc(0)),
    (b"8BIM\x04\x04\0\0", Block::Iptc(12)),
    (b"\x33\xc7\xa4\xd2\xb8\x1d\x47\x23", Block::Iptc(16)),
    (b"\x09\xa1\x4e\x97\xc0\xb4\x42\xe0", Block::Iptc(16)),
    (b"<rdf:RDF", Block::Xmp),
    (b"iTXtXML:", Block::PngChunk),
    (b"zTXtRaw ", Block::PngChunk),
    (b"eXIfII*\0", Block::PngChunk),
    (b"eXIfMM\0*", Block::PngChunk),
    (AVCHD, Block::Avchd),
    // NMEA 0183 sentences, the records of two dashcam chipsets, and MISB ST 0601 drone telemetry.
    (b"$GPRMC,", Block::Position),
    (b"$GNRMC,", Block::Position),
    (b"$GPGGA,", Block::Position),
    (b"$GNGGA,", Block::Position),
    (b"freeGPS ", Block::Position),
    (b"LIGOGPSINFO", Block::Position),
    (b"\x06\x0e\x2b\x34\x02\x0b\x01\x01\x0e\x01\x03\x01\x01", Block::Position),
];

/// Parts of the names of FLV and ASF tags, and the GUID of an ASF data stream.
const PACKETIZED_SIGNATURES: [(&[u8], Block); 9] = [
    (b"ocation", Block::Name(1)),
    (b"LOCATION", Block::Name(1)),
    (b"atitude", Block::Name(1)),
    (b"GPSCoord", Block::Name(1)),
    (b"o\0c\0a\0t\0i\0o\0n\0", Block::Name(2)),
    (b"L\0O\0C\0A\0T\0I\0O\0N\0", Block::Name(2)),
    (b"a\0t\0i\0t\0u\0d\0e\0", Block::Name(2)),
    (b"G\0P\0S\0", Block::Name(2)),
    (b"\xe2\x65\xfb\x3a\xef\x47\xf2\x40", Block::Position),
];
/// The name of a location tag is one of these prefixes followed by one of these nouns.
const NAME_PREFIXES: [&str; 6] = ["", "gps", "geo", "sub", "camera", "recording"];
const NAME_NOUNS: [&str; 7] =
    ["", "location", "locationname", "latitude", "coords", "coordinates", "position"];
/// The longest such name in UTF-16 fits in this many bytes.
const NAME_BYTES: u64 = 64;

/// In a file that `is_packetized`, a packet header can interrupt any block.
pub(super) fn search(parser: &mut Parser<'_>, is_packetized: bool) -> Option<()> {
    let erased = parser.edits();
    let mut signatures = SIGNATURES.to_vec();
    if is_packetized {
        signatures.extend(PACKETIZED_SIGNATURES);
    }
    // A TIFF file's own header is not an embedded block.
    let mut next = 1;
    for start in (0..parser.end).step_by(WINDOW_BYTES as usize) {
        let window = parser.read(start, WINDOW_BYTES + OVERLAP_BYTES)?.0;
        for (offset, block) in find_all(&window, &signatures) {
            let at = start + offset;
            if at >= next && offset < WINDOW_BYTES && !erased.contains(at) {
                next = remove(parser, at, block, is_packetized)?;
            }
        }
    }
    Some(())
}

fn find_all(window: &[u8], signatures: &[(&[u8], Block)]) -> Vec<(u64, Block)> {
    let mut found = Vec::new();
    for &(signature, block) in signatures {
        found.extend(memmem::find_iter(window, signature).map(|at| (at as u64, block)));
    }
    found.sort_by_key(|(at, _)| *at);
    found
}

/// Returns the offset at which the search continues, or `None` if the file is rejected.
fn remove(parser: &mut Parser<'_>, at: u64, block: Block, is_packetized: bool) -> Option<u64> {
    let edits = parser.edit_count();
    match block {
        Block::Exif(distance) => tiff::parse_embedded(parser, at + distance),
        Block::Iptc(distance) => iptc(parser, at + distance),
        Block::Xmp => return xmp(parser, at).or_else(|| parser.reject_location()),
        Block::PngChunk => png_chunk(parser, at),
        Block::Avchd if !has_avchd_position(&parser.read(at, AVCHD_BYTES)?.0) => None,
        Block::Name(width) if !is_location_name(parser, at, width)? => None,
        Block::Avchd | Block::Name(_) | Block::Position => return parser.reject_location(),
    };
    if is_packetized && parser.edit_count() > edits {
        return parser.reject_location();
    }
    Some(at + 1)
}

/// Checks the whole run of letters and spaces around `at`. Punctuation ends it, because a name can
/// have a namespace or a language, as in `WM/Location` and `location-eng`.
fn is_location_name(parser: &mut Parser<'_>, at: u64, width: usize) -> Option<bool> {
    let letter = |unit: &[u8]| match unit {
        [byte] | [byte, 0] if byte.is_ascii_alphabetic() || *byte == b' ' => {
            Some(char::from(byte.to_ascii_lowercase()))
        }
        _ => None,
    };
    let start = at.saturating_sub(NAME_BYTES);
    let text = parser.read(start, 2 * NAME_BYTES)?.0;
    let offset = (at - start) as usize;
    let before = text[..offset].rchunks_exact(width).map_while(letter).count();
    let letters = text[offset - before * width..].chunks_exact(width).map_while(letter);
    let name: String = letters.filter(|it| *it != ' ').collect();
    let mut nouns = NAME_PREFIXES.into_iter().filter_map(|prefix| name.strip_prefix(prefix));
    Some(nouns.any(|noun| NAME_NOUNS.contains(&noun)))
}

/// Replaces the properties with spaces and returns their end, unless binary data interrupts them.
fn xmp(parser: &mut Parser<'_>, at: u64) -> Option<u64> {
    let is_text = |byte: &u8| *byte >= b' ' || byte.is_ascii_whitespace();
    let mut bytes = 256;
    while bytes <= READ_BYTES_MAX {
        let text = parser.read(at, bytes)?.0;
        if let Some(end) = memmem::find(&text, XMP_END) {
            text[..end].iter().all(is_text).then_some(())?;
            let length = (end + XMP_END.len()) as u64;
            parser.overwrite(at, length, &[], b' ')?;
            return Some(at + length);
        }
        bytes *= 2;
    }
    None
}

fn iptc(parser: &mut Parser<'_>, mut at: u64) -> Option<()> {
    loop {
        let mut header = parser.read(at, 5)?;
        header.be(1).filter(|marker| *marker == 0x1c)?;
        let record = header.be(1)?;
        let dataset = header.be(1)?;
        let length = header.be(2).filter(|length| *length < 0x8000)?;
        if record == 2 && IPTC_PLACES.contains(&dataset) {
            parser.overwrite(at + 5, length, &[], b' ')?;
        }
        at += 5 + length;
    }
}

/// Replaces a chunk of an embedded PNG with a private one, so that its checksum stays valid.
fn png_chunk(parser: &mut Parser<'_>, at: u64) -> Option<()> {
    let length = 4 + parser.read(at.checked_sub(4)?, 4)?.be(4)?;
    let checksum = parser.read(at + length, 4)?.be(4)?;
    if checksum != u64::from(crc32fast::hash(&parser.read(at, length)?.0)) {
        return parser.reject_location();
    }
    let mut chunk = b"paDd".to_vec();
    chunk.resize(length as usize, 0);
    chunk.extend(crc32fast::hash(&chunk).to_be_bytes());
    parser.overwrite(at, length + 4, &chunk, 0)
}

/// Checks the first camera data in `video`: a count, and five-byte entries in the order of their tags.
pub(super) fn has_avchd_position(video: &[u8]) -> bool {
    let Some(start) = memmem::find(video, AVCHD) else { return false };
    // H.264 inserts a 3 after two zeros (section 7.4.1).
    let triples = video[start + AVCHD.len() - 2..].windows(3);
    let mut data = triples.filter(|triple| **triple != [0, 0, 3]).map(|triple| triple[2]);
    let count = data.next().unwrap_or(0);
    let mut tags = data.step_by(5).take(count.into());
    tags.find(|tag| *tag >= AVCHD_LATITUDE) == Some(AVCHD_LATITUDE)
}
