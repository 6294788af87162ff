//! Reads the rows of a table file without its index. The file starts with its data blocks, in this
//! format of `lsm-tree` 3.1. Integers are little endian in a header, and LEB128 in a row.
//!
//! ```text
//! block := "LSM\3", type u8, XXH3-128 of the body, length u32, uncompressed length u32,
//!          low 4 bytes of the XXH3-128 of the preceding fields, body (LZ4 or plain)
//! body  := row*, 255, indexes, trailer of 31 bytes that starts with the restart interval
//! row   := type u8, seqno, [shared key length], key length, key, [value length, value]
//! ```
//!
//! The first row of each restart interval has a whole key, whose prefix the other rows share.

use std::ops::RangeInclusive;

use wire::ZoneId;
use xxhash_rust::xxh3::xxh3_128;

use super::{ALL_ZONES, Item, correct_bit, is_intact};
use crate::cell::zone_of;

const MAGIC: &[u8] = b"LSM\x03";
const HEADER_BYTES: usize = 33;
const TRAILER_BYTES: usize = 31;
const END_OF_ROWS: u8 = 255;

struct Header {
    is_data: bool,
    checksum: u128,
    length: usize,
    uncompressed_length: usize,
}

/// Returns the intact rows of a file, and adds the zones of each unreadable part to `holes`.
pub(super) fn read(
    file: &mut [u8],
    keyspace: u64,
    holes: &mut Vec<RangeInclusive<ZoneId>>,
) -> Vec<Item> {
    let mut items: Vec<Item> = Vec::new();
    // For each unreadable part, the range of `items` that was rescued from it.
    let mut damaged = Vec::new();
    let mut offset = 0;
    loop {
        let before = items.len();
        let Some(header) = read_header(&mut file[offset..]) else {
            damaged.push(before..before);
            let next = file[offset..].windows(MAGIC.len()).skip(1).position(|it| it == MAGIC);
            let Some(next) = next else { break };
            offset += next + 1;
            continue;
        };
        if !header.is_data {
            break;
        }
        let start = offset + HEADER_BYTES;
        offset = (start + header.length).min(file.len());
        let body = &mut file[start..offset];
        let is_valid = |body: &[u8]| xxh3_128(body) == header.checksum;
        // Correcting is slow, and pointless if the file has other damage too.
        let is_whole = is_valid(body) || (damaged.is_empty() && correct_bit(body, is_valid));
        let expanded = lz4_flex::decompress(body, header.uncompressed_length).ok();
        let expanded = expanded.filter(|it| it.len() == header.uncompressed_length);
        let rows = read_rows(expanded.as_deref().unwrap_or(body), keyspace, &mut items);
        if !is_whole || rows != Some(items.len() - before) {
            damaged.push(before..items.len());
        }
    }
    // The rows are sorted, so the missing ones lay between their neighbours.
    let zone_at = |index: usize| zone_of(&items.get(index)?.key);
    holes.extend(damaged.into_iter().map(|part| {
        let first = part.start.checked_sub(1).and_then(zone_at).unwrap_or(*ALL_ZONES.start());
        first..=zone_at(part.end).unwrap_or(*ALL_ZONES.end())
    }));
    items
}

fn read_header(bytes: &mut [u8]) -> Option<Header> {
    let bytes = bytes.get_mut(..HEADER_BYTES)?;
    if parse_header(bytes).is_none() {
        correct_bit(bytes, |bytes| parse_header(bytes).is_some());
    }
    parse_header(bytes)
}

fn parse_header(bytes: &[u8]) -> Option<Header> {
    let (fields, sum) = bytes.split_last_chunk::<4>()?;
    let (&kind, rest) = fields.strip_prefix(MAGIC)?.split_first()?;
    let (checksum, rest) = rest.split_first_chunk()?;
    let (length, rest) = rest.split_first_chunk()?;
    xxh3_128(fields).to_le_bytes().starts_with(sum).then_some(Header {
        is_data: kind == 0,
        checksum: u128::from_le_bytes(*checksum),
        length: u32::from_le_bytes(*length) as usize,
        uncompressed_length: u32::from_le_bytes(*rest.first_chunk()?) as usize,
    })
}

