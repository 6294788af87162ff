//! An object is the DEFLATE stream (RFC 1951) of its rows, arranged in columns.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};

use bytes::Bytes;
use conversation::projection::{ColdObjectRow, MessageRow, Projection as _};
use flate2::Compression;
use flate2::bufread::DeflateDecoder;
use flate2::write::DeflateEncoder;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use wire::{ConversationId, Epoch, Position, Slot, ZoneId};

/// The top-level directory of all objects.
pub const DIRECTORY: &str = "history";
/// An object ends with the row at which its values reach this size.
const VALUE_BYTES: usize = 4 << 20;
/// No object is larger.
pub const BYTES_MAX: usize = 4 * VALUE_BYTES;
/// The start of a value holds ids, numbers and times, which differ little from the previous row's.
const HEAD_BYTES: usize = 36;

/// The stamp and value of each row, by its seq.
pub type Content = BTreeMap<u64, (Position, Bytes)>;

/// Returns the directory of a zone's objects.
#[must_use]
pub fn zone_directory(zone: ZoneId) -> String {
    format!("{DIRECTORY}/z{}", zone.0)
}

/// Returns the directory of a conversation's objects.
#[must_use]
pub fn directory(id: ConversationId) -> String {
    format!("{}/{id}", zone_directory(id.shard.zone))
}

/// Returns the name of the object's own directory. Deleting that also deletes unfinished writes and
/// earlier versions.
#[must_use]
pub fn name(object: &ColdObjectRow) -> String {
    let ColdObjectRow { first, nonce, revision, .. } = object;
    format!("{first}-{nonce:016x}-r{revision}")
}

/// Returns the first seq and the revision in a [`name`].
fn parse_name(name: &str) -> Option<(u64, u64)> {
    let (first, rest) = name.split_once('-')?;
    let (_nonce, revision) = rest.split_once('-')?;
    Some((first.parse().ok()?, revision.strip_prefix('r')?.parse().ok()?))
}

/// Returns the revision in a [`name`].
pub(crate) fn revision_of(name: &str) -> Option<u64> {
    parse_name(name).map(|(_, revision)| revision)
}

/// Returns the first seq in a [`name`].
pub(crate) fn start_of(name: &str) -> Option<u64> {
    parse_name(name).map(|(first, _)| first)
}

/// Returns the key of an object in a bucket or folder.
#[must_use]
pub fn key(object: &ColdObjectRow) -> String {
    format!("{}/{}/rows", directory(object.conversation), name(object))
}

/// Returns whether a file may be an object of the zone, although its path is not a [`key`].
#[must_use]
pub fn is_stray(zone: ZoneId, path: &str) -> bool {
    let Some((parent, name)) = path.strip_suffix("/rows").and_then(|it| it.rsplit_once('/')) else {
        return false;
    };
    let id = path.rsplit('/').find_map(|part| part.parse::<ConversationId>().ok());
    id.is_none_or(|id| {
        id.shard.zone == zone && (parent != directory(id) || revision_of(name).is_none())
    })
}

/// Returns the [hash](ColdObjectRow::sha256) of an object.
#[must_use]
pub fn sha256(bytes: &[u8]) -> [u8; 32] {
    *digest(&SHA256, bytes).as_ref().first_chunk().expect("a digest has 32 bytes")
}

/// Adds rows by the merge rule of the store.
pub(crate) fn merge(into: &mut Content, rows: impl IntoIterator<Item = (u64, (Position, Bytes))>) {
    for (number, row) in rows {
        if into.get(&number).is_none_or(|known| *known < row) {
            into.insert(number, row);
        }
    }
}

/// Divides the rows of a bucket into objects, none of which is empty.
pub(crate) fn split(content: Content) -> Vec<Content> {
    let mut parts = Vec::new();
    let (mut part, mut bytes) = (Content::new(), 0);
    for (number, row) in content {
        bytes += row.1.len();
        part.insert(number, row);
        if bytes >= VALUE_BYTES {
            parts.push(std::mem::take(&mut part));
            bytes = 0;
        }
    }
    parts.extend((!part.is_empty()).then_some(part));
    parts
}

#[derive(Serialize, Deserialize)]
struct Columns {
    numbers: Deltas,
    epochs: Deltas,
    slots: Deltas,
    /// The lengths of each of the three [`parts`].
    lengths: [Vec<usize>; 3],
}

