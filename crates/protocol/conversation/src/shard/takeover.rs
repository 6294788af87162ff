//! The takeover state machine, by which a claimant acquires a term that it may serve.
//!
//! 0. If the previous owner acknowledges under a timed lease and would not observe our fence,
//!    revoke that lease (`LeaseRevoker`, L4, R1).
//! 1. Claim the next epoch with a conditional write.
//! 2. Write the fence and wait for its quorum.
//! 3. **Then** read the log tail from the checkpoint. Keep the contiguous rows whose epochs own
//!    their slots, and stop at the first gap.
//! 4. Rewrite every kept row at quorum.
//! 5. Seal with a conditional write, which records the end of the tail as the start of this term.
//! 6. The driver projects the tail, loads heads and dedupe entries, and starts serving.
//!
//! The lease row is read again between steps 1 and 2. An older epoch can still seal until the claim
//! is applied, so only then are the epoch starts that validate the tail final, and only then is the
//! previous region certain. For multi-region shards, that read, the fence write and the read of the
//! progress marks run concurrently; see [`Takeover::concurrent_ops`].
//!
//! **After a voting term**, the zone's quorum need not have every committed row, and its fence does
//! not stop the owner. The claimant therefore skips the reserved epoch, and repeats steps 2 and 3 in
//! a majority of that term's voters (V6).
//!
//! **Single-region durability.** Within the region of the last sealed term, all of this uses local
//! quorums. A claimant in another region uses its own region's quorums, which do not intersect
//! those of the previous region. It therefore first revokes the leases of all cores there, reports
//! unreplicated frames as missing ([`Loss`]), and seals a fork to be [salvaged](super::salvage). If
//! the previous owner released the shard, nothing is missing: the claimant waits for the rows that
//! are still replicating.
//!
//! Every step can be retried, so the driver reports any failure as [`OpResult::Unknown`]. The state
//! machine repeats idempotent operations, and resolves a conditional write with a serial read that
//! checks the nonce.

mod claimant;
mod operations;

use std::mem;

use wire::stream::VoteRequest;
use wire::{Durability, Epoch, Position, RegionId, Slot};

use super::lease::{Cas, FenceMode, Lease};
use super::lease_revoker::LeaseRevoker;
use super::tail::Tail;
use super::term::{AckBy, Loss, Term};
use super::votes::{Voters, Votes, promised_rows};

pub use claimant::{Claimant, Incarnation};
pub use operations::{Op, OpResult, TakeoverError};

/// A takeover in progress.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Takeover {
    claimant: Claimant,
    step: Step,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Step {
    ReadLease,
    /// Revoking leases, because the previous owner may still acknowledge.
    Revoke {
        lease_revoker: LeaseRevoker,
        then: AfterRevocation,
    },
    /// Claiming the epoch after `observed`. `revoked` is the region whose leases have all been
    /// revoked.
    Claim {
        observed: Epoch,
        revoked: Option<RegionId>,
    },
    /// The claim may have been applied. Read the current claimant and the epoch starts, because the
    /// previous epoch could still seal and serve until the claim.
    Confirm {
        observed: Epoch,
        revoked: Option<RegionId>,
        /// Whether the store confirmed that the claim was applied.
        is_applied: bool,
    },
    Fence(Claimed),
    Marks(Claimed),
    Tail(Claimed, Tail, LogBounds),
    Prepare(Claimed, Tail, LogBounds, Voters),
    Rewrite(Claimed, Tail, LogBounds),
    Seal(Claimed, Tail, LogBounds),
    /// The seal may have been applied.
    ConfirmSeal(Claimed, Tail, LogBounds),
    Finished(Term),
    Failed(TakeoverError),
}

/// The step that follows once the leases are revoked.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum AfterRevocation {
    Claim { observed: Epoch, revoked: Option<RegionId> },
    Fence(Claimed),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Claimed {
    /// The lease row with our claim. Until we seal, only a later claim can change it.
    lease: Lease,
    /// The previous region, if the shard is changing region.
    old_region: Option<RegionId>,
    /// The reserved epoch, until its opening has been added to the starts of `lease`.
    reserved: Option<Epoch>,
}

