//! The lease row of a shard. It records which core may write the log, and what a claimant needs to
//! know about earlier owners.
//!
//! The row is changed only by conditional writes. The functions here compute the result of each
//! write for stores that can run code (embedded and simulated). Other stores implement the same
//! logic as conditional statements.

use serde::{Deserialize, Serialize};
use wire::{Durability, Epoch, Era, NodeId, RegionId, Slot};

use super::starts::Starts;
use super::votes::Voters;

/// A random number generated for each claim. After a write with an unknown outcome, a claimant uses
/// it to recognize its own claim.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize,
)]
pub struct Nonce(pub u128);

/// The result of a conditional write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Cas {
    /// The condition held and the row was written.
    Applied,
    /// The condition did not hold; nothing was written.
    Refused,
}

/// The method by which an owner confirms that its term is still current before it acknowledges.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize,
)]
#[serde(rename_all = "lowercase")]
pub enum FenceMode {
    /// A quorum read of the fence after every append. Does not rely on clocks.
    #[default]
    Read,
    /// For single-region shards: a read of the fence in the region, and then a check of the timed
    /// lease of the owner's process ([`CoreLease`](super::CoreLease), R1). Relies on clock drift
    /// staying within the configured rate.
    Lease,
    /// The votes of a majority of these regions. Does not rely on clocks. The claim of such a term
    /// records [`FenceMode::Read`], and its seal sets this mode (V6).
    Votes(Voters),
}