#[derive(Serialize, Deserialize)]
struct Deltas(Vec<i64>);

impl Deltas {
    fn new(values: impl Iterator<Item = u64>) -> Self {
        let mut last = 0;
        let delta = |value: u64| value.wrapping_sub(std::mem::replace(&mut last, value));
        Self(values.map(delta).map(u64::cast_signed).collect())
    }

    fn values(self) -> impl Iterator<Item = u64> {
        self.0.into_iter().scan(0_u64, |last, delta| {
            *last = last.wrapping_add_signed(delta);
            Some(*last)
        })
    }
}

/// Splits a value before and after its `client_msg_id`. Random ids and text compress better apart.
fn parts(value: &[u8]) -> [&[u8]; 3] {
    let split = || {
        let sent = MessageRow::read(value)?;
        let id = sent.event.message()?.draft.client_msg_id.as_str().as_bytes();
        let start = (0..value.len()).find(|start| value[*start..].starts_with(id))?;
        let end = start + id.len();
        Some([&value[..start], &value[start..end], &value[end..]])
    };
    split().unwrap_or([value, &[], &[]])
}

/// Writes the [`Columns`], then each byte of the heads as the differences between consecutive rows,
/// and then the rest of the first [`parts`], the second ones and the third ones.
pub(crate) fn encode(content: &Content) -> Bytes {
    let rows: Vec<_> = content.values().map(|(_, value)| parts(value)).collect();
    let columns = Columns {
        numbers: Deltas::new(content.keys().copied()),
        epochs: Deltas::new(content.values().map(|(stamp, _)| stamp.epoch.0)),
        slots: Deltas::new(content.values().map(|(stamp, _)| stamp.slot.0)),
        lengths: [0, 1, 2].map(|part| rows.iter().map(|row| row[part].len()).collect()),
    };
    let mut plain =
        postcard::to_extend(&columns, Vec::new()).expect("plain data in memory always serializes");
    for index in 0..HEAD_BYTES {
        let mut last = 0;
        for &byte in rows.iter().filter_map(|row| row[0].get(index)) {
            plain.push(byte.wrapping_sub(last));
            last = byte;
        }
    }
    let mut sections = vec![plain];
    for (part, start) in [HEAD_BYTES, 0, 0].into_iter().enumerate() {
        sections.push(
            rows.iter().filter_map(|row| row[part].get(start..)).flatten().copied().collect(),
        );
    }
    let mut encoder = DeflateEncoder::new(Vec::new(), Compression::best());
    // A flush ends the block, so each section gets its own Huffman codes.
    let written =
        sections.iter().try_for_each(|it| encoder.write_all(it).and_then(|()| encoder.flush()));
    let compressed = written.and_then(|()| encoder.finish());
    compressed.expect("writing to memory cannot fail").into()
}

/// Returns the rows of an object. The caller must have verified the object's hash.
#[must_use]
pub fn decode(object: &[u8]) -> Option<Content> {
    let mut plain = Vec::new();
    DeflateDecoder::new(object).take(BYTES_MAX as u64).read_to_end(&mut plain).ok()?;
    let (Columns { numbers, epochs, slots, lengths: [lengths, later @ ..] }, mut rest) =
        postcard::take_from_bytes(&plain).ok()?;
    let mut values: Vec<Vec<u8>> = lengths.into_iter().map(|length| vec![0; length]).collect();
    for index in 0..HEAD_BYTES {
        let mut last = 0_u8;
        for byte in values.iter_mut().filter_map(|value| value.get_mut(index)) {
            last = last.wrapping_add(*rest.split_off_first()?);
            *byte = last;
        }
    }
    for tail in values.iter_mut().filter_map(|value| value.get_mut(HEAD_BYTES..)) {
        tail.copy_from_slice(rest.split_off(..tail.len())?);
    }
    for lengths in later {
        for (value, length) in values.iter_mut().zip(lengths) {
            value.reserve_exact(length);
            value.extend_from_slice(rest.split_off(..length)?);
        }
    }
    let stamps = std::iter::zip(epochs.values().map(Epoch), slots.values().map(Slot));
    let stamps = stamps.map(|(epoch, slot)| Position { epoch, slot });
    Some(numbers.values().zip(stamps.zip(values.into_iter().map(Bytes::from))).collect())
}