/// Bounds on the end of the log that are known before it is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct LogBounds {
    /// The log must extend at least to this slot.
    end_min: Slot,
    /// The slot up to which the log was acknowledged, according to the committed mark. Any missing
    /// rows before it were lost with the previous region.
    marked: Slot,
}

impl Takeover {
    /// Creates a takeover that starts by reading the lease row.
    #[must_use]
    pub fn new(claimant: Claimant) -> Self {
        Self { claimant, step: Step::ReadLease }
    }

    /// Creates a takeover from a lease row that the driver has just read. If the row is stale, the
    /// claim is rejected without any other effect.
    ///
    /// # Errors
    /// Fails if the claim cannot succeed.
    pub fn from_lease(observed: &Lease, claimant: Claimant) -> Result<Self, TakeoverError> {
        let step = observe(&claimant, observed)?;
        Ok(Self { claimant, step })
    }

    /// Returns the next operation, or `None` once the takeover has ended with a [`Term`] or a
    /// [`TakeoverError`].
    #[must_use]
    pub fn next(&self) -> Option<Op> {
        let nonce = self.claimant.nonce;
        Some(match &self.step {
            Step::ReadLease | Step::Confirm { .. } | Step::ConfirmSeal(..) => Op::ReadLease,
            Step::Revoke { lease_revoker, .. } => lease_revoker.next()?,
            Step::Claim { observed, .. } => {
                Op::Claim { observed: *observed, nonce, fence_mode: self.claimant.fence_mode() }
            }
            Step::Fence(claimed) => Op::WriteFence { epoch: claimed.lease.epoch },
            Step::Marks(claimed) => Op::ReadMarks { cross_region: claimed.old_region.is_some() },
            Step::Tail(_, tail, _) => Op::ReadTail { from: tail.end(), limit: tail.limit() },
            Step::Prepare(claimed, tail, _, voters) => {
                let (epoch, from) = (claimed.lease.epoch, Some(tail.end()));
                Op::Vote {
                    voters: *voters,
                    request: VoteRequest::Prepare { epoch, bids: None, from },
                }
            }
            Step::Rewrite(_, tail, _) => Op::Rewrite { rows: tail.rows().to_vec() },
            Step::Seal(claimed, tail, _)
                if claimed.lease.voters().or(self.claimant.fence_mode.voters()).is_some() =>
            {
                let next = Box::new(self.sealed(claimed, tail.end())?);
                Op::SwapLease { observed: Box::new(claimed.lease.clone()), next }
            }
            Step::Seal(claimed, tail, _) => {
                Op::Seal { epoch: claimed.lease.epoch, nonce, start: tail.end() }
            }
            Step::Finished(_) | Step::Failed(_) => return None,
        })
    }

    /// Returns the operations that may run concurrently with [`Takeover::next`]. A driver that runs
    /// them must keep each result until `next` returns that same operation.
    ///
    /// Writing the fence and reading the progress marks require only that the claim is applied.
    /// Marks read before the fence is written can make the tail longer, but never shorter. A
    /// single-region claimant cannot run ahead, because only the lease row shows which marks apply
    /// and whether it must wait first.
    #[must_use]
    pub fn concurrent_ops(&self) -> Vec<Op> {
        match (&self.step, self.claimant.durability) {
            (Step::Confirm { observed, is_applied: true, .. }, Durability::MultiRegion) => {
                vec![
                    Op::WriteFence { epoch: observed.next() },
                    Op::ReadMarks { cross_region: false },
                ]
            }
            _ => Vec::new(),
        }
    }

