//! Decodes an image within limits, removes its metadata and creates its thumbnail. These operations
//! block.

use std::io::Cursor;

use image::codecs::jpeg::JpegEncoder;
use image::metadata::Orientation;
use image::{DynamicImage, ImageDecoder as _, ImageError, ImageFormat, ImageReader, Limits};

use super::metadata;
use crate::record::ImageInfo;

/// Maximum length of a thumbnail's longer side.
const THUMBNAIL_PIXELS: u32 = 480;
const JPEG_QUALITY: u8 = 88;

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
    pixels_max: u64,
) -> Result<Prepared, PrepareError> {
    let bytes_max = pixels_max.saturating_mul(4);
    let mut limits = Limits::default();
    limits.max_alloc = Some(bytes_max);
    let mut reader = ImageReader::with_format(Cursor::new(file), format);
    reader.limits(limits);
    let mut decoder = reader.into_decoder()?;
    let (width, height) = decoder.dimensions();
    if u64::from(width) * u64::from(height) > pixels_max || decoder.total_bytes() > bytes_max {
        return Err(PrepareError::TooLarge);
    }
    // A truncated JPEG decodes without an error, but fails here.
    let mut full = metadata::strip(format, file).ok_or(PrepareError::Damaged)?;
    let orientation = decoder.orientation().unwrap_or(Orientation::NoTransforms);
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
    const PIXELS_MAX: u64 = 1_000_000;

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
            let prepared = prepare(&file, format, PIXELS_MAX).unwrap();
            assert!(!has_secret(&prepared.full) && !has_secret(&prepared.thumbnail), "{format:?}");
            assert!(decoded(&prepared.full) == decoded(&file), "{format:?}");
            assert_eq!(decoded(&prepared.thumbnail).width(), THUMBNAIL_PIXELS);
        }
    }

    #[test]
    fn the_orientation_is_applied_before_it_is_removed() {
        for format in FORMATS {
            let Prepared { full, info, .. } =
                prepare(&photo(format, 6), format, PIXELS_MAX).unwrap();
            assert_eq!((info.width, info.height, decoded(&full).height()), (20, 600, 600));
            assert!(!has_secret(&full), "{format:?}");
        }
    }

    #[test]
    fn an_oversized_or_truncated_image_is_rejected() {
        for format in FORMATS {
            let file = photo(format, 1);
            assert_eq!(prepare(&file, format, 11_999).err(), Some(PrepareError::TooLarge));
            let half = prepare(&file[..file.len() / 2], format, PIXELS_MAX);
            assert_eq!(half.err(), Some(PrepareError::Damaged));
            assert!((0..file.len()).all(|end| metadata::strip(format, &file[..end]).is_none()));
        }
    }
}
