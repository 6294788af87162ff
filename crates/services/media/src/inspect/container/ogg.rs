//! Ogg (RFC 3533) with Opus, Vorbis, Theora, FLAC or Speex. The second packet of each stream holds its
//! tags, and can span several pages.

use std::collections::BTreeMap;

use super::parser::Parser;

const PAGE_BYTES_MAX: u64 = 65_307;
const HEADER_BYTES: usize = 27;
const CHECKSUM: std::ops::Range<usize> = 22..26;
const FIRST_PAGE_FLAG: u64 = 2;
const STREAMS_MAX: usize = 1_024;
/// The start of each codec's first packet, and the size of the signature that precedes its tags.
const CODECS: [(&[u8], usize); 5] =
    [(b"OpusHead", 8), (b"\x01vorbis", 7), (b"\x80theora", 7), (b"\x7fFLAC", 4), (b"Speex", 0)];

/// A packet of tags whose end has not been reached.
struct Tags {
    signature_bytes: usize,
    offset: usize,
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
                streams.insert(stream, Tags { signature_bytes, offset: 0 });
                parser.require(streams.len() <= STREAMS_MAX)?;
            }
        } else if let Some(tags) = streams.get_mut(&stream) {
            // A segment of fewer than 255 bytes ends the packet.
            let last = lengths.iter().position(|length| *length < u8::MAX);
            let packet_bytes = last.map_or(usize::MAX, |n| n * 255 + usize::from(lengths[n]));
            let mut page = parser.read(at, bytes)?.0.to_vec();
            page.iter_mut().skip(body).take(packet_bytes).for_each(|byte| tags.blank(byte));
            update_checksum(&mut page);
            parser.overwrite(at, bytes, &page, 0)?;
            if last.is_some() {
                streams.remove(&stream);
            }
        }
        at += bytes;
    }
}

impl Tags {
    /// Writes the next byte of an empty vendor name, an empty list, Vorbis's framing bit and padding.
    fn blank(&mut self, byte: &mut u8) {
        if let Some(offset) = self.offset.checked_sub(self.signature_bytes) {
            *byte = u8::from(offset == 8);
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
    fn the_checksum_matches_that_of_an_encoder() {
        let original = &include_bytes!("../../../fixtures/voice.opus")[..47];
        let mut page = original.to_vec();
        super::update_checksum(&mut page);
        assert_eq!(page, original);
    }
}
