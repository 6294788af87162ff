//! MP4, QuickTime and 3GP (ISO/IEC 14496-12). A location can be in user data, in metadata keys, in
//! XMP, in a vendor's trailer, or in the samples of a timed metadata or subtitle track.

use std::collections::BTreeMap;

use super::boxes::Atom;
use super::heif;
use super::parser::{Fields, Parser};

/// The top-level boxes that are kept unchanged. Any other is erased, such as the video of a motion
/// photo, or padding that contains an earlier version of the metadata.
const KEPT: [&[u8; 4]; 12] = [
    b"ftyp", b"styp", b"mdat", b"sidx", b"ssix", b"mfra", b"JXL ", b"jxlc", b"jxlp", b"jxll",
    b"jxli", b"jhgm",
];
const METADATA: [&[u8; 4]; 9] =
    [b"udta", b"meta", b"meco", b"uuid", b"free", b"skip", b"XMP_", b"loci", b"gps "];
/// The handlers of pictures, sound and time codes. Drones and dashcams write positions as subtitles.
const PLAYED: [&[u8; 4]; 5] = [b"vide", b"pict", b"auxv", b"soun", b"tmcd"];
const TRACKS_MAX: usize = 1_024;

#[derive(Default)]
struct Track {
    handler: [u8; 4],
    timescale: u64,
    /// The default duration and size of a sample in a fragment.
    defaults: (u64, u64),
    /// The time of the first sample.
    start: Option<u64>,
    /// The time at the end of the latest fragment.
    end: u64,
}

type Tracks = BTreeMap<u64, Track>;

pub(super) fn parse(parser: &mut Parser<'_>) -> Option<()> {
    let (mut tracks, mut at, end) = (Tracks::new(), 0, parser.end);
    let mut has_data = false;
    while let Some(atom) = Atom::read(parser, at, end) {
        // The media data may be in what cannot be parsed.
        if !has_data && atom.kind[1..].iter().any(|byte| !(b' '..=b'~').contains(byte)) {
            break;
        }
        match &atom.kind {
            b"moov" => movie(parser, atom, &mut tracks),
            b"moof" => fragment(parser, atom, &mut tracks),
            b"meta" if heif::is_picture(parser, atom) => heif::parse(parser, atom),
            // A low-overhead HEIF file has the whole image in this box.
            b"mini" => {}
            kind if KEPT.contains(&kind) => has_data |= kind == b"mdat" && atom.body < atom.end,
            // The signature may have matched a file in another format.
            _ if atom.is_truncated && !has_data => break,
            _ => atom.erase(parser),
        }
        at = atom.end;
    }
    if has_data {
        parser.zero(at, end - at);
    }
    let first = Atom::read(parser, 0, end)?;
    let brands = if &first.kind == b"ftyp" {
        parser.read(first.body, (first.end - first.body).min(256))?.0
    } else {
        "qt  ".into()
    };
    parser.plan.content_type = content_type(&brands, &tracks);
    Some(())
}

fn content_type(brands: &[u8], tracks: &Tracks) -> Option<&'static str> {
    let has_brand = |prefix: &[u8]| brands.chunks(4).any(|brand| brand.starts_with(prefix));
    let has_track = |handler: &[u8; 4]| tracks.values().any(|track| track.handler == *handler);
    if has_brand(b"avi") {
        return Some("image/avif");
    }
    if has_brand(b"hei") || has_brand(b"mif") || has_brand(b"msf") {
        return Some("image/heif");
    }
    match brands.get(..2)? {
        b"qt" if has_track(b"vide") => Some("video/quicktime"),
        b"3g" if has_track(b"vide") => Some("video/3gpp"),
        _ if has_track(b"vide") => Some("video/mp4"),
        b"3g" if has_track(b"soun") => Some("audio/3gpp"),
        _ => has_track(b"soun").then_some("audio/mp4"),
    }
}

fn erase_metadata(parser: &mut Parser<'_>, parent: Atom) {
    for child in parent.children(parser) {
        match (&parent.kind, &child.kind) {
            (_, kind) if METADATA.contains(&kind) || kind[0] == 0xa9 => child.erase(parser),
            (b"moov", b"trak") | (b"trak", b"mdia") | (b"mdia", b"minf") | (b"moof", b"traf") => {
                erase_metadata(parser, child)
            }
            _ => {}
        }
    }
}

fn movie(parser: &mut Parser<'_>, moov: Atom, tracks: &mut Tracks) {
    erase_metadata(parser, moov);
    if let Some((timescale, ticks)) = timing(parser, moov, b"mvhd") {
        parser.add_duration(ticks, timescale);
    }
    let mvex = moov.find(parser, b"mvex");
    for trak in moov.all(parser, b"trak") {
        tracks.extend(track(parser, trak, mvex.is_some()));
        parser.require(tracks.len() <= TRACKS_MAX);
    }
    for trex in mvex.map(|mvex| mvex.all(parser, b"trex")).unwrap_or_default() {
        read_defaults(parser, trex, tracks);
    }
}

/// Returns the size of a time field in a box of this version.
fn time_bytes(version: u64) -> usize {
    if version == 1 { 8 } else { 4 }
}

/// Returns the timescale and the duration in a movie or media header. An unknown duration is 0.
fn timing(parser: &mut Parser<'_>, parent: Atom, kind: &[u8; 4]) -> Option<(u64, u64)> {
    let (version, _, mut fields) = parent.find(parser, kind)?.full(parser)?;
    let timescale = fields.skip(2 * time_bytes(version))?.be(4)?;
    let ticks = fields.be(time_bytes(version))?;
    Some((timescale, if ticks as u32 == u32::MAX { 0 } else { ticks }))
}

