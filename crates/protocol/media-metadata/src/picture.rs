//! Copies an image without its metadata. The pixels are not re-encoded.
//!
//! Each function keeps only an allowlist of block types and drops all data after the end of the
//! image, where phones append further images with their own EXIF data. The functions return `None`
//! if the container is damaged or truncated, and leave the unparsed data in `rest`.

const JPEG: &str = "image/jpeg";
const PNG: &str = "image/png";
const WEBP: &str = "image/webp";
const GIF: &str = "image/gif";
pub(crate) const TYPES: [&str; 4] = [JPEG, PNG, WEBP, GIF];

/// The offset in a PNG file after the signature and the header chunk.
const PNG_HEADER_END: usize = 33;
/// The offset of the flags in a WebP file that has metadata or animation, and three of those flags.
const WEBP_FLAGS: usize = 20;
const WEBP_ANIMATION: u8 = 0x02;
const WEBP_XMP: u8 = 0x04;
const WEBP_EXIF: u8 = 0x08;

/// Returns the stripped file, and whether its container is intact. A damaged file loses the metadata
/// that precedes the damage, because viewers still read that.
pub fn strip(content_type: &str, mut file: &[u8]) -> (Vec<u8>, bool) {
    let mut out = Vec::with_capacity(file.len());
    let parsed = match content_type {
        JPEG => jpeg(&mut file, &mut out),
        PNG => png(&mut file, &mut out),
        WEBP => webp(&mut file, &mut out),
        GIF => gif(&mut file, &mut out),
        _ => None,
    };
    if parsed.is_none() {
        out.extend_from_slice(file);
    }
    (out, parsed.is_some())
}

/// Returns the EXIF orientation of a picture that is not stored upright.
pub(crate) fn orientation(content_type: &str, file: &[u8]) -> Option<u8> {
    const TAG: usize = 0x112;
    const ENTRY_BYTES: usize = 12;
    let exif = match content_type {
        JPEG => jpeg_exif(file)?,
        // The new chunk is inserted after a header of the standard size.
        PNG if file.get(8..16)? == b"\0\0\0\x0dIHDR" => {
            &png_chunks(file).find(|chunk| &chunk[4..8] == b"eXIf")?[8..]
        }
        WEBP if file.get(12..16)? == b"VP8X" => webp_exif(file)?,
        _ => return None,
    };
    let tiff = exif.strip_prefix(b"Exif\0\0").unwrap_or(exif);
    let number = |bytes: &[u8]| {
        let push = |number: usize, byte: &u8| number << 8 | usize::from(*byte);
        if tiff.starts_with(b"MM") {
            bytes.iter().fold(0, push)
        } else {
            bytes.iter().rfold(0, push)
        }
    };
    let (count, entries) = tiff.get(number(tiff.get(4..8)?)..)?.split_at_checked(2)?;
    let mut entries = entries.chunks_exact(ENTRY_BYTES).take(number(count));
    let entry = entries.find(|entry| number(&entry[..2]) == TAG)?;
    u8::try_from(number(&entry[8..10])).ok().filter(|it| (2..=8).contains(it))
}

fn jpeg_exif(file: &[u8]) -> Option<&[u8]> {
    let mut rest = file.get(2..)?;
    while let [0xff, marker, high, low, ..] = *rest {
        let data = rest.split_off(..2 + usize::from(u16::from_be_bytes([high, low])))?.get(4..)?;
        if marker == 0xe1 && data.starts_with(b"Exif\0\0") {
            return Some(data);
        }
    }
    None
}

fn webp_exif(file: &[u8]) -> Option<&[u8]> {
    let mut rest = file.get(12..riff_size(file)?)?;
    let mut chunks = std::iter::from_fn(|| rest.split_off(..riff_size(rest)?));
    chunks.find(|chunk| chunk.starts_with(b"EXIF"))?.get(8..)
}

fn riff_size(chunk: &[u8]) -> Option<usize> {
    let length = u32::from_le_bytes(*chunk.get(4..)?.first_chunk()?) as usize;
    length.checked_add(8 + length % 2)
}

/// Adds EXIF data that contains only an orientation to an intact file that has lost its own.
pub fn add_orientation(content_type: &str, file: &mut Vec<u8>, orientation: u8) {
    let directory = b"II*\0\x08\0\0\0\x01\0\x12\x01\x03\0\x01\0\0\0";
    let exif = [&directory[..], &[orientation], &[0; 7]].concat();
    match content_type {
        JPEG => {
            // A JFIF segment must stay first.
            let at = match file[2..] {
                [0xff, 0xe0, high, low, ..] => 4 + usize::from(u16::from_be_bytes([high, low])),
                _ => 2,
            };
            file.splice(at..at, [&b"\xff\xe1\0\x22Exif\0\0"[..], &exif[..]].concat());
        }
        PNG => {
            let chunk = [&b"\0\0\0\x1aeXIf"[..], &exif[..]].concat();
            add_png_chunks(file, &[&chunk[..], &crc32fast::hash(&chunk[4..]).to_be_bytes()[..]]);
        }
        WEBP => {
            file.extend([&b"EXIF\x1a\0\0\0"[..], &exif[..]].concat());
            file[WEBP_FLAGS] |= WEBP_EXIF;
            let length = file.len() as u32 - 8;
            file[4..8].copy_from_slice(&length.to_le_bytes());
        }
        _ => {}
    }
}

/// Returns whether a file with EXIF data has several frames.
pub fn is_animated(content_type: &str, file: &[u8]) -> bool {
    match content_type {
        PNG => png_chunks(file).any(|chunk| &chunk[4..8] == b"acTL"),
        WEBP => file.get(WEBP_FLAGS).is_some_and(|flags| flags & WEBP_ANIMATION != 0),
        _ => false,
    }
}

