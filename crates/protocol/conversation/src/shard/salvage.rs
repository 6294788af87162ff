//! Recovers the rows stranded in a lost region once that region is reachable again (R7).
//!
//! The shard owner runs one salvage per [`Fork`], while it continues to serve the shard:
//!
//! 1. Raise the fence in the previous region to the owner's epoch. An owner still running there,
//!    whatever its clock shows, can then acknowledge nothing that the next step would miss.
//! 2. **Then** read the contiguous old rows in that region from the fork point on, validated by the
//!    epoch starts from before the fork.
//! 3. Pass every change in those rows to its conversation
//!    ([`recover`](crate::sequencer::Conversation::recover)), which appends any missing change as
//!    an ordinary change of the current term.
//! 4. Once all of those appends are acknowledged, close the fork with a conditional write.
//!
//! If the term ends partway through, the fork stays open and the next owner starts over.
//! Deduplication then skips the changes that were already appended. In stores where rows expire,
//! the log retention (the zone's `log_days`) and the deduplication window (30 days) limit how late
//! a region may return (R9).
//!
//! | operation | consistency level |
//! |---|---|
//! | `WriteFence`, `ReadOld` | LOCAL_QUORUM in the previous region, whether or not it is the home region |
//! | `Recover` | as for any frame of the current term: append, fence and lease |
//! | `Close`, `ReadLease` | SERIAL, committed at QUORUM |

use std::mem;

use wire::{Epoch, RegionId, Slot};

use super::lease::{Cas, Fork, Lease, Nonce};
use super::tail::Tail;
use crate::log::LogRow;

/// The next operation for the driver to perform.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum SalvageOp {
    /// Quorum write of the fence, a max-register, in `region`.
    WriteFence {
        /// The region that served the shard before the fork.
        region: RegionId,
        epoch: Epoch,
    },
    /// Quorum read of the log in `region`, including all epochs, ordered by (slot, epoch).
    ReadOld {
        /// The region that served the shard before the fork.
        region: RegionId,
        from: Slot,
        /// Maximum number of rows to return. A shorter page marks the end of the log.
        limit: usize,
    },
    /// Recover the changes in these rows into their conversations, in order. The operation
    /// completes only when all resulting changes are acknowledged.
    Recover {
        /// Stranded rows, in slot order.
        rows: Vec<LogRow>,
    },
    /// Conditional write: [`Lease::closed`].
    Close {
        /// The epoch at which the fork began.
        fork: Epoch,
        /// The current term's epoch. The row must still hold this epoch and `nonce`.
        epoch: Epoch,
        nonce: Nonce,
    },
    /// Serial read of the lease row.
    ReadLease,
}

/// The result of a [`SalvageOp`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum SalvageResult {
    /// Result of [`SalvageOp::WriteFence`]: the fence was written at quorum.
    Fenced,
    /// Result of [`SalvageOp::ReadOld`].
    OldRows(Vec<LogRow>),
    /// Result of [`SalvageOp::Recover`].
    Recovered,
    /// Result of [`SalvageOp::Close`].
    Cas(Cas),
    /// Result of [`SalvageOp::ReadLease`].
    Lease(Lease),
    /// The operation failed or timed out, and may or may not have taken effect. A lost region
    /// usually does not respond, so the driver chooses the timeout.
    Unknown,
}

/// The error returned if a salvage ends before completion. The fork stays open and its rows are
/// untouched.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub enum SalvageError {
    /// Another core owns the shard and will continue the salvage.
    #[error("another core owns the shard and will continue the salvage: epoch {} is newer", epoch.0)]
    Superseded { epoch: Epoch },
    /// The driver passed a result that does not match the pending operation. This is a bug.
    #[error("the result does not match the pending operation")]
    UnexpectedResult,
}

/// The state machine that salvages one fork during one term.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Salvage {
    epoch: Epoch,
    nonce: Nonce,
    fork: Fork,
    step: Step,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Step {
    Fence,
    Read(Tail),
    Recover {
        tail: Tail,
        /// Whether a later page may contain more rows.
        more: bool,
    },
    Close,
    /// The close may have been applied.
    ConfirmClose,
    Closed,
    Failed(SalvageError),
}

impl Salvage {
    /// Starts salvaging one of the current term's forks ([`Term::forks`](super::Term::forks)).
    #[must_use]
    pub fn new(epoch: Epoch, nonce: Nonce, fork: Fork) -> Self {
        Self { epoch, nonce, fork, step: Step::Fence }
    }

