//! Decodes an image within limits, removes its metadata and creates its thumbnail. These operations
//! block.

use std::io::Cursor;

use image::codecs::jpeg::JpegEncoder;
use image::metadata::Orientation;
use image::{DynamicImage, ImageDecoder as _, ImageError, ImageFormat, ImageReader, Limits};

use super::{memory, metadata};
use crate::config::Config;
use crate::record::ImageInfo;

/// Maximum length of a thumbnail's longer side.
const THUMBNAIL_PIXELS: u32 = 480;
const JPEG_QUALITY: u8 = 88;
/// Limit on a PNG decoder's row buffers and decompressed metadata.
const PNG_BUFFER_BYTES: u64 = 32 << 20;

/// The limits on one image.
#[derive(Clone, Copy)]
pub(crate) struct Bounds {
    pixels: u64,
    side: u32,
    memory_bytes: u64,
}

impl Bounds {
    pub(crate) fn new(config: &Config) -> Self {
        let (pixels, side) = (config.image_pixels_max, config.image_side_max);
        Self { pixels, side, memory_bytes: config.image_memory_bytes }
    }
}

pub(crate) struct Prepared {
    pub(crate) full: Vec<u8>,
    pub(crate) thumbnail: Vec<u8>,
    pub(crate) info: ImageInfo,
}

#[derive(Debug, PartialEq, thiserror::Error)]
pub(crate) enum PrepareError {
    #[error("the image exceeds a limit")]
    TooLarge,
    #[error("the image is damaged")]
    Damaged,
}

impl From<ImageError> for PrepareError {
    fn from(error: ImageError) -> Self {
        if let ImageError::Limits(_) = error { Self::TooLarge } else { Self::Damaged }
    }
}

/// Returns the image format for a content type, or `None` if this build cannot decode it.
pub(crate) fn format(content_type: &str) -> Option<ImageFormat> {
    ImageFormat::from_mime_type(content_type).filter(ImageFormat::reading_enabled)
}

pub(crate) fn prepare(
    file: &[u8],
    format: ImageFormat,
    bounds: Bounds,
) -> Result<Prepared, PrepareError> {
    let mut limits = Limits::default();
    // A GIF's frame may be larger than the image, so only this limit bounds its buffer.
    let buffer_bytes = if format == ImageFormat::Png { PNG_BUFFER_BYTES } else { u64::MAX };
    limits.max_alloc = Some(buffer_bytes.min(bounds.memory_bytes / 2));
    (limits.max_image_width, limits.max_image_height) = (Some(bounds.side), Some(bounds.side));
    let mut reader = ImageReader::with_format(Cursor::new(file), format);
    reader.limits(limits);
    let mut decoder = reader.into_decoder()?;
    let (width, height) = decoder.dimensions();
    let pixels = u64::from(width) * u64::from(height);
    if pixels > bounds.pixels || width.max(height) > bounds.side {
        return Err(PrepareError::TooLarge);
    }
    // A truncated JPEG decodes without an error, but fails here.
    let mut full = metadata::strip(format, file).ok_or(PrepareError::Damaged)?;
    let orientation = decoder.orientation().unwrap_or(Orientation::NoTransforms);
    // Rotation needs a copy, and a lossless encoder's output can be as large again.
    let copies = match (orientation, format) {
        (Orientation::NoTransforms, _) => 0,
        (_, ImageFormat::Jpeg) => 1,
        (_, _) => 2,
    };
    let decoded = decoder.total_bytes();
    let working = memory::working_bytes(format, file, pixels).max(decoded.saturating_mul(copies));
    if decoded.saturating_add(working) > bounds.memory_bytes {
        return Err(PrepareError::TooLarge);
    }
    let mut image = DynamicImage::from_decoder(decoder)?;
    if orientation != Orientation::NoTransforms {
        // The orientation tag is removed with the EXIF data, so it must be applied to the pixels.
        image.apply_orientation(orientation);
        full = encode(&image, format)?;
    }
    let (width, height) = (image.width(), image.height());
    if width.max(height) > THUMBNAIL_PIXELS {
        image = image.thumbnail(THUMBNAIL_PIXELS, THUMBNAIL_PIXELS);
    }
    let (small, small_format) = match image.color().has_alpha() {
        true => (DynamicImage::from(image.into_rgba8()), ImageFormat::Png),
        false => (DynamicImage::from(image.into_rgb8()), ImageFormat::Jpeg),
    };
    let info = ImageInfo { width, height, thumbnail_type: small_format.to_mime_type().into() };
    Ok(Prepared { full, thumbnail: encode(&small, small_format)?, info })
}

