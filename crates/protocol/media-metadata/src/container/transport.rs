//! MPEG transport streams (ISO/IEC 13818-1). Dashcams and drones record positions in private
//! streams that have no signature, so a file is accepted only if all its streams are known.

use std::collections::BTreeMap;

use super::embedded::{AVCHD_BYTES, has_avchd_position};
use super::parser::Parser;

const PACKET_BYTES: u64 = 188;
const SYNC: u8 = 0x47;
/// The other packet identifiers are those of standard tables and of padding.
const STREAM_IDS: std::ops::Range<u64> = 0x20..0x1fff;

/// Returns the size of the time code before each packet, if this is a transport stream.
pub(super) fn detect(head: &[u8]) -> Option<u64> {
    [0, 4].into_iter().find(|prefix| {
        let mut starts = (0..5).map(|packet| prefix + packet * (prefix + PACKET_BYTES));
        // Text, or a run of one byte, can also have a "G" in these places.
        starts.all(|at| head.get(at as usize) == Some(&SYNC))
            && head[*prefix as usize + 1] != SYNC
            && head.windows(3).any(|code| code == [0, 0, 1])
    })
}

pub(super) fn parse(parser: &mut Parser<'_>, prefix: u64) -> Option<()> {
    // The first bytes of each stream's current unit, without the packet headers.
    let mut units: BTreeMap<u64, Vec<u8>> = BTreeMap::new();
    let stride = prefix + PACKET_BYTES;
    for index in 0..parser.end / stride {
        let mut packet = parser.read(index * stride + prefix, PACKET_BYTES)?;
        if packet.0[0] != SYNC && packet.0.iter().any(|byte| *byte != 0) {
            return parser.reject_location();
        }
        let header = packet.be(4)?;
        let id = (header >> 8) & 0x1fff;
        let is_start = header & 0x40_0000 != 0;
        let has_payload = header & 0x10 != 0;
        let adaptation = if header & 0x20 == 0 { 0 } else { packet.be(1)? as usize };
        if !has_payload || !STREAM_IDS.contains(&id) || packet.skip(adaptation).is_none() {
            continue;
        }
        let unit = units.entry(id).or_default();
        if is_start && !unit.is_empty() && !is_harmless(&std::mem::take(unit)) {
            return parser.reject_location();
        }
        if is_start || (1..AVCHD_BYTES as usize).contains(&unit.len()) {
            unit.extend_from_slice(&packet.0);
        }
    }
    if units.values().all(|unit| is_harmless(unit)) { Some(()) } else { parser.reject_location() }
}

fn is_harmless(unit: &[u8]) -> bool {
    match unit {
        // MPEG audio and video.
        [0, 0, 1, 0xc0..=0xef, ..] => !has_avchd_position(unit),
        [0, 0, 1, 0xbd | 0xfd, high, low, _, _, header_bytes, rest @ ..] => {
            let bytes =
                u16::from_be_bytes([*high, *low]).saturating_sub(3 + u16::from(*header_bytes));
            rest.get(usize::from(*header_bytes)..).is_some_and(|it| is_sound_or_subtitle(it, bytes))
        }
        // A program map.
        [0, 2, 0xb0..=0xb3, ..] => true,
        _ => false,
    }
}

/// Recognises the start of a private stream's payload, whose whole length is `bytes`.
fn is_sound_or_subtitle(payload: &[u8], bytes: u16) -> bool {
    match *payload {
        // Blu-ray LPCM starts with the length of its samples.
        [high, low, ..] if bytes.checked_sub(4) == Some(u16::from_be_bytes([high, low])) => true,
        // AC-3, Opus, DVB subtitles, teletext, and the end of a PGS subtitle.
        [0x0b, 0x77, ..]
        | [0x7f, 0xe0..=0xff, ..]
        | [0x20, 0, 0x0f | 0xff, ..]
        | [0x10..=0x1f, 0x02 | 0x03 | 0xc3..=0xc5 | 0xff, 0x2c, ..]
        | [0x80, 0, 0, ..] => true,
        // The other PGS segments have a type and a length.
        [0x14..=0x17, high, low, ..] => (1..bytes).contains(&u16::from_be_bytes([high, low])),
        _ => false,
    }
}