impl FenceMode {
    #[must_use]
    pub fn voters(self) -> Option<Voters> {
        match self {
            Self::Votes(voters) => Some(voters),
            Self::Read | Self::Lease => None,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Lease {
    /// The epoch of the last claim, or 0 before the first.
    pub epoch: Epoch,
    /// The node that made the last claim.
    pub owner: Option<NodeId>,
    /// The claim's nonce.
    pub nonce: Nonce,
    /// Whether `epoch` has sealed its start slot. A term writes no frames before that.
    pub sealed: bool,
    /// The start slot of every sealed epoch.
    pub starts: Starts,
    /// The fence mode of the term `epoch`. Claimants follow this value rather than their own
    /// configuration, and only a takeover changes it (L7).
    pub fence_mode: FenceMode,
    /// The region and fence mode of the last *sealed* term, which is the last one that can have
    /// acknowledged anything. An unsealed claim does not change it (R2). `None` before the first
    /// seal.
    pub acting: Option<Acting>,
    /// Set if the owner released the shard (L6, R8). Everything acknowledged lies before this slot,
    /// and nothing more will be acknowledged. This applies to every claimant until one of them
    /// seals.
    pub released: Option<Slot>,
    /// Takeovers that may have left acknowledged rows behind in another region, oldest first. Each
    /// is kept until its rows are salvaged.
    pub forks: Vec<Fork>,
    /// The epoch of the last fork, even if it is closed, or 0. Only erasures use it.
    pub last_fork: Epoch,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Acting {
    pub region: RegionId,
    /// The term's fence mode. For single-region durability, [`FenceMode::Lease`] lets another
    /// region ensure that the term has ended.
    pub fence_mode: FenceMode,
}

/// A takeover that continued a single-region shard in another region, possibly without some
/// acknowledged rows.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Fork {
    /// The epoch of the term that began with this takeover.
    pub epoch: Epoch,
    /// The first slot of that term. Rows of older epochs from this slot on are void and may be
    /// stranded.
    pub start: Slot,
    /// The previous region, which still holds the stranded rows.
    pub from: RegionId,
    /// The epoch starts for the slots from `start` on, as they were before the fork. The seal
    /// removes them from the shard's own [`Starts`].
    pub old: Starts,
}

impl Lease {
    /// Returns the row as a claimant in `era` must see it, so that its claim enters the era (B2).
    #[must_use]
    pub fn in_era(self, era: Era) -> Self {
        Self { epoch: self.epoch.max(era.floor()), ..self }
    }

    /// Returns the voters of the last sealed term, if it commits by votes.
    #[must_use]
    pub fn voters(&self) -> Option<Voters> {
        self.acting?.fence_mode.voters()
    }

    /// Returns the epoch that a [`FastTakeover`](super::FastTakeover) may be using although this
    /// row does not show it (T1).
    #[must_use]
    pub fn reserved_epoch(&self) -> Option<Epoch> {
        self.voters().and(self.starts.last()).map(|(epoch, _)| epoch.next())
    }

    /// Returns whether there has been no claim and no seal since `observed` was read.
    #[must_use]
    pub fn is_unchanged_since(&self, observed: &Self) -> bool {
        self.is_claim(observed.epoch, observed.nonce) && self.sealed == observed.sealed
    }

    /// Returns whether a claim that observed this epoch applies. The floor of an era stands for all
    /// earlier epochs.
    #[must_use]
    pub fn is_claimable_after(&self, observed: Epoch) -> bool {
        self.epoch.max(Era::of(observed).floor()) == observed
    }

    /// Returns the row after a claim that observed epoch `observed`, or `None` if another claim
    /// came first.
    #[must_use]
    pub fn claimed(
        &self,
        observed: Epoch,
        owner: &NodeId,
        nonce: Nonce,
        fence_mode: FenceMode,
    ) -> Option<Self> {
        self.is_claimable_after(observed).then(|| Self {
            epoch: observed.next(),
            owner: Some(owner.clone()),
            nonce,
            sealed: false,
            fence_mode,
            ..self.clone()
        })
    }

    /// Returns the row after a seal, or `None` if the claim has been superseded or is already
    /// sealed.
    #[must_use]
    pub fn sealed_at(
        &self,
        durability: Durability,
        epoch: Epoch,
        nonce: Nonce,
        start: Slot,
    ) -> Option<Self> {
        (self.is_claim(epoch, nonce) && !self.sealed).then(|| {
            let mut sealed = Self { sealed: true, released: None, ..self.clone() };
            if let Some(fork) = self.fork_at(durability, start) {
                sealed.last_fork = fork.epoch;
                sealed.forks.push(fork);
            }
            sealed.starts.insert(epoch, start);
            sealed.acting = self
                .owner
                .as_ref()
                .map(|owner| Acting { region: owner.region, fence_mode: self.fence_mode });
            sealed
        })
    }

    /// Returns the fork that the last claim creates by sealing at `start`. There is a fork if the
    /// claimant is in a different region than the last sealed term, and that term did not release
    /// the shard (R2).
    #[must_use]
    pub fn fork_at(&self, durability: Durability, start: Slot) -> Option<Fork> {
        let from = self.remote_term(durability, self.owner.as_ref()?.region)?.region;
        let old = self.starts.from_slot(start);
        self.released.is_none().then_some(Fork { epoch: self.epoch, start, from, old })
    }

    /// Returns the last sealed term if its quorums need not intersect those of a claimant in
    /// `region`. With multi-region durability all quorums intersect, so the result is `None`.
    #[must_use]
    pub fn remote_term(&self, durability: Durability, region: RegionId) -> Option<Acting> {
        self.acting.filter(|acting| durability == Durability::Region && acting.region != region)
    }

    /// Returns the row after a release, or `None` if the claim has been superseded or was never
    /// sealed.
    #[must_use]
    pub fn released_at(&self, epoch: Epoch, nonce: Nonce, end: Slot) -> Option<Self> {
        (self.is_claim(epoch, nonce) && self.sealed)
            .then(|| Self { released: Some(end), ..self.clone() })
    }

    /// Returns the row after a completed salvage, without the fork that began epoch `fork`. Returns
    /// `None` if the salvaging term is no longer the current one (R7).
    #[must_use]
    pub fn closed(&self, epoch: Epoch, nonce: Nonce, fork: Epoch) -> Option<Self> {
        let mut closed = self.clone();
        closed.forks.retain(|open| open.epoch != fork);
        (self.is_claim(epoch, nonce) && self.sealed && closed.forks.len() < self.forks.len())
            .then_some(closed)
    }

    fn is_claim(&self, epoch: Epoch, nonce: Nonce) -> bool {
        self.epoch == epoch && self.nonce == nonce
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOME: &str = "r1/core/1";
    const AWAY: &str = "r2/core/1";

    fn claim(lease: &Lease, by: &str, nonce: u128) -> Lease {
        lease.claimed(lease.epoch, &by.parse().unwrap(), Nonce(nonce), FenceMode::Lease).unwrap()
    }

    fn seal(lease: &Lease, start: u64) -> Lease {
        lease.sealed_at(Durability::Region, lease.epoch, lease.nonce, Slot(start)).unwrap()
    }

    #[test]
    fn a_claim_and_a_seal_are_conditional() {
        let seal = |lease: &Lease, epoch, nonce, start| {
            lease.sealed_at(Durability::MultiRegion, Epoch(epoch), Nonce(nonce), Slot(start))
        };
        let node: NodeId = HOME.parse().unwrap();
        let claimed = claim(&Lease::default(), HOME, 7);
        assert_eq!((claimed.epoch, claimed.nonce, claimed.sealed), (Epoch(1), Nonce(7), false));
        assert_eq!(
            claimed.claimed(Epoch(0), &node, Nonce(8), FenceMode::Read),
            None,
            "another claim came first"
        );
        assert_eq!(seal(&claimed, 1, 8, 0), None, "the nonce does not match");
        let sealed = seal(&claimed, 1, 7, 0).unwrap();
        assert_eq!(sealed.starts.get(Epoch(1)), Some(Slot(0)));
        assert_eq!(seal(&sealed, 1, 7, 5), None, "a term is sealed only once");
        let next = claim(&sealed, HOME, 9);
        assert_eq!(seal(&next, 1, 7, 0), None, "a newer claim exists");
        assert!(!next.sealed && next.starts == sealed.starts);
    }

    #[test]
    fn a_takeover_forks_when_it_leaves_the_region_of_the_last_sealed_term() {
        let home = seal(&claim(&Lease::default(), HOME, 1), 0);
        assert_eq!(
            (home.acting.map(|acting| acting.region), home.forks.len()),
            (Some(RegionId(1)), 0)
        );
        let home = seal(&claim(&home, HOME, 2), 4);
        assert!(home.forks.is_empty(), "inside the region");
        // A claimant in the other region crashes after claiming. The next claimant there still
        // forks from the first region.
        let crashed = claim(&home, AWAY, 3);
        let away = seal(&claim(&crashed, AWAY, 4), 3);
        let old = Starts::from_iter([(Epoch(1), Slot(0)), (Epoch(2), Slot(4))]);
        assert_eq!(away.forks, [Fork { epoch: Epoch(4), start: Slot(3), from: RegionId(1), old }]);
        assert_eq!(
            away.starts.get(Epoch(2)),
            None,
            "the seal removes epoch 2, so the fork must keep the old starts"
        );
        // A claim that was never sealed does not change the acting region.
        let failback = seal(&claim(&claim(&home, AWAY, 5), HOME, 6), 6);
        assert!(failback.forks.is_empty());
        let multi_region = claim(&home, AWAY, 7);
        let multi_region = multi_region
            .sealed_at(Durability::MultiRegion, multi_region.epoch, multi_region.nonce, Slot(4))
            .unwrap();
        assert!(multi_region.forks.is_empty(), "the quorums of multi-region shards intersect");
    }

    #[test]
    fn a_release_applies_until_the_next_seal_and_prevents_a_fork() {
        let home = seal(&claim(&Lease::default(), HOME, 1), 0);
        assert_eq!(
            home.released_at(Epoch(1), Nonce(2), Slot(5)),
            None,
            "the nonce is not that of the term"
        );
        let unsealed = claim(&home, HOME, 2);
        assert_eq!(
            unsealed.released_at(Epoch(2), Nonce(2), Slot(5)),
            None,
            "the previous term may still acknowledge"
        );
        let released = home.released_at(Epoch(1), Nonce(1), Slot(5)).unwrap();
        let claimed = claim(&claim(&released, AWAY, 3), AWAY, 4);
        assert_eq!(claimed.released, Some(Slot(5)), "the release survives any number of claims");
        let away = seal(&claimed, 5);
        assert_eq!((away.released, away.forks.len()), (None, 0));
    }

    #[test]
    fn only_the_current_owner_can_close_a_fork() {
        let home = seal(&claim(&Lease::default(), HOME, 1), 0);
        let away = seal(&claim(&home, AWAY, 2), 3);
        assert_eq!(away.closed(Epoch(1), Nonce(1), Epoch(2)), None);
        assert_eq!(away.closed(Epoch(2), Nonce(2), Epoch(1)), None, "no such fork");
        let unsealed = claim(&away, AWAY, 3);
        assert_eq!(
            unsealed.closed(Epoch(3), Nonce(3), Epoch(2)),
            None,
            "that term is not sealed yet"
        );
        let closed = seal(&unsealed, 6).closed(Epoch(3), Nonce(3), Epoch(2)).unwrap();
        assert!(closed.forks.is_empty());
        assert_eq!((home.last_fork, closed.last_fork), (Epoch(0), Epoch(2)));
        assert_eq!(closed.closed(Epoch(3), Nonce(3), Epoch(2)), None, "a fork is closed only once");
    }
}
