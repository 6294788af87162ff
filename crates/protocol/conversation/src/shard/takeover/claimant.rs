//! The identity and settings with which a core claims a shard.

use wire::{Durability, RegionId};

use super::operations::TakeoverError;
use crate::shard::core_lease::Timing;
use crate::shard::lease::{FenceMode, Lease, Nonce};
use crate::shard::lease_revoker::LeaseRevoker;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Claimant {
    /// A random number generated for each claim.
    pub nonce: Nonce,
    pub region: RegionId,
    pub durability: Durability,
    /// The fence mode for the claimed term. Without an incarnation, [`FenceMode::Read`] is used
    /// instead of [`FenceMode::Lease`].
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

    /// Returns the fence mode that the claim records.
    pub(super) fn fence_mode(&self) -> FenceMode {
        let is_timed = self.fence_mode == FenceMode::Lease && self.incarnation.is_some();
        if is_timed { FenceMode::Lease } else { FenceMode::Read }
    }

    /// Returns a revoker for the leases that must be revoked before a term can follow the one in
    /// `lease`, if any.
    pub(super) fn lease_revoker(
        &self,
        lease: &Lease,
    ) -> Result<Option<LeaseRevoker>, TakeoverError> {
        let Some(previous) = lease.remote_term(self.durability, self.region) else {
            return Ok(None);
        };
        // Claims made since the release are irrelevant, because none of them was sealed.
        if lease.released.is_some() {
            return Ok(None);
        }
        if previous.fence_mode == FenceMode::Read {
            return Err(TakeoverError::Untimed { region: previous.region });
        }
        let incarnation = self.incarnation.ok_or(TakeoverError::NoTimedLease)?;
        Ok(Some(LeaseRevoker::new(previous.region, incarnation.timing)))
    }
}
