//! Decodes an image within limits, removes its metadata and creates its thumbnail. These operations
//! block.

use std::io::Cursor;

use image::codecs::jpeg::JpegEncoder;
use image::codecs::png::PngEncoder;
use image::codecs::webp::WebPEncoder;
use image::error::{LimitError, LimitErrorKind};
use image::metadata::Orientation;
use image::{
    DynamicImage, ImageDecoder, ImageEncoder, ImageError, ImageFormat, ImageReader, Limits,
};
use media_metadata::picture;

use super::memory;
use crate::config::Config;

/// Maximum length of a thumbnail's longer side.
const THUMBNAIL_PIXELS: u32 = 480;
const JPEG_QUALITY: u8 = 88;
/// A rotated image replaces the original only if it is at most twice as large, or this small. The
/// encoders cannot write a lossy WebP or a PNG with a palette.
const ROTATED_BYTES_ALLOWED: usize = 16 << 10;
/// Limit on a PNG decoder's row buffers and decompressed metadata.
const PNG_BUFFER_BYTES: u64 = 32 << 20;
/// A larger ICC profile is not copied to a thumbnail or a rotated image.
const PROFILE_BYTES_MAX: usize = 1 << 20;
/// A JPEG needs at least one bit for each block of 64 pixels.
const JPEG_PIXELS_PER_BYTE_MAX: u64 = 512;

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

    pub(crate) fn without_decoding(self) -> Self {
        Self { memory_bytes: 0, ..self }
    }
}

pub(crate) struct Prepared {
    pub(crate) full: Vec<u8>,
    /// The displayed width and height, or `None` if the image is damaged.
    pub(crate) size: Option<(u32, u32)>,
    /// The thumbnail and its media type, or `None` if the image was not decoded.
    pub(crate) thumbnail: Option<(Vec<u8>, &'static str)>,
}

#[derive(Debug, PartialEq, thiserror::Error)]
#[error("the image exceeds a limit")]
pub(crate) struct TooLarge;

/// Returns the image format for a content type, or `None` if this build cannot decode it.
pub(crate) fn format(content_type: &str) -> Option<ImageFormat> {
    ImageFormat::from_mime_type(content_type).filter(ImageFormat::reading_enabled)
}

pub(crate) fn prepare(
    file: &[u8],
    format: ImageFormat,
    bounds: Bounds,
) -> Result<Prepared, TooLarge> {
    let (full, is_intact) = picture::strip(format.to_mime_type(), file);
    let mut prepared = Prepared { full, size: None, thumbnail: None };
    let decoded = open(file, format, bounds).and_then(|decoder| match is_intact {
        true => prepared.decode(decoder, file, format, bounds),
        // A truncated JPEG would decode without an error.
        false => Ok(()),
    });
    if let Err(ImageError::Limits(_)) = decoded { Err(TooLarge) } else { Ok(prepared) }
}

fn open(file: &[u8], format: ImageFormat, bounds: Bounds) -> Result<impl ImageDecoder, ImageError> {
    let mut limits = Limits::default();
    // A GIF's frame may be larger than the image, so only this limit bounds its buffer.
    let buffer_bytes = if format == ImageFormat::Png { PNG_BUFFER_BYTES } else { u64::MAX };
    limits.max_alloc = Some(buffer_bytes.min(bounds.memory_bytes / 2));
    (limits.max_image_width, limits.max_image_height) = (Some(bounds.side), Some(bounds.side));
    let mut reader = ImageReader::with_format(Cursor::new(file), format);
    reader.limits(limits);
    let decoder = reader.into_decoder()?;
    let (width, height) = decoder.dimensions();
    if u64::from(width) * u64::from(height) > bounds.pixels || width.max(height) > bounds.side {
        return Err(limit_error());
    }
    Ok(decoder)
}

fn limit_error() -> ImageError {
    ImageError::Limits(LimitError::from_kind(LimitErrorKind::DimensionError))
}

impl Prepared {
    fn decode(
        &mut self,
        mut decoder: impl ImageDecoder,
        file: &[u8],
        format: ImageFormat,
        bounds: Bounds,
    ) -> Result<(), ImageError> {
        let ((width, height), is_jpeg) = (decoder.dimensions(), format == ImageFormat::Jpeg);
        let (pixels, decoded) = (u64::from(width) * u64::from(height), decoder.total_bytes());
        let orientation = decoder.orientation().unwrap_or(Orientation::NoTransforms);
        let is_rotated = orientation != Orientation::NoTransforms;
        let colours = Colours::read(&mut decoder, file, format);
        let fits = |more: u64| decoded.saturating_add(more) <= bounds.memory_bytes;
        let can_decode = fits(memory::working_bytes(format, file, pixels));
        // Rotation needs a copy, and a lossless encoder's output can be as large again.
        let rotates = is_rotated
            && can_decode
            && !picture::is_animated(format.to_mime_type(), file)
            && fits(decoded.saturating_mul(if is_jpeg { 1 } else { 2 }));
        let is_accepted = match is_jpeg {
            true => pixels / JPEG_PIXELS_PER_BYTE_MAX <= self.full.len() as u64,
            // A browser needs four bytes per pixel, even for a tiny file with one channel.
            false => can_decode && pixels <= bounds.memory_bytes / 4,
        };
        if !is_accepted {
            return Err(limit_error());
        }
        let mut needs_tag = is_rotated;
        if can_decode {
            let mut image = DynamicImage::from_decoder(decoder)?;
            if rotates {
                image.apply_orientation(orientation);
                let rotated = encode(&image, format, &colours)?;
                if rotated.len() <= ROTATED_BYTES_ALLOWED.max(2 * self.full.len()) {
                    self.full = rotated;
                    needs_tag = false;
                }
            }
            if width.max(height) > THUMBNAIL_PIXELS {
                image = image.thumbnail(THUMBNAIL_PIXELS, THUMBNAIL_PIXELS);
            }
            if !rotates {
                image.apply_orientation(orientation);
            }
            self.thumbnail = Some(encode_thumbnail(image, &colours)?);
        }
        if needs_tag {
            picture::add_orientation(format.to_mime_type(), &mut self.full, orientation.to_exif());
        }
        self.size = Some(if orientation.to_exif() > 4 { (height, width) } else { (width, height) });
        Ok(())
    }
}

/// The colour space of the decoded pixels.
#[derive(Default)]
struct Colours<'a> {
    profile: Option<Vec<u8>>,
    png_chunks: Vec<&'a [u8]>,
}

