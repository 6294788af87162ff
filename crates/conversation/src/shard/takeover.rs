//! The takeover state machine, by which a claimant acquires a term that it may serve.
//!
//! 0. If the previous owner acknowledges under a timed lease and would not observe our fence,
//!    revoke that lease ([`LeaseRevoker`], L4, R1).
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

mod operations;

use std::mem;

use wire::{Durability, Epoch, Position, RegionId, Slot};

use super::core_lease::Timing;
use super::lease::{Cas, FenceMode, Lease, Nonce};
use super::lease_revoker::LeaseRevoker;
use super::tail::Tail;
use super::term::{AckBy, Loss, Term};

pub use operations::{Op, OpResult, TakeoverError};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Claimant {
    /// A random number generated for each claim.
    pub nonce: Nonce,
    pub region: RegionId,
    pub durability: Durability,
    /// The fence mode for the claimed term. Without an incarnation, [`FenceMode::Read`] is used
    /// instead.
    pub fence_mode: FenceMode,
    /// `None` if this process has no timed lease.
    pub incarnation: Option<Incarnation>,
}

/// The already registered timed lease of the claimant's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Incarnation {
    pub nonce: Nonce,
    /// The lease timing, which is the same throughout the zone.
    pub timing: Timing,
}

impl Claimant {
    /// Creates a claimant without a timed lease, which does not rely on clocks.
    #[must_use]
    pub fn untimed(nonce: Nonce, region: RegionId, durability: Durability) -> Self {
        Self { nonce, region, durability, fence_mode: FenceMode::Read, incarnation: None }
    }

    fn fence_mode(&self) -> FenceMode {
        if self.incarnation.is_some() { self.fence_mode } else { FenceMode::Read }
    }

    /// Returns a revoker for the leases that must be revoked before a term can follow the one in
    /// `lease`, if any.
    fn lease_revoker(&self, lease: &Lease) -> Result<Option<LeaseRevoker>, TakeoverError> {
        if let Some(previous) = lease.remote_term(self.durability, self.region) {
            // Claims made since the release are irrelevant, because none of them was sealed.
            if lease.released.is_some() {
                return Ok(None);
            }
            if previous.fence_mode == FenceMode::Read {
                return Err(TakeoverError::Untimed { region: previous.region });
            }
            let Incarnation { nonce, timing } =
                self.incarnation.ok_or(TakeoverError::NoTimedLease)?;
            return Ok(Some(LeaseRevoker::of_region(previous.region, nonce, timing)));
        }
        let by_lease_alone =
            self.durability == Durability::MultiRegion && lease.fence_mode == FenceMode::Lease;
        // Another claim made after the release may seal before our claim, and then acknowledge.
        let is_released = lease.released.is_some() && lease.sealed;
        match &lease.owner {
            Some(owner) if by_lease_alone && !is_released => {
                let Incarnation { nonce, timing } =
                    self.incarnation.ok_or(TakeoverError::NoTimedLease)?;
                Ok(Some(LeaseRevoker::of_node(owner.clone(), nonce, timing)))
            }
            _ => Ok(None),
        }
    }
}

impl Term {
    /// Returns the committed mark to publish when the term begins. Everything before `start` is
    /// committed.
    #[must_use]
    pub fn committed(&self) -> Position {
        Position { epoch: self.epoch, slot: self.start }
    }
}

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
            Step::Rewrite(_, tail, _) => Op::Rewrite { rows: tail.rows().to_vec() },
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
                } else if tail.rows().is_empty() {
                    Step::Seal(claimed, tail, bounds)
                } else {
                    Step::Rewrite(claimed, tail, bounds)
                }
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
        let claimed = Claimed { lease, old_region };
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

    fn serve(
        &self,
        claimed: Claimed,
        tail: Tail,
        bounds: LogBounds,
    ) -> Result<Step, TakeoverError> {
        let Claimant { nonce, durability, .. } = self.claimant;
        let (epoch, start) = (claimed.lease.epoch, tail.end());
        let fork = claimed.lease.fork_at(durability, start);
        let sealed = claimed
            .lease
            .sealed_at(durability, epoch, nonce, start)
            .ok_or(TakeoverError::UnexpectedResult)?;
        Ok(Step::Finished(Term {
            epoch,
            nonce,
            start,
            ack_by: AckBy::of(durability, sealed.fence_mode),
            incarnation: self.claimant.incarnation.map(|incarnation| incarnation.nonce),
            starts: sealed.starts,
            checkpoint: tail.from(),
            tail: tail.into_rows(),
            loss: fork.map(|fork| Loss {
                from: fork.from,
                frames_min: bounds.marked.0.saturating_sub(start.0),
            }),
            forks: sealed.forks,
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
