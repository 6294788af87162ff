//! WebM and Matroska (RFC 9559). Browsers record elements of unknown size and no duration, so the
//! elements are read as a flat sequence, and the duration can come from the last block.

use std::collections::BTreeSet;

use super::parser::{Fields, Parser};

const SEGMENT: u64 = 0x1853_8067;
const CLUSTER: u64 = 0x1f43_b675;
/// EBML, Info, Tracks, Video, Projection and BlockGroup.
const PARENTS: [u64; 6] = [0x1a45_dfa3, 0x1549_a966, 0x1654_ae6b, 0xe0, 0x7670, 0xa0];
const TAGS: u64 = 0x1254_c367;
const ATTACHMENTS: u64 = 0x1941_a469;
const TRACK_ENTRY: u64 = 0xae;
const TRACK_NUMBER: u64 = 0xd7;
const VOID: u64 = 0xec;
const DOC_TYPE: u64 = 0x4282;
const TIMESTAMP_SCALE: u64 = 0x2a_d7b1;
const DURATION: u64 = 0x4489;
const TRACK_TYPE: u64 = 0x83;
const PIXEL_WIDTH: u64 = 0xb0;
const PIXEL_HEIGHT: u64 = 0xba;
const POSE_ROLL: u64 = 0x7675;
const TIMESTAMP: u64 = 0xe7;
const BLOCK: u64 = 0xa1;
const SIMPLE_BLOCK: u64 = 0xa3;
const TRACKS_MAX: usize = 1_024;

/// Times are in ticks.
#[derive(Default)]
struct Summary {
    is_webm: bool,
    has_video: bool,
    has_audio: bool,
    /// The number of the current track entry, and whether it is neither video nor audio.
    track: (Option<u64>, bool),
    /// The tracks of subtitles and metadata.
    erased_tracks: BTreeSet<u64>,
    size: (u64, u64),
    is_sideways: bool,
    tick_ns: u64,
    duration: u64,
    cluster_time: u64,
    first_block: Option<u64>,
    last_block: u64,
    /// The interval before the last block, which estimates that block's length.
    last_interval: u64,
}

pub(super) fn parse(parser: &mut Parser<'_>) -> Option<()> {
    let (mut file, mut at) = (Summary { tick_ns: 1_000_000, ..Summary::default() }, 0);
    while let Some(next) = element(parser, at, &mut file) {
        at = next;
    }
    let end = file.last_block.saturating_add(file.last_interval);
    let ticks = if file.duration > 0 { file.duration } else { end - file.first_block.unwrap_or(0) };
    parser.add_duration(ticks.saturating_mul(file.tick_ns), 1_000_000_000);
    parser.add_size(file.size.0, file.size.1, file.is_sideways);
    parser.plan.content_type = Some(match (file.has_video, file.has_audio, file.is_webm) {
        (true, _, true) => "video/webm",
        (true, _, false) => "video/x-matroska",
        (false, true, true) => "audio/webm",
        (false, true, false) => "audio/x-matroska",
        (false, false, _) => return None,
    });
    Some(())
}

/// Reads a variable-size integer (RFC 8794, section 4), including its marker bit, and its length.
fn vint(fields: &mut Fields) -> Option<(u64, u64)> {
    let bytes = fields.0.first()?.leading_zeros() + 1;
    Some((fields.be(bytes as usize)?, bytes.into()))
}

/// Reads one element, and returns the offset of its first child or of the next element.
fn element(parser: &mut Parser<'_>, at: u64, file: &mut Summary) -> Option<u64> {
    let mut fields = parser.read(at, 24)?;
    let ((id, id_bytes), (size, size_bytes)) = (vint(&mut fields)?, vint(&mut fields)?);
    let unknown = (1 << (7 * size_bytes)) - 1;
    let (body, size) = (at + id_bytes + size_bytes, size & unknown);
    match id {
        CLUSTER if size == unknown || file.duration == 0 || !file.erased_tracks.is_empty() => {
            return Some(body);
        }
        TRACK_ENTRY => {
            file.track = (None, false);
            return Some(body);
        }
        BLOCK | SIMPLE_BLOCK if file.is_erased(fields.clone()) => {
            parser.overwrite(at, 1, &[VOID as u8], 0)?;
            parser.zero(body, size)
        }
        _ if id == SEGMENT || PARENTS.contains(&id) => return Some(body),
        // The seek index points to this element, so only its content becomes padding.
        TAGS | ATTACHMENTS if size >= 9 => {
            let header = [&[VOID as u8, 1], &(size - 9).to_be_bytes()[1..]].concat();
            parser.overwrite(body, size, &header, 0)
        }
        VOID => parser.zero(body, size),
        _ => file.read_value(id, size as usize, &mut fields),
    };
    if let (Some(number), true) = file.track {
        file.erased_tracks.insert(number);
        parser.require(file.erased_tracks.len() <= TRACKS_MAX)?;
    }
    Some(body + size)
}

fn float(fields: &mut Fields, bytes: usize) -> Option<f64> {
    let bits = fields.be(bytes)?;
    Some(if bytes == 4 { f32::from_bits(bits as u32).into() } else { f64::from_bits(bits) })
}

impl Summary {
    fn is_erased(&self, mut block: Fields) -> bool {
        let track = vint(&mut block).map(|(number, bytes)| number ^ (1_u64 << (7 * bytes)));
        track.is_some_and(|track| self.erased_tracks.contains(&track))
    }

    fn read_value(&mut self, id: u64, bytes: usize, fields: &mut Fields) -> Option<()> {
        match id {
            DOC_TYPE => self.is_webm = &fields.code()? == b"webm",
            TIMESTAMP_SCALE => self.tick_ns = fields.be(bytes)?,
            DURATION => self.duration = float(fields, bytes)? as u64,
            TRACK_NUMBER => self.track.0 = fields.be(bytes),
            TRACK_TYPE => match fields.be(bytes)? {
                1 => self.has_video = true,
                2 => self.has_audio = true,
                _ => self.track.1 = true,
            },
            PIXEL_WIDTH if self.size.0 == 0 => self.size.0 = fields.be(bytes)?,
            PIXEL_HEIGHT if self.size.1 == 0 => self.size.1 = fields.be(bytes)?,
            POSE_ROLL => self.is_sideways = (45.0..135.0).contains(&float(fields, bytes)?.abs()),
            TIMESTAMP => self.cluster_time = fields.be(bytes)?,
            BLOCK | SIMPLE_BLOCK => {
                let _track = vint(fields)?;
                let time = self.cluster_time.saturating_add_signed((fields.be(2)? as i16).into());
                let first = *self.first_block.get_or_insert(time);
                if time > self.last_block {
                    self.last_interval = time - self.last_block.max(first);
                    self.last_block = time;
                }
            }
            _ => {}
        }
        Some(())
    }
}