impl<'a> Colours<'a> {
    fn read(decoder: &mut impl ImageDecoder, file: &'a [u8], format: ImageFormat) -> Self {
        // The decoder converts CMYK to RGB, to which the profile no longer applies.
        let applies =
            |it: &Vec<u8>| it.len() <= PROFILE_BYTES_MAX && it.get(16..20) != Some(b"CMYK");
        let png_chunks = (format == ImageFormat::Png).then(|| picture::png_colour_chunks(file));
        Self {
            profile: decoder.icc_profile().ok().flatten().filter(applies),
            png_chunks: png_chunks.unwrap_or_default(),
        }
    }

    /// Returns whether a JPEG could not describe these colours.
    fn needs_png(&self) -> bool {
        let is_srgb = self.png_chunks.iter().any(|chunk| &chunk[4..8] == b"sRGB");
        self.profile.is_none() && !self.png_chunks.is_empty() && !is_srgb
    }
}

fn encode_thumbnail(
    image: DynamicImage,
    colours: &Colours<'_>,
) -> Result<(Vec<u8>, &'static str), ImageError> {
    let has_alpha = image.color().has_alpha();
    // A greyscale profile is valid only for greyscale pixels.
    let image: DynamicImage = match (image.color().has_color(), has_alpha) {
        (true, true) => image.into_rgba8().into(),
        (true, false) => image.into_rgb8().into(),
        (false, true) => image.into_luma_alpha8().into(),
        (false, false) => image.into_luma8().into(),
    };
    let format =
        if has_alpha || colours.needs_png() { ImageFormat::Png } else { ImageFormat::Jpeg };
    Ok((encode(&image, format, colours)?, format.to_mime_type()))
}