    /// Returns the claimed epoch once the claim is confirmed.
    #[must_use]
    pub fn epoch(&self) -> Option<Epoch> {
        match &self.step {
            Step::ReadLease | Step::Claim { .. } | Step::Confirm { .. } | Step::Failed(_) => None,
            Step::Revoke { then: AfterRevocation::Claim { .. }, .. } => None,
            Step::Revoke { then: AfterRevocation::Fence(claimed), .. }
            | Step::Fence(claimed)
            | Step::Marks(claimed)
            | Step::Tail(claimed, ..)
            | Step::Prepare(claimed, ..)
            | Step::Rewrite(claimed, ..)
            | Step::Seal(claimed, ..)
            | Step::ConfirmSeal(claimed, ..) => Some(claimed.lease.epoch),
            Step::Finished(term) => Some(term.epoch),
        }
    }

    /// Returns the term if the takeover has succeeded.
    #[must_use]
    pub fn finished(self) -> Option<Term> {
        match self.step {
            Step::Finished(term) => Some(term),
            _ => None,
        }
    }

    /// Handles the result of the operation returned by [`Takeover::next`].
    ///
    /// # Errors
    /// Fails if the takeover cannot succeed. The failure is permanent.
    pub fn on(&mut self, result: OpResult) -> Result<(), TakeoverError> {
        match self.step_after(result) {
            Ok(step) => {
                self.step = step;
                Ok(())
            }
            Err(error) => {
                self.step = Step::Failed(error.clone());
                Err(error)
            }
        }
    }

    fn step_after(&mut self, result: OpResult) -> Result<Step, TakeoverError> {
        let step = mem::replace(&mut self.step, Step::ReadLease);
        Ok(match (step, result) {
            (Step::ReadLease, OpResult::Lease(lease)) => observe(&self.claimant, &lease)?,
            // The lease was renewed, so its holder is alive and may have released the shard since
            // we read the row. Start over from a fresh read.
            (
                Step::Revoke { then: AfterRevocation::Claim { .. }, .. },
                OpResult::Cas(Cas::Refused),
            ) => Step::ReadLease,
            // Likewise after the claim: a live lease holder may have superseded our claim.
            (
                Step::Revoke { then: AfterRevocation::Fence(claimed), .. },
                OpResult::Cas(Cas::Refused),
            ) => {
                let observed = Epoch(claimed.lease.epoch.0 - 1);
                Step::Confirm { observed, revoked: None, is_applied: false }
            }
            (Step::Revoke { mut lease_revoker, then }, result) => {
                lease_revoker.on(result)?;
                if lease_revoker.next().is_some() {
                    Step::Revoke { lease_revoker, then }
                } else {
                    then.step()
                }
            }
            // Read the row after a rejection too, because an earlier attempt of ours may have
            // caused it.
            (
                Step::Claim { observed, revoked },
                result @ (OpResult::Cas(_) | OpResult::Unknown),
            ) => Step::Confirm {
                observed,
                revoked,
                is_applied: result == OpResult::Cas(Cas::Applied),
            },
            (Step::Confirm { observed, revoked, .. }, OpResult::Lease(lease)) => {
                self.confirm(observed, revoked, lease)?
            }
            (Step::Fence(claimed), OpResult::Fenced) => Step::Marks(claimed),
            (Step::Marks(claimed), OpResult::Marks { checkpoint, committed }) => {
                let (from, bounds) = claimed.log_bounds(checkpoint, committed);
                Step::Tail(claimed, Tail::new(from), bounds)
            }
            (Step::Tail(claimed, mut tail, bounds), OpResult::Tail(page)) => {
                if tail.extend(page, &claimed.lease.starts) {
                    Step::Tail(claimed, tail, bounds)
                } else if tail.end() < bounds.end_min {
                    claimed.wait_or_refuse(&tail, bounds)?
                } else if let Some(voters) = claimed.lease.voters() {
                    Step::Prepare(claimed, tail, bounds, voters)
                } else {
                    claimed.adopt(tail, bounds)
                }
            }
            (Step::Prepare(claimed, tail, bounds, voters), OpResult::Votes(votes)) => {
                claimed.on_promises(tail, bounds, voters, &votes)
            }
            (Step::Rewrite(claimed, tail, bounds), OpResult::Rewritten) => {
                Step::Seal(claimed, tail, bounds)
            }
            (Step::Seal(claimed, tail, bounds), OpResult::Cas(Cas::Applied)) => {
                self.serve(claimed, tail, bounds)?
            }
            (
                Step::Seal(claimed, tail, bounds),
                OpResult::Cas(Cas::Refused) | OpResult::Unknown,
            ) => Step::ConfirmSeal(claimed, tail, bounds),
            (Step::ConfirmSeal(claimed, tail, bounds), OpResult::Lease(lease)) => {
                self.confirm_seal(claimed, tail, bounds, &lease)?
            }
            (step @ (Step::Finished(_) | Step::Failed(_)), _) => step,
            // Reads and idempotent writes are retried.
            (step, OpResult::Unknown) => step,
            (_, _) => return Err(TakeoverError::UnexpectedResult),
        })
    }

