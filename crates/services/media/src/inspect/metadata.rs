//! Copies an image without its metadata. The pixels are not re-encoded.
//!
//! Each function keeps only an allowlist of block types and drops all data after the end of the
//! image, where phones append further images with their own EXIF data. The functions return `None`
//! if the container is damaged or truncated.

use image::ImageFormat;

pub(super) fn strip(format: ImageFormat, file: &[u8]) -> Option<Vec<u8>> {
    match format {
        ImageFormat::Jpeg => jpeg(file),
        ImageFormat::Png => png(file),
        ImageFormat::WebP => webp(file),
        // A GIF has no EXIF.
        _ => Some(file.to_vec()),
    }
}

/// Strips a JPEG (ITU T.81, annex B).
fn jpeg(mut rest: &[u8]) -> Option<Vec<u8>> {
    const END: u8 = 0xd9;
    const START_OF_SCAN: u8 = 0xda;
    // Excludes stuffed zeros, restart markers and fill bytes.
    let is_marker = |pair: &[u8]| pair[0] == 0xff && !matches!(pair[1], 0 | 0xd0..=0xd7 | 0xff);
    let mut out = rest.split_off(..2)?.to_vec();
    let mut in_scan = false;
    loop {
        let between = rest.split_off(..rest.windows(2).position(is_marker)?)?;
        if in_scan {
            out.extend_from_slice(between);
        }
        let marker = rest[1];
        if marker == END {
            out.extend([0xff, END]);
            return Some(out);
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
fn png(mut rest: &[u8]) -> Option<Vec<u8>> {
    const ALLOWED: [&[u8]; 15] = [
        b"IHDR", b"PLTE", b"IDAT", b"IEND", b"tRNS", b"gAMA", b"cHRM", b"sRGB", b"iCCP", b"cICP",
        b"sBIT", b"pHYs", b"acTL", b"fcTL", b"fdAT",
    ];
    let mut out = rest.split_off(..8)?.to_vec();
    loop {
        let length = u32::from_be_bytes(*rest.first_chunk()?) as usize;
        let chunk = rest.split_off(..length.checked_add(12)?)?;
        if ALLOWED.contains(&&chunk[4..8]) {
            out.extend_from_slice(chunk);
        }
        if &chunk[4..8] == b"IEND" {
            return Some(out);
        }
    }
}

/// Strips a WebP file (RFC 9649, section 2).
fn webp(file: &[u8]) -> Option<Vec<u8>> {
    const ALLOWED: [&[u8]; 7] = [b"VP8X", b"VP8 ", b"VP8L", b"ALPH", b"ICCP", b"ANIM", b"ANMF"];
    const EXIF_AND_XMP_FLAGS: u8 = 0b1100;
    let size = |chunk: &[u8]| {
        let length = u32::from_le_bytes(*chunk.get(4..)?.first_chunk()?) as usize;
        length.checked_add(8 + length % 2)
    };
    let mut rest = file.get(..size(file)?)?;
    let mut out = rest.split_off(..12)?.to_vec();
    while !rest.is_empty() {
        let (offset, chunk) = (out.len(), rest.split_off(..size(rest)?)?);
        if ALLOWED.contains(&&chunk[..4]) {
            out.extend_from_slice(chunk);
        }
        if chunk.starts_with(b"VP8X") {
            *out.get_mut(offset + 8)? &= !EXIF_AND_XMP_FLAGS;
        }
    }
    let length = u32::try_from(out.len() - 8).ok()?;
    out[4..8].copy_from_slice(&length.to_le_bytes());
    Some(out)
}
