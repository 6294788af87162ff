//! The result of a takeover: the right to write a shard's log, and the checks required for each
//! acknowledgement.

use wire::{Epoch, Position, RegionId, Slot};

use super::lease::{FenceMode, Fork, Nonce};
use super::starts::Starts;
use super::votes::Voters;
use crate::log::LogRow;

/// The right to write the log of a shard from `start` on, until a newer epoch fences it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Term {
    pub epoch: Epoch,
    /// The nonce of the claim.
    pub nonce: Nonce,
    pub start: Slot,
    /// The starts of all sealed epochs, including this one.
    pub starts: Starts,
    /// Everything before this slot is projected.
    pub checkpoint: Slot,
    /// The committed rows from the checkpoint to `start`, in slot order. The driver projects them
    /// before it serves.
    pub tail: Vec<LogRow>,
    pub ack_by: AckBy,
    /// The incarnation under whose timed lease the term was claimed. No other lease is valid for
    /// the term.
    pub incarnation: Option<Nonce>,
    /// The data that this takeover may have left behind in another region.
    pub loss: Option<Loss>,
    /// Forks to salvage while the shard is served, oldest first, including any created by this
    /// takeover.
    pub forks: Vec<Fork>,
    /// See [`Lease::last_fork`](super::Lease::last_fork).
    pub last_fork: Epoch,
}

impl Term {
    /// Returns the committed mark to publish when the term begins. Everything before `start` is
    /// committed.
    #[must_use]
    pub fn committed(&self) -> Position {
        Position { epoch: self.epoch, slot: self.start }
    }
}

/// The possible data loss after a takeover that moved a shard to another region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Loss {
    /// The region that still holds the missing frames.
    pub from: RegionId,
    /// A lower bound on the number of missing acknowledged frames (R3). It is derived from the
    /// committed mark, whose age limits how many more may be missing.
    pub frames_min: u64,
}

/// The check that must confirm that a term is still current before anything is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum AckBy {
    /// A read of the fence at the quorum of the durability class.
    Fence,
    /// A read of the fence at the region's local quorum, which detects claimants in the same
    /// region, followed by the lease check, which protects against claimants in other regions whose
    /// fence is not visible here (R1).
    FenceAndLease,
    /// The votes of a majority of these regions, collected during the append (V3).
    Votes(Voters),
}

impl AckBy {
    #[must_use]
    pub fn of(fence_mode: FenceMode) -> Self {
        match fence_mode {
            FenceMode::Read => Self::Fence,
            FenceMode::Lease => Self::FenceAndLease,
            FenceMode::Votes(voters) => Self::Votes(voters),
        }
    }

    #[must_use]
    pub fn uses_timed_lease(self) -> bool {
        self == Self::FenceAndLease
    }
}