fn track(parser: &mut Parser<'_>, trak: Atom, is_fragmented: bool) -> Option<(u64, Track)> {
    let mdia = trak.find(parser, b"mdia")?;
    let handler = mdia.find(parser, b"hdlr")?.fields(parser)?.skip(8)?.code()?;
    if !PLAYED.contains(&&handler) {
        erase_samples(parser, mdia);
        // Fragments refer to the track, so it must remain in a fragmented file.
        if !is_fragmented {
            trak.erase(parser);
        }
    }
    let (version, _, mut header) = trak.find(parser, b"tkhd")?.full(parser)?;
    let id = header.skip(2 * time_bytes(version))?.be(4)?;
    if matches!(&handler, b"vide" | b"pict") {
        // These are the first two entries of the transformation matrix.
        let (cosine, sine) = (header.skip(20 + time_bytes(version))?.be(4)?, header.be(4)?);
        let is_sideways = (sine as i32).unsigned_abs() > (cosine as i32).unsigned_abs();
        parser.add_size(header.skip(28)?.be(4)? >> 16, header.be(4)? >> 16, is_sideways);
    }
    let (timescale, ticks) = timing(parser, mdia, b"mdhd").unwrap_or_default();
    Some((id, Track { handler, timescale, start: (ticks > 0).then_some(0), ..Track::default() }))
}

/// Zeroes every chunk of a track.
fn erase_samples(parser: &mut Parser<'_>, mdia: Atom) -> Option<()> {
    let stbl = mdia.find(parser, b"minf")?.find(parser, b"stbl")?;
    let mut table = |kind| Some(stbl.find(parser, kind)?.full(parser)?.2);
    let (mut runs, mut sizes) = (table(b"stsc")?, table(b"stsz")?);
    let (mut offsets, width) =
        table(b"stco").zip(Some(4)).or_else(|| table(b"co64").zip(Some(8)))?;
    let (fixed_size, mut remaining, mut per_chunk) = (sizes.be(4)?, sizes.be(4)?, 0);
    runs.skip(4)?;
    for chunk in 1..=offsets.be(4)? {
        if runs.clone().be(4) == Some(chunk) {
            per_chunk = runs.skip(4)?.be(4)?;
            runs.skip(4)?;
        }
        let count = per_chunk.min(remaining);
        remaining -= count;
        let bytes = match fixed_size {
            0 => (0..count).map_while(|_| sizes.be(4)).sum(),
            size => size * count,
        };
        parser.zero(offsets.be(width)?, bytes)?;
    }
    Some(())
}

fn read_defaults(parser: &mut Parser<'_>, trex: Atom, tracks: &mut Tracks) -> Option<()> {
    let (_, _, mut fields) = trex.full(parser)?;
    let track = tracks.get_mut(&fields.be(4)?)?;
    track.defaults = (fields.skip(4)?.be(4)?, fields.be(4)?);
    Some(())
}

/// Browsers record fragmented files, whose duration is known only from the fragments.
fn fragment(parser: &mut Parser<'_>, moof: Atom, tracks: &mut Tracks) {
    erase_metadata(parser, moof);
    let mut at = moof.start;
    for traf in moof.all(parser, b"traf") {
        at = track_fragment(parser, traf, (moof.start, at), tracks).unwrap_or(at);
    }
}

/// Reads a field that is present only if its flag is set.
fn optional(fields: &mut Fields, flag: u64, bytes: usize) -> Option<u64> {
    if flag == 0 { None } else { fields.be(bytes) }
}

/// Returns the offset after the data of a track fragment (sections 8.8.7 and 8.8.8).
fn track_fragment(
    parser: &mut Parser<'_>,
    traf: Atom,
    (moof_start, previous_end): (u64, u64),
    tracks: &mut Tracks,
) -> Option<u64> {
    let (_, flags, mut header) = traf.find(parser, b"tfhd")?.full(parser)?;
    let track = tracks.get_mut(&header.be(4)?)?;
    let implied = if flags & 0x2_0000 == 0 { previous_end } else { moof_start };
    let base = optional(&mut header, flags & 0x1, 8).unwrap_or(implied);
    let _description = optional(&mut header, flags & 0x2, 4);
    let duration = optional(&mut header, flags & 0x8, 4).unwrap_or(track.defaults.0);
    let size = optional(&mut header, flags & 0x10, 4).unwrap_or(track.defaults.1);
    if let Some((version, _, mut time)) = traf.find(parser, b"tfdt").and_then(|it| it.full(parser))
    {
        track.end = time.be(time_bytes(version))?;
    }
    let (start, mut at) = (*track.start.get_or_insert(track.end), base);
    for trun in traf.all(parser, b"trun") {
        let (_, flags, mut run) = trun.full(parser)?;
        let (count, mut bytes) = (run.be(4)?, 0);
        parser.charge(count * 16)?;
        if let Some(offset) = optional(&mut run, flags & 0x1, 4) {
            at = base.checked_add_signed((offset as i32).into())?;
        }
        let _first_flags = optional(&mut run, flags & 0x4, 4);
        for _ in 0..count {
            track.end =
                track.end.saturating_add(optional(&mut run, flags & 0x100, 4).unwrap_or(duration));
            bytes += optional(&mut run, flags & 0x200, 4).unwrap_or(size);
            run.skip(4 * (flags & 0xc00).count_ones() as usize)?;
        }
        if PLAYED.contains(&&track.handler) {
            parser.add_duration(track.end.saturating_sub(start), track.timescale);
        } else {
            parser.zero(at, bytes)?;
        }
        at = at.checked_add(bytes)?;
    }
    Some(at)
}
