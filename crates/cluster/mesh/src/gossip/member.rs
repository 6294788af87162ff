//! A node's identity in the gossip protocol.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use tasks::clock;
use wire::NodeId;

use crate::incarnation;

/// Number of identity changes after which being declared dead is no longer attributed to the
/// network, and the node raises its incarnation.
const REJOINS_MAX: u32 = 3;

/// Maximum lead over the clock to which a node may raise its incarnation, in milliseconds. Peers
/// accept twice as much, to allow for clock skew.
const LEAD_MAX_MS: u64 = incarnation::AHEAD_MAX_MS / 2;

/// The same for overtaking an incarnation that a peer has already accepted.
const OVERTAKE_LEAD_MAX_MS: u64 = incarnation::AHEAD_MAX_MS - 60_000;

/// A member's identity. If two have the same node id, the higher incarnation wins, and then the
/// higher `change`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Member {
    pub(crate) node: NodeId,
    pub(crate) addr: SocketAddr,
    pub(crate) incarnation: u64,
    /// Counts identity changes within the incarnation, such as starting to drain or rejoining after
    /// being declared dead.
    pub(crate) change: u32,
    pub(crate) draining: bool,
}

impl Member {
    /// Returns a placeholder identity with only an id and address, which is enough to send a join
    /// request.
    pub(crate) fn unknown(node: NodeId, addr: SocketAddr) -> Self {
        Self { node, addr, incarnation: 0, change: 0, draining: false }
    }

    /// Returns whether this can be the process whose links have `incarnation`. It may have raised
    /// its incarnation in the pool since it started.
    pub(crate) fn started_as(&self, incarnation: u64) -> bool {
        self.incarnation == incarnation
            || (self.change >= REJOINS_MAX && self.incarnation > incarnation)
    }

    /// Returns an identity that wins over `earlier`, if that is a run of the same node which started
    /// with a faster clock.
    pub(crate) fn overtaking(&self, earlier: &Self) -> Option<Self> {
        let latest = clock::unix_ms().saturating_add(OVERTAKE_LEAD_MAX_MS);
        let is_ahead = earlier.node == self.node && earlier.incarnation > self.incarnation;
        (is_ahead && earlier.incarnation < latest).then(|| Self {
            incarnation: earlier.incarnation + 1,
            // Peers recognize a raised incarnation by this count.
            change: self.change.max(REJOINS_MAX),
            ..self.clone()
        })
    }

    pub(crate) fn changed(&self) -> Self {
        Self { change: self.change.wrapping_add(1), ..self.clone() }
    }
}

impl foca::Identity for Member {
    type Addr = NodeId;

    fn renew(&self) -> Option<Self> {
        let mut renewed = self.changed();
        // Being declared dead repeatedly suggests that a previous run had a higher incarnation,
        // because the wall clock has since been set back. A peer of version 0.2.0 may not name that
        // incarnation, so guess it with exponentially growing increments.
        if let Some(exponent) = renewed.change.checked_sub(REJOINS_MAX) {
            let raised = renewed.incarnation.saturating_add(1 << exponent.min(26));
            // Peers reject incarnations that are too far ahead of their clocks.
            let latest = clock::unix_ms().saturating_add(LEAD_MAX_MS);
            renewed.incarnation = raised.min(latest.max(renewed.incarnation));
        }
        Some(renewed)
    }

    fn addr(&self) -> NodeId {
        self.node.clone()
    }

    fn win_addr_conflict(&self, adversary: &Self) -> bool {
        (self.incarnation, self.change) > (adversary.incarnation, adversary.change)
    }
}

#[cfg(test)]
mod tests {
    use foca::Identity as _;

    use super::*;

    #[test]
    fn an_incarnation_started_with_a_clock_set_back_overtakes_the_previous_one() {
        let node: NodeId = "r1/core/1".parse().unwrap();
        let addr = SocketAddr::from(([127, 0, 0, 1], 1));
        let before = Member {
            incarnation: clock::unix_ms() + 3_600_000,
            change: 7,
            ..Member::unknown(node, addr)
        };
        let mut now =
            Member { incarnation: before.incarnation - 7_200_000, change: 0, ..before.clone() };
        let mut renewals = 0;
        while !now.win_addr_conflict(&before) {
            let renewed = now.renew().unwrap();
            assert!(
                renewed.win_addr_conflict(&now),
                "foca requires a renewed identity to win the conflict"
            );
            now = renewed;
            renewals += 1;
        }
        assert!(renewals < 30, "{renewals}");
        for _ in 0..100 {
            now = now.renew().unwrap();
        }
        assert!(
            now.incarnation < clock::unix_ms() + incarnation::AHEAD_MAX_MS,
            "peers still accept the incarnation"
        );
    }
}