/// Returns the chunks with which a PNG describes its colours without an ICC profile.
pub fn png_colour_chunks(png: &[u8]) -> Vec<&[u8]> {
    let is_colour = |chunk: &&[u8]| {
        matches!(&chunk[4..8], b"cICP" | b"sRGB" | b"gAMA" | b"cHRM") && chunk.len() <= 44
    };
    png_chunks(png).filter(is_colour).take(4).collect()
}

pub fn add_png_chunks(png: &mut Vec<u8>, chunks: &[&[u8]]) {
    png.splice(PNG_HEADER_END..PNG_HEADER_END, chunks.concat());
}

fn png_chunks(png: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = png.get(PNG_HEADER_END..).unwrap_or_default();
    std::iter::from_fn(move || png_chunk(&mut rest))
}

fn png_chunk<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = u32::from_be_bytes(*rest.first_chunk()?) as usize;
    rest.split_off(..length.checked_add(12)?)
}

/// Strips a JPEG (ITU T.81, annex B).
fn jpeg(rest: &mut &[u8], out: &mut Vec<u8>) -> Option<()> {
    const END: u8 = 0xd9;
    const START_OF_SCAN: u8 = 0xda;
    // Excludes stuffed zeros, restart markers and fill bytes.
    let is_marker = |pair: &[u8]| pair[0] == 0xff && !matches!(pair[1], 0 | 0xd0..=0xd7 | 0xff);
    out.extend_from_slice(rest.split_off(..2)?);
    let mut in_scan = false;
    loop {
        let between = rest.split_off(..rest.windows(2).position(is_marker)?)?;
        if in_scan {
            out.extend_from_slice(between);
        }
        let marker = rest[1];
        if marker == END {
            out.extend([0xff, END]);
            return Some(());
        }
        let length = u16::from_be_bytes(*rest.get(2..)?.first_chunk()?);
        let segment = rest.split_off(..2 + usize::from(length))?;
        let is_needed = match (marker, segment.get(4..)?) {
            (0xe0, data) => data.starts_with(b"JFIF\0"),
            (0xe2, data) => data.starts_with(b"ICC_PROFILE\0"),
            (0xee, data) => data.starts_with(b"Adobe"),
            // Drop the other application segments and comments.
            _ => marker < 0xe0,
        };
        if is_needed {
            out.extend_from_slice(segment);
        }
        in_scan = marker == START_OF_SCAN;
    }
}

/// Strips a PNG, keeping the chunks for pixels, colour and animation.
fn png(rest: &mut &[u8], out: &mut Vec<u8>) -> Option<()> {
    const ALLOWED: [&[u8]; 15] = [
        b"IHDR", b"PLTE", b"IDAT", b"IEND", b"tRNS", b"gAMA", b"cHRM", b"sRGB", b"iCCP", b"cICP",
        b"sBIT", b"pHYs", b"acTL", b"fcTL", b"fdAT",
    ];
    out.extend_from_slice(rest.split_off(..8)?);
    loop {
        let chunk = png_chunk(rest)?;
        if ALLOWED.contains(&&chunk[4..8]) {
            out.extend_from_slice(chunk);
        }
        if &chunk[4..8] == b"IEND" {
            return Some(());
        }
    }
}

/// Strips a WebP file (RFC 9649, section 2).
fn webp(rest: &mut &[u8], out: &mut Vec<u8>) -> Option<()> {
    const ALLOWED: [&[u8]; 7] = [b"VP8X", b"VP8 ", b"VP8L", b"ALPH", b"ICCP", b"ANIM", b"ANMF"];
    let whole = rest.get(..riff_size(rest)?);
    *rest = whole.unwrap_or(rest);
    out.extend_from_slice(rest.split_off(..12)?);
    while !rest.is_empty() {
        let (offset, chunk) = (out.len(), rest.split_off(..riff_size(rest)?)?);
        if ALLOWED.contains(&&chunk[..4]) {
            out.extend_from_slice(chunk);
        }
        if chunk.starts_with(b"VP8X") {
            *out.get_mut(offset + 8)? &= !(WEBP_EXIF | WEBP_XMP);
        }
    }
    let length = u32::try_from(out.len() - 8).ok()?;
    out[4..8].copy_from_slice(&length.to_le_bytes());
    whole.map(drop)
}

/// Strips a GIF (GIF89a, sections 17 to 27), whose extensions can contain XMP and comments.
fn gif(rest: &mut &[u8], out: &mut Vec<u8>) -> Option<()> {
    const ALLOWED: [&[u8]; 5] =
        [b",", b"!\xf9", b"!\xff\x0bNETSCAPE2.0", b"!\xff\x0bANIMEXTS1.0", b"!\xff\x0bICCRGBG1012"];
    let palette_bytes = |flags: &u8| if flags & 0x80 == 0 { 0 } else { 6_usize << (flags & 7) };
    out.extend_from_slice(rest.split_off(..13 + palette_bytes(rest.get(10)?))?);
    loop {
        let mut end = match rest.first() {
            Some(b',') => 11 + palette_bytes(rest.get(9)?),
            Some(b'!') => 2,
            // Browsers treat anything else as the trailer.
            _ => {
                out.push(b';');
                return Some(());
            }
        };
        while *rest.get(end)? != 0 {
            end += 1 + usize::from(rest[end]);
        }
        let block = rest.split_off(..=end)?;
        if ALLOWED.iter().any(|start| block.starts_with(start)) {
            out.extend_from_slice(block);
        }
    }
}