    /// Returns the next operation, or `None` once the fork is closed or the salvage has failed.
    #[must_use]
    pub fn next(&self) -> Option<SalvageOp> {
        let Self { epoch, nonce, .. } = *self;
        let region = self.fork.from;
        Some(match &self.step {
            Step::Fence => SalvageOp::WriteFence { region, epoch },
            Step::Read(tail) => {
                SalvageOp::ReadOld { region, from: tail.end(), limit: tail.limit() }
            }
            Step::Recover { tail, .. } => SalvageOp::Recover { rows: tail.rows().to_vec() },
            Step::Close => SalvageOp::Close { fork: self.fork.epoch, epoch, nonce },
            Step::ConfirmClose => SalvageOp::ReadLease,
            Step::Closed | Step::Failed(_) => return None,
        })
    }

    /// Returns the region that has the stranded rows.
    #[must_use]
    pub fn region(&self) -> RegionId {
        self.fork.from
    }

    /// Returns whether all rows have been recovered and the fork is closed.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.step == Step::Closed
    }

    /// Handles the result of the operation returned by [`Salvage::next`].
    ///
    /// # Errors
    /// Fails if the salvage cannot be completed. The failure is permanent.
    pub fn on(&mut self, result: SalvageResult) -> Result<(), SalvageError> {
        let step = mem::replace(&mut self.step, Step::Fence);
        match self.step_after(step, result) {
            Ok(step) => {
                self.step = step;
                Ok(())
            }
            Err(error) => {
                self.step = Step::Failed(error);
                Err(error)
            }
        }
    }

    fn step_after(&self, step: Step, result: SalvageResult) -> Result<Step, SalvageError> {
        Ok(match (step, result) {
            (Step::Fence, SalvageResult::Fenced) => Step::Read(Tail::new(self.fork.start)),
            (Step::Read(mut tail), SalvageResult::OldRows(page)) => {
                let more = tail.extend(page, &self.fork.old);
                match (tail.rows().is_empty(), more) {
                    (true, false) => Step::Close,
                    (true, true) => Step::Read(tail),
                    // Recover each page before reading the next, so that at most one page is in
                    // memory.
                    (false, more) => Step::Recover { tail, more },
                }
            }
            (Step::Recover { tail, more: true }, SalvageResult::Recovered) => {
                Step::Read(Tail::new(tail.end()))
            }
            (Step::Recover { more: false, .. }, SalvageResult::Recovered) => Step::Close,
            (Step::Close, SalvageResult::Cas(Cas::Applied)) => Step::Closed,
            (Step::Close, SalvageResult::Cas(Cas::Refused) | SalvageResult::Unknown) => {
                Step::ConfirmClose
            }
            (Step::ConfirmClose, SalvageResult::Lease(lease)) => self.confirm(&lease)?,
            (step @ (Step::Closed | Step::Failed(_)), _) => step,
            (step, SalvageResult::Unknown) => step,
            (_, _) => return Err(SalvageError::UnexpectedResult),
        })
    }

    fn confirm(&self, lease: &Lease) -> Result<Step, SalvageError> {
        if lease.epoch != self.epoch || lease.nonce != self.nonce {
            return Err(SalvageError::Superseded { epoch: lease.epoch });
        }
        let open = lease.forks.iter().any(|fork| fork.epoch == self.fork.epoch);
        Ok(if open { Step::Close } else { Step::Closed })
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use wire::{Durability, NodeId, Position};

    use super::*;
    use crate::shard::FenceMode;
    use crate::shard::tail::TAIL_PAGE_ROWS;

    const HOME: RegionId = RegionId(1);

    fn row(epoch: u64, slot: u64) -> LogRow {
        LogRow {
            at: Position { epoch: Epoch(epoch), slot: Slot(slot) },
            frame: Bytes::from(format!("{epoch}/{slot}")),
        }
    }

    /// Returns a lease with epoch 1 from slot 0 and epoch 2 from slot 6 in the home region,
    /// followed by epoch 3 from slot 4 and epoch 4 (a second owner) from slot 9 in another region.
    fn lease() -> Lease {
        let lease = |lease: Lease, by: &str, nonce, start| {
            let by: NodeId = by.parse().unwrap();
            let claimed = lease.claimed(lease.epoch, &by, Nonce(nonce), FenceMode::Lease).unwrap();
            claimed.sealed_at(Durability::Region, claimed.epoch, Nonce(nonce), Slot(start)).unwrap()
        };
        let home = lease(lease(Lease::default(), "r1/core/1", 1, 0), "r1/core/2", 2, 6);
        lease(lease(home, "r2/core/1", 3, 4), "r2/core/2", 4, 9)
    }

    fn salvage() -> Salvage {
        Salvage::new(Epoch(4), Nonce(4), lease().forks[0].clone())
    }

    const CLOSE: SalvageOp = SalvageOp::Close { fork: Epoch(3), epoch: Epoch(4), nonce: Nonce(4) };

    #[test]
    fn stranded_rows_are_read_after_fencing_and_recovered_before_the_fork_is_closed() {
        let mut salvage = salvage();
        assert_eq!(salvage.next(), Some(SalvageOp::WriteFence { region: HOME, epoch: Epoch(4) }));
        salvage.on(SalvageResult::Unknown).unwrap();
        salvage.on(SalvageResult::Fenced).unwrap();
        assert_eq!(
            salvage.next(),
            Some(SalvageOp::ReadOld { region: HOME, from: Slot(4), limit: TAIL_PAGE_ROWS })
        );
        // Rows from the terms after the fork have since been replicated there. Slot 8 is missing.
        let rows =
            vec![row(1, 4), row(3, 4), row(1, 5), row(1, 6), row(2, 6), row(2, 7), row(2, 9)];
        salvage.on(SalvageResult::OldRows(rows)).unwrap();
        let stranded = vec![row(1, 4), row(1, 5), row(2, 6), row(2, 7)];
        assert_eq!(salvage.next(), Some(SalvageOp::Recover { rows: stranded }));
        salvage.on(SalvageResult::Recovered).unwrap();
        assert_eq!(salvage.next(), Some(CLOSE));
        assert!(!salvage.is_closed());
        salvage.on(SalvageResult::Cas(Cas::Applied)).unwrap();
        assert!(salvage.is_closed() && salvage.next().is_none());
    }

    #[test]
    fn a_fork_without_stranded_rows_is_closed_immediately() {
        let mut salvage = salvage();
        salvage.on(SalvageResult::Fenced).unwrap();
        salvage.on(SalvageResult::OldRows(vec![row(3, 4)])).unwrap();
        assert_eq!(salvage.next(), Some(CLOSE));
    }

    #[test]
    fn stranded_rows_are_recovered_page_by_page() {
        let mut salvage = salvage();
        salvage.on(SalvageResult::Fenced).unwrap();
        let full = TAIL_PAGE_ROWS as u64;
        salvage
            .on(SalvageResult::OldRows(
                [row(1, 4), row(1, 5)]
                    .into_iter()
                    .chain((6..4 + full).map(|slot| row(2, slot)))
                    .collect(),
            ))
            .unwrap();
        let Some(SalvageOp::Recover { rows }) = salvage.next() else { panic!("{salvage:?}") };
        assert_eq!(rows.len() as u64, full);
        salvage.on(SalvageResult::Recovered).unwrap();
        assert_eq!(
            salvage.next(),
            Some(SalvageOp::ReadOld { region: HOME, from: Slot(4 + full), limit: TAIL_PAGE_ROWS })
        );
        salvage.on(SalvageResult::OldRows(vec![])).unwrap();
        assert_eq!(salvage.next(), Some(CLOSE));
    }

    #[test]
    fn a_close_with_unknown_outcome_is_resolved_by_a_read() {
        for first in [SalvageResult::Unknown, SalvageResult::Cas(Cas::Refused)] {
            let mut open = salvage();
            open.on(SalvageResult::Fenced).unwrap();
            open.on(SalvageResult::OldRows(vec![])).unwrap();
            open.on(first).unwrap();
            assert_eq!(open.next(), Some(SalvageOp::ReadLease));
            let mut closed = open.clone();
            closed
                .on(SalvageResult::Lease(lease().closed(Epoch(4), Nonce(4), Epoch(3)).unwrap()))
                .unwrap();
            assert!(closed.is_closed());
            let mut superseded = open.clone();
            let newer = lease()
                .claimed(Epoch(4), &"r2/core/1".parse().unwrap(), Nonce(9), FenceMode::Lease)
                .unwrap();
            assert_eq!(
                superseded.on(SalvageResult::Lease(newer)),
                Err(SalvageError::Superseded { epoch: Epoch(5) })
            );
            assert!(superseded.next().is_none() && !superseded.is_closed());
            open.on(SalvageResult::Lease(lease())).unwrap();
            assert_eq!(open.next(), Some(CLOSE), "again");
        }
    }

    #[test]
    fn a_mismatched_result_ends_the_state_machine_with_an_error() {
        let mut salvage = salvage();
        assert_eq!(salvage.on(SalvageResult::Recovered), Err(SalvageError::UnexpectedResult));
        assert!(salvage.next().is_none());
    }
}
