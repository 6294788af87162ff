//! Estimates from an image's headers how much memory its decoder needs. Decoders allocate working
//! buffers that the limits of the `image` crate do not cover.

use image::ImageFormat;

/// Two bytes for each coefficient of up to four components, or two RGBA frames.
const TWO_FRAMES: u64 = 8;
/// An RGBA frame and its palette indexes.
const GIF_FRAME: u64 = 5;
const VP8_START_CODE: [u8; 3] = [0x9d, 0x01, 0x2a];

/// Returns the bytes that decoding needs in addition to the decoded image of `pixels` pixels.
pub(super) fn working_bytes(format: ImageFormat, file: &[u8], pixels: u64) -> u64 {
    match format {
        ImageFormat::Png => 0,
        ImageFormat::Jpeg if is_single_scan(file) == Some(true) => 0,
        ImageFormat::Gif => pixels.saturating_mul(GIF_FRAME),
        ImageFormat::WebP => pixels.max(largest_lossy_frame(file)).saturating_mul(TWO_FRAMES),
        _ => pixels.saturating_mul(TWO_FRAMES),
    }
}

/// Returns whether a JPEG is sequential and has all components in its first scan (ITU-T T.81, annex
/// B). Any other is decoded from a buffer that holds all of its coefficients.
fn is_single_scan(file: &[u8]) -> Option<bool> {
    let (mut rest, mut components) = (file.get(2..)?, None);
    loop {
        let [0xff, marker, high, low, segment @ ..] = rest else { return None };
        match marker {
            0xc0 | 0xc1 => components = segment.get(5),
            0xda => return Some(components? == segment.first()?),
            0xc4 | 0xdb | 0xdd | 0xe0..=0xfe => {}
            _ => return None,
        }
        rest = rest.get(2 + usize::from(u16::from_be_bytes([*high, *low]))..)?;
    }
}

/// Returns the pixels of the largest lossy frame of a WebP file (RFC 9649). The decoder compares a
/// frame with the canvas only after decoding it.
fn largest_lossy_frame(file: &[u8]) -> u64 {
    let (mut rest, mut largest) = (file.get(12..).unwrap_or_default(), 0);
    while let Some((&[name @ .., a, b, c, d], data)) = rest.split_first_chunk::<8>() {
        if let Some(&[x, y, z, w0, w1, h0, h1]) = data.get(3..10)
            && [x, y, z] == VP8_START_CODE
        {
            let side = |bytes| u64::from(u16::from_le_bytes(bytes) & 0x3fff);
            largest = largest.max(side([w0, w1]) * side([h0, h1]));
        }
        // An animation frame contains chunks after its header.
        let size = if name == *b"ANMF" { 16 } else { u32::from_le_bytes([a, b, c, d]) as usize };
        rest = data.get(size.saturating_add(size % 2)..).unwrap_or_default();
    }
    largest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_progressive_or_multi_scan_jpeg_needs_a_coefficient_buffer() {
        for (frame, in_scan, bytes) in [(0xc0, 3, 0), (0xc0, 1, 800), (0xc2, 3, 800)] {
            let file =
                [0xff, 0xd8, 0xff, frame, 0, 8, 8, 0, 10, 0, 10, 3, 0xff, 0xda, 0, 3, in_scan];
            assert_eq!(working_bytes(ImageFormat::Jpeg, &file, 100), bytes);
        }
    }

    #[test]
    fn a_webp_frame_that_is_larger_than_its_canvas_is_counted() {
        let frame = b"VP8 \x0a\0\0\0\0\0\0\x9d\x01\x2a\xff\x3f\xff\x3f";
        let animated = [&b"RIFF\0\0\0\0WEBPANMF\x22\0\0\0"[..], &[0; 16], frame].concat();
        assert_eq!(working_bytes(ImageFormat::WebP, &animated, 1), 16_383 * 16_383 * 8);
    }
}