fn encode(image: &DynamicImage, format: ImageFormat) -> Result<Vec<u8>, ImageError> {
    let mut out = Cursor::new(Vec::new());
    if format == ImageFormat::Jpeg {
        image.write_with_encoder(JpegEncoder::new_with_quality(&mut out, JPEG_QUALITY))?;
    } else {
        image.write_to(&mut out, format)?;
    }
    Ok(out.into_inner())
}

#[cfg(test)]
mod tests {
    use image::ImageEncoder;
    use image::codecs::{png::PngEncoder, webp::WebPEncoder};

    use super::*;

    const FORMATS: [ImageFormat; 3] = [ImageFormat::Jpeg, ImageFormat::Png, ImageFormat::WebP];
    const SECRET: &[u8] = b"52.52N 13.40E";
    const BOUNDS: Bounds = Bounds { pixels: 1_000_000, side: 1_000, memory_bytes: 1 << 24 };

    /// Returns a 600 by 20 pixel image with the secret in its EXIF data.
    fn photo(format: ImageFormat, orientation: u8) -> Vec<u8> {
        fn write(mut encoder: impl ImageEncoder, orientation: u8) {
            let tiff = b"II*\0\x08\0\0\0\x01\0\x12\x01\x03\0\x01\0\0\0";
            let exif = [&tiff[..], &[orientation, 0, 0, 0, 0, 0, 0, 0], SECRET].concat();
            encoder.set_exif_metadata(exif).unwrap();
            let pixels = image::RgbImage::from_fn(600, 20, |x, y| [x as u8, y as u8, 9].into());
            DynamicImage::from(pixels).write_with_encoder(encoder).unwrap();
        }
        let mut file = Vec::new();
        match format {
            ImageFormat::Jpeg => write(JpegEncoder::new(&mut file), orientation),
            ImageFormat::Png => write(PngEncoder::new(&mut file), orientation),
            _ => write(WebPEncoder::new_lossless(&mut file), orientation),
        }
        assert!(has_secret(&file));
        file
    }

    fn has_secret(file: &[u8]) -> bool {
        file.windows(SECRET.len()).any(|window| window == SECRET)
    }

    fn decoded(file: &[u8]) -> DynamicImage {
        image::load_from_memory(file).unwrap()
    }

    #[test]
    fn metadata_and_trailers_are_removed_and_pixels_are_preserved() {
        for format in FORMATS {
            let file = [&photo(format, 1)[..], SECRET].concat();
            let prepared = prepare(&file, format, BOUNDS).unwrap();
            assert!(!has_secret(&prepared.full) && !has_secret(&prepared.thumbnail), "{format:?}");
            assert!(decoded(&prepared.full) == decoded(&file), "{format:?}");
            assert_eq!(decoded(&prepared.thumbnail).width(), THUMBNAIL_PIXELS);
        }
    }

    #[test]
    fn the_orientation_is_applied_before_it_is_removed() {
        for format in FORMATS {
            let Prepared { full, info, .. } = prepare(&photo(format, 6), format, BOUNDS).unwrap();
            assert_eq!((info.width, info.height, decoded(&full).height()), (20, 600, 600));
            assert!(!has_secret(&full), "{format:?}");
        }
    }

    #[test]
    fn each_side_and_the_memory_are_bounded_in_every_format() {
        for format in FORMATS.into_iter().chain([ImageFormat::Gif]) {
            let error = |(width, height), bounds| {
                let file = encode(&DynamicImage::new_rgb8(width, height), format).unwrap();
                prepare(&file, format, bounds).err()
            };
            let small = Bounds { memory_bytes: 29_999, ..BOUNDS };
            for (size, bounds) in [((1_001, 1), BOUNDS), ((1, 1_001), BOUNDS), ((100, 100), small)]
            {
                assert_eq!(
                    error(size, bounds),
                    Some(PrepareError::TooLarge),
                    "{format:?} {size:?}"
                );
            }
            assert_eq!(error((1_000, 1), BOUNDS), None, "{format:?}");
        }
    }

    #[test]
    fn an_oversized_or_truncated_image_is_rejected() {
        for format in FORMATS {
            let file = photo(format, 1);
            assert_eq!(
                prepare(&file, format, Bounds { pixels: 11_999, ..BOUNDS }).err(),
                Some(PrepareError::TooLarge)
            );
            let half = prepare(&file[..file.len() / 2], format, BOUNDS);
            assert_eq!(half.err(), Some(PrepareError::Damaged));
            assert!((0..file.len()).all(|end| metadata::strip(format, &file[..end]).is_none()));
        }
    }
}
