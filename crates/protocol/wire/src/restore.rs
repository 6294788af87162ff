//! Eras, the ranges of epochs that keep the histories before and after a restore apart.

use serde::{Deserialize, Serialize};

use crate::Epoch;

/// The CQL store keeps 22 bits of an epoch. Era 0 has half of them, and the others share the rest.
const FIRST_RESTORED_EPOCH: u64 = 1 << 21;
const EPOCHS_PER_ERA: u64 = 1 << 14;

/// A range of epochs. A zone starts in era 0, and each restore from a backup starts a higher one.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize,
)]
pub struct Era(pub u8);

impl Era {
    /// The last era whose epochs fit in every store.
    pub const MAX: Self = Self(128);

    /// Returns the era that contains an epoch.
    #[must_use]
    pub fn of(epoch: Epoch) -> Self {
        let restored = epoch.0.checked_sub(FIRST_RESTORED_EPOCH);
        Self(restored.map_or(0, |n| u8::try_from(n / EPOCHS_PER_ERA + 1).unwrap_or(u8::MAX)))
    }

    /// Returns the lowest epoch of the era. The first term has the epoch after it.
    #[must_use]
    pub fn floor(self) -> Epoch {
        let earlier = u64::from(self.0).checked_sub(1);
        Epoch(earlier.map_or(0, |n| FIRST_RESTORED_EPOCH + n * EPOCHS_PER_ERA))
    }

    /// Returns the number of epochs in the era.
    #[must_use]
    pub fn epochs(self) -> u64 {
        if self.0 == 0 { FIRST_RESTORED_EPOCH } else { EPOCHS_PER_ERA }
    }
}

/// The last restore of a zone from a backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Restore {
    /// 0 if the zone was never restored. If it is higher than in the client's previous session, the
    /// client may have changes and conversations that no longer exist.
    #[cfg_attr(feature = "schema", schemars(with = "u8"))]
    pub era: Era,
    /// The time of the oldest other backup that was restored earlier, in Unix milliseconds. Clients
    /// of that restore lack the changes after this time.
    pub shared_until_ms: Option<u64>,
}

impl Restore {
    /// Returns whether a change of the restored history, and so every change before it, was also in
    /// the history of the earlier era `known`. If in doubt, returns false.
    #[must_use]
    pub fn is_shared(self, known: Era, epoch: Epoch, ts_ms: u64) -> bool {
        let era = Era::of(epoch);
        era == known || (era < known && self.shared_until_ms.is_none_or(|until| ts_ms < until))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_eras_divide_22_bits_without_gaps() {
        let mut next = 0;
        for era in (0..=Era::MAX.0).map(Era) {
            assert_eq!(era.floor(), Epoch(next));
            next += era.epochs();
            assert_eq!([era.floor(), Epoch(next - 1)].map(Era::of), [era; 2]);
        }
        assert_eq!(next, 1 << 22);
    }
}