/// Adds the intact rows of a block to `items`. Returns the number of rows with a value, or `None`
/// if the block cannot be parsed to its end.
fn read_rows(mut body: &[u8], keyspace: u64, items: &mut Vec<Item>) -> Option<usize> {
    let restart_interval = body.last_chunk::<TRAILER_BYTES>()?[0].max(1);
    let mut values = 0;
    loop {
        let mut base = Vec::new();
        for index in 0..restart_interval {
            let kind = *body.split_off_first()?;
            if kind == END_OF_ROWS {
                return Some(values);
            }
            let _seqno = varint(&mut body)?;
            let shared = if index == 0 { 0 } else { varint(&mut body)? };
            let key = [base.get(..shared)?, field(&mut body)?].concat();
            if index == 0 {
                base.clone_from(&key);
            }
            // The other types delete log rows, which their trim point hides anyway.
            if kind == 0 {
                let value = field(&mut body)?.to_vec();
                values += 1;
                items.extend(is_intact(&key, &value).then_some(Item { keyspace, key, value }));
            }
        }
    }
}

fn varint(bytes: &mut &[u8]) -> Option<usize> {
    let (number, rest) = postcard::take_from_bytes(bytes).ok()?;
    *bytes = rest;
    Some(number)
}

fn field<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = varint(bytes)?;
    bytes.split_off(..length)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use wire::Position;

    use super::super::super::engine::{Engine, Sizes};
    use super::super::tables;
    use super::*;
    use crate::cell::{Cell, Table};

    const ROWS: usize = 3 * 250;

    /// Returns a table file with rows of three zones.
    fn table_file(is_compressed: bool) -> Vec<u8> {
        let dir = tempfile::tempdir().unwrap();
        let sizes = Sizes { cache_bytes: 1 << 20, memtable_bytes: 1 << 20 };
        let (engine, _) = Engine::open(dir.path(), sizes).unwrap();
        let table = engine.table(Table::Projection);
        for n in 0..ROWS {
            let key = vec![0, (1 + n / 250) as u8, 0, (n % 250) as u8];
            let cell = Cell::new(Table::Projection, key, Position::default(), &[7; 200]);
            table.insert(cell.key, cell.value).unwrap();
        }
        table.rotate_memtable_and_wait().unwrap();
        if is_compressed {
            table.major_compact().unwrap();
        }
        assert_eq!(table.id(), Table::Projection as u64 + 1);
        let (files, _) = tables::files(dir.path(), table.id()).unwrap();
        let file = fs::read(&files[0]).unwrap();
        assert_eq!(file.len() < ROWS * 200, is_compressed);
        file
    }

    fn rows_and_holes(mut file: Vec<u8>) -> (usize, Vec<RangeInclusive<ZoneId>>) {
        let mut holes = Vec::new();
        (read(&mut file, 0, &mut holes).len(), holes)
    }

    #[test]
    fn a_flipped_bit_loses_no_row_and_worse_damage_only_those_of_its_blocks() {
        for file in [false, true].map(table_file) {
            let middle = file.len() / 2;
            for offset in [0, 10, 40, middle, file.len() - 1] {
                let mut flipped = file.clone();
                flipped[offset] ^= 4;
                assert_eq!(rows_and_holes(flipped), (ROWS, Vec::new()), "byte {offset}");
            }
            let mut overwritten = file.clone();
            overwritten[middle..middle + 100].fill(0xaa);
            let (rows, holes) = rows_and_holes(overwritten);
            assert!((ROWS - 40..ROWS).contains(&rows), "{rows}");
            assert_eq!(holes[0], ZoneId(2)..=ZoneId(2));
            let (rows, holes) = rows_and_holes(file[..middle].to_vec());
            assert!(rows > ROWS / 3, "{rows}");
            assert_eq!(holes[0], ZoneId(2)..=ZoneId(u16::MAX));
        }
    }
}
