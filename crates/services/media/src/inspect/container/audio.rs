//! Reads the duration of plain audio formats. Their content is not changed.

use super::parser::Parser;

const OGG_PAGE_BYTES_MAX: u64 = 65_307;

/// Opus (RFC 7845) and Vorbis in Ogg (RFC 3533). The last page has the number of samples.
pub(super) fn ogg(parser: &mut Parser<'_>) -> Option<()> {
    parser.plan.content_type = Some("audio/ogg");
    let mut first = parser.read(0, 512)?;
    let (stream, segments) = (first.skip(14)?.code()?, first.skip(8)?.le(1)?);
    let (skipped, rate) = match &first.skip(segments as usize)?.code()? {
        b"Opus" => (first.skip(6)?.le(2)?, 48_000),
        b"\x01vor" => (0, first.skip(8)?.le(4)?),
        b"\x80the" => {
            parser.plan.content_type = Some("video/ogg");
            return None;
        }
        _ => return None,
    };
    let tail = parser.read(parser.end.saturating_sub(OGG_PAGE_BYTES_MAX), OGG_PAGE_BYTES_MAX)?.0;
    let last = tail.windows(18).rfind(|it| it.starts_with(b"OggS\0") && it.ends_with(&stream))?;
    parser.add_duration(u64::from_le_bytes(*last[6..].first_chunk()?).checked_sub(skipped)?, rate);
    Some(())
}

pub(super) fn wave(parser: &mut Parser<'_>) -> Option<()> {
    let (mut at, mut bytes_per_second) = (12, 0);
    loop {
        let mut chunk = parser.read(at, 20)?;
        let (kind, size) = (chunk.code()?, chunk.le(4)?);
        if &kind == b"fmt " {
            bytes_per_second = chunk.skip(8)?.le(4)?;
        } else if &kind == b"data" {
            parser.add_duration(size.min(parser.end - at - 8), bytes_per_second);
            return Some(());
        }
        at += 8 + size + size % 2;
    }
}

/// FLAC (RFC 9639, section 8.2).
pub(super) fn flac(parser: &mut Parser<'_>) -> Option<()> {
    let bits = parser.read(18, 8)?.be(8)?;
    parser.add_duration(bits & 0xf_ffff_ffff, bits >> 44);
    Some(())
}

/// Narrowband AMR (RFC 4867, section 5), which has 50 frames per second.
pub(super) fn amr(parser: &mut Parser<'_>) -> Option<()> {
    const FRAME_BYTES: [u64; 16] = [13, 14, 16, 18, 20, 21, 27, 32, 6, 1, 1, 1, 1, 1, 1, 1];
    let (mut at, mut frames) = (6, 0);
    while let Some(mut header) = parser.read(at, 1) {
        at += FRAME_BYTES[(header.be(1)? as usize >> 3) & 0xf];
        frames += 1;
    }
    parser.add_duration(frames, 50);
    Some(())
}

/// MP3, and AAC in ADTS. The bit rate can vary, so all frames are counted.
pub(super) fn mpeg(parser: &mut Parser<'_>) -> Option<()> {
    let (mut at, mut samples) = (0, 0);
    loop {
        let header = parser.read(at, 10)?.0;
        if header.starts_with(b"ID3") {
            at += 10 + header.get(6..)?.iter().fold(0, |size, it| (size << 7) | u64::from(*it));
            continue;
        }
        let frame = Frame::parse(&header)?;
        (at, samples) = (at + frame.bytes, samples + frame.samples);
        parser.plan.content_type = Some(frame.content_type);
        parser.add_duration(samples, frame.rate);
    }
}

/// One frame header is too short to serve as a signature, so this requires three.
pub(super) fn starts_with_mpeg_frames(head: &[u8]) -> bool {
    (0..3).try_fold(head, |rest, _| rest.get(Frame::parse(rest)?.bytes as usize..)).is_some()
}

struct Frame {
    content_type: &'static str,
    bytes: u64,
    samples: u64,
    rate: u64,
}

impl Frame {
    fn parse(header: &[u8]) -> Option<Self> {
        const AAC_RATES: [u64; 12] = [
            96_000, 88_200, 64_000, 48_000, 44_100, 32_000, 24_000, 22_050, 16_000, 12_000, 11_025,
            8_000,
        ];
        const MPEG_1_KBPS: [u64; 14] =
            [32, 40, 48, 56, 64, 80, 96, 112, 128, 160, 192, 224, 256, 320];
        const MPEG_2_KBPS: [u64; 14] = [8, 16, 24, 32, 40, 48, 56, 64, 80, 96, 112, 128, 144, 160];
        let header = u64::from_be_bytes(*header.first_chunk()?);
        let bits = |first: u32, count: u32| (header << first) >> (64 - count);
        let (kbps, samples, divisor) = match bits(0, 16) & !1 {
            0xfff0 | 0xfff8 => {
                let (bytes, samples) = (bits(30, 13), 1024 * (bits(54, 2) + 1));
                let rate = *AAC_RATES.get(bits(18, 4) as usize)?;
                return (bytes >= 7).then_some(Self {
                    content_type: "audio/aac",
                    bytes,
                    samples,
                    rate,
                });
            }
            0xfffa => (MPEG_1_KBPS, 1152, 1),
            0xfff2 => (MPEG_2_KBPS, 576, 2),
            0xffe2 => (MPEG_2_KBPS, 576, 4),
            _ => return None,
        };
        let rate = [44_100, 48_000, 32_000].get(bits(20, 2) as usize)? / divisor;
        let bytes_per_second = kbps.get(bits(16, 4).checked_sub(1)? as usize)? * 125;
        let bytes = samples * bytes_per_second / rate + bits(22, 1);
        Some(Self { content_type: "audio/mpeg", bytes, samples, rate })
    }
}
