//! Multi-version storage for rows that are written once per term: messages, changes and dedupe
//! rows.
//!
//! Such a row is inserted without reading the existing value. Its stamp is appended to its engine
//! key, so versions cannot overwrite each other in any arrival order. A version may come from the
//! owner, arrive late from a replaced owner, or be copied from a forked epoch by a repair. Readers
//! use the version with the highest stamp, which is the last in key order.
//!
//! ```text
//! engine key := cell key, epoch 8, slot 8
//! ```
//!
//! One cell's key may be a prefix of another's. Their versions still do not interleave: the byte
//! after the shorter key is the first byte of an epoch, which is zero, and no key continues with a
//! zero byte.
//!
//! Note that superseded versions remain in the files. Code that erases a message must also delete
//! its earlier versions.

use bytes::Bytes;

use crate::cell::{Cell, STAMP_BYTES, Table, stamp_bytes};
use crate::rows::Kind;

/// Offset of the kind byte in a projection key. It follows the zone.
const KIND_OFFSET: usize = 2;

/// Returns whether all versions of this cell are kept.
pub(super) fn is_versioned(table: Table, key: &[u8]) -> bool {
    const KINDS: [u8; 3] = [Kind::Message as u8, Kind::Change as u8, Kind::Dedupe as u8];
    table == Table::Projection && key.get(KIND_OFFSET).is_some_and(|kind| KINDS.contains(kind))
}

/// Returns the engine key of a cell.
pub(super) fn engine_key(cell: &Cell) -> Bytes {
    match stamp_bytes(&cell.value) {
        Some(stamp) if is_versioned(cell.table, &cell.key) => [&cell.key, stamp].concat().into(),
        _ => cell.key.clone(),
    }
}

/// Returns the cell key for an engine key.
pub(super) fn cell_key(table: Table, engine_key: &[u8]) -> &[u8] {
    match engine_key.len().checked_sub(STAMP_BYTES) {
        Some(end) if is_versioned(table, engine_key) => &engine_key[..end],
        _ => engine_key,
    }
}

/// Returns the inclusive key bounds of all versions of a cell. Versions of other cells may lie
/// within them.
pub(super) fn bounds(key: &[u8]) -> [Vec<u8>; 2] {
    [[key, &[0; STAMP_BYTES]].concat(), [key, &[0xff; STAMP_BYTES]].concat()]
}

#[cfg(test)]
mod tests {
    use wire::{Epoch, Position, Slot, ZoneId};

    use super::super::commit::Commit;
    use super::super::engine::{Engine, Sizes};
    use super::super::{merge, repair};
    use super::*;
    use crate::cell::zone_range;
    use crate::quorum::Scan;

    const SIZES: Sizes = Sizes { cache_bytes: 1 << 20, memtable_bytes: 1 << 20 };

    fn row(kind: Kind, rest: &[u8], (epoch, slot): (u64, u64), bytes: &str) -> Cell {
        let key = [&[0, 1, kind as u8], rest].concat();
        let stamp = Position { epoch: Epoch(epoch), slot: Slot(slot) };
        Cell::new(Table::Projection, key, stamp, bytes.as_bytes())
    }

    fn write(engine: &Engine, cells: &[Cell]) {
        let number = engine.last_commit().unwrap().number + 1;
        merge::write(engine, cells.iter(), Commit { number, synced_before: 0 }, false).unwrap();
    }

    fn read(engine: &Engine, limit: usize) -> Vec<String> {
        let (from, to) = zone_range(ZoneId(1));
        let rows = engine.scan(&Scan { table: Table::Projection, from, to, limit }).unwrap();
        rows.iter().map(|(_, stored)| String::from_utf8(stored.bytes.to_vec()).unwrap()).collect()
    }

    #[test]
    fn the_highest_stamp_is_read_regardless_of_arrival_order() {
        for kind in [Kind::Message, Kind::Change, Kind::Dedupe, Kind::Head] {
            let dir = tempfile::tempdir().unwrap();
            let (engine, _) = Engine::open(dir.path(), SIZES).unwrap();
            // A newer edit, then a late projection from a replaced owner: first in the same batch,
            // then in a separate one.
            write(&engine, &[row(kind, b"a", (5, 1), "edited"), row(kind, b"a", (4, 9), "late")]);
            write(&engine, &[row(kind, b"a", (4, 8), "later")]);
            write(&engine, &[row(kind, b"b", (4, 7), "other")]);
            assert_eq!(read(&engine, 10), ["edited", "other"], "{kind:?}");
            assert_eq!(read(&engine, 1), ["edited"], "versions do not count as rows");
            let key = row(kind, b"a", (0, 0), "").key;
            let found = engine.get(Table::Projection, &key).unwrap().unwrap();
            assert_eq!((found.stamp.epoch, &found.bytes[..]), (Epoch(5), &b"edited"[..]));
            write(&engine, &[row(kind, b"a", (6, 0), "after the fork")]);
            assert_eq!(read(&engine, 1), ["after the fork"]);
        }
    }

    #[test]
    fn repair_copies_the_newest_version_and_no_row_of_an_older_fork() {
        let (local, remote) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (local, _) = Engine::open(local.path(), SIZES).unwrap();
        let (remote, _) = Engine::open(remote.path(), SIZES).unwrap();
        let rows = |epoch, bytes: &str| {
            [Kind::Message, Kind::Change, Kind::Dedupe]
                .map(|kind| row(kind, b"a", (epoch, 3), bytes))
        };
        write(&local, &rows(7, "serves"));
        write(&remote, &rows(6, "lost"));
        let repair_into = |copied: &mut Vec<Cell>, local: &Engine, remote: &Engine| {
            repair::copy_missing(local, remote, ZoneId(1), |cells| {
                copied.extend(cells);
                Ok(())
            })
        };
        let mut copied = Vec::new();
        assert_eq!(repair_into(&mut copied, &local, &remote), Ok(0));
        assert_eq!(repair_into(&mut copied, &remote, &local), Ok(3));
        assert_eq!(copied, rows(7, "serves"));
        write(&remote, &copied);
        assert_eq!(read(&remote, 9), ["serves"; 3]);
    }

    #[test]
    fn a_key_is_distinguished_from_keys_that_it_is_a_prefix_of() {
        let dir = tempfile::tempdir().unwrap();
        let (engine, _) = Engine::open(dir.path(), SIZES).unwrap();
        write(&engine, &[row(Kind::Dedupe, b"m12", (9, 9), "long")]);
        let short = row(Kind::Dedupe, b"m1", (1, 1), "short");
        assert_eq!(engine.get(Table::Projection, &short.key).unwrap(), None);
        write(&engine, &[short.clone(), row(Kind::Dedupe, b"m1", (2, 1), "again")]);
        let found = engine.get(Table::Projection, &short.key).unwrap().unwrap();
        assert_eq!(&found.bytes[..], b"again");
        assert_eq!(read(&engine, 9), ["again", "long"]);
    }
}