    fn confirm(
        &self,
        observed: Epoch,
        revoked: Option<RegionId>,
        lease: Lease,
    ) -> Result<Step, TakeoverError> {
        if lease.epoch < observed {
            return Err(TakeoverError::LeaseWentBack { seen: observed, found: lease.epoch });
        }
        if lease.epoch == observed {
            // The claim has not been applied so far, so retry it. If the first attempt takes effect
            // in the meantime, the retry is rejected and the next read finds our nonce.
            return Ok(Step::Claim { observed, revoked });
        }
        if lease.epoch > observed.next() || lease.nonce != self.claimant.nonce {
            return Err(TakeoverError::Superseded { epoch: lease.epoch, owner: lease.owner });
        }
        let reserved = lease.reserved_epoch();
        if reserved == Some(lease.epoch) {
            return Ok(Step::Claim { observed: lease.epoch, revoked });
        }
        let old_region = lease
            .remote_term(self.claimant.durability, self.claimant.region)
            .map(|acting| acting.region);
        // The observed epoch may have sealed before our claim. That may have moved the shard to a
        // region whose leases are not revoked, or cancelled a release. Revoke those leases before
        // reading the log.
        let lease_revoker = if old_region.is_none() || old_region == revoked {
            None
        } else {
            self.claimant.lease_revoker(&lease)?
        };
        let claimed = Claimed { lease, old_region, reserved };
        Ok(match lease_revoker {
            Some(lease_revoker) => {
                Step::Revoke { lease_revoker, then: AfterRevocation::Fence(claimed) }
            }
            None => Step::Fence(claimed),
        })
    }

    fn confirm_seal(
        &self,
        claimed: Claimed,
        tail: Tail,
        bounds: LogBounds,
        lease: &Lease,
    ) -> Result<Step, TakeoverError> {
        let epoch = claimed.lease.epoch;
        if lease.epoch < epoch {
            return Err(TakeoverError::LeaseWentBack { seen: epoch, found: lease.epoch });
        }
        if lease.epoch > epoch || lease.nonce != self.claimant.nonce {
            return Err(TakeoverError::Superseded {
                epoch: lease.epoch,
                owner: lease.owner.clone(),
            });
        }
        if lease.sealed {
            self.serve(claimed, tail, bounds)
        } else {
            Ok(Step::Seal(claimed, tail, bounds))
        }
    }

    /// Returns the lease row after the seal.
    fn sealed(&self, claimed: &Claimed, start: Slot) -> Option<Lease> {
        let Claimant { nonce, durability, fence_mode, .. } = self.claimant;
        let fence_mode = fence_mode.voters().map_or(claimed.lease.fence_mode, FenceMode::Votes);
        let lease = Lease { fence_mode, ..claimed.lease.clone() };
        lease.sealed_at(durability, lease.epoch, nonce, start)
    }