fn encode(
    image: &DynamicImage,
    format: ImageFormat,
    colours: &Colours<'_>,
) -> Result<Vec<u8>, ImageError> {
    fn write(
        image: &DynamicImage,
        mut encoder: impl ImageEncoder,
        colours: &Colours<'_>,
    ) -> Result<(), ImageError> {
        if let Some(profile) = &colours.profile {
            encoder.set_icc_profile(profile.clone()).map_err(ImageError::Unsupported)?;
        }
        image.write_with_encoder(encoder)
    }
    let mut out = Vec::new();
    match format {
        ImageFormat::Jpeg => {
            write(image, JpegEncoder::new_with_quality(&mut out, JPEG_QUALITY), colours)?
        }
        ImageFormat::Png => {
            write(image, PngEncoder::new(&mut out), colours)?;
            picture::add_png_chunks(&mut out, &colours.png_chunks);
        }
        ImageFormat::WebP => write(image, WebPEncoder::new_lossless(&mut out), colours)?,
        _ => image.write_to(Cursor::new(&mut out), format)?,
    }
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FORMATS: [ImageFormat; 3] = [ImageFormat::Jpeg, ImageFormat::Png, ImageFormat::WebP];
    const SECRET: &[u8] = b"52.52N 13.40E";
    const PROFILE: &[u8] = b"a wide gamut profile";
    const BOUNDS: Bounds = Bounds { pixels: 1_000_000, side: 1_000, memory_bytes: 1 << 24 };

    /// Returns a 600 by 20 pixel image with the secret in its EXIF data.
    fn photo(format: ImageFormat, orientation: u8) -> Vec<u8> {
        fn write(mut encoder: impl ImageEncoder, orientation: u8) {
            let tiff = b"II*\0\x08\0\0\0\x01\0\x12\x01\x03\0\x01\0\0\0";
            let exif = [&tiff[..], &[orientation, 0, 0, 0, 0, 0, 0, 0], SECRET].concat();
            encoder.set_exif_metadata(exif).unwrap();
            encoder.set_icc_profile(PROFILE.into()).unwrap();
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
            let (thumbnail, _) = prepared.thumbnail.unwrap();
            assert!(!has_secret(&prepared.full) && !has_secret(&thumbnail), "{format:?}");
            assert!(decoded(&prepared.full) == decoded(&file), "{format:?}");
            assert_eq!(decoded(&thumbnail).width(), THUMBNAIL_PIXELS);
        }
    }

    #[test]
    fn the_orientation_is_applied_before_it_is_removed() {
        for format in FORMATS {
            let Prepared { full, size, .. } = prepare(&photo(format, 6), format, BOUNDS).unwrap();
            assert_eq!((size, decoded(&full).height()), (Some((20, 600)), 600));
            assert!(!has_secret(&full), "{format:?}");
        }
    }

    #[test]
    fn an_image_that_rotation_would_inflate_or_freeze_keeps_only_its_orientation() {
        for name in ["lossy.webp", "palette.png", "animated.webp", "animated.png"] {
            let file =
                std::fs::read(format!("{}/fixtures/{name}", env!("CARGO_MANIFEST_DIR"))).unwrap();
            let format = image::guess_format(&file).unwrap();
            let Prepared { full, size, thumbnail } = prepare(&file, format, BOUNDS).unwrap();
            assert!(has_secret(&file) && !has_secret(&full) && full.len() < file.len(), "{name}");
            assert_eq!(decoder(&full).orientation().unwrap(), Orientation::Rotate90, "{name}");
            assert!(decoded(&full) == decoded(&file), "{name}");
            assert_eq!((size, decoded(&thumbnail.unwrap().0).height()), (Some((192, 256)), 256));
        }
    }

    fn decoder(file: &[u8]) -> impl ImageDecoder {
        open(file, image::guess_format(file).unwrap(), BOUNDS).unwrap()
    }

    fn blank(width: u32, height: u32, format: ImageFormat) -> Vec<u8> {
        encode(&DynamicImage::new_rgb8(width, height), format, &Colours::default()).unwrap()
    }

    #[test]
    fn rotated_images_and_thumbnails_keep_their_colour_profile() {
        for format in FORMATS {
            let prepared = prepare(&photo(format, 6), format, BOUNDS).unwrap();
            for file in [prepared.full, prepared.thumbnail.unwrap().0] {
                assert_eq!(decoder(&file).icc_profile().unwrap().unwrap(), PROFILE, "{format:?}");
            }
        }
        let (mut png, gamma) =
            (blank(2, 2, ImageFormat::Png), b"\0\0\0\x04gAMA\0\x01\x86\xa0\x31\xe8\x96\x5f");
        picture::add_png_chunks(&mut png, &[gamma]);
        let (thumbnail, _) = prepare(&png, ImageFormat::Png, BOUNDS).unwrap().thumbnail.unwrap();
        assert_eq!(picture::png_colour_chunks(&thumbnail), [gamma]);
    }

    #[test]
    fn a_jpeg_that_is_too_large_to_rotate_or_decode_keeps_only_its_orientation() {
        let (format, file) = (ImageFormat::Jpeg, photo(ImageFormat::Jpeg, 6));
        for (memory_bytes, height) in [(36_000, Some(THUMBNAIL_PIXELS)), (0, None)] {
            let Prepared { full, size, thumbnail } =
                prepare(&file, format, Bounds { memory_bytes, ..BOUNDS }).unwrap();
            assert_eq!(
                (size, thumbnail.map(|it| decoded(&it.0).height())),
                (Some((20, 600)), height)
            );
            assert_eq!(decoder(&full).orientation().unwrap(), Orientation::Rotate90);
            assert!(!has_secret(&full) && decoded(&full) == decoded(&file));
        }
    }

    #[test]
    fn the_largest_phone_photos_are_accepted_by_default_unless_their_data_is_missing() {
        let bounds = Bounds::new(&Config::default()).without_decoding();
        for (width, height) in [(9_248_u16, 6_936_u16), (16_320, 12_240)] {
            let mut file = photo(ImageFormat::Jpeg, 1);
            let at = file.windows(2).position(|marker| marker == [0xff, 0xc0]).unwrap() + 5;
            file.splice(at..at + 4, [height, width].map(u16::to_be_bytes).concat());
            assert_eq!(prepare(&file, ImageFormat::Jpeg, bounds).err(), Some(TooLarge));
            let end = file.len() - 2;
            file.splice(end..end, vec![0; 400_000]);
            let size = prepare(&file, ImageFormat::Jpeg, bounds).unwrap().size;
            assert_eq!(size, Some((width.into(), height.into())));
        }
    }

    #[test]
    fn a_gif_loses_its_comments_and_xmp() {
        let plain = blank(4, 4, ImageFormat::Gif);
        let file = [
            &plain[..plain.len() - 1],
            b"!\xfe\x0d",
            SECRET,
            b"\0!\xff\x0bXMP DataXMP\x0d",
            SECRET,
            b"\0;",
        ];
        assert_eq!(prepare(&file.concat(), ImageFormat::Gif, BOUNDS).unwrap().full, plain);
    }

    #[test]
    fn each_side_and_the_memory_are_bounded_in_every_format() {
        for format in FORMATS.into_iter().chain([ImageFormat::Gif]) {
            let is_decoded = |width, height, bounds| {
                prepare(&blank(width, height, format), format, bounds)
                    .map(|it| it.thumbnail.is_some())
            };
            assert_eq!(is_decoded(1_001, 1, BOUNDS), Err(TooLarge), "{format:?}");
            assert_eq!(is_decoded(1, 1_001, BOUNDS), Err(TooLarge), "{format:?}");
            assert_eq!(is_decoded(1_000, 1, BOUNDS), Ok(true), "{format:?}");
            let small = Bounds { memory_bytes: 29_999, ..BOUNDS };
            let expected = if format == ImageFormat::Jpeg { Ok(false) } else { Err(TooLarge) };
            assert_eq!(is_decoded(100, 100, small), expected, "{format:?}");
        }
    }

    #[test]
    fn an_oversized_image_is_rejected_and_a_truncated_one_still_loses_its_metadata() {
        for format in FORMATS {
            let file = photo(format, 1);
            let small = Bounds { pixels: 11_999, ..BOUNDS };
            assert_eq!(prepare(&file, format, small).err(), Some(TooLarge));
            let half = prepare(&file[..file.len() / 2], format, BOUNDS).unwrap();
            assert!(half.size.is_none() && !has_secret(&half.full), "{format:?}");
            assert!(
                (0..file.len()).all(|end| !picture::strip(format.to_mime_type(), &file[..end]).1)
            );
        }
    }
}
