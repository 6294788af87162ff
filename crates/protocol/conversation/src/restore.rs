//! The epoch arithmetic of moves and restores (rules M4 and B1-B3 of
//! docs/internals/design-rules.md).

use wire::{Epoch, Era};

/// The number of terms that a shard may have had since the newest backup.
pub const UNRECORDED_TERMS_MAX: u64 = 4_096;

/// Returns the era for a restore (B1), or `None` if there are no more. `highest` is the highest
/// shard epoch in any backup of the zone, and `last` the highest era of an earlier restore.
#[must_use]
pub fn next_era(highest: Epoch, last: Era) -> Option<Era> {
    let issued = highest.0.saturating_add(UNRECORDED_TERMS_MAX + offset_max(Era::of(highest)));
    let used = Era::of(Epoch(issued)).max(last);
    (used < Era::MAX).then(|| Era(used.0 + 1))
}

/// Returns the highest client-visible epoch at which a conversation may still move (B3).
#[must_use]
pub fn epoch_to_move_max(era: Era) -> Epoch {
    Epoch(era.floor().0 + offset_max(era))
}

/// Moves may use half of an era's epochs, which leaves the other half for takeovers.
fn offset_max(era: Era) -> u64 {
    era.epochs() / 2
}

/// Converts a shard's epoch to the client-visible epoch of a conversation that left its previous
/// shard at epoch `base`.
pub(crate) fn visible_epoch(base: Epoch, epoch: Epoch) -> Epoch {
    Epoch(epoch.0.saturating_add(offset(base, epoch))).max(base)
}

/// The inverse of [`visible_epoch`].
pub(crate) fn shard_epoch(base: Epoch, visible: Epoch) -> Epoch {
    Epoch(visible.0.saturating_sub(offset(base, visible)))
}

fn offset(base: Epoch, epoch: Epoch) -> u64 {
    let era = Era::of(base);
    // An offset from era 0 may be larger than a whole later era, and is not needed there.
    if era == Era(0) && Era::of(epoch) > era { 0 } else { base.0 - era.floor().0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_skips_an_era_that_takeovers_may_have_reached() {
        let late = Epoch(Era(1).floor().0 + 5_000);
        assert_eq!(next_era(Epoch(7), Era(0)), Some(Era(1)));
        assert_eq!(next_era(Epoch(7), Era(1)), Some(Era(2)));
        assert_eq!(next_era(late, Era(1)), Some(Era(3)));
        assert_eq!(next_era(Epoch(7), Era::MAX), None);
    }

    #[test]
    fn the_epoch_of_a_moved_conversation_stays_in_its_shards_era() {
        for (moved_in, now) in [(0, 0), (0, 1), (1, 1), (1, 2)] {
            let (base, epoch) = (epoch_to_move_max(Era(moved_in)), Era(now).floor().next());
            let visible = visible_epoch(base, epoch);
            assert!(visible > base);
            assert_eq!((Era::of(visible), shard_epoch(base, visible)), (Era(now), epoch));
        }
    }
}
