//! The trim points of the logs, as known to one replica ([`Log::trim_log`](crate::Log::trim_log)).
//!
//! Rows before a trim point are neither returned nor accepted again from any source. Otherwise a
//! replica that was offline would restore the rows that all others have deleted.

use std::collections::BTreeMap;

use wire::Slot;

use crate::cell::{self, Cell, ShardPrefix, Table, first_log_key, log_position, trimmed_shard};

/// The slot before which each log is trimmed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Trimmed(BTreeMap<ShardPrefix, Slot>);

impl Trimmed {
    /// Updates a trim point from a cell. Returns the shard if its trim point advanced.
    pub(crate) fn update<'a>(&mut self, cell: &'a Cell) -> Option<&'a ShardPrefix> {
        let shard = trimmed_shard(cell.table, &cell.key)?;
        let (stamp, _) = cell::peek(&cell.key, &cell.value).ok()?;
        let before = self.0.entry(*shard).or_default();
        let has_advanced = stamp.slot > *before;
        *before = stamp.slot.max(*before);
        has_advanced.then_some(shard)
    }

    /// Returns whether this is the key of a trimmed row.
    pub(crate) fn covers(&self, table: Table, key: &[u8]) -> bool {
        table == Table::Log
            && self
                .trim_point(key)
                .is_some_and(|before| log_position(key).is_some_and(|at| at.slot < before))
    }

    /// Returns the first untrimmed key of the log, if a read starting at `from` has to skip ahead
    /// to it.
    pub(crate) fn first_key(&self, from: &[u8]) -> Option<Vec<u8>> {
        let first = first_log_key(from.first_chunk()?, self.trim_point(from)?);
        (*from < *first).then_some(first)
    }

    fn trim_point(&self, key: &[u8]) -> Option<Slot> {
        self.0.get(key.first_chunk::<7>()?).copied()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&ShardPrefix, Slot)> {
        self.0.iter().map(|(shard, &before)| (shard, before))
    }
}

#[cfg(test)]
mod tests {
    use wire::{Durability, Epoch, Position, RegionId, ShardId, ZoneId};

    use super::*;
    use crate::cell::{log_key, shard_key, trimmed_key};

    const SHARD: ShardId =
        ShardId { zone: ZoneId(1), home: RegionId(2), durability: Durability::Region, n: 3 };

    fn mark(shard: ShardId, before: u64) -> Cell {
        let stamp = Position { epoch: Epoch(0), slot: Slot(before) };
        Cell::new(Table::Mark, trimmed_key(shard), stamp, &[])
    }

    #[test]
    fn a_trim_point_only_advances_and_affects_one_log() {
        let mut trimmed = Trimmed::default();
        let row = |shard, slot| log_key(shard, Position { epoch: Epoch(4), slot: Slot(slot) });
        assert!(!trimmed.covers(Table::Log, &row(SHARD, 0)));
        assert!(trimmed.update(&mark(SHARD, 300)).is_some());
        assert!(trimmed.update(&mark(SHARD, 200)).is_none(), "a lower trim point is ignored");
        assert!(trimmed.covers(Table::Log, &row(SHARD, 299)));
        assert!(!trimmed.covers(Table::Log, &row(SHARD, 300)));
        assert!(!trimmed.covers(Table::Log, &row(ShardId { n: 4, ..SHARD }, 1)));
        assert!(!trimmed.covers(Table::Mark, &row(SHARD, 1)));
        let first = trimmed.first_key(&row(SHARD, 7)).unwrap();
        assert!(row(SHARD, 299) < first && first < row(SHARD, 300));
        assert_eq!(trimmed.first_key(&row(SHARD, 300)), None);
        assert_eq!(trimmed.first_key(&shard_key(ShardId { n: 4, ..SHARD })), None);
    }
}
