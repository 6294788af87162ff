//! Decides whether a client's position has survived a failover or a restore. A position of an
//! abandoned history may exist in the current one too, but name a different change.

use wire::{Epoch, Era, Restore};

use super::cursor::ChangeAt;

/// The known facts about the history in which a client reached a position.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// Its era, if there has been a restore since.
    pub era: Option<Era>,
    /// Whether the client has not said, so that it may be of any era up to that one.
    pub may_be_older: bool,
    /// The epoch at the position.
    pub epoch: Option<Epoch>,
    /// A time at which it was current, if the epoch is unknown and a failover can lose changes.
    pub current_ms: Option<u64>,
}

/// The contents of the current history at a client's position.
#[derive(Clone, Copy, Debug)]
pub enum Found {
    Change(ChangeAt),
    /// The message has expired or is hidden, and so are all that the position skips.
    Hidden,
    BeyondHead,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Valid,
    Abandoned,
    /// Valid up to the first epoch that began after this time, in Unix milliseconds.
    ValidUntil(u64),
}

impl Origin {
    /// Judges a position, given the zone's last restore.
    #[must_use]
    pub fn judge(self, found: Found, restore: Restore) -> Verdict {
        let change = match found {
            Found::Change(change) => change,
            Found::Hidden if self.era.is_none() => return Verdict::Valid,
            Found::Hidden | Found::BeyondHead => return Verdict::Abandoned,
        };
        if self.era.is_some_and(|era| !restore.is_shared(era, change.epoch, change.ts_ms))
            || (self.may_be_older && Era::of(change.epoch) > Era(0))
            || self.epoch.is_some_and(|epoch| epoch < change.epoch)
        {
            return Verdict::Abandoned;
        }
        self.current_ms.filter(|ms| *ms < change.ts_ms).map_or(Verdict::Valid, Verdict::ValidUntil)
    }

    /// Returns whether every position up to `head` is valid, whichever change it has.
    #[must_use]
    pub fn is_valid_up_to(self, head: ChangeAt) -> bool {
        self.era.is_none()
            && self.epoch.is_none_or(|epoch| epoch == head.epoch)
            && self.current_ms.is_none_or(|ms| head.ts_ms <= ms || head.epoch == Epoch(1))
    }
}

#[cfg(test)]
mod tests {
    use super::Verdict::{Abandoned, Valid, ValidUntil};
    use super::*;

    #[test]
    fn a_position_is_valid_only_if_its_change_was_in_the_clients_history() {
        let change = |epoch, ts_ms| Found::Change(ChangeAt { ver: 9, epoch, ts_ms });
        let in_epoch_2 = Origin { epoch: Some(Epoch(2)), ..Origin::default() };
        let at_100_ms = Origin { current_ms: Some(100), ..Origin::default() };
        let before_restore = Origin { era: Some(Era(0)), ..Origin::default() };
        let unknown = Origin { era: Some(Era(1)), may_be_older: true, ..Origin::default() };
        let restore = Restore { era: Era(1), shared_until_ms: None };
        for (case, origin, found, verdict) in [
            ("the same epoch", in_epoch_2, change(Epoch(2), 0), Valid),
            ("rewritten after a failover", in_epoch_2, change(Epoch(3), 0), Abandoned),
            ("lost in a failover", in_epoch_2, Found::BeyondHead, Abandoned),
            ("expired", in_epoch_2, Found::Hidden, Valid),
            ("older than the ticket", at_100_ms, change(Epoch(3), 100), Valid),
            ("newer than the ticket", at_100_ms, change(Epoch(3), 101), ValidUntil(100)),
            ("in the backup", before_restore, change(Epoch(2), 0), Valid),
            ("rewritten after a restore", before_restore, change(Era(1).floor(), 0), Abandoned),
            ("in every history", unknown, change(Epoch(2), 0), Valid),
            ("not in the first history", unknown, change(Era(1).floor(), 0), Abandoned),
            ("unverifiable after a restore", before_restore, Found::Hidden, Abandoned),
        ] {
            assert_eq!(origin.judge(found, restore), verdict, "{case}");
        }
    }
}
