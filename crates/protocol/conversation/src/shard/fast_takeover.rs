//! A takeover in two round trips and without a conditional write (rules T1 to T6 in
//! docs/internals/design-rules.md). It can only follow a voting term that the lease row describes.
//!
//! 1. Each region of a majority raises its fence and **then** reads its log.
//! 2. The regions vote for the adopted rows and for the *opening*, which is the term's first slot.
//!
//! The term's first frames may travel with step 2, and count as committed only after it. The driver
//! then records the term in the lease row. If either step fails, a [`Takeover`](super::Takeover) is
//! needed, which handles every case.
//!
//! Two claimants must not both use the reserved epoch. Each writes a random bid to a register that
//! keeps the highest value and to one that keeps the lowest, and then reads both. Their majorities
//! share a region, where at least one of them sees the other's bid and gives up. This is the
//! splitter of Lamport's fast mutex (<https://lamport.azurewebsites.net/pubs/fast-mutex.pdf>).

use wire::stream::{Vote, VoteRequest};
use wire::{Durability, Epoch, NodeId, Position, Slot};

use super::lease::{FenceMode, Lease, Nonce};
use super::tail::Tail;
use super::takeover::Claimant;
use super::term::{AckBy, Term};
use super::votes::{Voters, Votes, promised_rows};

/// A bid is stored as a slot, for which the CQL store has 40 bits.
const BID_MAX: u64 = (1 << 40) - 1;

/// A claim of the epoch that the previous term has reserved.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct FastTakeover {
    observed: Lease,
    voters: Voters,
    nonce: Nonce,
}

/// A term that may commit frames once all its `requests` have a majority of the votes and are
/// written at the zone's quorum.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Opening {
    pub term: Term,
    /// The opening itself, and the adopted rows that are not known to be at the zone's quorum.
    pub requests: Vec<VoteRequest>,
    /// The lease row that replaces the [observed](FastTakeover::observed) one after that.
    pub recorded: Lease,
}

impl FastTakeover {
    /// Returns `None` unless `observed` is sealed and has the voters that the claimant would use.
    /// The row may be arbitrarily old, because the regions' responses reveal any later term.
    #[must_use]
    pub fn new(observed: &Lease, claimant: &Claimant) -> Option<Self> {
        let voters = observed.voters()?;
        let is_current = observed.sealed && observed.reserved_epoch()? == observed.epoch.next();
        (is_current && claimant.fence_mode == FenceMode::Votes(voters)).then(|| Self {
            observed: observed.clone(),
            voters,
            nonce: claimant.nonce,
        })
    }

    #[must_use]
    pub fn observed(&self) -> &Lease {
        &self.observed
    }

    #[must_use]
    pub fn voters(&self) -> Voters {
        self.voters
    }

    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.observed.epoch.next()
    }

    /// Returns the request of the first round trip.
    #[must_use]
    pub fn prepare(&self) -> VoteRequest {
        VoteRequest::Prepare { epoch: self.epoch(), bids: Some(self.bids()), from: None }
    }

    fn bids(&self) -> [Position; 2] {
        let bid = self.nonce.0 as u64 & BID_MAX;
        [bid, BID_MAX - bid].map(|bid| Position { epoch: self.epoch(), slot: Slot(bid) })
    }

    /// Determines the term of `owner` from the responses to [`FastTakeover::prepare`] and from the
    /// progress marks at the zone's quorum. Call it only once, because a term has only one start.
    ///
    /// Returns `None` if there is another claimant, or if the responses do not show where the log
    /// ends.
    #[must_use]
    pub fn resolve(
        &self,
        owner: &NodeId,
        votes: &Votes,
        [checkpoint, committed]: [Option<Position>; 2],
    ) -> Option<Opening> {
        let Self { observed, voters, nonce } = self;
        let (epoch, starts) = (self.epoch(), &observed.starts);
        let checkpoints = votes.iter().map(|(_, vote)| vote.promise.checkpoint).chain([checkpoint]);
        if checkpoints.clone().chain([committed]).flatten().any(|mark| mark.epoch >= epoch) {
            return None;
        }
        let mut tail = Tail::new(checkpoints.flatten().map(|it| it.slot).max().unwrap_or_default());
        tail.extend(promised_rows(votes), starts);
        let start = tail.end();
        let at_quorum = committed.unwrap_or_default().slot.max(starts.last()?.1);
        let proves_end = |Vote { fence, promise }: &Vote| {
            *fence <= epoch && promise.bids == self.bids().map(Some) && start < promise.until
        };
        if start < at_quorum || !voters.has_majority_of(votes, proves_end) {
            return None;
        }
        let recorded = observed
            .claimed(observed.epoch, owner, *nonce, FenceMode::Votes(*voters))?
            .sealed_at(Durability::MultiRegion, epoch, *nonce, start)?;
        let adopted = tail.rows().iter().filter(|row| row.at.slot >= at_quorum);
        let requests = adopted
            .map(|row| VoteRequest::Append { at: row.at, frame: row.frame.clone() })
            .chain([VoteRequest::Open(Position { epoch, slot: start })])
            .collect();
        let term = Term {
            epoch,
            nonce: *nonce,
            start,
            starts: recorded.starts.clone(),
            checkpoint: tail.from(),
            tail: tail.into_rows(),
            ack_by: AckBy::Votes(*voters),
            incarnation: None,
            loss: None,
            forks: Vec::new(),
            last_fork: Epoch(0),
        };
        Some(Opening { term, requests, recorded })
    }
}
