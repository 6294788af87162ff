//! Ogg (RFC 3533) with Opus, Vorbis, Theora, FLAC or Speex. The second packet of each stream holds its
//! tags, and can span several pages. FLAC can have further packets of metadata, such as pictures.

use std::collections::BTreeMap;

use super::parser::Parser;

const PAGE_BYTES_MAX: u64 = 65_307;
const HEADER_BYTES: usize = 27;
const CHECKSUM: std::ops::Range<usize> = 22..26;
const FIRST_PAGE_FLAG: u64 = 2;
const FLAC_LAST_FLAG: u8 = 0x80;
const FLAC_PADDING: u8 = 1;
const FLAC_COMMENT: u8 = 4;
/// The first byte of an audio frame.
const FLAC_FRAME: u8 = 0xff;
const STREAMS_MAX: usize = 1_024;
/// The start of each codec's first packet, and the size of the signature that precedes its tags.
const CODECS: [(&[u8], usize); 5] =
    [(b"OpusHead", 8), (b"\x01vorbis", 7), (b"\x80theora", 7), (b"\x7fFLAC", 4), (b"Speex", 0)];

/// A packet of tags whose end has not been reached.
struct Tags {
    signature_bytes: usize,
    offset: usize,
    is_flac: bool,
    /// Whether the packet is a FLAC block that is being turned into padding.
    is_padding: bool,
}

pub(super) fn parse(parser: &mut Parser<'_>) -> Option<()> {
    describe(parser);
    let mut streams = BTreeMap::<u64, Tags>::new();
    let mut at = 0;
    loop {
        let mut header = parser.read(at, HEADER_BYTES as u64)?;
        header.code().filter(|code| code == b"OggS")?;
        let is_first = header.be(2)? & FIRST_PAGE_FLAG != 0;
        let stream = header.skip(8)?.le(4)?;
        let body = HEADER_BYTES + header.skip(8)?.le(1)? as usize;
        let lengths = parser.read(at, body as u64)?.0.slice(HEADER_BYTES..);
        let bytes = body as u64 + lengths.iter().copied().map(u64::from).sum::<u64>();
        if is_first {
            let packet = parser.read(at + body as u64, 8)?.0;
            if let Some((_, signature_bytes)) =
                CODECS.into_iter().find(|it| packet.starts_with(it.0))
            {
                let is_flac = packet.starts_with(b"\x7fFLAC");
                streams.insert(
                    stream,
                    Tags { signature_bytes, offset: 0, is_flac, is_padding: false },
                );
                parser.require(streams.len() <= STREAMS_MAX)?;
            }
        } else if let Some(tags) = streams.get_mut(&stream) {
            let mut page = parser.read(at, bytes)?.0.to_vec();
            let has_ended = tags.blank_page(page.get_mut(body..)?, &lengths);
            update_checksum(&mut page);
            parser.overwrite(at, bytes, &page, 0)?;
            if has_ended {
                streams.remove(&stream);
            }
        }
        at += bytes;
    }
}

impl Tags {
    /// Blanks the metadata in the body of a page. Returns whether the stream has no more of it.
    fn blank_page(&mut self, body: &mut [u8], lengths: &[u8]) -> bool {
        let mut bytes = body.iter_mut();
        for &length in lengths {
            for byte in bytes.by_ref().take(usize::from(length)) {
                if self.is_flac && self.offset == 0 {
                    if *byte == FLAC_FRAME {
                        return true;
                    }
                    self.is_padding = (*byte & !FLAC_LAST_FLAG) != FLAC_COMMENT;
                    if self.is_padding {
                        *byte = (*byte & FLAC_LAST_FLAG) | FLAC_PADDING;
                    }
                }
                self.blank(byte);
            }
            // A segment of fewer than 255 bytes ends the packet.
            if length < u8::MAX {
                if !self.is_flac {
                    return true;
                }
                self.offset = 0;
            }
        }
        false
    }

    /// Writes the next byte of an empty vendor name, an empty list, Vorbis's framing bit and padding.
    fn blank(&mut self, byte: &mut u8) {
        if let Some(offset) = self.offset.checked_sub(self.signature_bytes) {
            *byte = u8::from(offset == 8 && !self.is_padding);
        }
        self.offset += 1;
    }
}

/// Ogg uses the usual CRC-32 polynomial, but with the opposite bit order and without inversions.
fn update_checksum(page: &mut [u8]) {
    page[CHECKSUM].fill(0);
    let mut hasher = crc32fast::Hasher::new_with_initial(u32::MAX);
    hasher.update(&page.iter().map(|byte| byte.reverse_bits()).collect::<Vec<_>>());
    page[CHECKSUM].copy_from_slice(&(!hasher.finalize()).reverse_bits().to_le_bytes());
}

/// Finds the type, and the duration of Opus (RFC 7845) or Vorbis. The last page has the number of samples.
fn describe(parser: &mut Parser<'_>) -> Option<()> {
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
    let tail = parser.read(parser.end.saturating_sub(PAGE_BYTES_MAX), PAGE_BYTES_MAX)?.0;
    let last = tail.windows(18).rfind(|it| it.starts_with(b"OggS\0") && it.ends_with(&stream))?;
    parser.add_duration(u64::from_le_bytes(*last[6..].first_chunk()?).checked_sub(skipped)?, rate);
    Some(())
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_flac_picture_that_spans_pages_becomes_padding_and_the_audio_is_kept() {
        let mut tags =
            super::Tags { signature_bytes: 4, offset: 0, is_flac: true, is_padding: false };
        let mut first = [vec![4, 0, 0, 1, 7, 0x86, 0, 0, 253], vec![7; 251]].concat();
        assert!(!tags.blank_page(&mut first, &[5, 255]));
        assert_eq!(first, [vec![4, 0, 0, 1, 0, 0x81, 0, 0, 253], vec![0; 251]].concat());
        let mut second = [7, 7, 0xff, 0xf8, 7, 7, 7];
        assert!(tags.blank_page(&mut second, &[2, 5]));
        assert_eq!(second, [0, 0, 0xff, 0xf8, 7, 7, 7]);
    }

    #[test]
    fn the_checksum_matches_that_of_an_encoder() {
        let original = &crate::tests::fixture("voice.opus")[..47];
        let mut page = original.to_vec();
        super::update_checksum(&mut page);
        assert_eq!(page, original);
    }
}