    fn serve(
        &self,
        claimed: Claimed,
        tail: Tail,
        bounds: LogBounds,
    ) -> Result<Step, TakeoverError> {
        let Claimant { nonce, durability, .. } = self.claimant;
        let (epoch, start) = (claimed.lease.epoch, tail.end());
        let fork = claimed.lease.fork_at(durability, start);
        let sealed = self.sealed(&claimed, start).ok_or(TakeoverError::UnexpectedResult)?;
        Ok(Step::Finished(Term {
            epoch,
            nonce,
            start,
            ack_by: AckBy::of(sealed.fence_mode),
            incarnation: self.claimant.incarnation.map(|incarnation| incarnation.nonce),
            starts: sealed.starts,
            checkpoint: tail.from(),
            tail: tail.into_rows(),
            loss: fork.map(|fork| Loss {
                from: fork.from,
                frames_min: bounds.marked.0.saturating_sub(start.0),
            }),
            forks: sealed.forks,
            last_fork: sealed.last_fork,
        }))
    }
}

fn observe(claimant: &Claimant, lease: &Lease) -> Result<Step, TakeoverError> {
    let observed = lease.epoch;
    Ok(match claimant.lease_revoker(lease)? {
        Some(lease_revoker) => {
            let revoked =
                lease.remote_term(claimant.durability, claimant.region).map(|acting| acting.region);
            Step::Revoke { lease_revoker, then: AfterRevocation::Claim { observed, revoked } }
        }
        None => Step::Claim { observed, revoked: None },
    })
}

impl AfterRevocation {
    fn step(self) -> Step {
        match self {
            Self::Claim { observed, revoked } => Step::Claim { observed, revoked },
            Self::Fence(claimed) => Step::Fence(claimed),
        }
    }
}

impl Claimed {
    /// Returns the first slot to read and the known bounds of the log.
    fn log_bounds(
        &self,
        checkpoint: Option<Position>,
        committed: Option<Position>,
    ) -> (Slot, LogBounds) {
        let starts = &self.lease.starts;
        let valid_slot = |mark: Option<Position>| mark.map_or(Slot(0), |mark| starts.bound(mark));
        let released = self.lease.released.unwrap_or_default();
        let marked = valid_slot(committed);
        // Within the same region, the start of the last sealed epoch is also a lower bound, because
        // everything before it was rewritten here.
        let sealed = starts.last().map_or(Slot(0), |(_, start)| start);
        let end_min =
            if self.old_region.is_some() { released } else { released.max(marked).max(sealed) };
        (valid_slot(checkpoint), LogBounds { end_min, marked })
    }

    /// Extends the tail with the promised rows. It is complete once a majority adds nothing.
    fn on_promises(
        mut self,
        mut tail: Tail,
        bounds: LogBounds,
        voters: Voters,
        votes: &Votes,
    ) -> Step {
        let before = (tail.end(), self.reserved);
        tail.extend(promised_rows(votes), &self.lease.starts);
        // An opening beyond the tail lacks the votes for an adopted row, so its term never began.
        let mut openings = votes.iter().filter_map(|(_, vote)| vote.promise.opening);
        if let Some(at) =
            openings.find(|at| Some(at.epoch) == self.reserved && at.slot <= tail.end())
        {
            self.reserved = None;
            self.lease.starts.insert(at.epoch, at.slot);
            tail.truncate(at.slot);
        }
        let is_read = voters.has_majority_of(votes, |vote| tail.end() < vote.promise.until);
        if is_read && before == (tail.end(), self.reserved) {
            self.adopt(tail, bounds)
        } else {
            Step::Prepare(self, tail, bounds, voters)
        }
    }

    fn adopt(self, tail: Tail, bounds: LogBounds) -> Step {
        if tail.rows().is_empty() {
            Step::Seal(self, tail, bounds)
        } else {
            Step::Rewrite(self, tail, bounds)
        }
    }

    /// Handles a tail that ends before the slot that the log must reach.
    fn wait_or_refuse(self, tail: &Tail, bounds: LogBounds) -> Result<Step, TakeoverError> {
        if self.old_region.is_none() {
            return Err(TakeoverError::LogTruncated { end: tail.end(), committed: bounds.end_min });
        }
        // Retry until the rows are replicated, or the follower rebuilds them and advances its
        // progress mark past them.
        Ok(Step::Marks(self))
    }
}

#[cfg(test)]
mod tests;
