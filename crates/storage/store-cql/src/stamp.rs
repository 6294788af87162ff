//! Encodes a [`Position`] as the write timestamp of a cell.
//!
//! When a cell is written twice, the servers keep the write with the later timestamp, or the one
//! with the greater bytes if the timestamps are equal. That is the rule that the contract requires
//! for stamps, so the timestamp is the position itself, with the epoch in the high bits and the
//! slot in the low bits. These timestamps are unrelated to real time and are all negative. ScyllaDB
//! rejects timestamps over three days in the future, and a manual write with a wall-clock timestamp
//! overrides all of ours and is visible immediately.
//!
//! A table uses these timestamps either for all of its writes or for none.

use wire::{Epoch, Position, Slot};

/// Bits for the slot: enough for a thousand frames per second for 34 years.
const SLOT_BITS: u32 = 40;
/// Bits for the epoch as clients see it. They are divided into [eras](wire::Era).
/// For a conversation that never moved, this is the shard's epoch. Moves add up the epochs of the
/// shards, up to [`epoch_to_move_max`](conversation::restore::epoch_to_move_max).
const EPOCH_BITS: u32 = 22;
/// The lowest timestamp. It is well above `i64::MIN`, which the servers use for "no timestamp".
const ORIGIN: i64 = -(1 << (SLOT_BITS + EPOCH_BITS));

/// Returns the write timestamp for a position, or `None` if the position is out of range.
pub(super) fn write_time(position: Position) -> Option<i64> {
    let (epoch, slot) = (position.epoch.0, position.slot.0);
    if epoch >> EPOCH_BITS != 0 || slot >> SLOT_BITS != 0 {
        return None;
    }
    Some(ORIGIN + i64::try_from(epoch << SLOT_BITS | slot).ok()?)
}

/// The inverse of [`write_time`]. The wall-clock time of a manual write yields the last position,
/// so that its row still outranks all others.
pub(super) fn position_of(write_time: i64) -> Position {
    let bits = write_time.clamp(ORIGIN, -1).abs_diff(ORIGIN);
    Position { epoch: Epoch(bits >> SLOT_BITS), slot: Slot(bits % (1 << SLOT_BITS)) }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn at(epoch: u64, slot: u64) -> Position {
        Position { epoch: Epoch(epoch), slot: Slot(slot) }
    }

    #[test]
    fn write_timestamps_are_negative_and_reject_out_of_range_positions() {
        assert!(write_time(at(0, 0)).unwrap() > i64::MIN + 1);
        assert_eq!(write_time(at((1 << EPOCH_BITS) - 1, (1 << SLOT_BITS) - 1)), Some(-1));
        assert_eq!(write_time(at(1 << EPOCH_BITS, 0)), None);
        assert_eq!(write_time(at(0, 1 << SLOT_BITS)), None);
    }

    proptest! {
        #[test]
        fn write_timestamps_preserve_the_order_of_positions(
            a in (0..1u64 << EPOCH_BITS, 0..1u64 << SLOT_BITS), b in (0..1u64 << EPOCH_BITS, 0..1u64 << SLOT_BITS),
        ) {
            let (a, b) = (at(a.0, a.1), at(b.0, b.1));
            prop_assert_eq!(write_time(a).cmp(&write_time(b)), a.cmp(&b));
            prop_assert_eq!(write_time(a).map(position_of), Some(a));
        }
    }
}
