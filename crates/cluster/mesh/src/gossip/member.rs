//! A node's identity in the gossip protocol.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use tasks::clock;
use wire::NodeId;

use crate::incarnation;

/// The lowest `change` of a raised incarnation, by which peers recognize it.
const RAISED_CHANGE_MIN: u32 = 3;

/// Maximum lead over the clock of an incarnation that a node overtakes, in milliseconds.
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
    /// See [`Offers::to_bits`](wire::offers::Offers::to_bits).
    pub(crate) offers: u16,
}

impl Member {
    /// Returns a placeholder identity with only an id and address, which is enough to send a join
    /// request.
    pub(crate) fn unknown(node: NodeId, addr: SocketAddr) -> Self {
        Self { node, addr, incarnation: 0, change: 0, draining: false, offers: 0 }
    }

    /// Returns whether this can be the process whose links have `incarnation`. It may have raised
    /// its incarnation in the pool since it started.
    pub(crate) fn started_as(&self, incarnation: u64) -> bool {
        self.incarnation == incarnation
            || (self.change >= RAISED_CHANGE_MIN && self.incarnation > incarnation)
    }

    /// Returns an identity that wins over `earlier`, if that is a run of the same node which started
    /// with a faster clock.
    pub(crate) fn overtaking(&self, earlier: &Self) -> Option<Self> {
        let latest = clock::unix_ms().saturating_add(OVERTAKE_LEAD_MAX_MS);
        let is_ahead = earlier.node == self.node && earlier.incarnation > self.incarnation;
        (is_ahead && earlier.incarnation < latest).then(|| Self {
            incarnation: earlier.incarnation + 1,
            change: self.change.max(RAISED_CHANGE_MIN),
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
        Some(self.changed())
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
        let now =
            Member { incarnation: before.incarnation - 7_200_000, change: 0, ..before.clone() };
        let raised = now.overtaking(&before).unwrap();
        assert!(raised.win_addr_conflict(&before) && raised.started_as(now.incarnation));
        assert!(
            raised.renew().unwrap().win_addr_conflict(&raised),
            "foca requires a renewed identity to win the conflict"
        );
        let far_ahead = Member { incarnation: incarnation::max_accepted(), ..before };
        assert_eq!(now.overtaking(&far_ahead), None, "peers would reject the incarnation");
    }
}
