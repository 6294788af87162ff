//! Reads the duration of plain audio formats, and turns their tags into padding.

use super::parser::Parser;

/// FLAC (RFC 9639, section 8).
pub(super) fn flac(parser: &mut Parser<'_>, start: u64) -> Option<()> {
    const LAST_FLAG: u8 = 0x80;
    const PADDING: u8 = 1;
    /// The stream information, the seek table and the cue sheet.
    const KEPT: [u8; 3] = [0, 3, 5];
    let bits = parser.read(start + 18, 8)?.be(8)?;
    parser.add_duration(bits & 0xf_ffff_ffff, bits >> 44);
    erase_trailing_tags(parser);
    let mut at = start + 4;
    loop {
        let mut header = parser.read(at, 4)?;
        let (kind, bytes) = (header.be(1)? as u8, header.be(3)?);
        if !KEPT.contains(&(kind & !LAST_FLAG)) {
            parser.overwrite(at, 1, &[(kind & LAST_FLAG) | PADDING], 0)?;
            parser.zero(at + 4, bytes)?;
        }
        if kind & LAST_FLAG != 0 {
            return Some(());
        }
        at += 4 + bytes;
    }
}

/// Empties an ID3v1 tag at the end of the file, and an APE tag before it.
fn erase_trailing_tags(parser: &mut Parser<'_>) -> Option<()> {
    let mut end = parser.end;
    if parser.read(end.checked_sub(128)?, 3)?.0.starts_with(b"TAG") {
        end -= 128;
        parser.zero(end + 3, 124)?;
    }
    let mut footer =
        parser.read(end.checked_sub(32)?, 32).filter(|it| it.0.starts_with(b"APETAGEX"))?;
    let bytes = footer.skip(12)?.le(4)?;
    let header_bytes = 32 * (footer.skip(4)?.le(4)? >> 31);
    parser.zero(end.checked_sub(header_bytes + bytes)?, header_bytes + bytes)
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
    erase_trailing_tags(parser);
    let (mut at, mut samples) = (0, 0);
    loop {
        let header = parser.read(at, 10)?.0;
        if header.starts_with(b"ID3") {
            const FOOTER_FLAG: u8 = 0x10;
            let bytes =
                header.get(6..)?.iter().fold(0_u64, |size, it| (size << 7) | u64::from(*it));
            // The signature may have matched a file in another format.
            if !(2..=4).contains(&header[3]) {
                return None;
            }
            let flags = header[5] & FOOTER_FLAG;
            parser.overwrite(at + 5, 1, &[flags], 0)?;
            parser.zero(at + 10, bytes)?;
            at += bytes + if flags == 0 { 10 } else { 20 };
            continue;
        }
        if header.starts_with(b"fLaC") {
            return flac(parser, at);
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
