//! Finds the metadata, dimensions and duration of files that the service does not decode.
//!
//! Metadata is overwritten in place. Every offset in the file therefore stays valid, and a video of
//! any size can be rewritten as a stream. A parser returns `None` when it meets damage. Its caller
//! continues with the next structure, so that a truncated file also loses its metadata.

mod audio;
mod boxes;
mod chunks;
mod edits;
mod heif;
mod matroska;
mod mp4;
mod ogg;
mod parser;
mod raw;
#[cfg(test)]
mod tests;
mod tiff;

pub(crate) use edits::Edits;
pub(crate) use parser::Plan;
use parser::{Fetch, Parser};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Container {
    /// MP4, QuickTime, 3GP, HEIF, AVIF and JPEG XL.
    Boxes,
    Matroska,
    /// TIFF, and the raw formats that are based on it.
    Tiff,
    CanonRaw,
    FujiRaw,
    Ogg,
    /// WAV and AVI.
    Riff,
    Aiff,
    Caf,
    Flac,
    /// MP3 and AAC.
    MpegAudio,
    Amr,
}

impl Container {
    pub(crate) fn detect(head: &[u8], content_type: &str) -> Option<Self> {
        let has = |at: usize, magic: &[u8]| head.get(at..).is_some_and(|it| it.starts_with(magic));
        Some(match content_type {
            _ if has(4, b"ftypcrx ") => Self::CanonRaw,
            _ if has(0, b"FUJIFILMCCD-RAW 0") => Self::FujiRaw,
            _ if has(0, b"caff\0\x01") => Self::Caf,
            _ if has(0, b"FORM") && (has(8, b"AIFF") || has(8, b"AIFC")) => Self::Aiff,
            _ if has(0, b"\0\0") && (has(4, b"ftyp") || has(4, b"JXL ")) => Self::Boxes,
            _ if has(0, b"\x1a\x45\xdf\xa3") => Self::Matroska,
            _ if tiff::SIGNATURES.into_iter().any(|signature| has(0, signature)) => Self::Tiff,
            "video/quicktime" => Self::Boxes,
            "audio/ogg" | "audio/opus" => Self::Ogg,
            "audio/x-wav" | "video/x-msvideo" => Self::Riff,
            "audio/x-flac" => Self::Flac,
            "audio/mpeg" | "audio/aac" => Self::MpegAudio,
            "audio/amr" => Self::Amr,
            _ if audio::starts_with_mpeg_frames(head) => Self::MpegAudio,
            _ => return None,
        })
    }

    /// Parses a file of `bytes` bytes. Returns `None` if `fetch` fails or the file exceeds the
    /// parser's limits, in which case it must not be served.
    pub(crate) fn plan(self, bytes: u64, fetch: Fetch<'_>) -> Option<Plan> {
        let mut parser = Parser::new(bytes, fetch);
        match self {
            Self::Boxes => mp4::parse(&mut parser),
            Self::Matroska => matroska::parse(&mut parser),
            Self::Tiff => tiff::parse(&mut parser, 0),
            Self::CanonRaw => raw::canon(&mut parser),
            Self::FujiRaw => raw::fuji(&mut parser),
            Self::Ogg => ogg::parse(&mut parser),
            Self::Riff => chunks::riff(&mut parser),
            Self::Aiff => chunks::aiff(&mut parser),
            Self::Caf => chunks::caf(&mut parser),
            Self::Flac => audio::flac(&mut parser, 0),
            Self::MpegAudio => audio::mpeg(&mut parser),
            Self::Amr => audio::amr(&mut parser),
        };
        parser.finish()
    }
}
