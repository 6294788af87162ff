//! WAV, AVI, AIFF and CAF, which are sequences of named chunks. Those that playback does not need
//! become padding.

use super::parser::Parser;
use super::tiff::strip_jpeg;

const RIFF_LISTS: [&[u8; 4]; 7] = [b"AVIX", b"hdrl", b"strl", b"odml", b"movi", b"rec ", b"wavl"];
const RIFF_KEPT: [&[u8; 4]; 14] = [
    b"fact", b"cue ", b"smpl", b"inst", b"acid", b"slnt", b"avih", b"strh", b"strf", b"vprp",
    b"dmlh", b"indx", b"idx1", b"plst",
];
const AIFF_KEPT: [&[u8; 4]; 6] = [b"FVER", b"COMM", b"CHAN", b"INST", b"MARK", b"wave"];
const CAF_KEPT: [&[u8; 4]; 5] = [b"data", b"desc", b"pakt", b"kuki", b"chan"];

pub(super) fn riff(parser: &mut Parser<'_>) -> Option<()> {
    let mut at = 12;
    let mut bytes_per_second = 0;
    loop {
        let mut chunk = parser.read(at, 20)?;
        let (kind, size) = (chunk.code().filter(is_name)?, chunk.le(4)?);
        match &kind {
            b"RIFF" | b"LIST" if RIFF_LISTS.contains(&&chunk.clone().code()?) => {
                at += 12;
                continue;
            }
            b"fmt " => bytes_per_second = chunk.skip(8)?.le(4)?,
            // An interrupted recorder has not written the size, so the rest is sound.
            b"data" if size == 0 => return None,
            b"data" => parser.add_duration(size.min(parser.end - at - 8), bytes_per_second),
            // Each frame of Motion JPEG can have EXIF data.
            [b'0'..=b'9', _, b'd', b'b' | b'c'] => strip_jpeg(parser, at + 8).unwrap_or(()),
            // Subtitles and other data, to which the index refers by name.
            [b'0'..=b'9', _, b't', b'x'] | [b'0'..=b'9', _, b's', b'b' | b't'] => {
                parser.zero(at + 8, size)?
            }
            [b'0'..=b'9', ..] | [b'i', b'x', ..] => {}
            kind if RIFF_KEPT.contains(&kind) => {}
            // This may be sound after a chunk whose size is wrong.
            kind if kind != b"LIST" && at + 8 + size > parser.end => return None,
            _ => erase(parser, at, b"JUNK", 8, size)?,
        }
        at += 8 + size + size % 2;
    }
}

pub(super) fn aiff(parser: &mut Parser<'_>) -> Option<()> {
    let mut at = 12;
    loop {
        let mut chunk = parser.read(at, 8)?;
        let (kind, size) = (chunk.code().filter(is_name)?, chunk.be(4)?);
        match &kind {
            b"SSND" if size <= 8 => return None,
            kind if kind == b"SSND" || AIFF_KEPT.contains(&kind) => {}
            _ => erase(parser, at, b"FLLR", 8, size)?,
        }
        at += 8 + size + size % 2;
    }
}

pub(super) fn caf(parser: &mut Parser<'_>) -> Option<()> {
    parser.plan.content_type = Some("audio/x-caf");
    let mut at = 8;
    loop {
        let mut chunk = parser.read(at, 12)?;
        let (kind, size) = (chunk.code().filter(is_name)?, chunk.be(8)?);
        if !CAF_KEPT.contains(&&kind) {
            erase(parser, at, b"free", 12, size)?;
        }
        at = size.checked_add(at + 12)?;
    }
}

fn is_name(code: &[u8; 4]) -> bool {
    code.iter().all(|byte| (b' '..=b'~').contains(byte))
}

fn erase(
    parser: &mut Parser<'_>,
    at: u64,
    padding: &[u8],
    header_bytes: u64,
    size: u64,
) -> Option<()> {
    parser.overwrite(at, 4, padding, 0)?;
    parser.zero(at + header_bytes, size)
}
