//! Finds the metadata, dimensions and duration of files that the service does not decode.
//!
//! Metadata is overwritten in place. Every offset in the file therefore stays valid, and a video of
//! any size can be rewritten as a stream. A parser returns `None` when it meets damage. Its caller
//! continues with the next structure, so that a truncated file also loses its metadata.

mod audio;
mod boxes;
mod chunks;
mod edits;
mod embedded;
mod heif;
mod matroska;
mod mp4;
mod ogg;
mod parser;
mod raw;
#[cfg(test)]
mod tests;
mod tiff;
mod transport;

pub use edits::Edits;
use parser::Parser;
pub use parser::{Fetch, Plan};

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Container {
    /// MP4, QuickTime, 3GP, HEIF, AVIF and JPEG XL.
    Boxes,
    Matroska,
    /// TIFF, and the raw formats that are based on it.
    Tiff,
    CanonRaw,
    FujiRaw,
    Ogg,
    Wav,
    Avi,
    Aiff,
    Caf,
    Flac,
    /// MP3 and AAC.
    MpegAudio,
    Amr,
    /// MPEG-TS, with this many bytes before each packet.
    Transport(u64),
    /// Any other picture, such as PSD, JPEG 2000, CRW, MRW or X3F.
    OtherPicture,
    /// Any other video, such as WMV, FLV or an MPEG program stream.
    OtherVideo,
}

impl Container {
    pub fn detect(head: &[u8], content_type: &str) -> Option<Self> {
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
            "audio/x-wav" => Self::Wav,
            "video/x-msvideo" => Self::Avi,
            "audio/x-flac" => Self::Flac,
            "audio/mpeg" | "audio/aac" => Self::MpegAudio,
            "audio/amr" => Self::Amr,
            _ if audio::starts_with_mpeg_frames(head) => Self::MpegAudio,
            // Text can start like one of the signatures below.
            _ if !head.contains(&0) => return None,
            // This is a ZIP archive, whose checksums an edit would invalidate.
            "image/openraster" => return None,
            _ if crate::picture::TYPES.contains(&content_type) => return None,
            _ if has(6, b"HEAPCCDR") || has(0, b"\0MRM") || has(0, b"FOVb") => Self::OtherPicture,
            _ if has(0, b"\0\0\0\x0cjP  ") || has(0, b"\xff\x4f\xff\x51") => Self::OtherPicture,
            _ if content_type.starts_with("image/") => Self::OtherPicture,
            _ if content_type.starts_with("video/") => Self::OtherVideo,
            _ => Self::Transport(transport::detect(head)?),
        })
    }

    /// Parses a file of `bytes` bytes. Returns `None` if `fetch` fails or the file exceeds the
    /// parser's limits, in which case it must not be served.
    pub fn plan(self, bytes: u64, fetch: Fetch<'_>) -> Option<Plan> {
        let mut parser = Parser::new(bytes, fetch);
        match self {
            Self::Boxes => mp4::parse(&mut parser),
            Self::Matroska => matroska::parse(&mut parser),
            Self::Tiff => tiff::parse(&mut parser, 0),
            Self::CanonRaw => raw::canon(&mut parser),
            Self::FujiRaw => raw::fuji(&mut parser),
            Self::Ogg => ogg::parse(&mut parser),
            Self::Wav | Self::Avi => chunks::riff(&mut parser),
            Self::Aiff => chunks::aiff(&mut parser),
            Self::Caf => chunks::caf(&mut parser),
            Self::Flac => audio::flac(&mut parser, 0),
            Self::MpegAudio => audio::mpeg(&mut parser),
            Self::Amr => audio::amr(&mut parser),
            Self::Transport(prefix) => transport::parse(&mut parser, prefix),
            Self::OtherPicture | Self::OtherVideo => None,
        };
        match self {
            Self::Boxes
            | Self::Matroska
            | Self::Tiff
            | Self::CanonRaw
            | Self::FujiRaw
            | Self::Avi
            | Self::OtherPicture => embedded::search(&mut parser, false),
            Self::Transport(_) | Self::OtherVideo => embedded::search(&mut parser, true),
            Self::Ogg
            | Self::Wav
            | Self::Aiff
            | Self::Caf
            | Self::Flac
            | Self::MpegAudio
            | Self::Amr => None,
        };
        parser.finish()
    }
}
